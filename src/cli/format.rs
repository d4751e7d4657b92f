//! Tables, quantities and paragraphs, as commands print them.

use m3_metric::Timestamp;
use m3_metric::time::NS_PER_S;
use m3_status::status::{MoveReport, Phase};
use std::fmt::Write as _;

/// Aligns the cells of `rows` below `head`. A row may be shorter.
pub(super) fn table(head: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let head = head.iter().map(|&name| name.to_owned()).collect();
    let rows: Vec<Vec<String>> = [head].into_iter().chain(rows).collect();
    let width = |at: usize| rows.iter().filter_map(|row| row.get(at)).map(String::len).max();
    let mut text = String::new();
    for row in &rows {
        let pad = |(at, cell)| format!("{cell:0$}", width(at).unwrap_or_default());
        let padded: Vec<_> = row.iter().enumerate().map(pad).collect();
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{}", padded.join("  ").trim_end());
    }

    text
}

/// Formats seconds in the largest unit that gives a value of at least 2.
pub(super) fn age(seconds: u64) -> String {
    let mut units = [(86_400, 'd'), (3600, 'h'), (60, 'm')].into_iter();
    let (size, unit) = units.find(|(size, _)| seconds >= 2 * size).unwrap_or((1, 's'));
    format!("{}{unit}", seconds / size)
}

/// Formats Unix seconds as a date, and an unknown time as a dash.
pub(super) fn unix_time(seconds: Option<f64>) -> String {
    seconds.map_or("-".to_owned(), |s| Timestamp(s as i64 * NS_PER_S).to_string())
}

/// The last paragraph of a status.
pub(super) fn problems(problems: &[String]) -> String {
    if problems.is_empty() {
        return "\nno problems\n".to_owned();
    }
    format!("\nproblems:\n  {}\n", problems.join("\n  "))
}

/// Formats bytes in the largest binary unit that they fill.
pub(super) fn size(bytes: u64) -> String {
    let mut units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter();
    match units.find(|(bits, _)| bytes >> bits > 0) {
        Some((bits, unit)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << bits) as f64),
        None => format!("{bytes} B"),
    }
}

/// Breaks a paragraph into lines of at most `columns` characters, unless a word is longer.
pub(super) fn wrap(paragraph: &str, columns: usize) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in paragraph.split(' ') {
        match lines.last_mut().filter(|line| line.len() + word.len() < columns) {
            Some(line) => line.extend([" ", word]),
            None => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}

/// The progress of a joining instance, in one line.
pub(super) fn progress(report: &MoveReport) -> String {
    let MoveReport { instance, shards, bytes_copied, bytes_left, bytes_per_second, .. } = report;
    let phase = match report.phase {
        Phase::Files => "copying files",
        Phase::Samples => "copying recent samples",
        Phase::Waiting => "waiting",
        Phase::Frozen => "taking over",
        Phase::Unreachable => "unreachable",
    };

    let amounts = [(bytes_copied, " copied"), (bytes_left, " left"), (bytes_per_second, "/s")];
    let amounts = amounts.into_iter().filter(|(bytes, _)| **bytes > 0);
    let mut parts = vec![
        format!("{instance}: {shards} shards from {}", report.sources.join(" ")),
        phase.to_owned(),
    ];
    parts.extend(amounts.map(|(bytes, what)| format!("{}{what}", size(*bytes))));
    parts.extend(report.seconds_left.map(|seconds| format!("{} left", age(seconds))));
    parts.join(", ")
}
