//! Generates the stored points, and calls of any function from its parameters in `/functions`.

use m3_testing::Random;
use serde_json::Value as Json;
use std::fmt::Write as _;
use std::rc::Rc;

/// What targets start from. The first ones select one series.
pub const SELECTIONS: [&str; 18] = [
    "flat",
    "signed",
    "app.cart.total",
    "servers.web1.requests.count",
    "servers.web2.disk.used",
    "servers.*.cpu.user",
    "servers.web?.cpu.*",
    "servers.web{2,10}.cpu.{user,system}",
    "servers.*.requests.count",
    "servers.*.disk.used",
    "app.[cs]*.errors",
    "app.[!g]*.total",
    "app.*.total",
    "app.cart.*",
    "nothing.*",
    "seriesByTag('name=disk.used')",
    "seriesByTag('dc=west')",
    "seriesByTag('host=~[ab]','dc!=west')",
];

/// Carbon lines for the hour before `end_s`. Values are multiples of 1/8, so that their sums are
/// the same in any order.
pub fn lines(random: &mut Random, end_s: i64) -> String {
    let mut lines = String::new();
    let mut add = |path: &str, value_at: &mut dyn FnMut(i64) -> Option<i64>| {
        for (step, eighths) in (0..360).filter_map(|step| Some((step, value_at(step)?))) {
            writeln!(lines, "{path} {} {}", eighths as f64 / 8.0, end_s - 3600 + 10 * step)
                .unwrap();
        }
    };
    add("flat", &mut |_| Some(56));
    add("signed", &mut |_| Some(random.below(41) - 20));
    add("app.ghost.total", &mut |step| (step < 3).then_some(40));

    for app in ["cart", "checkout", "search"] {
        add(&format!("app.{app}.errors"), &mut |_| Some(8 * random.below(4)));
        add(&format!("app.{app}.total"), &mut |_| Some(380 + random.below(80)));
    }

    for host in ["web1", "web2", "web10"] {
        add(&format!("servers.{host}.cpu.user"), &mut |_| Some(160 + random.below(200)));
        add(&format!("servers.{host}.cpu.system"), &mut |_| Some(1 + random.below(7)));

        let mut count = 0;
        add(&format!("servers.{host}.requests.count"), &mut |_| {
            count = (count + 8 * random.below(9)) % 800;
            Some(count)
        });

        let mut is_present = true;
        add(&format!("servers.{host}.disk.used"), &mut |_| {
            is_present ^= random.below(3) == 0;
            is_present.then(|| random.below(800))
        });
    }

    for tags in ["east;host=a", "east;host=b", "west;host=c"] {
        add(&format!("disk.used;dc={tags}"), &mut |_| Some(random.below(800)).filter(|n| *n > 80));
    }
    add("disk.free;dc=west;host=c;kind=ssd", &mut |_| Some(random.below(800)));
    lines
}

/// A series in a response.
#[derive(Clone, Debug)]
pub struct Series {
    pub name: String,
    pub tags: Json,
    pub times: Vec<i64>,
    pub values: Vec<Option<f64>>,
}

/// A target that gave exactly the same values on both servers, and so can be an argument.
#[derive(Debug)]
pub struct Operand {
    pub text: String,
    pub depth: usize,
    pub ours: Vec<Series>,
    /// In the order of `ours`.
    pub theirs: Vec<Series>,
    /// Whether it and all targets in it had the same order on both servers.
    pub has_same_order: bool,
    /// Whether the values are also the same over other ranges than the compared one.
    pub suits_any_range: bool,
}

#[derive(Debug)]
pub enum Argument {
    Series(Rc<Operand>),
    Literal(String),
}

#[derive(Debug)]
pub struct Call {
    pub function: String,
    pub text: String,
    /// With the names of their parameters.
    pub arguments: Vec<(String, Argument)>,
    pub range: (i64, i64),
}

impl Call {
    pub fn operands(&self) -> impl Iterator<Item = &Operand> {
        self.arguments.iter().filter_map(|(_, argument)| match argument {
            Argument::Series(operand) => Some(&**operand),
            Argument::Literal(_) => None,
        })
    }

    /// The series of all arguments.
    pub fn series(&self) -> impl Iterator<Item = &Series> {
        self.operands().flat_map(|operand| &operand.ours)
    }

    /// The other arguments for any of `params`, without quotes.
    pub fn literals<'a>(&'a self, params: &'a str) -> impl Iterator<Item = &'a str> {
        self.arguments.iter().filter_map(|(param, argument)| match argument {
            Argument::Literal(text) if has_word(params, param) => Some(text.trim_matches('\'')),
            _ => None,
        })
    }

    pub fn literal<'a>(&'a self, params: &'a str) -> Option<&'a str> {
        self.literals(params).next()
    }

    pub fn number(&self, params: &str) -> Option<f64> {
        self.literal(params)?.parse().ok()
    }
}

pub fn has_word(words: &str, word: &str) -> bool {
    words.split_whitespace().any(|it| it == word)
}

/// Draws calls whose series are targets in `operands`.
pub struct Generator<'a> {
    pub random: &'a mut Random,
    pub operands: Vec<Rc<Operand>>,
    pub range: (i64, i64),
}

impl Generator<'_> {
    pub fn call(&mut self, function: &str, params: &[Json]) -> Call {
        let mut arguments = Vec::new();
        let mut texts = Vec::new();

        // graphite-web does not fetch the paths in a named argument.
        let takes_series = |param: &Json| param["type"] == "seriesList" || param["name"] == "total";
        let may_name = !params[1..].iter().any(takes_series);
        let mut is_named = false;

        for (index, param) in params.iter().enumerate() {
            let name = param["name"].as_str().unwrap();
            let is_multiple = param["multiple"] == true;

            // Holt-Winters' default of a week takes graphite-web a second.
            let is_wanted = function.starts_with("holt") && name != "seasonality";
            let is_optional = index > 0 && param["required"] != true && !is_wanted;
            if is_optional && (self.random.below(5) < 2 || is_named && is_multiple) {
                break;
            }

            is_named |= may_name && is_optional && !is_multiple && self.random.below(8) == 0;
            let is_repeated = is_multiple && name != "reduceMatchers";
            for _ in 0..if is_repeated { self.random.of(&[1, 1, 2, 2, 3]) } else { 1 } {
                let argument = self.argument(function, param);
                let text = match &argument {
                    Argument::Series(operand) => &operand.text,
                    Argument::Literal(text) => text,
                };
                texts.push(if is_named { format!("{name}={text}") } else { text.clone() });
                arguments.push((name.to_owned(), argument));
            }
        }

        // graphite-web ignores a piped call that has only named arguments.
        let is_piped = matches!(arguments[0].1, Argument::Series(_))
            && !is_named
            && self.random.below(12) == 0;
        let piped = if is_piped { texts.remove(0) + "|" } else { String::new() };
        let text = format!("{piped}{function}({})", texts.join(","));
        Call { function: function.to_owned(), text, arguments, range: self.range }
    }

    /// A third are selections, and the others mostly recent targets, which are the deeper ones.
    fn operand(&mut self) -> Argument {
        let count = self.operands.len();
        let index = match self.random.below(3) {
            0 => self.random.below(SELECTIONS.len()),
            _ => self.random.below(count).max(self.random.below(count)),
        };
        Argument::Series(Rc::clone(&self.operands[index]))
    }

    fn argument(&mut self, function: &str, param: &Json) -> Argument {
        let name = param["name"].as_str().unwrap();
        let kind = param["type"].as_str().unwrap();
        if kind == "seriesList" || name == "total" && self.random.below(3) > 0 {
            return self.operand();
        }

        let options = param["options"].as_array().into_iter().flatten().filter_map(Json::as_str);
        let options: Vec<&str> = options.collect();
        Argument::Literal(if kind == "date" {
            format!("'{}'", self.range.0 + self.random.of(&[-600, -45, 0, 65, 120, 900]))
        } else if options.is_empty() {
            let choices: Vec<&str> = choices(function, name, kind).split_whitespace().collect();
            self.random.of(&choices).to_owned()
        } else {
            format!("'{}'", self.random.of(&options))
        })
    }
}

/// The arguments to draw from, with spaces between them.
fn choices(function: &str, param: &str, kind: &str) -> &'static str {
    match (function, param, kind) {
        (_, _, "seriesLists") => "mapSeries(app.[cs]*.*,1) map(app.c*.{errors,total},0,1)",
        (_, "reduceFunction", _) => "'asPercent' 'divideSeries' 'diffSeries' 'sumSeries'",
        (_, "reduceNode", _) => "2",
        (_, "reduceMatchers", _) => "'errors','total' 'total','errors'",
        (_, "templateFunction", _) => "'sumSeries(%.*)' 'maxSeries(%.*.*)' '%.cpu.user' '%.total'",
        (_, "pattern", _) => r"'web1' 'web\d\d' '^app' 'total$' 'cart|user' 'none'",
        ("aliasSub", "search", _) => r"'web(\d+)' '^(\w+)\.' '(cpu|total)' '([a-z]+)'",
        ("aliasSub", "replace", _) => r"'w\1' '' 'x' '\1-\1'",
        (_, "search", _) => "'user' 'errors' 'c.u'",
        (_, "replace", _) => "'system' 'total' 'cpu'",
        ("aliasQuery", "newName", _) => "'n%d' '%.2f' '%g'",
        ("applyByNode", "newName", _) => "'%.x' 'n'",
        (_, "tagExpressions", _) => {
            "'name=disk.used' 'dc=west' 'name=~disk' 'host=~a|c' 'dc!=east' 'kind=' 'kind!=~s'"
        }
        (_, "bootstrapInterval", _) => "'10min' '30min' '1h'",
        (_, "seasonality", _) => "'1min' '5min' '1d'",
        (_, "timeShift" | "timeShiftUnit", _) => "'10min' '-5min' '+2min' '1h' '35s' '1min30s'",
        (_, "timeShiftStart", _) => "0 1",
        (_, "step", _) => "7 10 30 60",
        (_, "base", _) => "2 3 10",
        (_, "steps" | "precision", _) => "-2 -1 0 1 2 3 100",
        (_, "points", _) => "1 2 3 5 12",
        (_, "xFilesFactor" | "windowTolerance" | "alpha", _) => "0 0.1 0.5 0.9 1",
        (_, "total", _) => "200 2.5 0 None",
        (_, "maxValue", _) => "99 50 1000",
        ("pow", _, _) => "2 3 0.5 0 -1",
        (_, "n", "float") if function.contains("ercentile") => "1 10 25 50 75 95 99.9 100",
        (_, _, "interval") | (_, "intervalUnit", _) => {
            "'10s' '30s' '45s' '1min' '2min' '5min' '1h'"
        }
        (_, _, "intOrInterval") => "1 2 3 6 '10s' '30s' '45s' '1min' '5min'",
        (_, _, "intOrInf") => "0 1 2 3 inf",
        (_, _, "integer") => "0 1 2 2 3 5",
        (_, _, "float") => "-2.5 0 0.5 1 2 7 30 32.5 52 60 1e3",
        (_, _, "boolean") => "true false",
        (_, _, "node") => "-2 -1 0 1 1 2 2 3 4",
        (_, _, "nodeOrTag") => "-2 -1 0 1 1 2 2 3 4 'name' 'dc' 'host'",
        (_, _, "tag") => "'name' 'dc' 'host' 'kind'",
        (_, _, "string") => "'a' 'b.c' 'red'",
        _ => panic!("no arguments for the parameter {param} of {function}, of the type {kind}"),
    }
}
