//! `m3ring rules`, which checks, tests and backfills recording and alerting rules.

pub(super) mod backfill;
mod recording;

use super::args::{Invocation, UsageError};
use super::{Outcome, print};
use m3_config::expand_glob;
use m3_io::blocking;
use m3_metric::go_regex::{Anchor, Captures, Regex};
use m3_ruler::file::{FileError, Group, find_duplicates, parse_file};
use m3_ruler::limits::FILE_BYTES_MAX;
use m3_ruler::unit_test::{self, Report, RuleFile};
use std::error::Error;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    Invalid(#[from] FileError),
}

pub(super) fn check(invocation: &Invocation) -> Outcome {
    let mut is_ok = true;
    for file in &invocation.args {
        match load(file) {
            Ok(groups) => {
                let rules: usize = groups.iter().map(|group| group.rules.len()).sum();
                print(&format!("{file}: ok, {rules} rule{}\n", if rules == 1 { "" } else { "s" }));
            }
            Err(error) => {
                print_failure(file, &error);
                is_ok = false;
            }
        }
    }
    Ok(is_ok)
}

pub(super) fn test(invocation: &Invocation) -> Outcome {
    let compile = |given: &str| {
        Regex::new(given, Anchor::Anywhere, Captures::Drop)
            .map_err(|why| UsageError::BadPattern { given: given.to_owned(), why })
    };
    let patterns = invocation.values("run").map(compile).collect::<Result<Vec<_>, _>>()?;
    let is_selected = |name: &str| {
        patterns.is_empty() || patterns.iter().any(|pattern| pattern.is_match_unlimited(name))
    };

    let mut is_ok = true;
    for file in &invocation.args {
        match test_file(Path::new(file), &is_selected) {
            Ok(Report { passed, failed, skipped, warnings }) => {
                warn(file, &warnings);
                failed.iter().for_each(|test| print_failure(file, test));
                let failed = failed.len();
                print(&format!("{file}: {passed} passed, {failed} failed, {skipped} skipped\n"));
                is_ok &= failed == 0;
            }
            Err(error) => {
                print_failure(file, &error);
                is_ok = false;
            }
        }
    }
    Ok(is_ok)
}

fn test_file(path: &Path, is_selected: &dyn Fn(&str) -> bool) -> Result<Report, Box<dyn Error>> {
    let dir = path.parent().unwrap_or(path);
    let read_rules = |pattern: &str| -> io::Result<Vec<RuleFile>> {
        let read = |path: PathBuf| {
            Ok(RuleFile { text: read_text(&path)?, name: path.display().to_string() })
        };
        // Drop the paths that do not exist. As in promtool, a missing file then counts as a pattern
        // without a match, which is only a warning.
        let paths = expand_glob(&dir.join(pattern))?;
        paths.into_iter().filter(|path| path.try_exists().unwrap_or(true)).map(read).collect()
    };
    Ok(unit_test::run(&read_text(path)?, &read_rules, is_selected)?)
}

/// Reads a rule file and prints its warnings.
fn load(file: &str) -> Result<Vec<Group>, LoadError> {
    let parsed = parse_file(&read_text(Path::new(file))?)?;
    warn(file, &parsed.warnings);
    warn(file, &find_duplicates(&parsed.value));
    Ok(parsed.value)
}

fn read_text(path: &Path) -> io::Result<String> {
    let bytes = blocking::read_file(path, FILE_BYTES_MAX as u64)?;
    String::from_utf8(bytes).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
}

fn warn(file: &str, warnings: &[impl Display]) {
    for warning in warnings {
        eprintln!("{file}: warning: {warning}");
    }
}

fn print_failure(file: &str, failure: &dyn Display) {
    print(&format!("{file}: FAILED\n  {}\n", failure.to_string().replace('\n', "\n  ")));
}
