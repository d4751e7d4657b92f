//! Guesses the format of a text by its first line, for the error about a file of another kind.

use super::record::value_of;
use crate::prometheus_text::read_series;
use crate::sink::CommonLabels;

/// Bytes of a text that decide.
pub(super) const FIRST_BYTES: usize = 4 << 10;
/// The kinds, as `m3ring import` calls them.
pub(super) const JSON_LINES: &str = "jsonl";
pub(super) const OPEN_METRICS: &str = "openmetrics";
pub(super) const CSV: &str = "csv";

pub(super) fn guess(first: &[u8]) -> Option<&'static str> {
    let text = String::from_utf8_lossy(first);
    let line = text.trim_start_matches('\u{feff}').trim_start().split(['\n', '\r']).next()?;
    let is_sample = read_series(&mut CommonLabels::default(), line).is_ok_and(|(_, rest)| {
        let words = rest.split_ascii_whitespace().take(2);
        words.filter(|word| value_of(word.as_bytes()).is_some()).count() == 2
    });
    let is_comment = ["# TYPE ", "# HELP ", "# UNIT "].iter().any(|start| line.starts_with(start));
    let is_row = !line.contains(|c: char| c.is_control() && c != '\t')
        && line
            .split_once([',', ';', '\t'])
            .is_some_and(|(cell, _)| !cell.contains(['{', '[', '<', '#']));

    if line.strip_prefix('{').is_some_and(|rest| rest.trim_start().starts_with("\"metric\":")) {
        Some(JSON_LINES)
    } else if is_sample || is_comment {
        Some(OPEN_METRICS)
    } else {
        is_row.then_some(CSV)
    }
}
