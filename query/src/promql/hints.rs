//! Advice for parse errors that come from MetricsQL, or from a variable of Grafana.
//!
//! A hint is only added to an error, so a wrong guess changes no result.

use super::ParseError;

/// Functions and keywords of MetricsQL, and their closest forms in PromQL. A name that ends in an
/// underscore is a prefix, and the first match applies.
const WORDS: &[(&[&str], &str)] = &[
    (&["default"], "a or b; for a single series and a number, a or on () vector(0)"),
    (&["if"], "a and b"),
    (&["ifnot"], "a unless b"),
    (&["limit"], "limitk(n, ...) or topk(n, ...)"),
    (&["with"], "the expressions in place of their names, or a recording rule"),
    (&["keep_metric_names"], "label_replace(..., \"__name__\", \"x\", \"\", \"\") for each metric"),
    (&["integrate"], "avg_over_time(x[1h]) * 3600"),
    (&["increase_pure", "increase_prometheus", "rollup_increase"], "increase(x[5m])"),
    (&["rate_prometheus", "rollup_rate"], "rate(x[5m])"),
    (&["delta_prometheus", "rollup_delta"], "delta(x[5m])"),
    (&["deriv_fast", "ideriv"], "deriv(x[5m])"),
    (&["rollup", "rollup_"], "min_over_time, avg_over_time and max_over_time"),
    (&["median"], "quantile(0.5, x)"),
    (&["median_over_time"], "quantile_over_time(0.5, x[5m])"),
    (&["range_over_time"], "max_over_time(x[5m]) - min_over_time(x[5m])"),
    (&["keep_last_value", "interpolate"], "last_over_time(x[1h])"),
    (&["tlast_over_time"], "ts_of_last_over_time(x[5m])"),
    (&["lag"], "time() - ts_of_last_over_time(x[5m])"),
    (&["now"], "time()"),
    (&["union"], "{__name__=~\"a|b\"}, or a or b if other labels differ too"),
    (&["count_gt_over_time", "count_le_over_time"], "count_over_time((x > 5)[1h:]), or with <="),
    (&["share_gt_over_time", "share_le_over_time"], "avg_over_time((x > bool 5)[1h:]), or with <="),
    (&["label_copy", "label_move"], "label_replace(x, \"to\", \"$1\", \"from\", \"(.*)\")"),
    (&["histogram_share"], "histogram_fraction(0, le, x)"),
    (&["topk_"], "x and topk(k, max_over_time(x[1h] @ end())), or another _over_time"),
    (&["bottomk_"], "x and bottomk(k, min_over_time(x[1h] @ end())), or another _over_time"),
    (&["label_del"], "sum without (name) (x), or label_replace with an empty value"),
    (&["label_keep"], "sum by (name) (x)"),
    (&["label_match", "label_mismatch"], "a matcher, as in x{name=~\"a.*\"}"),
    (&["alias", "label_"], "label_replace(x, \"name\", \"value\", \"\", \"\"), or label_join"),
    (&["range_"], "avg_over_time(x[1h] @ end()), or another _over_time function"),
    (&["running_"], "sum_over_time(x[1d]), or another _over_time function, with a fixed range"),
];

/// Parts of Prometheus' messages, for what MetricsQL accepts.
const MESSAGES: &[(&[&str], &str)] = &[
    (
        &["expected type range vector", "got instant vector"],
        "PromQL needs a range, as in rate(x[5m]), or a subquery, as in rate((a + b)[5m:])",
    ),
    (&["expected type instant vector", "got range vector"], RANGE_AS_VECTOR),
    (&["expected type instant vector", "got scalar"], "use vector(), as in vector(0)"),
    (&["expected type scalar", "got instant vector"], "use scalar(), as in scalar(x)"),
    (&["set operator", "scalar expression"], "use vector(), as in x or vector(0)"),
    (&["ranges only allowed for vector selectors"], "a subquery has a colon, as in (a + b)[5m:]"),
    (&["offset modifier must be preceded"], "put it after each selector, as in sum(x offset 1h)"),
    (
        &["arguments for aggregate expression", "expected 1,"],
        "join them: sum({__name__=~\"a|b\"}), or sum(a or b) if other labels differ too",
    ),
    (
        &["unexpected identifier \"or\" in label matching"],
        "join selectors: x{a=\"1\"} or x{b=\"2\"}",
    ),
];

const RANGE_AS_VECTOR: &str = "apply a function to the range, as in last_over_time(x[5m])";

/// What to write instead of the part of `text` that caused an error.
pub(super) fn hint_for(text: &str, error: &ParseError) -> Option<String> {
    let (before, rest) = text.split_at_checked(error.pos.start as usize)?;
    let message = &error.message;
    if message.contains("'$'")
        || rest.starts_with("[[")
        || before.ends_with('[') && rest.starts_with('[')
    {
        return Some(of_variable(rest).to_owned());
    }
    if let Some((_, hint)) =
        MESSAGES.iter().find(|(parts, _)| parts.iter().all(|part| message.contains(part)))
    {
        return Some((*hint).to_owned());
    }
    if message.starts_with("binary expression must contain only") && rest.contains('[') {
        return Some(RANGE_AS_VECTOR.to_owned());
    }
    let after_digits = rest.trim_start_matches(|c: char| c.is_ascii_digit());
    if message.starts_with("bad number or duration") && after_digits.starts_with('i') {
        return Some("write a duration, or x[5 * step()] in a range query".to_owned());
    }
    if !message.starts_with("unexpected") && !message.starts_with("unknown function") {
        return None;
    }
    if rest.starts_with('.') && before.ends_with(|c: char| c.is_ascii_alphabetic()) {
        return Some(
            "quote names with dots, as in {\"http.requests\", \"host.name\"=\"a\"}".into(),
        );
    }

    // The parser reads the arguments of a call before it looks its name up.
    let mut calls = before.rmatch_indices('(').map(|(at, _)| {
        let name = before[..at].trim_end().rsplit(is_delimiter).next();
        name.filter(|name| name.eq_ignore_ascii_case("with"))
    });
    of_word(rest.split(is_delimiter).next()?).or_else(|| of_word(calls.find_map(|name| name)?))
}

fn is_delimiter(c: char) -> bool {
    !c.is_ascii_alphanumeric() && c != '_'
}

fn of_word(word: &str) -> Option<String> {
    let lower = word.to_ascii_lowercase();
    if lower == "label_values" {
        return Some("that is a variable query of Grafana: use /api/v1/label/NAME/values".into());
    }

    let is_it = |name: &&str| lower == *name || name.ends_with('_') && lower.starts_with(name);
    let (_, form) = WORDS.iter().find(|(names, _)| names.iter().any(is_it))?;
    Some(format!("that is MetricsQL; in PromQL write {form}"))
}

fn of_variable(rest: &str) -> &'static str {
    let name = rest.split_once('$').map_or("", |(_, name)| name.trim_start_matches('{'));
    match name.split(is_delimiter).next() {
        Some("__rate_interval") => {
            "only Grafana replaces $__rate_interval: write a duration such as 5m"
        }
        Some("__interval") => {
            "only Grafana replaces $__interval: write 1m, or step() in a range query"
        }
        Some("__range") => "only Grafana replaces $__range: write 1h, or range() in a range query",
        _ => "a variable of Grafana was not replaced: write its value, or check its name",
    }
}

#[cfg(test)]
mod tests {
    use crate::promql::parse;

    #[test]
    fn errors_name_what_to_write_instead() {
        let cases = [
            ("rate(x)", "rate(x[5m])"),
            ("sum(x[5m])", "last_over_time"),
            ("x[5m] / 2", "last_over_time"),
            ("x default 0", "or on () vector(0)"),
            ("sum(x if y)", "a and b"),
            ("x ifnot y", "unless"),
            ("x or 0", "vector(0)"),
            ("abs(1)", "vector("),
            ("max_over_time(sum(x)[1h])", "[5m:]"),
            ("sum(x) offset 1h", "sum(x offset 1h)"),
            ("sum(a, b)", "sum(a or b)"),
            ("sum(x) by (a) limit 3", "limitk"),
            ("rate(x[5m]) keep_metric_names", "label_replace"),
            ("rate(x[5i])", "step()"),
            ("x{a=\"1\" or b=\"2\"}", "join selectors"),
            ("WITH (f = x) f", "recording rule"),
            ("integrate(x[1h])", "avg_over_time"),
            ("topk_max(3, x)", "topk(k"),
            ("1 + label_set(x, \"a\", \"b\")", "label_replace"),
            ("range_avg(x)", "@ end()"),
            ("running_sum(x)", "sum_over_time"),
            ("http.requests", "quote names"),
            ("x{host.name=\"a\"}", "quote names"),
            ("rate(x[$__rate_interval])", "$__rate_interval: write a duration"),
            ("rate(x[${__interval}])", "step()"),
            ("x[1h:$__interval]", "step()"),
            ("sum by ($group) (x)", "variable of Grafana"),
            ("x{a=$b}", "variable of Grafana"),
            ("rate(x[[[span]]])", "variable of Grafana"),
            ("label_values(x, a)", "/api/v1/label"),
        ];
        let texts = cases.map(|(query, hint)| (query, hint, parse(query).unwrap_err().with_hint()));
        let wrong: Vec<_> = texts.iter().filter(|(_, hint, text)| !text.contains(hint)).collect();
        assert!(wrong.is_empty(), "{wrong:#?}");
    }

    #[test]
    fn other_errors_have_no_hint() {
        for query in ["sum(", "x y", "nothing(x)", "x{a=\"$b\"} +", "label_replace(x)", "x é", ""]
        {
            assert_eq!(parse(query).unwrap_err().hint, None, "{query}");
        }
    }
}
