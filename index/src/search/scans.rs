//! Remembers which values of a label have matched, so that a repeated search tests only new ones.
//!
//! Always holds: an index only appends values, so what is remembered stays true.

use crate::recent::Recent;
use m3_metric::go_regex::Budget;
use std::sync::Arc;

/// Fewer values are scanned about as fast as they are looked up here.
const VALUES_MIN: usize = 128;
/// The values after so many matches are not remembered.
const MATCHES_MAX: usize = 4096;
/// The work that one search spends on remembering: about a millisecond. It tests values that the
/// search itself could skip.
const WORK_MAX: u64 = 1_000_000;

#[derive(PartialEq)]
pub(super) struct ScanKey {
    /// The matchers of one label, as text.
    pub(super) matchers: Arc<str>,
    /// Which of their scans it is.
    pub(super) number: usize,
}

#[derive(Default)]
struct Scan {
    /// How many pairs were tested, in order of arrival.
    tested: usize,
    matches: Vec<u32>,
}

#[derive(Default)]
pub(crate) struct Scans(Recent<ScanKey, Scan>);

impl Scans {
    /// Calls `found` with those of the first `pairs` that fit, and returns how many it has covered.
    pub(super) fn scan(
        &mut self,
        key: ScanKey,
        pairs: &[u32],
        search_budget: &Budget,
        fits: impl Fn(u32, &Budget) -> bool,
        found: impl FnMut(u32),
    ) -> usize {
        if pairs.len() < VALUES_MIN {
            return 0;
        }
        let mut scan = self.0.take(&key).unwrap_or_default();
        let budget = Budget::unlimited();
        budget.set(WORK_MAX);

        while scan.tested < pairs.len() && scan.matches.len() < MATCHES_MAX {
            let pair = pairs[scan.tested];
            let is_match = fits(pair, &budget);
            if budget.check().is_err() {
                break;
            }
            scan.matches.extend(is_match.then_some(pair));
            scan.tested += 1;
        }
        // The search finds out by itself whether that has used up its budget.
        _ = search_budget.spend((WORK_MAX - budget.left()) as usize);

        scan.matches.iter().copied().for_each(found);
        let tested = scan.tested;
        self.0.put(key, scan);
        tested
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.0.values().map(|scan| scan.matches.capacity() * size_of::<u32>()).sum()
    }
}
