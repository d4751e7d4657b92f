//! Writes groups as YAML that parsers of YAML 1.1 and 1.2 read alike.
//!
//! Always holds: a scalar takes one line, there are no aliases, and a group begins with its name.
//! So the groups of a written file can be told apart without parsing them.

use std::collections::BTreeMap;
use std::fmt;

use m3_metric::promql_duration;
use m3_metric::quote::quote;

use super::{Group, Rule, RuleKind, parse_group};

/// YAML requires `?` before a longer key.
const IMPLICIT_KEY_BYTES_MAX: usize = 1_000;

/// A rule file, as [`parse_file`](super::parse_file) reads it.
#[must_use]
pub fn write_file(groups: &[Group]) -> String {
    write_namespaces([("groups", groups.iter().map(write_group).collect())])
}

/// A map of namespaces to their written groups, as Mimir's configuration API returns it.
pub fn write_namespaces<'a>(
    namespaces: impl IntoIterator<Item = (&'a str, Vec<String>)>,
) -> String {
    let mut out = String::new();
    for (name, groups) in namespaces {
        push_list(&mut out, name, groups.into_iter());
    }
    if out.is_empty() { "{}\n".into() } else { out }
}

/// One group, as [`parse_group`](super::parse_group) reads it.
#[must_use]
pub fn write_group(group: &Group) -> String {
    let mut out = pair("name", &group.name);
    push_duration(&mut out, "interval", group.interval_ms);
    push_duration(&mut out, "query_offset", group.query_offset_ms);
    push_duration(&mut out, "eval_offset", group.eval_offset_ms);
    if group.limit > 0 {
        out += &format!("limit: {}\n", group.limit);
    }
    if group.allows_partial_data {
        out += &pair("partial_response_strategy", "warn");
    }
    push_map(&mut out, "labels", &group.labels);
    push_list(&mut out, "rules", group.rules.iter().map(write_rule));
    out
}

/// The groups of a file from [`write_file`], each as [`write_group`] wrote it. `None` if the text
/// does not begin like such a file.
#[must_use]
pub fn written_groups(file: &str) -> Option<impl Iterator<Item = String>> {
    let items = file.strip_prefix("groups:\n- ")?.strip_suffix('\n')?.split("\n- ");
    Some(items.map(|item| item.replace("\n  ", "\n") + "\n"))
}

/// The name of a group from [`write_group`].
#[must_use]
pub fn written_name(group: &str) -> Option<String> {
    Some(parse_group(group.lines().next()?).ok()?.value.name)
}

fn write_rule(rule: &Rule) -> String {
    let kind = if rule.kind == RuleKind::Alerting { "alert" } else { "record" };
    let mut out = pair(kind, &rule.name) + &pair("expr", &rule.expr);
    for (name, ms) in [("for", rule.for_ms), ("keep_firing_for", rule.keep_firing_for_ms)] {
        push_duration(&mut out, name, (ms > 0).then_some(ms));
    }
    push_map(&mut out, "labels", &rule.labels);
    push_map(&mut out, "annotations", &rule.annotations);
    out
}

fn push_duration(out: &mut String, name: &str, ms: Option<i64>) {
    if let Some(ms) = ms {
        *out += &format!("{name}: {}\n", fmt::from_fn(|f| promql_duration::write_ms(f, ms)));
    }
}

fn push_list(out: &mut String, name: &str, items: impl ExactSizeIterator<Item = String>) {
    out.extend([key(name).as_str(), if items.len() == 0 { " []\n" } else { "\n" }]);
    for item in items {
        push_indented(out, "- ", &item);
    }
}

fn push_map(out: &mut String, name: &str, pairs: &BTreeMap<String, String>) {
    if !pairs.is_empty() {
        out.extend([name, ":\n"]);
    }
    for (name, value) in pairs {
        push_indented(out, "  ", &pair(name, value));
    }
}

fn push_indented(out: &mut String, first: &str, text: &str) {
    for (index, line) in text.split_inclusive('\n').enumerate() {
        out.extend([if index == 0 { first } else { "  " }, line]);
    }
}

fn pair(name: &str, value: &str) -> String {
    format!("{} {}\n", key(name), scalar(value))
}

fn key(name: &str) -> String {
    let name = scalar(name);
    if name.len() > IMPLICIT_KEY_BYTES_MAX { format!("? {name}\n:") } else { name + ":" }
}

/// Quotes what could be taken for anything but this text. All escapes of Go are valid in YAML.
fn scalar(text: &str) -> String {
    let words = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"];
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.bytes().all(|byte| (b' '..=b'~').contains(&byte) && byte != b'#')
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !words.iter().any(|word| text.eq_ignore_ascii_case(word));
    if is_plain { text.into() } else { quote(text) }
}
