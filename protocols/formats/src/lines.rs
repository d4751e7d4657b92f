//! Helpers for line protocols without responses: invalid lines are counted, the others accepted.

use std::fmt::Display;

/// Most bytes of an invalid line that are kept for the server log.
const EXAMPLE_BYTES_MAX: usize = 120;

/// Invalid lines that were skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Skipped {
    pub count: u64,
    /// The first skipped line and its error, for the server log.
    pub example: Option<String>,
}

impl Skipped {
    /// Counts `line`, which is bad because of `why`.
    pub fn add(&mut self, line: &[u8], why: impl Display) {
        self.count = self.count.saturating_add(1);
        if self.example.is_none() {
            let shown = &line[..line.len().min(EXAMPLE_BYTES_MAX)];
            let rest = if shown.len() < line.len() { "..." } else { "" };
            self.example = Some(format!("\"{}{rest}\": {why}", shown.escape_ascii()));
        }
    }
}

/// The lines of `part` without their ends; empty ones are omitted.
pub(crate) fn lines(part: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = part;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let end = memchr::memchr(b'\n', rest).unwrap_or(rest.len());
        let line = &rest[..end];
        rest = rest.get(end.saturating_add(1)..).unwrap_or_default();
        Some(line.strip_suffix(b"\r").unwrap_or(line))
    })
    .filter(|line| !line.is_empty())
}

/// `bytes` up to the first `end`, and what follows it; `None` if there is none.
pub(crate) fn cut(bytes: &[u8], end: u8) -> Option<(&[u8], &[u8])> {
    let at = memchr::memchr(end, bytes)?;
    Some((&bytes[..at], bytes.get(at.saturating_add(1)..).unwrap_or_default()))
}
