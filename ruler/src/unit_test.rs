//! Unit tests of rules, in the format of `promtool test rules`.
//!
//! Each test runs the node's [`GroupState`](crate::group::GroupState) and PromQL engine on a
//! [`MemoryBackend`]. As in promtool, every group is evaluated at each `evaluation_interval`
//! whatever its own interval, the default query offset is zero, and an input sample exists only
//! from the first evaluation at or after its time.

mod file;
mod memory;
pub mod notation;
mod runner;
#[cfg(test)]
mod tests;

pub use memory::{MemoryBackend, block_on, set_reset_hint};

use crate::file::{FileError, parse_file};
use file::TestFile;
use m3_metric::HistogramError;
use m3_query::QueryError;
use m3_yaml::{DocumentError, Node};
use notation::NotationError;
use std::collections::BTreeSet;
use std::{fmt, io};

/// How often one test may evaluate its groups.
pub const EVALUATIONS_MAX: i64 = 10_000_000;

/// A file that a pattern of `rule_files` matches.
#[derive(Clone, Debug)]
pub struct RuleFile {
    pub name: String,
    pub text: String,
}

/// Why no test of a file can run.
#[derive(Debug, thiserror::Error)]
pub enum TestFileError {
    #[error(transparent)]
    Yaml(#[from] m3_yaml::Error),
    #[error(transparent)]
    Document(#[from] DocumentError),
    #[error("rule_files: {pattern}: {source}")]
    Read { pattern: String, source: io::Error },
    #[error("{name}: {source}")]
    Rules { name: String, source: FileError },
    #[error("group_eval_order has the group {0:?} twice")]
    RepeatedGroup(String),
}

/// The outcome of the tests of one file.
#[derive(Debug, Default)]
pub struct Report {
    pub passed: usize,
    pub failed: Vec<FailedTest>,
    /// The tests that were not selected.
    pub skipped: usize,
    pub warnings: Vec<String>,
}

#[derive(Debug)]
pub struct FailedTest {
    /// Its position in the file, from 1.
    pub number: usize,
    pub name: Option<String>,
    pub failures: Vec<Failure>,
}

impl fmt::Display for FailedTest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "test {}", self.number)?;
        self.name.iter().try_for_each(|name| write!(f, " {name:?}"))?;
        self.failures
            .iter()
            .try_for_each(|one| write!(f, "\n  {}", one.to_string().replace('\n', "\n  ")))
    }
}

#[derive(Debug, PartialEq, thiserror::Error)]
#[error("{place}: {reason}")]
pub struct Failure {
    /// The series, rule, alert or query, with the time.
    pub place: String,
    pub reason: Reason,
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub enum Reason {
    #[error(transparent)]
    Notation(#[from] NotationError),
    #[error(transparent)]
    Histogram(#[from] HistogramError),
    #[error(transparent)]
    Query(#[from] QueryError),
    /// The last error of a rule.
    #[error("{0}")]
    Rule(String),
    #[error("alertname is missing")]
    NoAlertName,
    #[error("the result is neither an instant vector nor a scalar")]
    NotVector,
    #[error("histogram is {0:?}, expected one histogram such as {{{{count:1 sum:2}}}}")]
    NotHistogram(String),
    #[error("exceeds the limit of {EVALUATIONS_MAX} evaluations; raise evaluation_interval")]
    TooManyEvaluations,
    #[error("wrong result\n  expected:{}\n  actual:{}", list(.expected), list(.actual))]
    Mismatch { expected: Vec<String>, actual: Vec<String> },
}

fn list(items: &[String]) -> String {
    if items.is_empty() {
        return " nothing".to_owned();
    }
    format!("\n{}", items.join("\n")).replace('\n', "\n    ")
}

/// Runs the tests in `text` whose names are selected. `read_rules` gives the files that match a
/// pattern of `rule_files`.
pub fn run(
    text: &str,
    read_rules: &dyn Fn(&str) -> io::Result<Vec<RuleFile>>,
    is_selected: &dyn Fn(&str) -> bool,
) -> Result<Report, TestFileError> {
    let tree = m3_yaml::parse(std::path::Path::new(""), text, m3_yaml::Limits::DEFAULT)?.only()?;
    for key in ["rule_files", "tests"] {
        if let Some(Node::List(items)) = tree.child(&[key]).map(|list| &list.node)
            && let Some(empty) = items.iter().find(|item| matches!(item.node, Node::Null))
        {
            return Err(DocumentError {
                line: empty.line,
                words: format!("{key} has an empty item"),
            }
            .into());
        }
    }

    let file: TestFile = m3_yaml::from_tree(&tree)?;
    let order = &file.group_eval_order;
    let mut ordered = BTreeSet::new();
    if let Some(name) = order.iter().find(|name| !ordered.insert(*name)) {
        return Err(TestFileError::RepeatedGroup(name.clone()));
    }

    let mut report = Report::default();
    let mut groups = Vec::new();
    let mut names = BTreeSet::new();
    for pattern in &file.rule_files {
        let found = read_rules(pattern)
            .map_err(|source| TestFileError::Read { pattern: pattern.clone(), source })?;
        if found.is_empty() {
            report.warnings.push(format!("rule_files: no file matches {pattern}"));
        }

        for RuleFile { name, text } in
            found.into_iter().filter(|one| names.insert(one.name.clone()))
        {
            let parsed = parse_file(&text)
                .map_err(|source| TestFileError::Rules { name: name.clone(), source })?;
            report.warnings.extend(parsed.warnings.iter().map(|one| format!("{name}: {one}")));
            groups.extend(parsed.value.into_iter().map(|group| (name.clone(), group)));
        }
    }
    // Groups that the order does not name come first, as they are in their files.
    groups.sort_by_cached_key(|(_, group)| order.iter().position(|name| *name == group.name));

    for (number, test) in (1..).zip(&file.tests) {
        if !is_selected(test.name.as_deref().unwrap_or_default()) {
            report.skipped += 1;
            continue;
        }

        let failures = runner::run(&file, test, &groups);
        if failures.is_empty() {
            report.passed += 1;
        } else {
            report.failed.push(FailedTest { number, name: test.name.clone(), failures });
        }
    }
    Ok(report)
}
