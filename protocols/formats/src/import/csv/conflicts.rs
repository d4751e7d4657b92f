//! Finds the first sample that replaces another of its file, which is rarely meant.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use std::hash::BuildHasher;

/// Series that are watched. The usual causes affect all series, so the first ones show them.
const SERIES_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Conflicts {
    /// The time and the bits of the previous sample of each series, by a hash of its labels.
    previous: HashMap<u64, (i64, u64)>,
    is_found: bool,
}

impl Conflicts {
    /// Whether this is the first sample that has the time of the previous one of its series, but
    /// another value.
    pub(super) fn is_first(&mut self, series: &[u8], ms: i64, value: f64) -> bool {
        if self.is_found {
            return false;
        }

        let key = FixedState::default().hash_one(series);
        let bits = value.to_bits();
        if let Some(previous) = self.previous.get_mut(&key) {
            self.is_found = previous.0 == ms && previous.1 != bits;
            *previous = (ms, bits);
        } else if self.previous.len() < SERIES_MAX {
            self.previous.insert(key, (ms, bits));
        }
        self.is_found
    }
}
