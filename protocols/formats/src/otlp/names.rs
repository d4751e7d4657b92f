//! Translates OTLP metric and label names as Prometheus does.
//!
//! By default `http.server.duration` in `s` becomes `http_server_duration_seconds`, and a counter
//! ends in `_total`.
//!
//! Format: "Prometheus and OpenMetrics Compatibility" of OpenTelemetry's specification, as
//! Prometheus' translation strategies have it.

use crate::sink::Rejection;
use std::borrow::Cow;

/// Characters of a name that an error shows.
pub(super) const SHOWN_CHARS_MAX: usize = 200;

/// An attribute that cannot become a label.
#[derive(Debug, thiserror::Error)]
#[error(
    "the attribute {0:?} has no valid label name: use a letter or a digit in it. Those outside \
     ASCII need an otlp.translation_strategy that keeps UTF-8"
)]
pub(super) struct InvalidAttribute(String);

impl From<InvalidAttribute> for Rejection {
    fn from(why: InvalidAttribute) -> Self {
        why.to_string().into()
    }
}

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

/// How names are changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Translation {
    /// Whether underscores replace the characters that PromQL would have to quote.
    pub escapes: bool,
    /// Whether the name of a metric ends in its unit and its type.
    pub adds_suffixes: bool,
    /// Whether an escaped label name that begins with one underscore gets the prefix `key`.
    pub prefixes_underscore: bool,
    /// Whether an escaped label name may have several underscores in a row.
    pub keeps_underscores: bool,
    /// Whether invalid names, missing values and the spelling of doubles are handled as in
    /// Prometheus. `docs/opentelemetry.md` lists the differences from the strategy `auto`.
    pub follows_prometheus: bool,
}

impl Default for Translation {
    fn default() -> Self {
        Self {
            escapes: true,
            adds_suffixes: true,
            prefixes_underscore: true,
            keeps_underscores: true,
            follows_prometheus: false,
        }
    }
}

impl Translation {
    /// The name of a metric. Empty if it has no translation.
    pub(super) fn metric(self, name: &str, unit: &str, kind: Kind) -> String {
        let has_no_valid_character = self.escapes && words(name).next().is_none();
        if name.is_empty() || has_no_valid_character && !self.follows_prometheus {
            return String::new();
        }

        let type_suffix = match kind {
            Kind::Counter => "total",
            // Counters often have the unit 1, but are not ratios.
            Kind::Gauge if unit == "1" => "ratio",
            _ => "",
        };
        let escaped = match (self.escapes, self.adds_suffixes) {
            (false, true) => return with_suffixes(name, unit, type_suffix),
            (false, false) => return name.to_owned(),
            (true, true) => escaped_with_suffixes(name, unit, type_suffix),
            (true, false) => {
                let parts = name.split(|c: char| !c.is_ascii_alphanumeric() && !":_".contains(c));
                parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join("_")
            }
        };

        if is_only_underscores(&escaped) && escaped != name {
            return String::new();
        }
        if starts_with_digit(&escaped) { format!("_{escaped}") } else { escaped }
    }

    /// Checks the name of the label into which an attribute is translated.
    pub(super) fn check_label(self, attribute: &str, label: &str) -> Result<(), InvalidAttribute> {
        if self.follows_prometheus && is_only_underscores(label) {
            return Err(InvalidAttribute(attribute.chars().take(SHOWN_CHARS_MAX).collect()));
        }
        Ok(())
    }

    /// The name of a label.
    pub(super) fn label(self, name: &str) -> Cow<'_, str> {
        if !self.escapes {
            return name.into();
        }

        let is_valid = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let mut clean: Cow<'_, str> = if name.bytes().all(|byte| is_valid(char::from(byte))) {
            name.into()
        } else {
            name.chars().map(|c| if is_valid(c) { c } else { '_' }).collect::<String>().into()
        };
        if !self.keeps_underscores && clean.contains("__") {
            let is_reserved = name.strip_prefix("__").is_some_and(|rest| rest.ends_with("__"));
            let edge = if is_reserved { "__" } else { "" };
            let mut inner: Vec<char> = clean.chars().skip(edge.len()).collect();
            inner.truncate(inner.len().saturating_sub(edge.len()));
            inner.dedup_by(|a, b| *a == '_' && *b == '_');
            clean = format!("{edge}{}{edge}", String::from_iter(inner)).into();
        }

        if starts_with_digit(&clean) {
            return format!("key_{clean}").into();
        }
        if self.prefixes_underscore && clean.starts_with('_') && !clean.starts_with("__") {
            return format!("key{clean}").into();
        }
        clean
    }
}

fn is_only_underscores(name: &str) -> bool {
    name.bytes().all(|byte| byte == b'_')
}

fn starts_with_digit(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_digit())
}

/// An unescaped name with those suffixes that it does not end in yet.
fn with_suffixes(name: &str, unit: &str, type_suffix: &str) -> String {
    let (main, per) = unit_names(unit, str::to_owned);
    let mut stem = name;
    for suffix in [type_suffix, &per].into_iter().filter(|suffix| !suffix.is_empty()) {
        // Any character before the suffix counts as its delimiter.
        let mut before = stem.strip_suffix(suffix).unwrap_or_default().chars();
        if before.next_back().is_some() && !before.as_str().is_empty() {
            stem = before.as_str();
        }
    }

    let main = if stem.ends_with(&main) { "" } else { &main };
    let parts = [stem, main, &per, type_suffix].into_iter().filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join("_")
}

fn escaped_with_suffixes(name: &str, unit: &str, type_suffix: &str) -> String {
    let mut words: Vec<Cow<'_, str>> = words(name).map(Cow::Borrowed).collect();
    let (main, per) = unit_names(unit, escaped_unit);
    for unit in [main, per] {
        if !unit.is_empty() && !words.iter().any(|word| *word == unit) {
            words.push(unit.into());
        }
    }

    if !type_suffix.is_empty() {
        words.retain(|word| word != type_suffix);
        words.push(type_suffix.into());
    }
    words.join("_")
}

/// The unit as it appears in names, for metadata: `seconds`, `bytes_per_second`.
pub(super) fn unit(unit: &str) -> String {
    let (main, per) = unit_names(unit, escaped_unit);
    let both = [main, per];
    both.iter().filter(|part| !part.is_empty()).map(String::as_str).collect::<Vec<_>>().join("_")
}

/// The parts of `text` between characters that no name can have, and between underscores.
pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != ':').filter(|word| !word.is_empty())
}

fn escaped_unit(unit: &str) -> String {
    words(unit).collect::<Vec<_>>().join("_")
}

/// The names of a unit's parts before and after its slash.
fn unit_names(unit: &str, name_unknown: fn(&str) -> String) -> (String, String) {
    let (main, per) = unit.split_once('/').unwrap_or((unit, ""));
    let name = |unit: &str, names: &[(&str, &'static str)]| {
        let unit = unit.trim();
        // Braces hold a comment: `{requests}`.
        if unit.contains(['{', '}']) {
            return String::new();
        }
        match names.iter().find(|(known, _)| *known == unit) {
            Some((_, name)) => (*name).to_owned(),
            None => name_unknown(unit),
        }
    };

    let main = name(main, &UNITS);
    let per = name(per, &UNITS_PER);
    (main, if per.is_empty() { per } else { format!("per_{per}") })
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
            assert_eq!(
                Translation::default().metric(name, unit, kind),
                wanted,
                "{name} {unit} {kind:?}"
            );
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
            assert_eq!(Translation::default().label(name), wanted);
        }
    }
}
