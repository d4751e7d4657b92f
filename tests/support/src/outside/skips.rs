//! The record of skipped tests.
//!
//! `cargo test` runs many test programs, and hides the output of tests that pass. So a skip goes
//! straight to standard error, where `.ci/run` looks for it, and into a file that belongs to the
//! running `cargo`. The last test program (`tests/skipped.rs`) prints a summary of that file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, Debug)]
pub(super) enum Cause {
    /// A file or program that could be installed.
    Missing,
    /// Something that this machine cannot do.
    Machine,
}

pub(super) fn record(cause: Cause, why: &str) {
    let mark = match cause {
        Cause::Missing => "SKIPPED",
        Cause::Machine => "SKIPPED ON THIS MACHINE",
    };
    // Tests of different crates may have the same name.
    let package = std::env::var("CARGO_PKG_NAME").map(|name| name + " ").unwrap_or_default();
    let test = package + &test_name();
    let why = why.split_whitespace().collect::<Vec<_>>().join(" ");

    // The test harness captures `eprintln!`, but not this.
    let _ = std::io::stderr().write_all(format!("{mark}: {why} ({test})\n").as_bytes());
    append(&file_of_run(), &format!("{why}\t{test}\n"));
}

/// Adds the calling test to the file `M3RING_OUTSIDE_USERS`, if that is set. `.ci/run` runs these
/// tests a second time, without shared files and programs.
pub(super) fn record_use() {
    if let Some(path) = std::env::var_os("M3RING_OUTSIDE_USERS")
        && let (Ok(program), Ok(dir)) = (std::env::current_exe(), std::env::current_dir())
    {
        let line = format!("{}\t{}\t{}\n", program.display(), dir.display(), test_name());
        append(Path::new(&path), &line);
    }
}

/// What the tests of this `cargo test` have skipped so far, and why. Clears the record.
pub fn summary() -> String {
    let path = file_of_run();
    let taken = std::fs::read_to_string(&path).and_then(|lines| {
        std::fs::remove_file(&path)?;
        Ok(lines)
    });
    match taken {
        Ok(lines) => summarize(&lines),
        Err(error) if error.kind() == ErrorKind::NotFound => summarize(""),
        Err(error) => panic!("{}: {error}", path.display()),
    }
}

pub(super) fn summarize(lines: &str) -> String {
    let mut by_reason: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (why, test) in lines.lines().filter_map(|line| line.split_once('\t')) {
        by_reason.entry(why).or_default().insert(test);
    }

    let count = by_reason.values().flatten().collect::<BTreeSet<_>>().len();
    if count == 0 {
        return "No test was skipped.\n".to_owned();
    }

    let mut text =
        format!("Tests that count as passed, but were skipped in whole or part: {count}\n");
    for (why, tests) in by_reason {
        text.push_str(&format!("\n{why}:\n"));
        text.extend(tests.into_iter().map(|test| format!("    {test}\n")));
    }

    text
}

/// The test harness names each thread after its test.
fn test_name() -> String {
    std::thread::current().name().unwrap_or("a thread of another test").to_owned()
}

/// A file that all test programs of a `cargo test` find, wherever Cargo has put them. It is named
/// after the parent process. Process ids are reused, so the name also has the parent's start time,
/// which is field 22 of proc(5).
fn file_of_run() -> PathBuf {
    let parent = std::os::unix::process::parent_id();
    let stat = std::fs::read_to_string(format!("/proc/{parent}/stat")).unwrap_or_default();
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    let started = after_name.split_whitespace().nth(19).unwrap_or_default();
    std::env::temp_dir().join(format!("m3ring-skipped-{parent}-{started}"))
}

/// Appends with a single write, so that lines of concurrent tests do not mix.
fn append(path: &Path, line: &str) {
    let file = File::options().create(true).append(true).open(path);
    let written = file.and_then(|mut file| file.write_all(line.as_bytes()));
    written.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}
