//! Divides a day of an export into pieces that fit into memory.
//!
//! A piece that is too large is halved: by metric names, which the index finds cheaply; then by
//! the hashes of series; and last by time, because that repeats the labels. A core counts its
//! series before it reads samples, so an estimate of the samples per series avoids futile reads.
//!
//! Invariant: the pieces cover the day once, and of two with a common series the earlier is first.

use m3_metric::go_regex::any_of;
use m3_metric::labels::METRIC_NAME;
use m3_metric::{MatchOp, Matcher, ShardSet};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The samples that a piece should have on all cores together. It may have twice as many.
const PIECE_SAMPLES: u64 = 1 << 20;
/// In a large cluster, each core still gets this many.
const CORE_SAMPLES_MIN: u64 = 16 << 10;
/// The labels of a series take about as much memory as this many samples.
const LABEL_SAMPLES: u64 = 64;
/// The first estimate of the samples of a series: a day of scrapes every 15 seconds.
const SERIES_SAMPLES: u64 = 5760;
/// The most metric names of a piece, and the bytes after which no more are added.
const NAMES_MAX: usize = 128;
const NAMES_BYTES: usize = 4 << 10;
/// The number of classes of hashes is a power of this. It has no divisor in common with the shards
/// of a node (1,024) or of the usual placements (64; 1,023), so each class is on all cores.
const CLASS_FACTOR: u32 = 5;
/// The most classes. In a cluster, a request has a bit for each class of each shard.
const CLASSES_MAX: u32 = CLASS_FACTOR.pow(4);

/// Some series in a range of time.
#[derive(Clone, Debug)]
pub(super) struct Piece {
    /// The index of the selector that they match.
    pub selector: usize,
    /// Their metric names. The empty one stands for series without a name.
    names: Vec<String>,
    /// Their hashes modulo `classes`.
    remainders: Vec<u32>,
    classes: u32,
    /// The first and the last millisecond.
    pub range_ms: (i64, i64),
}

/// What one core may return for a piece.
#[derive(Clone, Copy, Debug)]
pub(super) struct PieceLimits {
    pub series_max: u64,
    pub samples_max: u64,
}

/// Of what a piece has too many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Excess {
    Series,
    Samples,
}

impl Piece {
    pub(super) fn names_matcher(&self) -> Matcher {
        if let [name] = self.names.as_slice() {
            return Matcher::new(MatchOp::Equal, METRIC_NAME, name);
        }

        Matcher::new(MatchOp::Regex, METRIC_NAME, any_of(self.names.iter().map(String::as_str)))
    }

    /// Its classes of hashes; `None` for all.
    pub(super) fn shards(&self) -> Option<Arc<ShardSet>> {
        (self.classes > 1).then(|| {
            let mut shards = ShardSet::new(self.classes);
            self.remainders.iter().for_each(|remainder| shards.insert(*remainder));
            Arc::new(shards)
        })
    }

    const fn can_divide_series(&self) -> bool {
        self.names.len() > 1 || self.remainders.len() > 1 || self.classes < CLASSES_MAX
    }

    pub(super) const fn can_be_divided(&self) -> bool {
        self.can_divide_series() || self.can_divide_time()
    }

    const fn can_divide_time(&self) -> bool {
        self.range_ms.0 < self.range_ms.1
    }

    /// Keeps about half of the series, and returns the others.
    fn split_series(&mut self) -> Self {
        if self.names.len() > 1 {
            let names = self.names.split_off(self.names.len() / 2);
            return Self { names, ..self.clone() };
        }

        if let [only] = self.remainders[..] {
            self.remainders = (0..CLASS_FACTOR).map(|times| only + times * self.classes).collect();
            self.classes *= CLASS_FACTOR;
        }
        let remainders = self.remainders.split_off(self.remainders.len() / 2);
        debug_assert!(
            !self.remainders.is_empty() && !remainders.is_empty(),
            "both halves have a class of hashes"
        );
        Self { remainders, ..self.clone() }
    }

    /// Keeps the earlier half, and returns the later one.
    fn split_time(&mut self) -> Self {
        let (start_ms, end_ms) = self.range_ms;
        self.range_ms.1 = start_ms + (end_ms - start_ms) / 2;
        debug_assert!((start_ms..end_ms).contains(&self.range_ms.1), "neither half is empty");
        Self { range_ms: (self.range_ms.1 + 1, end_ms), ..self.clone() }
    }
}

/// The pieces of a day that are still to be read.
#[derive(Debug)]
pub(super) struct Pieces {
    /// Each group of metric names for the first selector, the next one last.
    groups: Vec<Piece>,
    selectors: usize,
    /// The parts of the current group, the next one last.
    parts: Vec<Piece>,
    /// The samples that a piece should have on one core.
    core_samples: u64,
    /// The estimate of the samples of a series.
    series_samples: u64,
}

impl Default for Pieces {
    fn default() -> Self {
        Self {
            groups: Vec::new(),
            selectors: 0,
            parts: Vec::new(),
            core_samples: 0,
            series_samples: SERIES_SAMPLES,
        }
    }
}

impl Pieces {
    /// Begins a range in which the series of some selectors have these metric names, or none.
    pub(super) fn begin(
        &mut self,
        range_ms: (i64, i64),
        names: BTreeSet<String>,
        selectors: usize,
        cores: u64,
    ) {
        debug_assert!(
            self.parts.is_empty() && (self.groups.is_empty() || self.selectors == 0),
            "a range begins after all pieces of the one before"
        );
        self.selectors = selectors;
        self.core_samples = (PIECE_SAMPLES / cores.max(1)).max(CORE_SAMPLES_MIN);

        let group = |name| Piece {
            selector: 0,
            names: vec![name],
            remainders: vec![0],
            classes: 1,
            range_ms,
        };

        let mut bytes = 0;
        for name in names.into_iter().filter(|name| !name.is_empty()) {
            bytes += name.len();
            match self.groups.last_mut() {
                Some(last) if last.names.len() < NAMES_MAX && bytes <= NAMES_BYTES => {
                    last.names.push(name);
                }
                _ => {
                    bytes = name.len();
                    self.groups.push(group(name));
                }
            }
        }

        self.groups.push(group(String::new()));
        self.groups.reverse();
    }

    pub(super) fn next(&mut self) -> Option<Piece> {
        if self.parts.is_empty() {
            let group = self.groups.pop()?;
            let each = (0..self.selectors).rev();
            self.parts.extend(each.map(|selector| Piece { selector, ..group.clone() }));
        }
        self.parts.pop()
    }

    /// A piece has no limit that dividing it could not help to meet.
    pub(super) fn limits(&self, piece: &Piece) -> PieceLimits {
        let series = (self.core_samples / (self.series_samples + LABEL_SAMPLES)).max(1);
        PieceLimits {
            series_max: if piece.can_divide_series() { series } else { u64::MAX },
            samples_max: if piece.can_divide_time() { 2 * self.core_samples } else { u64::MAX },
        }
    }

    /// Learns from the size of a piece that was read.
    pub(super) fn note(&mut self, series: u64, samples: u64) {
        if let Some(each) = samples.checked_div(series) {
            self.series_samples = each;
        }
    }

    /// Takes back a piece that is to be read again.
    pub(super) fn put_back(&mut self, piece: Piece) {
        self.parts.push(piece);
    }

    /// Takes back a piece that was too large, and that [can be divided](Piece::can_be_divided).
    pub(super) fn divide(&mut self, mut piece: Piece, excess: Excess) {
        let series_max = self.limits(&piece).series_max;
        match (excess, piece.can_divide_series()) {
            (Excess::Series, true) => self.parts.push(piece.split_series()),
            // The estimate was too low. The next attempt has a quarter of the series at most.
            (Excess::Samples, true) if series_max > 1 => {
                self.series_samples = 4 * self.core_samples / series_max;
            }
            _ if piece.can_divide_time() => self.parts.push(piece.split_time()),
            _ => self.parts.push(piece.split_series()),
        }
        self.parts.push(piece);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_index::Matchers;
    use m3_metric::Labels;
    use m3_shard::owner::{LOCAL_SHARDS, ShardMap};
    use m3_testing::Random;

    const LAST_MS: i64 = 86_399_999;

    /// A series with a sample at every multiple of `step_ms`.
    struct Scraped {
        labels: Labels,
        hash: u32,
        step_ms: i64,
        /// The first millisecond that was not read yet.
        next_ms: i64,
    }

    #[test]
    fn pieces_are_bounded_and_cover_each_series_once_in_order() {
        let mut random = Random::new("pieces_are_bounded_and_cover_each_series_once_in_order");
        let odd = ["", "a.b", "a|b", "a\\", "(", "[x]", "a\nb", "é$", "^a{2}"].map(str::to_owned);
        let names: Vec<_> = (0..200).map(|n| format!("m{n}")).chain(odd.clone()).collect();

        let series = |number: usize| {
            let name = odd.get(number).unwrap_or(&names[random.below(names.len()) / 50 * 40]);
            let pairs = [(METRIC_NAME, name.as_str()), ("x", "y")];
            let labels = Labels::from_pairs(pairs.into_iter().filter(|pair| !pair.1.is_empty()));
            let step_ms = [10, 1000, 15_000, 3_600_000][random.below(40_usize).min(3)];
            // Some series have equal hashes.
            let hash = (random.below(200_u32)).wrapping_mul(0x9e37_79b9);
            Scraped { labels: labels.unwrap(), hash, step_ms, next_ms: 0 }
        };
        let mut all: Vec<_> = (0..300).map(series).collect();
        let mut pieces = Pieces::default();
        pieces.begin((0, LAST_MS), names.into_iter().collect(), 1, 1);

        while let Some(piece) = pieces.next() {
            let limits = pieces.limits(&piece);
            let shards = piece.shards();
            let matchers = Matchers::compile(&[piece.names_matcher()]).unwrap();
            let is_in = |one: &&mut Scraped| {
                shards.as_ref().is_none_or(|shards| shards.contains_hash(one.hash))
                    && matchers.matches(one.labels.as_bytes())
            };
            let found: Vec<_> = all.iter_mut().filter(is_in).collect();
            let (start_ms, end_ms) = piece.range_ms;
            let samples = found.iter().map(|one| ((end_ms - start_ms) / one.step_ms) as u64).sum();

            if found.len() as u64 > limits.series_max {
                pieces.divide(piece, Excess::Series);
            } else if samples > limits.samples_max {
                pieces.divide(piece, Excess::Samples);
            } else {
                assert!(samples <= 2 * PIECE_SAMPLES);
                pieces.note(found.len() as u64, samples);
                for one in found {
                    assert_eq!(std::mem::replace(&mut one.next_ms, end_ms + 1), start_ms);
                }
            }
        }

        assert!(all.iter().all(|one| one.next_ms == LAST_MS + 1));
    }

    #[test]
    fn a_large_metric_takes_few_pieces_that_use_all_cores() {
        let mut random = Random::new("a_large_metric_takes_few_pieces_that_use_all_cores");
        let map = ShardMap { num_shards: LOCAL_SHARDS, core_count: 16, hash_seed: 0 };
        let mut by_class = vec![[0_u64; 16]; CLASSES_MAX as usize];
        for hash in (0..100_000).map(|_| random.below(u32::MAX)) {
            let core = map.core_of(map.shard_of_hash(hash));
            by_class[(hash % CLASSES_MAX) as usize][core.index()] += 1;
        }

        let mut pieces = Pieces::default();
        let mut reads = 0;
        pieces.begin((0, LAST_MS), ["m".to_owned()].into(), 1, 16);

        while let Some(piece) = pieces.next().filter(|piece| piece.names == ["m"]) {
            reads += 1;
            let limits = pieces.limits(&piece);
            let shards = piece.shards();
            let is_in = |class: &u32| shards.as_ref().is_none_or(|set| set.contains_hash(*class));
            let classes: Vec<_> = (0..CLASSES_MAX).filter(is_in).collect();
            let on = |core: usize| classes.iter().map(|at| by_class[*at as usize][core]).sum();
            let most: u64 = (0..16).map(on).max().unwrap();
            let part = (LAST_MS + 1) / (piece.range_ms.1 - piece.range_ms.0 + 1);
            if most > limits.series_max {
                pieces.divide(piece, Excess::Series);
            } else if most * SERIES_SAMPLES / part as u64 > limits.samples_max {
                pieces.divide(piece, Excess::Samples);
            }
        }

        // The samples would fill 550 pieces, and each division takes a read too.
        assert!(reads < 1500, "{reads}");
    }

    #[test]
    fn a_piece_that_never_fits_is_divided_to_an_end() {
        let mut pieces = Pieces::default();
        pieces.begin((0, LAST_MS), ["a", "b"].map(str::to_owned).into(), 1, 1);

        let is_at_end = |_| {
            let piece = pieces.next().unwrap();
            let is_last = !piece.can_be_divided();
            if !is_last {
                pieces.divide(piece, Excess::Samples);
            }
            is_last
        };
        assert!((0..100).any(is_at_end));
    }
}
