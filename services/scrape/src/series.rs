//! Compares the series of a response with those of the target's previous response.
//!
//! A series' *key* is the series as the target has exposed it, before target labels and relabeling.
//! Usually a response has the same keys as the previous one, which a hash of all keys shows.
//! Otherwise labels are computed only for the new keys, and the series that have gone get stale
//! markers. For each series a target keeps only the compressed key, and the fingerprint of the
//! final labels, by which the write path recognizes the series.
//!
//! A response with an error stores no sample. As in Prometheus, the series that precede the error
//! in the response are not marked stale.

use crate::error::ScrapeError;
use crate::labeler::{LABELING_ITEMS, Labeler};
use crate::write::{Part, Role, Rows};
use hashbrown::{HashMap, HashSet};
use m3_config::scrape::Limits;
use m3_formats::histogram::merge_buckets;
use m3_formats::scrape::{Key, Keys, Piece, Values};
use m3_metric::fingerprint::BYTES_MAX;
use m3_metric::histogram::SCHEMA_MIN;
use m3_metric::slices::{Pace, pause};
use m3_metric::{Fingerprint, FingerprintKey, Histogram, Labels};
use std::rc::Rc;

/// The memory that a comparison takes for each series.
pub(crate) const COMPARED_BYTES: usize = 160;

/// A parsed response.
#[derive(Default)]
pub(crate) struct Parsed {
    pub pieces: Vec<Piece>,
    /// A hash of the keys of all series, which shows whether they are the same as last time.
    pub hash: u64,
    /// The error at which parsing has stopped, if any.
    pub error: Option<ScrapeError>,
}

/// The values of the `scrape_*` series.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counts {
    pub scraped: usize,
    pub kept: usize,
    pub added: usize,
}

#[derive(Default)]
pub(crate) struct Outcome {
    pub rows: Vec<Rows>,
    pub counts: Counts,
    pub error: Option<ScrapeError>,
}

/// The series that a target has exposed in its recent responses.
#[derive(Default)]
pub(crate) struct KnownSeries {
    /// The series that are not stale.
    pub live: Vec<Rc<Part>>,
    /// While scrapes fail, the series of the last successful response.
    earlier: Vec<Rc<Part>>,
    /// The hash of the keys and the counts of the last response, if that scrape was successful.
    last: Option<(u64, Counts)>,
}

/// The settings of one comparison.
pub(crate) struct Comparison<'a> {
    pub labeler: &'a Rc<Labeler>,
    pub limits: Limits,
    pub tracks_timestamps: bool,
    pub key: &'a FingerprintKey,
    /// The series that the node itself writes for the target, such as `up`. The target cannot
    /// overwrite them by exposing the same series.
    pub reserved: &'a [Fingerprint],
}

/// The working state for comparing a response series by series, once its hash has differed.
struct Pass<'a> {
    of: &'a Comparison<'a>,
    /// The keys of the previous response, each with the part and the row at which it stands.
    known: HashMap<Key<'a>, (&'a Part, usize)>,
    /// The series that get a stale marker when they end.
    tracked: HashSet<Fingerprint>,
    counts: Counts,
    /// The number of samples that count against `sample_limit`.
    distinct: usize,
    has_oversized: bool,
}

/// The fingerprint of labels of any length.
pub(crate) fn fingerprint(key: &FingerprintKey, labels: &Labels) -> Fingerprint {
    let of = |kind, bytes: &[u8]| key.part::<1>(kind, bytes).expect("the bytes are few enough");
    match labels.as_bytes() {
        bytes if bytes.len() <= BYTES_MAX => of(1, bytes),
        bytes => {
            let words = bytes.chunks(BYTES_MAX).flat_map(|chunk| of(1, chunk).words());
            of(2, &Vec::from_iter(words.flat_map(u64::to_le_bytes)))
        }
    }
}

impl KnownSeries {
    /// If `parsed` has exactly the same series as the last response, its counts; otherwise `None`.
    fn counts_if_same(&self, parsed: &Parsed, labeler: &Rc<Labeler>) -> Option<Counts> {
        let (hash, counts) = self.last?;
        let is_same = hash == parsed.hash
            && parsed.error.is_none()
            && self.live.iter().all(|part| Rc::ptr_eq(&part.labeler, labeler))
            && self
                .live
                .iter()
                .map(|part| part.ids.len())
                .eq(parsed.pieces.iter().map(|piece| piece.values.floats.len()));
        is_same.then_some(Counts { added: 0, ..counts })
    }

    /// Compares the series of a scrape response with those of the previous one, and moves the
    /// values out of `parsed` into the samples and stale markers to store. It yields regularly, so
    /// run it with `in_slices`.
    pub(crate) async fn update(&mut self, parsed: &mut Parsed, of: &Comparison<'_>) -> Outcome {
        let mut do_all_fit = true;
        for (_, histogram) in
            parsed.pieces.iter_mut().flat_map(|piece| &mut piece.values.histograms)
        {
            reduce(histogram, &of.limits);
            do_all_fit &= fits(histogram, &of.limits);
            pause().await;
        }

        let Some(counts) = self.counts_if_same(parsed, of.labeler).filter(|_| do_all_fit) else {
            return Box::pin(self.compare(parsed, of)).await;
        };
        let values = parsed.pieces.iter_mut().map(|piece| std::mem::take(&mut piece.values));
        let rows = self.live.iter().zip(values).map(|(part, values)| Rows::all(part, values));
        Outcome { rows: rows.collect(), counts, error: None }
    }

    async fn compare(&mut self, parsed: &mut Parsed, of: &Comparison<'_>) -> Outcome {
        let mut before = Vec::new();
        for part in self.earlier.iter().chain(&self.live).filter(|_| !parsed.pieces.is_empty()) {
            before.push((&**part, part.keys.unpack()));
            pause().await;
        }
        let mut pass = Pass::new(of, &before, parsed).await;

        let mut outcome = Outcome::default();
        let mut live = Vec::new();
        for piece in &mut parsed.pieces {
            let mut part = Part::new(of.labeler, &piece.keys, piece.values.floats.len());
            let new_rows = pass.read(&piece.keys, &piece.values, &mut part).await;
            let part = Rc::new(part);
            // A response is parsed in pieces. Those that lie wholly beyond `sample_limit` are not
            // kept, so that a target far above its limit does not hold memory for all its series.
            live.extend((!part.ids.is_empty() || !pass.is_over_limit()).then(|| Rc::clone(&part)));

            match new_rows {
                Ok(new_rows) => outcome
                    .rows
                    .extend(Rows::all(&part, std::mem::take(&mut piece.values)).split(new_rows)),
                Err(error) => {
                    parsed.error = Some(error);
                    break;
                }
            }
        }

        outcome.counts = pass.counts;
        outcome.error = parsed.error.take().or(pass.limit_error());
        if outcome.error.is_some() {
            outcome.rows.clear();
        }
        for part in &self.live {
            outcome.rows.extend(Rows::markers(part, |id| !pass.tracked.contains(id)));
            pause().await;
        }
        drop(pass);

        let is_good = outcome.error.is_none() && !parsed.pieces.is_empty();
        let previous = std::mem::replace(&mut self.live, live);
        if is_good {
            self.earlier.clear();
        } else if self.last.is_some() {
            self.earlier = previous;
        }
        self.last = is_good.then_some((parsed.hash, outcome.counts));
        outcome
    }
}

impl<'a> Pass<'a> {
    async fn new(of: &'a Comparison<'a>, before: &'a [(&'a Part, Keys)], parsed: &Parsed) -> Self {
        let mut known = HashMap::with_capacity(before.iter().map(|(part, _)| part.ids.len()).sum());
        for (part, keys) in before {
            known.extend(keys.iter().zip(0..part.ids.len()).map(|(key, row)| (key, (*part, row))));
            pause().await;
        }

        let samples: usize = parsed.pieces.iter().map(|piece| piece.values.floats.len()).sum();
        let mut tracked = HashSet::with_capacity(samples + of.reserved.len());
        tracked.extend(of.reserved);
        Self { of, known, tracked, counts: Counts::default(), distinct: 0, has_oversized: false }
    }

    fn is_over_limit(&self) -> bool {
        self.of.limits.samples.is_some_and(|limit| self.distinct > limit)
    }

    fn limit_error(&self) -> Option<ScrapeError> {
        match self.of.limits.samples {
            Some(limit) if self.is_over_limit() => {
                Some(ScrapeError::SampleLimit { found: self.distinct, limit })
            }
            _ => self.has_oversized.then_some(ScrapeError::BucketLimit),
        }
    }

    /// Records in `part` the fingerprint of each series in one piece of a scrape response, and
    /// whether its sample is stored. Returns the indexes of the new series.
    ///
    /// Stops at an error. Series beyond `sample_limit` are counted, but not recorded.
    async fn read(
        &mut self,
        keys: &Keys,
        values: &Values,
        part: &mut Part,
    ) -> Result<Vec<usize>, ScrapeError> {
        let mut new_rows = Vec::new();
        let mut new_keys = HashSet::new();
        let mut pace = Pace::default();

        for (row, key) in keys.iter().enumerate() {
            let known = self.known.get(&key).copied();
            let id = match known.filter(|(part, _)| Rc::ptr_eq(&part.labeler, self.of.labeler)) {
                Some((part, row)) => {
                    Ok((part.roles[row] != Role::Dropped).then_some(part.ids[row]))
                }
                None => {
                    pace.count(LABELING_ITEMS).await;
                    let labels = self.of.labeler.labels(key);
                    labels.map(|kept| kept.map(|labels| fingerprint(self.of.key, &labels)))
                }
            };
            pace.count(1).await;

            self.counts.scraped += usize::from(!matches!(id, Err(ScrapeError::Format(_))));
            let id = id?;
            let role = id.map_or(Role::Dropped, |id| self.role_of(id, key, values.histogram(row)));
            if self.is_over_limit() {
                continue;
            }

            let id = id.unwrap_or(Fingerprint::from_words([0, 0]));
            part.ids.push(id);
            part.roles.push(role);
            if role != Role::Dropped && known.is_none_or(|(part, row)| part.ids[row] != id) {
                self.counts.added += usize::from(new_keys.insert(key) && !self.has_oversized);
                new_rows.extend(role.is_stored().then_some(row));
            }
        }
        Ok(new_rows)
    }

    /// Counts a sample that relabeling has kept, and decides whether it is stored and whether its
    /// series is tracked for a stale marker. Duplicates and histograms with too many buckets are
    /// not stored.
    fn role_of(&mut self, id: Fingerprint, key: Key<'_>, histogram: Option<&Histogram>) -> Role {
        self.counts.kept += 1;
        let is_oversized = histogram.is_some_and(|histogram| !fits(histogram, &self.of.limits));
        self.has_oversized |= is_oversized;
        if is_oversized || !key.has_time() && self.tracked.contains(&id) {
            return Role::Skipped;
        }

        self.distinct += 1;
        let is_tracked = (!key.has_time() || self.of.tracks_timestamps) && !self.is_over_limit();
        if is_tracked && self.tracked.insert(id) { Role::Tracked } else { Role::Untracked }
    }
}

fn fits(histogram: &Histogram, limits: &Limits) -> bool {
    let buckets = histogram.positive.len() + histogram.negative.len();
    limits.histogram_buckets.is_none_or(|limit| buckets <= limit)
}

/// Lowers the resolution of an exponential histogram as far as the limits need.
fn reduce(histogram: &mut Histogram, limits: &Limits) {
    while histogram.schema > SCHEMA_MIN
        && (histogram.schema > limits.histogram_schema || !fits(histogram, limits))
    {
        merge_buckets(histogram, 1);
        histogram.schema -= 1;
    }
}

#[cfg(test)]
mod tests;
