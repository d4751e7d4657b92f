//! Which samples of a rewritten batch are to be removed, and which replica has sent each.
//!
//! Every sample has a *mark*: the index of its sender, with flags.

use super::Replica;
use super::outcomes::{NO_REPLICA, Outcome, Outcomes};
use hashbrown::HashMap;
use m3_metric::{STALE_NAN_BITS, Sample, SeriesExemplar, Timestamp, WriteBatch, WriteOutcome};
use std::ops::Range;
use std::rc::Rc;

const DROPPED: u32 = 1 << 31;
const REJECTED: u32 = 1 << 30;
/// The bits of the index, and the index of a sample that has no sender.
const NO_SENDER: u32 = REJECTED - 1;

/// A replica that has samples or exemplars in a batch, including those that rules drop.
#[derive(Clone, Debug)]
pub struct Sender {
    pub replica: Rc<Replica>,
    pub oldest: Timestamp,
    pub newest: Timestamp,
    pub samples: u64,
}

/// What was removed from a batch.
#[derive(Debug, Default)]
pub struct Removed {
    /// Of an import: what rules make of the samples that stay in the batch.
    pub imported: crate::write::Imported,
    /// Samples of a replica that is not elected for their time.
    pub not_elected: u64,
    /// Samples of no HA pair, which are not removed for that.
    pub unpaired: u64,
    /// Samples of series that rules drop.
    pub dropped: u64,
    /// How many of both are native histograms.
    pub histograms: u64,
    /// The exemplars that were removed for either reason.
    pub exemplars: u64,
    /// Samples whose labels are invalid, before or after the rules.
    pub rejected: WriteOutcome,
}

impl Removed {
    /// Adds the samples to the outcome of their write. Only rejected ones do not count as written,
    /// since a sender would report others as lost.
    pub fn count_in(&self, outcome: &mut WriteOutcome) {
        outcome.accepted += self.not_elected + self.dropped;
        outcome.histograms += self.histograms;
        *outcome += self.rejected.clone();
    }
}

/// A batch whose series are rewritten, but which still has all its samples.
pub struct Rewritten {
    marks: Vec<u32>,
    exemplars: Vec<(u32, SeriesExemplar)>,
    senders: Vec<Sender>,
    /// The flags of all marks.
    flags: u32,
    /// The reason for the last rejection, and whether any labels were malformed as they were sent.
    rejection: Option<(String, bool)>,
}

/// Collects the marks of a batch.
pub(super) struct Marks {
    rewritten: Rewritten,
    /// The senders by the numbers of their replicas, which are those of start number `starts`.
    by_number: Vec<u32>,
    starts: u64,
    by_replica: HashMap<Rc<Replica>, u32>,
}

impl Marks {
    pub(super) fn new(count: usize) -> Self {
        let marks = Vec::with_capacity(count);
        let rewritten = Rewritten {
            marks,
            exemplars: Default::default(),
            senders: Vec::new(),
            flags: 0,
            rejection: None,
        };
        Self { rewritten, by_number: Vec::new(), starts: 0, by_replica: HashMap::default() }
    }

    /// The mark of a series with this outcome.
    #[inline(always)]
    pub(super) fn of(&mut self, outcome: Outcome, outcomes: &Outcomes) -> u32 {
        let sender = match self.by_number.get(usize::from(outcome.replica)) {
            Some(sender) if *sender != NO_SENDER && self.starts == outcomes.starts => *sender,
            _ if outcome.replica == NO_REPLICA => NO_SENDER,
            _ => self.add_sender(outcome.replica, outcomes),
        };
        sender | if outcome.is_dropped() { DROPPED } else { 0 }
    }

    #[cold]
    fn add_sender(&mut self, number: u16, outcomes: &Outcomes) -> u32 {
        if std::mem::replace(&mut self.starts, outcomes.starts) != outcomes.starts {
            self.by_number.clear();
        }

        let replica = outcomes.replica(number);
        let senders = &mut self.rewritten.senders;
        let sender = *self.by_replica.entry(Rc::clone(replica)).or_insert_with(|| {
            let oldest = Timestamp(i64::MAX);
            let newest = Timestamp(i64::MIN);
            senders.push(Sender { replica: Rc::clone(replica), oldest, newest, samples: 0 });
            senders.len() as u32 - 1
        });

        let number = usize::from(number);
        self.by_number.resize(self.by_number.len().max(number + 1), NO_SENDER);
        self.by_number[number] = sender;
        sender
    }

    /// The mark of a series that is rejected.
    pub(super) fn reject(&mut self, why: String, is_malformed: bool) -> u32 {
        let was_malformed = self.rewritten.rejection.as_ref().is_some_and(|last| last.1);
        self.rewritten.rejection = Some((why, is_malformed || was_malformed));
        REJECTED | NO_SENDER
    }

    /// Gives the next `samples` the same mark.
    pub(super) fn push(&mut self, mark: u32, samples: &[Sample]) {
        let wider = |(oldest, newest): (Timestamp, Timestamp), sample: &Sample| {
            (oldest.min(sample.timestamp), newest.max(sample.timestamp))
        };
        let times = samples.iter().fold((Timestamp(i64::MAX), Timestamp(i64::MIN)), wider);
        self.note(mark, times, samples.len() as u64);
        self.rewritten.marks.extend(std::iter::repeat_n(mark, samples.len()));
    }

    pub(super) fn push_exemplar(&mut self, mark: u32, one: SeriesExemplar) {
        self.note(mark, (one.exemplar.timestamp, one.exemplar.timestamp), 0);
        self.rewritten.exemplars.push((mark, one));
    }

    #[inline(always)]
    fn note(&mut self, mark: u32, (oldest, newest): (Timestamp, Timestamp), samples: u64) {
        self.rewritten.flags |= mark & !NO_SENDER;
        if let Some(sender) = self.rewritten.senders.get_mut((mark & NO_SENDER) as usize) {
            sender.oldest = sender.oldest.min(oldest);
            sender.newest = sender.newest.max(newest);
            sender.samples += samples;
        }
    }

    pub(super) fn finish(self) -> Rewritten {
        self.rewritten
    }
}

/// The index of the sender in a mark.
#[inline(always)]
const fn sender_of(mark: u32) -> Option<usize> {
    if mark & NO_SENDER == NO_SENDER { None } else { Some((mark & NO_SENDER) as usize) }
}

impl Rewritten {
    #[must_use]
    pub fn senders(&self) -> &[Sender] {
        &self.senders
    }

    /// The number of samples that are of no replica.
    #[must_use]
    pub fn unpaired(&self) -> u64 {
        self.marks.len() as u64 - self.senders.iter().map(|sender| sender.samples).sum::<u64>()
    }

    /// For each sample of `batch` that has a sender: the index of that, the time, and whether it is
    /// a staleness marker.
    pub fn times<'a>(
        &'a self,
        batch: &'a WriteBatch,
    ) -> impl Iterator<Item = (usize, Timestamp, bool)> + 'a {
        let samples = self.marks.iter().zip(batch.samples.as_slice());
        samples.filter_map(|(mark, sample)| {
            Some((sender_of(*mark)?, sample.timestamp, sample.value_bits == STALE_NAN_BITS))
        })
    }

    /// The sender of sample number `at`, if it has one; `None` if rules drop or reject the sample.
    #[must_use]
    pub fn sender_of_kept(&self, at: usize) -> Option<Option<usize>> {
        let mark = self.marks[at];
        (mark & !NO_SENDER == 0).then(|| sender_of(mark))
    }

    /// Removes the samples and exemplars of `batch` that are dropped or rejected, and those of
    /// senders that are not elected. `elected` has each sender's times; all are if it is `None`.
    pub fn retain(
        self,
        batch: &mut WriteBatch,
        elected: Option<&[Vec<Range<Timestamp>>]>,
    ) -> Removed {
        debug_assert_eq!(self.marks.len(), batch.samples.len(), "every sample has a mark");
        let mut removed = Removed { unpaired: self.unpaired(), ..Removed::default() };
        let covers = |(of, all): (&Sender, &Vec<Range<Timestamp>>)| {
            all.iter().any(|times| times.contains(&of.oldest) && times.contains(&of.newest))
        };
        let elected = elected.filter(|elected| !self.senders.iter().zip(*elected).all(covers));
        let is_taken = |mark, time: Timestamp| {
            let own = elected.zip(sender_of(mark)).map(|(elected, at)| &elected[at]);
            own.is_none_or(|own| own.iter().any(|times| times.contains(&time)))
        };

        for (mark, SeriesExemplar { series, exemplar }) in self.exemplars {
            match is_taken(mark, exemplar.timestamp) && mark & DROPPED == 0 {
                true => batch.exemplars.push(series, exemplar),
                false => removed.exemplars += 1,
            }
        }

        if self.flags == 0 && elected.is_none() {
            return removed;
        }

        let mut not_elected = 0;
        let mut dropped = 0;
        let mut rejected = 0;
        retain_samples(batch, &self.marks, |mark, sample, is_histogram| {
            match (is_taken(mark, sample.timestamp), mark & !NO_SENDER) {
                (true, 0) => return true,
                (true, DROPPED) => dropped += 1,
                (true, _) => rejected += 1,
                (false, _) => not_elected += 1,
            }
            removed.histograms += u64::from(is_histogram && mark & REJECTED == 0);
            false
        });

        debug_assert!(rejected == 0 || self.rejection.is_some(), "rejected samples have a reason");
        if let Some((why, is_malformed)) = self.rejection {
            removed.rejected.bad.add(rejected, why);
            removed.rejected.malformed = u64::from(is_malformed);
        }
        Removed { not_elected, dropped, ..removed }
    }
}

/// Keeps the samples for which `is_kept` holds, with their fingerprints. It gets a sample's mark,
/// the sample, and whether that is a native histogram.
#[inline(always)]
pub(in crate::write) fn retain_samples(
    WriteBatch { samples, fingerprints, .. }: &mut WriteBatch,
    marks: &[u32],
    mut is_kept: impl FnMut(u32, &Sample, bool) -> bool,
) {
    let mut kept = 0;
    let mut keep_fingerprint = |at: usize, kept: usize| {
        if let Some(print) = fingerprints.get(at).copied() {
            fingerprints[kept] = print;
        }
    };

    if samples.whole().extras().next().is_none() {
        // Without extras, which know the positions of their samples, the samples move in place.
        let all = samples.as_mut_slice();
        for (at, mark) in marks.iter().enumerate() {
            if is_kept(*mark, &all[at], false) {
                if kept != at {
                    all[kept] = all[at];
                    keep_fingerprint(at, kept);
                }
                kept += 1;
            }
        }

        samples.truncate(kept);
    } else {
        let mut marks = marks.iter().enumerate();
        samples.retain(|sample, extra| {
            let (at, mark) = marks.next().expect("every sample has a mark");
            let stays = is_kept(*mark, sample, extra.is_some_and(|of| of.histogram.is_some()));
            if stays {
                keep_fingerprint(at, kept);
                kept += 1;
            }
            stays
        });
    }
    fingerprints.truncate(kept);
}
