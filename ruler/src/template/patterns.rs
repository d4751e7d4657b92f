//! Keeps large regular expressions for all expansions of a template.
//!
//! Counted repetitions such as `.{1000}` are the usual way to shorten a label, and take longer to
//! compile than one expansion may.

use m3_metric::go_regex::{Anchor, Captures, Regex, RegexError, compile_cost};
use std::sync::{Arc, OnceLock};

/// How many patterns a template keeps, their [`compile_cost`] together, and the memory for that.
const KEPT_MAX: usize = 4;
const KEPT_COST_MAX: u64 = 80_000;
const KEPT_BYTES: usize = 4 << 20;

/// The memory that the patterns of a template may take between its expansions.
pub(super) fn kept_bytes(text: &str) -> usize {
    let ends_in_count = |part: &str| {
        let rest = part.trim_end_matches(|c: char| c.is_ascii_digit() || c == ',');
        rest.ends_with('{') && part.len() - rest.len() >= 3
    };
    let has_pattern = text.contains("reReplaceAll") || text.contains("match");
    if has_pattern && text.split('}').any(ends_in_count) { KEPT_BYTES } else { 0 }
}

#[derive(Debug)]
pub(super) struct KeptPatterns(Vec<OnceLock<(String, Arc<Regex>)>>);

impl KeptPatterns {
    pub(super) fn new(text: &str) -> Self {
        Self(vec![OnceLock::new(); if kept_bytes(text) > 0 { KEPT_MAX } else { 0 }])
    }

    pub(super) fn get(&self, pattern: &str) -> Option<Arc<Regex>> {
        let found = self.0.iter().filter_map(OnceLock::get).find(|(known, _)| known == pattern);
        found.map(|(_, regex)| Arc::clone(regex))
    }

    /// Compiles a pattern if there is room to keep it.
    pub(super) fn add(&self, pattern: &str) -> Result<(), RegexError> {
        let known = self.0.iter().filter_map(OnceLock::get).map(|(known, _)| compile_cost(known));
        let fits = known.fold(compile_cost(pattern), u64::saturating_add) <= KEPT_COST_MAX;
        if let Some(slot) = self.0.iter().find(|slot| slot.get().is_none()).filter(|_| fits) {
            let regex = Regex::new(pattern, Anchor::Anywhere, Captures::Keep)?;
            slot.get_or_init(|| (pattern.to_owned(), Arc::new(regex)));
        }
        Ok(())
    }
}
