//! Labels of StatsD names: mappings as statsd_exporter's users write them.
//!
//! ```yaml
//! mappings:
//! - match: "test.*.*.counter"
//!   name: "${2}_total"
//!   labels:
//!     provider: "$1"
//! ```
//!
//! `*` stands for one part of the name between dots. The first glob that matches decides, then the
//! first regular expression. A name without a mapping keeps its letters, digits and underscores,
//! and has an underscore for everything else.
//!
//! As in statsd_exporter, the values of `ms` are stored in seconds, mapped or not. A mapping's own
//! `scale` applies to the milliseconds instead: 0.001 gives seconds, 1 keeps milliseconds.

mod template;

use super::Kind;
use super::line::{LineError, Scale, ValueGroup};
use super::tags::{cut_tags, pairs};
use m3_metric::Labels;
use m3_metric::go_regex::{Anchor, Budget, Captures, Regex};
use m3_metric::labels::METRIC_NAME;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use template::Template;

/// The mappings in the configuration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MappingsDocument {
    pub defaults: DefaultsDocument,
    /// The mappings; the first that matches decides.
    pub mappings: Vec<MappingDocument>,
}

/// The defaults of all mappings. Keys that say how statsd_exporter exposes timers, and for how
/// long, are accepted and ignored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DefaultsDocument {
    /// `glob` or `regex`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub match_type: Option<String>,
    /// Whether the most specific glob decides and not the first: at each dot a text before a `*`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub glob_disable_ordering: bool,
    #[serde(rename = "timer_type", skip_serializing)]
    pub(super) _timer_type: IgnoredAny,
    #[serde(rename = "observer_type", skip_serializing)]
    pub(super) _observer_type: IgnoredAny,
    #[serde(rename = "buckets", skip_serializing)]
    pub(super) _buckets: IgnoredAny,
    #[serde(rename = "quantiles", skip_serializing)]
    pub(super) _quantiles: IgnoredAny,
    #[serde(rename = "histogram_options", skip_serializing)]
    pub(super) _histogram_options: IgnoredAny,
    #[serde(rename = "summary_options", skip_serializing)]
    pub(super) _summary_options: IgnoredAny,
    #[serde(rename = "ttl", skip_serializing)]
    pub(super) _ttl: IgnoredAny,
}

/// One mapping. Keys that say how statsd_exporter exposes a timer, and for how long, are accepted
/// and without effect.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MappingDocument {
    /// What the name must match.
    #[serde(rename = "match")]
    pub pattern: String,
    /// `glob` or `regex`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub match_type: Option<String>,
    /// Only metrics of this type: `counter`, `gauge`, `timer` (or `observer`), `set`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub match_metric_type: Option<String>,
    /// `map`, or `drop` for metrics that are not wanted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    /// The metric's name, in which `$1` is what the first `*` stands for.
    pub name: String,
    /// Additional labels, with the same references as in `name`.
    pub labels: BTreeMap<String, String>,
    /// Whether a tag that was sent wins over a label of the same name.
    pub honor_labels: bool,
    /// A factor for the values. For `ms` it applies to milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scale: Option<f64>,
    #[serde(rename = "help", skip_serializing)]
    pub(super) _help: IgnoredAny,
    #[serde(rename = "timer_type", skip_serializing)]
    pub(super) _timer_type: IgnoredAny,
    #[serde(rename = "observer_type", skip_serializing)]
    pub(super) _observer_type: IgnoredAny,
    #[serde(rename = "buckets", skip_serializing)]
    pub(super) _buckets: IgnoredAny,
    #[serde(rename = "quantiles", skip_serializing)]
    pub(super) _quantiles: IgnoredAny,
    #[serde(rename = "histogram_options", skip_serializing)]
    pub(super) _histogram_options: IgnoredAny,
    #[serde(rename = "summary_options", skip_serializing)]
    pub(super) _summary_options: IgnoredAny,
    #[serde(rename = "ttl", skip_serializing)]
    pub(super) _ttl: IgnoredAny,
}

/// An invalid StatsD mapping.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("mapping {mapping} of statsd names (match: {pattern:?}): {why}")]
pub struct MappingError {
    /// The number of the mapping, from 1.
    pub mapping: usize,
    pub pattern: String,
    pub why: MappingProblem,
}

/// Why a StatsD mapping is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MappingProblem {
    #[error("match_type {0:?} is neither glob nor regex")]
    MatchType(String),
    #[error("match_metric_type {0:?} is none of counter, gauge, timer, observer, set")]
    MetricType(String),
    #[error("action {0:?} is neither map nor drop")]
    Action(String),
    #[error("it has an empty part; a glob is as in test.*.counter")]
    EmptyPart,
    #[error(
        "in {0:?} a * is only a piece of a part; a * stands for all between two dots, and \
         match_type: regex can do more"
    )]
    PartialWildcard(String),
    #[error("it is not a valid regular expression: {0}")]
    Regex(String),
    #[error("it has no name; name the metric, as in name: jobs_total")]
    NoName,
    #[error("its scale is not a finite number")]
    Scale,
    #[error("label {0:?} is not made of letters, digits and underscores")]
    LabelName(String),
    #[error(
        "{template:?} refers to something that the pattern does not capture; it has {captures}"
    )]
    Capture { template: String, captures: usize },
}

/// Validated mappings.
#[derive(Clone, Debug, Default)]
pub struct Mappings {
    /// First globs, then regular expressions, each in the order in which they are tried.
    mappings: Vec<Mapping>,
    /// Whether mappings are configured, so that statsd_exporter's units apply.
    is_given: bool,
}

#[derive(Clone, Debug)]
struct Mapping {
    matches: Matches,
    kind: Option<Kind>,
    /// `None` drops the metric.
    target: Option<Target>,
}

#[derive(Clone, Debug)]
struct Target {
    name: Template,
    labels: Vec<(String, Template)>,
    honor_labels: bool,
    scale: Option<f64>,
}

#[derive(Clone, Debug)]
enum Matches {
    /// The parts between dots; `None` is a `*`.
    Glob(Vec<Option<String>>),
    Regex(Regex),
}

/// What a metric is stored as.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Series {
    pub(super) labels: Labels,
    pub(super) scale: Scale,
}

impl Mappings {
    /// Validates mappings.
    pub fn new(document: &MappingsDocument) -> Result<Self, MappingError> {
        let default = document.defaults.match_type.as_deref();
        let mut mappings = Vec::with_capacity(document.mappings.len());
        for (number, entry) in (1..).zip(&document.mappings) {
            mappings.push(Mapping::new(entry, default).map_err(|why| MappingError {
                mapping: number,
                pattern: entry.pattern.clone(),
                why,
            })?);
        }

        let is_ordered = !document.defaults.glob_disable_ordering;
        mappings.sort_by_cached_key(|mapping| match &mapping.matches {
            Matches::Regex(_) => (true, Vec::new()),
            Matches::Glob(_) if is_ordered => (false, Vec::new()),
            Matches::Glob(parts) => (false, parts.iter().map(Option::is_none).collect()),
        });
        Ok(Self { mappings, is_given: *document != MappingsDocument::default() })
    }

    /// The series of the metric of `part`; `None` if it is dropped.
    pub(super) fn series(
        &self,
        name: &[u8],
        part: &ValueGroup<'_>,
    ) -> Result<Option<Series>, LineError> {
        let name = std::str::from_utf8(name).map_err(|_| LineError::NotUtf8)?;
        let tags = std::str::from_utf8(part.tags).map_err(|_| LineError::NotUtf8)?;
        let (name, tags_in_name) = cut_tags(name);
        let mut labels: BTreeMap<String, String> = BTreeMap::new();
        for (tag, value) in pairs(tags_in_name).filter(|(_, value)| !value.is_empty()) {
            labels.insert(escape(tag), value.to_owned());
        }

        for tag in tags.split(',').filter(|tag| !tag.is_empty()) {
            let (tag, value) = tag.split_once(':').unwrap_or((tag, "true"));
            if !value.is_empty() {
                labels.insert(escape(tag), value.to_owned());
            }
        }

        let budget = Budget::default();
        let found = self.mappings.iter().find_map(|one| one.captures(&name, part.kind, &budget));
        budget.check().map_err(LineError::Mappings)?;

        let (name, scale) = match found {
            None => (escape(&name), None),
            Some((None, _)) => return Ok(None),
            Some((Some(target), captures)) => {
                for (label, value) in &target.labels {
                    let value = value.fill(&captures);
                    if value.is_empty() || target.honor_labels && labels.contains_key(label) {
                        continue;
                    }
                    labels.insert(label.clone(), value);
                }
                (escape(&target.name.fill(&captures)), target.scale)
            }
        };
        labels.insert(METRIC_NAME.to_owned(), name);

        let pairs = labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let labels = Labels::from_pairs(pairs).map_err(LineError::Labels)?;
        let by = if part.is_in_ms && self.is_given && scale.is_none() { 1000.0 } else { 1.0 };
        Ok(Some(Series { labels, scale: Scale { times: scale.unwrap_or(1.0), by } }))
    }
}

impl Mapping {
    fn new(entry: &MappingDocument, default: Option<&str>) -> Result<Self, MappingProblem> {
        let match_type = entry.match_type.as_deref().or(default).unwrap_or("glob");
        let matches = match match_type {
            "glob" => read_glob(&entry.pattern)?,
            "regex" => read_regex(&entry.pattern)?,
            other => return Err(MappingProblem::MatchType(other.to_owned())),
        };

        let kind = match entry.match_metric_type.as_deref() {
            None | Some("") => None,
            Some("counter") => Some(Kind::Counter),
            Some("gauge") => Some(Kind::Gauge),
            Some("timer" | "observer") => Some(Kind::Timer),
            Some("set") => Some(Kind::Set),
            Some(other) => return Err(MappingProblem::MetricType(other.to_owned())),
        };

        let target = match entry.action.as_deref() {
            None | Some("" | "map") => Some(read_target(entry, &matches)?),
            Some("drop") => None,
            Some(other) => return Err(MappingProblem::Action(other.to_owned())),
        };
        Ok(Self { matches, kind, target })
    }

    /// The target and the captures, if the mapping matches; the first capture is the whole name.
    /// `None` also if the budget is used up.
    fn captures<'a>(
        &self,
        name: &'a str,
        kind: Kind,
        budget: &Budget,
    ) -> Option<(Option<&Target>, Vec<&'a str>)> {
        if self.kind.is_some_and(|only| only != kind) {
            return None;
        }

        let mut captures = vec![name];
        match &self.matches {
            Matches::Glob(parts) => {
                let mut given = name.split('.');
                for part in parts {
                    let given = given.next()?;
                    match part {
                        None => captures.push(given),
                        Some(part) if part == given => {}
                        Some(_) => return None,
                    }
                }

                if given.next().is_some() {
                    return None;
                }
            }
            Matches::Regex(regex) => {
                let found = regex.captures(name, budget).ok()??;
                captures = found.iter().map(Option::unwrap_or_default).collect();
            }
        }
        Some((self.target.as_ref(), captures))
    }
}

impl Matches {
    /// The number of captures that a template may refer to.
    fn captures(&self) -> usize {
        match self {
            Self::Glob(parts) => parts.iter().filter(|part| part.is_none()).count(),
            Self::Regex(regex) => regex.group_names().count().saturating_sub(1),
        }
    }
}

fn read_glob(pattern: &str) -> Result<Matches, MappingProblem> {
    let part = |part: &str| match part {
        "*" => Ok(None),
        "" => Err(MappingProblem::EmptyPart),
        part if part.contains('*') => Err(MappingProblem::PartialWildcard(part.to_owned())),
        part => Ok(Some(part.to_owned())),
    };
    pattern.split('.').map(part).collect::<Result<_, _>>().map(Matches::Glob)
}

fn read_regex(pattern: &str) -> Result<Matches, MappingProblem> {
    let regex = Regex::new(pattern, Anchor::Anywhere, Captures::Keep);
    regex.map(Matches::Regex).map_err(|error| MappingProblem::Regex(error.to_string()))
}

fn read_target(entry: &MappingDocument, matches: &Matches) -> Result<Target, MappingProblem> {
    if entry.name.is_empty() {
        return Err(MappingProblem::NoName);
    }

    let captures = matches.captures();
    let scale = entry.scale;
    if scale.is_some_and(|scale| !scale.is_finite()) {
        return Err(MappingProblem::Scale);
    }

    let label = |(name, value): (&String, &String)| {
        if name.is_empty() || escape(name) != *name {
            return Err(MappingProblem::LabelName(name.clone()));
        }
        Ok((name.clone(), Template::new(value, captures)?))
    };

    Ok(Target {
        name: Template::new(&entry.name, captures)?,
        labels: entry.labels.iter().map(label).collect::<Result<_, _>>()?,
        honor_labels: entry.honor_labels,
        scale,
    })
}

/// Escapes a name as statsd_exporter does: an underscore replaces each invalid character and each
/// run of `-`, and precedes a leading digit.
fn escape(name: &str) -> String {
    let mut out = String::with_capacity(name.len().saturating_add(1));
    if name.starts_with(|first: char| first.is_ascii_digit()) {
        out.push('_');
    }

    let mut before = ' ';
    for character in name.chars() {
        if character.is_ascii_alphanumeric() {
            out.push(character);
        } else if character != '-' || before != '-' {
            out.push('_');
        }
        before = character;
    }

    out
}
