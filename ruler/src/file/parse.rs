//! Reads groups from a YAML tree and validates them as Prometheus does.
//!
//! Reading goes on after an error, with a default in place of the bad value, so that one run
//! reports all errors. Known keys of Thanos, vmalert and Mimir are honored where we can, rejected
//! if they select another tenant or language, and otherwise ignored with a warning.

use m3_yaml::{Entry, Limits, NODE_BYTES, Node, Tree};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use m3_metric::labels::METRIC_NAME;
use m3_metric::promql_duration;
use m3_query::promql;

use super::{FileError, Group, Parsed, Problem, Reason, Rule, RuleKind};
use crate::limits::{
    FILE_BYTES_MAX, FILE_DEPTH_MAX, FILE_ERRORS_MAX, FILE_EXPANDED_BYTES_MAX,
    GROUP_PATTERNS_COST_MAX, GROUPS_PER_FILE_MAX, INTERVAL_MS_MIN, RULES_PER_GROUP_MAX,
    patterns_cost,
};
use crate::template::{self, Template};

const GROUP_KEYS: &str =
    "name, interval, query_offset, limit, labels, rules, eval_offset, partial_response_strategy";
const RULE_KEYS: &str = "record, alert, expr, for, keep_firing_for, labels, annotations";

/// Parses a rule file. An empty one has no groups.
pub fn parse_file(text: &str) -> Result<Parsed<Vec<Group>>, FileError> {
    parse(text, FILE_EXPANDED_BYTES_MAX, Reader::file)
}

/// Parses a single group, as Mimir's configuration API takes it.
pub fn parse_group(text: &str) -> Result<Parsed<Group>, FileError> {
    parse(text, FILE_EXPANDED_BYTES_MAX, Reader::group)
}

/// Like [`parse_group`], for the text of a client: its patterns are limited, and the YAML may have
/// `bytes_max` with its aliases expanded.
pub fn parse_group_within(text: &str, bytes_max: usize) -> Result<Parsed<Group>, FileError> {
    parse(text, bytes_max.min(FILE_EXPANDED_BYTES_MAX), |reader, tree| {
        reader.limits_patterns = true;
        reader.group(tree)
    })
}

fn parse<T>(
    text: &str,
    bytes_max: usize,
    read: fn(&mut Reader, &Tree) -> T,
) -> Result<Parsed<T>, FileError> {
    let tree =
        parse_yaml(text, bytes_max).map_err(|problem| FileError { problems: vec![problem] })?;
    let mut reader = Reader { warnings: tree.warnings, ..Reader::default() };
    let value = read(&mut reader, &tree.value);

    if reader.errors.is_empty() {
        Ok(Parsed { value, warnings: reader.warnings })
    } else {
        Err(FileError { problems: reader.errors })
    }
}

#[derive(Default)]
struct Reader {
    copied_bytes: usize,
    patterns_cost: usize,
    limits_patterns: bool,
    place: String,
    errors: Vec<Problem>,
    warnings: Vec<Problem>,
}

impl Reader {
    fn file(&mut self, tree: &Tree) -> Vec<Group> {
        let mut nodes = Vec::new();
        for entry in self.map(tree, "a rule file") {
            match &*entry.key {
                "groups" => nodes = self.list(entry, "groups per file", GROUPS_PER_FILE_MAX),
                "namespace" => self.ignore(entry, "mimirtool"),
                _ => self.unknown(entry, "groups"),
            }
        }

        let mut groups = Vec::new();
        let mut names = BTreeSet::new();
        for tree in nodes {
            let group = self.group(tree);
            if !names.insert(group.name.clone()) {
                self.fail(tree.line, Reason::RepeatedGroup);
            }
            groups.push(group);
        }
        groups
    }

    fn group(&mut self, tree: &Tree) -> Group {
        self.place.clear();
        let entries = self.map(tree, "a group");
        let mut group = Group { name: self.text_of(entries, "name").into(), ..Group::default() };
        if group.name.is_empty() {
            self.fail(tree.line, Reason::Missing("the group's name"));
        }

        let place = format!("group {}", abbreviate(&group.name));
        self.place.clone_from(&place);
        for entry in entries {
            self.group_setting(entry, &mut group);
        }
        if let Some(entry) = find(entries, "eval_offset")
            && group.interval_ms.is_some()
            && group.eval_offset_ms >= group.interval_ms
        {
            self.expect(entry, "shorter than interval");
        }

        if let Some(entry) = find(entries, "rules") {
            for tree in self.list(entry, "rules per group", RULES_PER_GROUP_MAX) {
                self.place = format!("{place}, rule {}", group.rules.len() + 1);
                group.rules.push(self.rule(tree));
            }
        }
        self.place = place;

        // Each rule gets a copy of the labels of its group.
        let label_bytes: usize =
            group.labels.iter().map(|(name, value)| name.len() + value.len() + NODE_BYTES).sum();
        self.copied_bytes += label_bytes * group.rules.len();
        if self.copied_bytes > FILE_EXPANDED_BYTES_MAX {
            let what = "bytes of group labels, counted once for each rule";
            self.fail(tree.line, Reason::Limit { what, max: FILE_EXPANDED_BYTES_MAX });
        }
        group
    }

    fn group_setting(&mut self, entry: &Entry, group: &mut Group) {
        match &*entry.key {
            "name" | "rules" => {}
            "labels" => group.labels = self.pairs(entry, None),
            "interval" => {
                group.interval_ms = self.duration(entry).filter(|&ms| ms > 0);
                if group.interval_ms.is_some_and(|ms| ms < INTERVAL_MS_MIN) {
                    self.fail(entry.line, Reason::ShortInterval);
                }
            }
            "query_offset" | "eval_delay" | "evaluation_delay" => {
                let offset_ms = self.duration(entry);
                let both = offset_ms.zip(group.query_offset_ms);
                if both.is_some_and(|(new, old)| new != old && new.min(old) > 0) {
                    let keys = "query_offset, eval_delay and evaluation_delay";
                    self.fail(entry.line, Reason::Conflict(keys));
                }
                group.query_offset_ms = group.query_offset_ms.max(offset_ms);
            }
            "eval_offset" => group.eval_offset_ms = self.duration(entry),
            "limit" => match integer(self.text(entry)) {
                Some(limit) => group.limit = usize::try_from(limit).unwrap_or(0),
                None => self.expect(entry, "an integer"),
            },
            "partial_response_strategy" => match &*self.text(entry).to_ascii_lowercase() {
                "warn" => group.allows_partial_data = true,
                "abort" | "" => {}
                _ => self.expect(entry, "abort or warn"),
            },
            "type" if entry.value.text() == Some("prometheus") => {}
            "type" => self.reject(entry, "rules must be in PromQL, which is the type prometheus"),
            "source_tenants" | "tenant" => {
                self.reject(entry, "a group reads and writes as the user who created it");
            }
            "concurrency" | "debug" | "eval_alignment" | "headers" | "notifier_headers"
            | "params" => self.ignore(entry, "vmalert"),
            "align_evaluation_time_on_interval" | "remote_write" => self.ignore(entry, "Mimir"),
            _ => self.unknown(entry, GROUP_KEYS),
        }
    }

    fn rule(&mut self, tree: &Tree) -> Rule {
        let entries = self.map(tree, "a rule");
        let record = self.text_of(entries, "record");
        let alert = Some(self.text_of(entries, "alert")).filter(|name| !name.is_empty());
        let name = alert.unwrap_or(record);
        if name.is_empty() {
            self.fail(tree.line, Reason::Missing("record or alert"));
        } else {
            self.place = format!("{} {}", self.place, abbreviate(name));
        }

        let mut rule = Rule {
            kind: if alert.is_some() { RuleKind::Alerting } else { RuleKind::Recording },
            name: name.into(),
            expr: self.text_of(entries, "expr").into(),
            for_ms: 0,
            keep_firing_for_ms: 0,
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
        };
        for entry in entries {
            match &*entry.key {
                "record" if record.contains(['{', '}']) => {
                    self.expect(entry, "a metric name without braces; selectors belong in expr");
                }
                "record" | "alert" | "expr" => {}
                "for" => rule.for_ms = self.duration(entry).unwrap_or(0),
                "keep_firing_for" => rule.keep_firing_for_ms = self.duration(entry).unwrap_or(0),
                "labels" => rule.labels = self.pairs(entry, alert),
                "annotations" => rule.annotations = self.pairs(entry, alert),
                "debug" | "update_entries_limit" => self.ignore(entry, "vmalert"),
                _ => self.unknown(entry, RULE_KEYS),
            }
        }

        let line_of = |key| find(entries, key).map_or(tree.line, |entry| entry.line);
        if rule.expr.is_empty() {
            self.fail(line_of("expr"), Reason::Missing("expr"));
        } else {
            self.check_expression(&rule.expr, line_of("expr"));
        }

        if !record.is_empty() && alert.is_some() {
            self.fail(tree.line, Reason::Conflict("record and alert"));
        } else if !record.is_empty() {
            let keys = [
                ("for", rule.for_ms > 0),
                ("keep_firing_for", rule.keep_firing_for_ms > 0),
                ("annotations", !rule.annotations.is_empty()),
            ];
            for (key, _) in keys.into_iter().filter(|(_, is_set)| *is_set) {
                self.fail(line_of(key), Reason::OnlyForAlerts(key));
            }
        }
        rule
    }

    fn check_expression(&mut self, text: &str, line: usize) {
        let max = if self.limits_patterns { GROUP_PATTERNS_COST_MAX } else { usize::MAX };
        if self.patterns_cost > max || self.errors.len() == FILE_ERRORS_MAX {
            return;
        }

        match promql::parse(text) {
            Ok(expr) => self.patterns_cost += patterns_cost(&expr),
            Err(error) => self.fail(line, Reason::Expression(error)),
        }
        if self.patterns_cost > max {
            self.fail(line, Reason::Limit { what: "for the cost of a group's patterns", max });
        }
    }

    /// Labels or annotations. Those of an `alert` are templates.
    fn pairs(&mut self, parent: &Entry, alert: Option<&str>) -> BTreeMap<String, String> {
        let mut pairs = BTreeMap::new();
        for entry in self.map(&parent.value, &parent.key) {
            let name = entry.key.to_string();
            let value = self.text(entry);
            pairs.insert(name.clone(), value.into());

            if name.is_empty() || (name == METRIC_NAME && &*parent.key == "labels") {
                self.fail(entry.line, Reason::Name { key: parent.key.to_string(), name });
            } else if let Some(alert) = alert
                && let Err(error) = Template::parse(&template::name_for(alert), value)
            {
                self.fail(entry.line, Reason::Template { name, message: error.to_string() });
            }
        }
        pairs
    }

    fn map<'a>(&mut self, tree: &'a Tree, what: &str) -> &'a [Entry] {
        match &tree.node {
            Node::Map(entries) => return entries,
            Node::Null => {}
            _ => self.fail(tree.line, Reason::Expected { what: what.into(), expected: "a map" }),
        }
        &[]
    }

    /// The items of a list. Prometheus skips empty ones.
    fn list<'a>(&mut self, entry: &'a Entry, what: &'static str, max: usize) -> Vec<&'a Tree> {
        match &entry.value.node {
            Node::List(items) if items.len() <= max => {
                return items.iter().filter(|item| !matches!(item.node, Node::Null)).collect();
            }
            Node::List(_) => self.fail(entry.line, Reason::Limit { what, max }),
            Node::Null => {}
            _ => self.expect(entry, "a list"),
        }
        Vec::new()
    }

    fn text<'a>(&mut self, entry: &'a Entry) -> &'a str {
        entry.value.text().unwrap_or_else(|| {
            self.expect(entry, "text; quote values that begin with { or [");
            ""
        })
    }

    fn text_of<'a>(&mut self, entries: &'a [Entry], key: &str) -> &'a str {
        find(entries, key).map_or("", |entry| self.text(entry))
    }

    fn duration(&mut self, entry: &Entry) -> Option<i64> {
        if matches!(entry.value.node, Node::Null) {
            return None;
        }

        let key = entry.key.to_string();
        promql_duration::parse_ms(self.text(entry))
            .map_err(|source| self.fail(entry.line, Reason::Duration { key, source }))
            .ok()
    }

    /// Rejects a key unless it is empty, which is how tools write one that is not set.
    fn reject(&mut self, entry: &Entry, why: &'static str) {
        let is_empty = matches!(&entry.value.node, Node::List(items) if items.is_empty());
        if !is_empty && entry.value.text() != Some("") {
            self.fail(entry.line, Reason::Unsupported { key: entry.key.to_string(), why });
        }
    }

    fn ignore(&mut self, entry: &Entry, product: &'static str) {
        if self.warnings.len() < FILE_ERRORS_MAX {
            let reason = Reason::Ignored { key: entry.key.to_string(), product };
            self.warnings.push(Problem { line: entry.line, place: self.place.clone(), reason });
        }
    }

    fn unknown(&mut self, entry: &Entry, known: &'static str) {
        self.fail(entry.line, Reason::UnknownKey { key: entry.key.to_string(), known });
    }

    fn expect(&mut self, entry: &Entry, expected: &'static str) {
        self.fail(entry.line, Reason::Expected { what: entry.key.to_string(), expected });
    }

    fn fail(&mut self, line: usize, reason: Reason) {
        if self.errors.len() < FILE_ERRORS_MAX {
            self.errors.push(Problem { line, place: self.place.clone(), reason });
        }
    }
}

fn find<'a>(entries: &'a [Entry], key: &str) -> Option<&'a Entry> {
    entries.iter().find(|entry| &*entry.key == key)
}

/// The beginning of a name, in quotes.
fn abbreviate(name: &str) -> String {
    format!("{:?}", format!("{name:.200}"))
}

/// An integer in any spelling of YAML 1.1. Helm writes large ones as `1e+06`.
fn integer(text: &str) -> Option<i64> {
    let text = text.replace('_', "");
    if text.is_empty() {
        return Some(0);
    }

    let radixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)];
    let exact = |(prefix, radix)| i64::from_str_radix(text.strip_prefix(prefix)?, radix).ok();
    let float = text.parse::<f64>().ok().filter(|number| number.is_finite());
    radixes.into_iter().find_map(exact).or(float.map(|number| number as i64))
}

fn parse_yaml(text: &str, bytes_max: usize) -> Result<Parsed<Tree>, Problem> {
    if text.len() > FILE_BYTES_MAX {
        return Err(Reason::Limit { what: "bytes per rule file", max: FILE_BYTES_MAX }.at(1));
    }

    let limits = Limits { depth: FILE_DEPTH_MAX, nodes: usize::MAX, bytes: bytes_max };
    let document = m3_yaml::parse(Path::new(""), text, limits)?;
    let further = document.next_line.map(|line| Reason::FurtherDocument.at(line));
    Ok(Parsed { value: document.root, warnings: further.into_iter().collect() })
}
