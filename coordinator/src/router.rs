//! Finds which core owns a series, and its ordinal there, on the core that decoded the request.
//!
//! A series is found by the fingerprint of its label bytes ([`known`]). Once the owner has reported
//! the series' ordinal, only ordinal and sample are sent to it, so the owner compares no bytes and
//! reads nothing of the request. If the series is unknown, the labels are parsed, judged, and
//! hashed to find the owner's shard.
//!
//! The fingerprint is compared instead of the bytes because those exceed every cache: comparing
//! them with the stored ones was the largest cost of a second core (docs/decisions/0011).
//!
//! An owner gives up ordinals when many of its series have left memory. Before that, every router
//! forgets all it knows of the namespace and learns it anew. The [`Epoch`] tells the writes apart
//! that have ordinals from before.
//!
//! Always holds: an entry's ordinal was reported by its owner for a sample with exactly these label
//! bytes, and not before the owner last asked to forget.

pub(crate) mod known;

use known::{Known, NONE};
use m3_io::{Drained, Epoch};
use m3_metric::labels::LabelLimits;
use m3_metric::{
    Fingerprint, FingerprintKey, LabelError, Labels, Sample, Samples, SeriesRef, WriteBatch,
    WriteOutcome,
};
use m3_shard::{LearnedSeries, ShardMap};
use std::sync::Arc;

/// Series that their owners have refused, at which a router forgets everything if they are most of
/// what it knows. A sender over the limit of series may have new ones without end.
const REFUSED_MAX: usize = 1 << 18;

/// Where a series is.
struct Place {
    /// Its ordinal, once its owner has reported it.
    series: u32,
    owner: u16,
    /// Whether the owner was asked and has told no ordinal.
    is_refused: bool,
}

/// The samples of one core.
#[derive(Debug, Default)]
pub(super) struct OwnerShare {
    /// They name their series by ordinal, if the owner has told it, or else by labels.
    pub samples: Samples,
    /// The router's entries of those that name it by labels.
    pub asked: Vec<Asked>,
}

/// A sample whose series' ordinal the owner is going to tell.
#[derive(Clone, Copy, Debug)]
pub(super) struct Asked {
    /// The position of the sample in its share.
    pub position: u32,
    /// The router's entry; [`NONE`] if it has none.
    pub entry: u32,
    /// That of its labels; `None` if they are too long for one.
    pub fingerprint: Option<Fingerprint>,
    pub labels_len: u32,
}

impl OwnerShare {
    /// Whether two samples have the same ordinal and time, and may differ.
    pub(super) fn has_conflicts(&self) -> bool {
        let key = |sample: &Sample| (sample.series.to_ordinal(), sample.timestamp);
        // Ordinals were given in the order in which the series are sent.
        if self.samples.as_slice().is_sorted_by(|a, b| key(a) < key(b)) {
            return false;
        }
        let mut sorted = self.samples.as_slice().to_vec();
        sorted.sort_by_key(key);
        let has_histograms = self.samples.histogram_count() > 0;
        let mut pairs = sorted.array_windows();
        pairs.any(|[a, b]| key(a) == key(b) && (has_histograms || a.value_bits != b.value_bits))
    }

    /// Whether labels or native histograms are in the batch's buffer.
    pub(super) fn needs_buffer(&self) -> bool {
        !self.asked.is_empty() || self.samples.histogram_count() > 0
    }
}

/// The samples of a batch by owner.
#[derive(Debug, Default)]
pub(super) struct Split {
    /// One for each core.
    pub shares: Vec<OwnerShare>,
    /// The count of those that nobody gets, because their labels are none or over the limits.
    pub refused: WriteOutcome,
}

/// The owners of one namespace's series, as far as one core has learned them.
pub(super) struct Router {
    shards: ShardMap,
    limits: LabelLimits,
    key: Arc<FingerprintKey>,
    known: Known<Place>,
    /// How many of them are refused.
    refused: usize,
    /// That of the writes that were routed since everything was forgotten last. They may have
    /// ordinals, or get some in their answers.
    epoch: Epoch,
    /// The epochs before it that have not drained.
    forgotten: Vec<Drained>,
}

impl Router {
    /// An empty router. New series are within `limits`.
    #[must_use]
    pub(super) fn new(shards: ShardMap, limits: LabelLimits, key: Arc<FingerprintKey>) -> Self {
        let (known, epoch, forgotten) = Default::default();
        Self { shards, limits, key, known, refused: 0, epoch, forgotten }
    }

    /// What a write holds as long as it needs ordinals, and until it has learned from its answers.
    pub(super) fn epoch(&self) -> Epoch {
        self.epoch.clone()
    }

    /// Forgets everything. When all that is returned has drained, no write in progress has a
    /// forgotten ordinal. That includes writes from before an earlier call, since several cores may
    /// ask at once.
    pub(super) fn forget(&mut self) -> Vec<Drained> {
        (self.known, self.refused) = Default::default();
        self.forgotten.push(self.epoch.end());
        self.forgotten.retain(|drained| !drained.is_over());
        self.forgotten.clone()
    }

    /// Empty shares with room for `count` samples in all.
    fn shares(&self, count: usize) -> Vec<OwnerShare> {
        let cores = usize::from(self.shards.core_count);
        // A share is rarely further from the mean than four times its square root.
        let room = count.min(count / cores + 4 * (count / cores).isqrt() + 1);
        let share = || OwnerShare { samples: Samples::with_capacity(room), asked: Vec::new() };
        std::iter::repeat_with(share).take(cores).collect()
    }

    /// The samples for each core, from a batch that has fingerprints and no label bytes; `None` if
    /// any of its series is unknown.
    pub(super) fn split_known(&mut self, batch: &WriteBatch) -> Option<Vec<OwnerShare>> {
        let mut shares = self.shares(batch.samples.len());
        let mut previous = NONE;
        for ((sample, extra), fingerprint) in batch.samples.iter().zip(&batch.fingerprints) {
            previous = self.known.follow(previous, *fingerprint, sample.series.labels_len())?;
            let place = self.known.get(previous)?;
            if place.series == NONE {
                return None;
            }
            let series = SeriesRef::ordinal(place.series);
            let share = &mut shares[usize::from(place.owner)];
            share.samples.push_with(Sample { series, ..sample }, extra);
        }
        Some(shares)
    }

    /// The samples for each core, in their order.
    pub(super) fn split(&mut self, batch: &WriteBatch) -> Split {
        if self.known.is_full() || self.refused > REFUSED_MAX.max(self.known.len() / 2) {
            (self.known, self.refused) = Default::default();
        }
        let shares = self.shares(batch.samples.len());
        let mut split = Split { shares, refused: WriteOutcome::default() };
        let mut previous = NONE;
        // Whoever has set labels on all series knows by what they are found the next time. If
        // samples were refused meanwhile, the others are found then.
        let is_named = batch.fingerprints.len() == batch.samples.len();
        for (at, (sample, extra)) in batch.samples.iter().enumerate() {
            let labels = batch.labels_of(&sample);
            let (fingerprint, labels_len) = match batch.fingerprints.get(at) {
                Some(named) if is_named => (Some(*named), 0),
                _ => (self.key.fingerprint(labels), sample.series.labels_len()),
            };
            let entry: Result<u32, LabelError> = match fingerprint {
                Some(fingerprint) => {
                    self.known.follow_or_add(previous, fingerprint, labels_len, || {
                        let owner = owner(self.shards, &self.limits, labels)?;
                        Ok(Place { series: NONE, owner, is_refused: false })
                    })
                }
                // They are too long for an entry.
                None => Ok(NONE),
            };
            let place = entry.and_then(|entry| match self.known.get(entry) {
                Some(place) => Ok((entry, place.owner, place.series)),
                None => Ok((entry, owner(self.shards, &self.limits, labels)?, NONE)),
            });
            let (entry, owner, series) = match place {
                Ok(place) => place,
                Err(why) => {
                    split.refused.refuse_labels(why.to_string());
                    continue;
                }
            };
            previous = entry;
            let share = &mut split.shares[usize::from(owner)];
            match series {
                NONE => {
                    let position = share.samples.len() as u32;
                    share.asked.push(Asked { position, entry, fingerprint, labels_len });
                    share.samples.push_with(sample, extra);
                }
                series => {
                    let series = SeriesRef::ordinal(series);
                    share.samples.push_with(Sample { series, ..sample }, extra);
                }
            }
        }
        split
    }

    /// Records the ordinals that an owner told of the series that it was `asked` for, unless the
    /// write was routed before all was forgotten. Meanwhile entries may have been replaced by
    /// others, so the fingerprints are compared once more.
    pub(super) fn learn(&mut self, epoch: &Epoch, asked: &[Asked], told: &[LearnedSeries]) {
        if !self.epoch.is(epoch) {
            return;
        }
        // Both are in the order of the samples.
        let mut told = told.iter().peekable();
        for one in asked {
            let series = told.next_if(|told| told.position == one.position).map(|told| told.series);
            let Some(fingerprint) = one.fingerprint else { continue };
            if let Some(place) = self.known.get_mut(one.entry, fingerprint, one.labels_len) {
                self.refused -= usize::from(place.is_refused);
                place.series = series.unwrap_or(place.series);
                place.is_refused = place.series == NONE;
                self.refused += usize::from(place.is_refused);
            }
        }
    }
}

/// The owner of a series that is new here, by its shard.
///
/// # Errors
/// The bytes are no labels, or labels that the node does not take. This is judged here, and not by
/// the owner, so that all replicas of a series have it or none.
#[cold]
fn owner(shards: ShardMap, limits: &LabelLimits, labels: &[u8]) -> Result<u16, LabelError> {
    // The only core judges them itself.
    if shards.core_count == 1 {
        return Ok(0);
    }
    let labels = Labels::parse(labels)?;
    limits.check(labels.as_bytes())?;
    Ok(shards.core_of(shards.shard_of(labels.as_bytes())).0)
}

#[cfg(test)]
mod tests;
