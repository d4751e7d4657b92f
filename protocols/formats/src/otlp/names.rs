//! Translates OTLP metric and label names as Prometheus does.
//!
//! `http.server.duration` in `s` becomes `http_server_duration_seconds`, and a counter ends in
//! `_total`.
//!
//! Format: "Prometheus and OpenMetrics Compatibility" of OpenTelemetry's specification, as
//! Prometheus' translation strategy `UnderscoreEscapingWithSuffixes` has it.

use std::borrow::Cow;

/// What a metric's name depends on besides name and unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A monotonic sum.
    Counter,
    Gauge,
    Other,
}

/// Units of UCUM, and what Prometheus calls them.
const UNITS: [(&str, &str); 26] = [
    ("d", "days"),
    ("h", "hours"),
    ("min", "minutes"),
    ("s", "seconds"),
    ("ms", "milliseconds"),
    ("us", "microseconds"),
    ("ns", "nanoseconds"),
    ("By", "bytes"),
    ("KiBy", "kibibytes"),
    ("MiBy", "mebibytes"),
    ("GiBy", "gibibytes"),
    ("TiBy", "tibibytes"),
    ("KBy", "kilobytes"),
    ("MBy", "megabytes"),
    ("GBy", "gigabytes"),
    ("TBy", "terabytes"),
    ("m", "meters"),
    ("V", "volts"),
    ("A", "amperes"),
    ("J", "joules"),
    ("W", "watts"),
    ("g", "grams"),
    ("Cel", "celsius"),
    ("Hz", "hertz"),
    ("1", ""),
    ("%", "percent"),
];

/// Units after a slash: `By/s` is `bytes_per_second`.
const UNITS_PER: [(&str, &str); 7] = [
    ("s", "second"),
    ("m", "minute"),
    ("h", "hour"),
    ("d", "day"),
    ("w", "week"),
    ("mo", "month"),
    ("y", "year"),
];

/// The name of a metric. Empty if `name` has no valid character.
pub(super) fn metric(name: &str, unit: &str, kind: Kind) -> String {
    let mut words: Vec<Cow<'_, str>> = words(name).map(Cow::Borrowed).collect();
    if words.is_empty() {
        return String::new();
    }

    let (main, per) = unit_names(unit);
    for unit in [main, per] {
        if !unit.is_empty() && !words.iter().any(|word| *word == unit) {
            words.push(unit.into());
        }
    }

    let last = match kind {
        Kind::Counter => "total",
        // Counters often have the unit 1, but are not ratios.
        Kind::Gauge if unit == "1" => "ratio",
        _ => "",
    };
    if !last.is_empty() {
        words.retain(|word| word != last);
        words.push(last.into());
    }

    let joined = words.join("_");
    if joined.starts_with(|c: char| c.is_ascii_digit()) { format!("_{joined}") } else { joined }
}

/// The unit as it appears in names, for metadata: `seconds`, `bytes_per_second`.
pub(super) fn unit(unit: &str) -> String {
    let (main, per) = unit_names(unit);
    let both = [main, per];
    both.iter().filter(|part| !part.is_empty()).map(String::as_str).collect::<Vec<_>>().join("_")
}

/// The parts of `text` between characters that no name can have, and between underscores.
pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != ':').filter(|word| !word.is_empty())
}

fn unit_names(unit: &str) -> (String, String) {
    let (main, per) = unit.split_once('/').unwrap_or((unit, ""));
    let name = |unit: &str, names: &[(&str, &'static str)]| {
        let unit = unit.trim();
        // Braces hold a comment: `{requests}`.
        if unit.contains(['{', '}']) {
            return String::new();
        }
        match names.iter().find(|(known, _)| *known == unit) {
            Some((_, name)) => (*name).to_owned(),
            None => words(unit).collect::<Vec<_>>().join("_"),
        }
    };

    let main = name(main, &UNITS);
    let per = name(per, &UNITS_PER);
    (main, if per.is_empty() { per } else { format!("per_{per}") })
}

/// The name of a label.
pub(super) fn label(name: &str) -> Cow<'_, str> {
    let may_stand = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let clean: Cow<'_, str> = if name.bytes().all(|byte| may_stand(char::from(byte))) {
        name.into()
    } else {
        name.chars().map(|c| if may_stand(c) { c } else { '_' }).collect::<String>().into()
    };

    if clean.starts_with(|c: char| c.is_ascii_digit()) {
        return format!("key_{clean}").into();
    }
    if clean.starts_with('_') && !clean.starts_with("__") {
        return format!("key{clean}").into();
    }

    clean
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_named_as_prometheus_names_them() {
        use Kind::{Counter, Gauge, Other};
        for (name, unit, kind, wanted) in [
            ("requests", "", Counter, "requests_total"),
            ("cpu_usage", "1", Gauge, "cpu_usage_ratio"),
            ("cpu_usage_ratio", "1", Gauge, "cpu_usage_ratio"),
            ("items", "1", Counter, "items_total"),
            ("response_time", "ms", Gauge, "response_time_milliseconds"),
            ("requests", "1/s", Gauge, "requests_per_second"),
            ("requests", "1/s", Counter, "requests_per_second_total"),
            ("throughput", "By/s", Gauge, "throughput_bytes_per_second"),
            ("custom_metric", "custom_unit", Gauge, "custom_metric_custom_unit"),
            ("custom_metric", "{custom}", Gauge, "custom_metric"),
            ("custom_metric", "By/{custom}", Gauge, "custom_metric_bytes"),
            ("requests_total", "", Counter, "requests_total"),
            ("response_time_seconds", "s", Gauge, "response_time_seconds"),
            ("http.server.request.duration", "s", Other, "http_server_request_duration_seconds"),
            ("123_requests", "", Counter, "_123_requests_total"),
            (
                "metric__with__multiple__underscores",
                "unit__multiple__underscores",
                Gauge,
                "metric_with_multiple_underscores_unit_multiple_underscores",
            ),
            (
                "custom_metric",
                "unit@with#special/chars",
                Gauge,
                "custom_metric_unit_with_special_per_chars",
            ),
            ("@#$%", "s", Counter, ""),
        ] {
            assert_eq!(metric(name, unit, kind), wanted, "{name} {unit} {kind:?}");
        }

        assert_eq!((unit("By/s").as_str(), unit("1").as_str()), ("bytes_per_second", ""));
    }

    #[test]
    fn labels_are_named_as_prometheus_names_them() {
        for (name, wanted) in [
            ("http.method", "http_method"),
            ("123invalid", "key_123invalid"),
            ("_private", "key_private"),
            ("__reserved__", "__reserved__"),
            ("k\u{fc}che", "k_che"),
            ("", ""),
        ] {
            assert_eq!(label(name), wanted);
        }
    }
}
