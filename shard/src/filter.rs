//! A Bloom filter of the series that one core has in one namespace. Other cores read it, and do not
//! wake that core for a query that it has no series for (decision 0057).
//!
//! A key is a metric name together with one label. A label alone would not do: every core has some
//! series of each metric, and some of each instance. Keys are never removed. The filter grows by
//! levels, each four times as large as the one before.
//!
//! Invariant: a series that has a sample after `unknown_until_ns` on the core is in the filter.

use foldhash::quality::FixedState;
use m3_metric::Matcher;
use m3_metric::labels::{METRIC_NAME, fields};
use std::hash::BuildHasher;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};

/// Filters are used only with at least this many cores. With fewer, skipping a core saves queries
/// less time than maintaining the filter costs for new series.
pub const FILTERED_FROM_CORES: u16 = 3;
/// The number of levels. The last has 4 MiB. Beyond 2.8 million keys it fills up further, and false
/// positives become more frequent.
const LEVELS: usize = 5;
const FIRST_LEVEL_WORDS: usize = 2048;
/// A level is full at this many keys for each 64-bit word. It then has one false positive in 200.
const KEYS_PER_WORD: usize = 4;
const BITS_PER_KEY: u32 = 4;
/// A matcher with more combinations of metric name and value is not looked up.
const KEYS_PER_MATCHER_MAX: usize = 64;
/// Series of files from before the start are added only while the filter has at most this many
/// keys, which leaves the last level to new series.
const OLD_KEYS_MAX: usize = 600_000;

/// The hash of a metric name and a label.
#[derive(Clone, Copy, Debug)]
struct Key(u64);

impl Key {
    fn new(metric: &MetricHasher, name: &[u8], value: &[u8]) -> Self {
        Self(metric.0.hash_one((name, value)))
    }

    fn of_metric(metric: &[u8]) -> Self {
        Self(FixedState::default().hash_one(metric))
    }

    /// The word that has this key's bits in `level`, one of the bit arrays of the Bloom filter.
    fn word(self, level: &[AtomicU64]) -> &AtomicU64 {
        &level[(self.0 >> 32) as usize & (level.len() - 1)]
    }

    fn bits(self) -> u64 {
        (0..BITS_PER_KEY).fold(0, |bits, at| bits | 1 << (self.0 >> (6 * at) & 63))
    }
}

/// Hashes the labels of the series of one metric.
struct MetricHasher(FixedState);

impl MetricHasher {
    fn new(metric: &[u8]) -> Self {
        Self(FixedState::with_seed(FixedState::default().hash_one(metric)))
    }
}

/// The keys that a filter must have for a selector to match: at least one key of each list. For
/// `up{job=~"a|b"}`, one of the lists has the keys for `up` with `job="a"` and with `job="b"`.
#[derive(Debug)]
pub struct RequiredKeys(Vec<Vec<Key>>);

impl RequiredKeys {
    /// The Bloom filter keys (hashes of a metric name with one label) that a core must have for
    /// `matchers` to match. `None` if the matchers do not restrict the metric name to a list of
    /// literal values, so that the filter cannot be used.
    #[must_use]
    pub fn of<'a>(matchers: &'a [Matcher]) -> Option<Self> {
        let literals = |one: &'a Matcher| Some((&one.name, m3_index::required_values(one)?));
        let literals: Vec<_> = matchers.iter().filter_map(literals).collect();
        let (_, metrics) = literals.iter().find(|(name, _)| *name == METRIC_NAME)?;

        let mut lists = Vec::new();
        for (name, values) in &literals {
            if metrics.len() * values.len() > KEYS_PER_MATCHER_MAX {
                continue;
            }
            let mut keys = Vec::new();
            for metric in metrics {
                let metric = MetricHasher::new(metric);
                keys.extend(values.iter().map(|value| Key::new(&metric, name.as_bytes(), value)));
            }
            lists.push(keys);
        }
        Some(Self(lists))
    }
}

/// The filter of one core and namespace. Only that core changes it.
#[derive(Debug)]
pub struct SeriesFilter {
    levels: [OnceLock<Box<[AtomicU64]>>; LEVELS],
    key_count: AtomicUsize,
    /// A separate Bloom filter of the metric names that have had native histograms. It is
    /// maintained even on nodes with too few cores for the main filter.
    histograms: OnceLock<Box<[AtomicU64]>>,
    /// Up to this instant, block files may have series that were not added.
    unknown_until_ns: AtomicI64,
    /// Up to this timestamp, any metric may have native histograms, because a file with histograms
    /// was added whose labels do not tell which metrics have them.
    any_histograms_until_ns: AtomicI64,
}

impl Default for SeriesFilter {
    fn default() -> Self {
        Self {
            levels: Default::default(),
            histograms: OnceLock::new(),
            key_count: AtomicUsize::new(0),
            unknown_until_ns: AtomicI64::new(i64::MIN),
            any_histograms_until_ns: AtomicI64::new(i64::MIN),
        }
    }
}

impl SeriesFilter {
    /// Adds the series with these canonical labels.
    pub(crate) fn add(&self, canonical: &[u8]) {
        let metric = MetricHasher::new(m3_index::metric_name(canonical));
        for field in fields(canonical) {
            let key = Key::new(&metric, field.name, field.value);
            if !self.contains(key) {
                self.insert(key);
                debug_assert!(self.contains(key), "the filter has no false negatives");
            }
        }
    }

    /// Notes that the series with these canonical labels has a native histogram.
    pub(crate) fn add_histogram(&self, canonical: &[u8]) {
        let key = Key::of_metric(m3_index::metric_name(canonical));
        let words = self
            .histograms
            .get_or_init(|| (0..FIRST_LEVEL_WORDS).map(|_| AtomicU64::new(0)).collect());
        key.word(words).fetch_or(key.bits(), Ordering::Release);
    }

    /// Notes that any metric may have native histograms until `last_ns`.
    pub(crate) fn add_any_histograms(&self, last_ns: i64) {
        self.any_histograms_until_ns.fetch_max(last_ns, Ordering::Release);
    }

    /// False if `metric` certainly has no native histograms from `from_ns` on. The answer covers
    /// only the times for which the filter is complete ([`Self::knows`]).
    #[must_use]
    pub fn may_have_histograms(&self, metric: &str, from_ns: i64) -> bool {
        let any_until_ns = self.any_histograms_until_ns.load(Ordering::Acquire);
        if any_until_ns > i64::MIN && from_ns <= any_until_ns {
            return true;
        }

        let key = Key::of_metric(metric.as_bytes());
        self.histograms
            .get()
            .is_some_and(|words| key.word(words).load(Ordering::Acquire) & key.bits() == key.bits())
    }

    /// Whether the series of all samples from `from_ns` on have been added to the Bloom filter.
    #[must_use]
    pub fn knows(&self, from_ns: i64) -> bool {
        from_ns > self.unknown_until_ns.load(Ordering::Acquire)
    }

    /// Notes that samples until `last_ns` may belong to series that were not added to the Bloom
    /// filter.
    pub(crate) fn add_unknown(&self, last_ns: i64) {
        self.unknown_until_ns.fetch_max(last_ns, Ordering::Release);
    }

    /// Notes that all series with samples after `last_ns` have been added to the Bloom filter.
    pub(crate) fn reduce_unknown(&self, last_ns: i64) {
        self.unknown_until_ns.fetch_min(last_ns, Ordering::Release);
    }

    /// Whether the Bloom filter has room for the `series` of a block file from before this start,
    /// assuming one new key for each. The rest of its capacity is kept for new series.
    pub(crate) fn has_room_for_old(&self, series: u32) -> bool {
        self.key_count.load(Ordering::Relaxed) + series as usize <= OLD_KEYS_MAX
    }

    /// False if no series that matches has a sample from `from_ns` on.
    #[must_use]
    pub fn may_match(&self, RequiredKeys(lists): &RequiredKeys, from_ns: i64) -> bool {
        !self.knows(from_ns) || lists.iter().all(|keys| keys.iter().any(|key| self.contains(*key)))
    }

    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.levels().map(|level| size_of_val(level) as u64).sum()
    }

    fn levels(&self) -> impl Iterator<Item = &[AtomicU64]> {
        self.levels.iter().map_while(|level| Some(&**level.get()?))
    }

    fn contains(&self, key: Key) -> bool {
        let bits = key.bits();
        self.levels().any(|level| key.word(level).load(Ordering::Acquire) & bits == bits)
    }

    fn insert(&self, key: Key) {
        let count = self.key_count.load(Ordering::Relaxed);
        self.key_count.store(count + 1, Ordering::Relaxed);

        let words = |number: usize| FIRST_LEVEL_WORDS << (2 * number);
        let has_room = |last: &usize| count < (0..=*last).map(words).sum::<usize>() * KEYS_PER_WORD;
        let number = (0..LEVELS).find(has_room).unwrap_or(LEVELS - 1);
        let empty = || (0..words(number)).map(|_| AtomicU64::new(0)).collect();
        let word = key.word(self.levels[number].get_or_init(empty));
        word.store(word.load(Ordering::Relaxed) | key.bits(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_metric::{Labels, MatchOp};

    fn add(filter: &SeriesFilter, metric: &str, pod: &str) {
        filter.add(Labels::from_pairs([(METRIC_NAME, metric), ("pod", pod)]).unwrap().as_bytes());
    }

    fn may_match(filter: &SeriesFilter, matchers: &[(&str, MatchOp, &str)], from_ns: i64) -> bool {
        let matchers = matchers.iter().map(|&(name, op, value)| Matcher::new(op, name, value));
        let required = RequiredKeys::of(&matchers.collect::<Vec<_>>());
        required.is_none_or(|required| filter.may_match(&required, from_ns))
    }

    #[test]
    fn only_a_selector_that_cannot_match_is_excluded() {
        use MatchOp::{Equal, NotEqual, NotRegex, Regex};
        let filter = SeriesFilter::default();
        add(&filter, "up", "a");
        add(&filter, "load", "b");

        let up = (METRIC_NAME, Equal, "up");
        for (matchers, expected) in [
            (&[up][..], true),
            (&[(METRIC_NAME, Equal, "down")], false),
            (&[(METRIC_NAME, NotEqual, "down")], true),
            (&[(METRIC_NAME, Regex, "down|load"), ("pod", Equal, "b")], true),
            (&[(METRIC_NAME, Regex, "u."), ("pod", Equal, "a")], true),
            (&[("pod", Equal, "a")], true),
            (&[up, ("pod", Equal, "a")], true),
            (&[up, ("pod", Equal, "b")], false),
            (&[up, ("pod", Regex, "(a|b)")], true),
            (&[up, ("pod", Regex, "b|c")], false),
            (&[up, ("pod", NotRegex, "b")], true),
            (&[up, ("absent", Equal, "")], true),
            (&[up, ("absent", Regex, "b|")], true),
        ] {
            assert_eq!(may_match(&filter, matchers, 0), expected, "{matchers:?}");
        }

        filter.add_unknown(10);
        let down = [(METRIC_NAME, Equal, "down")];
        assert_eq!([10, 11].map(|from_ns| may_match(&filter, &down, from_ns)), [true, false]);
    }

    #[test]
    fn a_filter_that_has_grown_has_all_its_series_and_few_others() {
        const SERIES: usize = 100_000;
        let filter = SeriesFilter::default();
        (0..SERIES).for_each(|pod| add(&filter, "up", &pod.to_string()));

        let has = |pod: &usize| {
            let pod = pod.to_string();
            let matchers = [(METRIC_NAME, MatchOp::Equal, "up"), ("pod", MatchOp::Equal, &*pod)];
            may_match(&filter, &matchers, 0)
        };
        assert_eq!((0..SERIES).filter(has).count(), SERIES);
        let false_positives = (SERIES..2 * SERIES).filter(has).count();
        assert!(false_positives < SERIES / 50, "{false_positives}");
        assert!(filter.memory_bytes() < 4 * SERIES as u64);
    }
}
