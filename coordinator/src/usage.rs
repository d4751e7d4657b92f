//! Which metrics queries read, and when last, so that unused metrics can be found.
//!
//! Each core records what its own queries read. Core 0 collects that periodically and on request,
//! and saves it in the KV store (`src/node/usage.rs`). So a crash loses the last minutes.
//!
//! Always holds: memory is bounded. If there are too many metrics, those that were read longest ago
//! are forgotten.

use m3_io::time;
use m3_metric::fetch::MetricStats;
use m3_metric::labels::METRIC_NAME;
use m3_metric::value::Series;
use m3_metric::{MatchOp, Matcher, btree};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most bytes of all names. The document must fit into the KV store.
const BYTES_MAX: usize = 2 << 20;
/// Bytes that a metric takes beside its name.
const USE_BYTES: usize = 40;
/// When there are too many, this part of them is forgotten.
const FORGOTTEN_PART: usize = 8;

/// How often a metric was read, and when last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Use {
    /// Selectors of queries that read it.
    pub count: u64,
    /// The last time, in seconds since the epoch.
    pub last_s: i64,
}

/// Uses by metric name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, Use>", into = "BTreeMap<String, Use>")]
pub struct Uses {
    by_name: BTreeMap<String, Use>,
    bytes: usize,
}

/// All uses, and since when they are counted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// In seconds since the epoch.
    pub since_s: i64,
    pub uses: Uses,
}

impl From<BTreeMap<String, Use>> for Uses {
    fn from(by_name: BTreeMap<String, Use>) -> Self {
        let mut uses = Self::default();
        by_name.into_iter().for_each(|(name, added)| uses.add(&name, added));
        uses
    }
}

impl From<Uses> for BTreeMap<String, Use> {
    fn from(uses: Uses) -> Self {
        uses.by_name
    }
}

impl Uses {
    /// Records the metrics that a query's selectors name, and those that it `fetched`.
    pub(crate) fn record<'a>(
        &mut self,
        selectors: impl Iterator<Item = &'a [Matcher]>,
        fetched: impl Iterator<Item = &'a str>,
    ) {
        let is_name =
            |matcher: &&Matcher| matcher.name == METRIC_NAME && matcher.op == MatchOp::Equal;
        let named = selectors.flatten().filter(is_name).map(|matcher| matcher.value.as_str());
        let names: BTreeSet<&str> = btree::set(named.chain(fetched));
        let last_s = time::wall_ns().div_euclid(1_000_000_000);
        names.into_iter().for_each(|name| self.add(name, Use { count: 1, last_s }));
    }

    /// Adds uses of a metric.
    pub fn add(&mut self, name: &str, added: Use) {
        if let Some(known) = self.by_name.get_mut(name) {
            known.count = known.count.saturating_add(added.count);
            known.last_s = known.last_s.max(added.last_s);
            return;
        }

        let bytes = name.len() + USE_BYTES;
        if name.is_empty() || bytes > BYTES_MAX / 2 {
            return;
        }

        while self.bytes + bytes > BYTES_MAX {
            self.forget_oldest();
        }
        self.bytes += bytes;
        self.by_name.insert(name.to_owned(), added);
    }

    /// Adds the uses that another core recorded.
    pub fn merge(&mut self, others: Self) {
        others.by_name.iter().for_each(|(name, added)| self.add(name, *added));
    }

    /// Whether nothing was read.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// How often a metric was read, and when last.
    #[must_use]
    pub fn of(&self, name: &str) -> Option<Use> {
        self.by_name.get(name).copied()
    }

    /// The size in bytes, and its limit.
    #[must_use]
    pub const fn bytes(&self) -> (usize, usize) {
        (self.bytes, BYTES_MAX)
    }

    fn forget_oldest(&mut self) {
        let mut times: Vec<i64> = self.by_name.values().map(|known| known.last_s).collect();
        let part = times.len() / FORGOTTEN_PART;
        let half = BYTES_MAX / 2;
        let (_, until_s, _) = times.select_nth_unstable(part);
        let until_s = *until_s;
        let mut bytes = self.bytes;

        self.by_name.retain(|name, known| {
            // Many metrics may share the time of their last read, and would all be forgotten. So
            // stop as soon as the table is down to half of its size limit.
            let stays = known.last_s > until_s || bytes <= half;
            if !stays {
                bytes -= name.len() + USE_BYTES;
            }
            stays
        });
        self.bytes = bytes;
        debug_assert_eq!(
            self.bytes,
            self.by_name.keys().map(|name| name.len() + USE_BYTES).sum::<usize>(),
            "the bytes are those of the names that are kept"
        );
    }
}

impl Usage {
    /// Encodes the usage as the JSON document that is saved in the KV store.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are strings")
    }

    /// Reads what [`Self::encode`] wrote.
    #[must_use]
    pub fn decode(document: &[u8]) -> Option<Self> {
        serde_json::from_slice(document).ok()
    }
}

pub(crate) fn names_of_stats(stats: &[(String, MetricStats)]) -> impl Iterator<Item = &str> {
    stats.iter().map(|(name, _)| name.as_str())
}

pub(crate) fn names_of_series<'a>(
    series: impl Iterator<Item = &'a Series>,
) -> impl Iterator<Item = &'a str> {
    series.filter_map(|one| one.labels.get(METRIC_NAME))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn once(last_s: i64) -> Use {
        Use { count: 1, last_s }
    }

    #[test]
    fn uses_are_added_up_and_survive_the_kv() {
        let mut one = Uses::default();
        let mut other = Uses::default();
        one.add("a", once(5));
        one.add("", once(9));
        other.add("a", once(3));
        other.add("b", once(4));
        one.merge(other);
        assert_eq!((one.of("a"), one.of("b")), (Some(Use { count: 2, last_s: 5 }), Some(once(4))));
        assert_eq!(one.of(""), None);

        let usage = Usage { since_s: 1, uses: one };
        assert_eq!(Usage::decode(&usage.encode()), Some(usage));
        assert_eq!(Usage::decode(b"[]"), None);
    }

    #[test]
    fn a_long_name_displaces_as_many_as_it_needs() {
        let mut uses = Uses::default();
        (0..20_000).for_each(|number| uses.add(&format!("{number:060}"), once(number)));

        uses.add(&"x".repeat(BYTES_MAX / 3), once(20_000));

        assert!(uses.bytes().0 <= BYTES_MAX);
    }

    #[test]
    fn memory_is_bounded_and_the_newest_stay() {
        for same_time in [false, true] {
            let mut uses = Uses::default();
            for number in 0..100_000 {
                let name = format!("{number:060}");
                uses.add(&name, once(if same_time { 7 } else { number }));
                assert!(uses.bytes().0 <= BYTES_MAX);
                assert!(uses.of(&name).is_some(), "{number} is the newest");
            }

            let bytes: usize = uses.by_name.keys().map(|name| name.len() + USE_BYTES).sum();
            assert_eq!(uses.bytes().0, bytes);
            assert!(bytes > BYTES_MAX / 3, "not more is forgotten than must be");
        }
    }
}
