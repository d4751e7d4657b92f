//! Describes the table of functions: as the JSON of `/functions`, and as the manual's reference.

use super::{all, find};
use crate::call::{Function, Kind, Literal, Param};
use crate::reduce;
use serde_json::{Map, Value, json};

const INTRODUCTION: &str = "\
# Graphite functions

A [Graphite query](graphite.md), called a *target*, can call these functions. The endpoint
`/functions` serves this list to Grafana's query editor. A function that the database M3 also has
behaves as in M3, and any other as in graphite-web 1.1. See the
[differences from graphite-web](graphite-differences.md).

A parameter with `=` is optional, and one with `*` takes any number of arguments. Arguments can also
be given by name, as in `highest(servers.*.load, n=3)`. The tables use Graphite's terms:

- A *path* such as `servers.web1.load` identifies a series. Its dot-separated components are
  *nodes*, and an argument names a node by its position from 0: node 1 is `web1`. *Tags* are labels.
- The *name* of a series is its text in the legend. It begins as the path, and most functions put
  their call around it.
- A series has one point for each *step*, a fixed interval. A *null* is a point without a value. The
  *range* is the time range of the query.
- `seriesList` is a path pattern such as `servers.*.load`, or the result of another function.
- `func` names an aggregation, and `callback` an aggregation or a function such as `sumSeries`.
- `xFilesFactor` is the share of an aggregation's input values, from 0 to 1, that must not be null.
  With fewer values, the result is null.
";

/// Every function under its name and under each alias, or only those of `group`. If `is_grouped`,
/// they are nested in an object for each group.
pub fn list(is_grouped: bool, group: Option<&str>) -> Value {
    let mut listed = Value::Object(Map::new());
    for function in all().filter(|it| group.is_none_or(|group| group == it.group.name())) {
        let parent = if is_grouped { &mut listed[function.group.name()] } else { &mut listed };
        for name in function.aliases.iter().chain([&function.name]) {
            parent[name] = describe(function, name);
        }
    }
    listed
}

/// The function with this name or alias.
pub fn one(name: &str) -> Option<Value> {
    find(name).map(|function| describe(function, name))
}

fn describe(function: &Function, name: &str) -> Value {
    let mut described = json!({
        "name": name,
        "function": function.signature().replacen(function.name, name, 1),
        // Clients render it as reStructuredText, which marks code with two backticks.
        "description": function.description.replace('`', "``"),
        "module": "graphite.render.functions",
        "group": function.group.name(),
        "params": function.params.iter().map(describe_param).collect::<Value>(),
    });

    if !function.difference.is_empty() {
        described["difference"] = function.difference.into();
    }
    described
}

/// As in graphite-web, a field is left out if it is false or empty.
fn describe_param(param: &Param) -> Value {
    let options = match (param.kind, param.options) {
        (Kind::AggFunc | Kind::AggOrSeriesFunc, []) => reduce::NAMES,
        (_, options) => options,
    };

    let default = param.default.and_then(|default| match default {
        Literal::Bool(value) => Some(value.into()),
        Literal::Text(text) => Some(text.into()),
        // JSON has no infinity, so list no default. If a query editor then omits the argument, the
        // function still uses infinity.
        Literal::Number(number) if !number.is_finite() => None,
        Literal::Number(number) if number.fract() == 0.0 => Some((number as i64).into()),
        Literal::Number(number) => Some(number.into()),
    });

    let fields: [(&str, Option<Value>); 6] = [
        ("name", Some(param.name.into())),
        ("type", Some(param.kind.name().into())),
        ("required", param.is_required.then_some(true.into())),
        ("multiple", param.is_multiple.then_some(true.into())),
        ("default", default),
        ("options", (!options.is_empty()).then(|| options.into())),
    ];
    fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// The page `docs/graphite-functions.md`.
pub fn reference() -> String {
    let code = |names: &[&str]| format!("`{}`", names.join("`, `"));
    let mut page = format!(
        "{INTRODUCTION}\nUnless a function lists its own, an aggregation is a percentile such as \
         `p95`, or one of:\n{}.\n\n\
         `avg` is another name for `average`, `total` for `sum`, `current` for `last`, and \
         `rangeOf` for `range`, which is the maximum minus the minimum. `avg_zero` is the average \
         with each null counted as 0. `diff` is the first value minus all others, and `multiply` \
         is the product of the values.\n",
        code(reduce::NAMES)
    );
    let mut functions: Vec<&Function> = all().collect();
    functions.sort_by_key(|function| (function.group, function.name.to_lowercase()));

    for group in functions.chunk_by(|a, b| a.group == b.group) {
        page +=
            &format!("\n## {}\n\n| Function | Description |\n|---|---|\n", group[0].group.name());
        for function in group {
            let mut text = function.description.to_owned();
            for param in function.params.iter().filter(|param| !param.options.is_empty()) {
                text += &format!(" `{}` is one of {}.", param.name, code(param.options));
            }
            if !function.aliases.is_empty() {
                text += &format!(" Also called {}.", code(function.aliases));
            }
            page += &format!("| `{}` | {} |\n", function.signature(), text.replace('|', "\\|"));
        }
    }

    page
}

#[cfg(test)]
mod tests;
