//! The ledger: what was sent and what was acknowledged. It validates what is read.
//!
//! There are three invariants: what was acknowledged can be read, what can be read was sent, and
//! the last write of a timestamp wins. A write without a response may or may not be stored; both
//! are right, until a later write of the same timestamp is acknowledged. A deletion counts as a
//! write of nothing to every timestamp in its range. A search lists the series that have a sample.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// A series and a time in milliseconds.
pub type SampleKey = (u32, i64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteState {
    Sent,
    /// With the number of acknowledgments before it.
    Acked(u64),
    /// The write got no response.
    Unknown,
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    /// `None` is a deletion.
    value: Option<u64>,
    state: WriteState,
}

/// All writes of one series and timestamp, in order.
#[derive(Clone, Debug, Default)]
struct Writes {
    attempts: Vec<Attempt>,
    /// The incarnation of the node in which a write got no response. It may still take effect in
    /// that incarnation.
    unsettled: Option<u64>,
}

impl Writes {
    /// The first write that may be the stored one; `None` if it is possible that nothing is stored.
    fn floor(&self, before: AckedBefore) -> Option<usize> {
        self.attempts.iter().rposition(
            |attempt| matches!(attempt.state, WriteState::Acked(earlier) if earlier < before.0),
        )
    }

    /// Whether a sample must be stored, if the write number `floor` is acknowledged.
    fn must_have_value(&self, floor: Option<usize>) -> bool {
        floor.is_some_and(|floor| self.attempts[floor..].iter().all(|one| one.value.is_some()))
    }

    /// Whether a sample may be stored, if the write number `floor` is acknowledged.
    fn may_have_value(&self, floor: Option<usize>) -> bool {
        self.attempts[floor.unwrap_or(0)..].iter().any(|attempt| attempt.value.is_some())
    }

    /// Whether a write may still take effect in `incarnation`.
    fn may_change(&self, incarnation: u64) -> bool {
        let is_open = self.attempts.iter().any(|attempt| attempt.state == WriteState::Sent);
        is_open || self.unsettled == Some(incarnation)
    }
}

/// The first and last series, and the first and last millisecond, of a deletion.
pub type Range = (u32, u32, i64, i64);

/// The writes of one incarnation of a namespace.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    keys: BTreeMap<SampleKey, Writes>,
    /// The deletion that is in flight or got no response, with the incarnation of the node in which
    /// it may take effect.
    deletion: Option<(Range, u64)>,
    /// The number of acknowledgments so far.
    acks: u64,
}

/// The number of acknowledgments when a read was sent; the read is validated against those.
#[derive(Clone, Copy, Debug)]
pub struct AckedBefore(u64);

/// The series of one writer, or of all.
fn series_of(writer: Option<u32>) -> RangeInclusive<SampleKey> {
    let first = writer.map_or(0, |writer| writer << 16);
    let last = writer.map_or(u32::MAX, |writer| writer << 16 | 0xffff);
    (first, i64::MIN)..=(last, i64::MAX)
}

fn covers((first, last, from_ms, to_ms): Range, (series, ms): SampleKey) -> bool {
    (first..=last).contains(&series) && (from_ms..=to_ms).contains(&ms)
}

impl Ledger {
    /// Records that `value` is sent for `key` in `incarnation`. Returns false and records nothing
    /// if an earlier write of `key` may still take effect, since their order would be unknown.
    pub fn send(&mut self, key: SampleKey, value: u64, incarnation: u64) -> bool {
        if self.deletion.is_some_and(|(range, of)| of == incarnation && covers(range, key)) {
            return false;
        }
        let writes = self.keys.entry(key).or_default();
        if writes.may_change(incarnation) {
            return false;
        }
        writes.attempts.push(Attempt { value: Some(value), state: WriteState::Sent });
        true
    }

    /// Records that all samples in `range` are to be deleted in `incarnation`. Returns false and
    /// records nothing if a write there or another deletion may still take effect.
    pub fn delete(&mut self, range: Range, incarnation: u64) -> bool {
        let mut keys = self.keys.iter().filter(|(key, _)| covers(range, **key));
        if self.deletion.is_some_and(|(_, of)| of == incarnation)
            || keys.any(|(_, writes)| writes.may_change(incarnation))
        {
            return false;
        }

        for (_, writes) in self.keys.iter_mut().filter(|(key, _)| covers(range, **key)) {
            writes.attempts.push(Attempt { value: None, state: WriteState::Sent });
        }

        self.deletion = Some((range, incarnation));
        true
    }

    /// Records that the deletion in flight was acknowledged, or got no response.
    pub fn deleted(&mut self, is_acked: bool) {
        let Some((range, incarnation)) = self.deletion else { return };
        let state = if is_acked { self.next_ack() } else { WriteState::Unknown };
        for (_, writes) in self.keys.iter_mut().filter(|(key, _)| covers(range, **key)) {
            let open = writes.attempts.iter_mut().find(|attempt| attempt.state == WriteState::Sent);
            if let Some(open) = open {
                open.state = state;
                writes.unsettled = if is_acked { writes.unsettled } else { Some(incarnation) };
            }
        }

        if is_acked {
            self.deletion = None;
        }
    }

    /// Records that `value`, which may or may not be stored, is sent for `key` again. Returns
    /// false and records nothing if another value was sent since.
    pub fn repeat(&mut self, key: SampleKey, value: u64) -> bool {
        let Some(writes) = self.keys.get_mut(&key) else { return false };
        let last = writes.attempts.last();
        let may =
            last.is_some_and(|last| last.value == Some(value) && last.state == WriteState::Unknown);
        if may {
            writes.attempts.push(Attempt { value: Some(value), state: WriteState::Sent });
        }
        may
    }

    const fn next_ack(&mut self) -> WriteState {
        self.acks += 1;
        WriteState::Acked(self.acks - 1)
    }

    fn settle(&mut self, key: SampleKey, state: WriteState) -> Option<&mut Writes> {
        let writes = self.keys.get_mut(&key)?;
        let open = writes.attempts.iter_mut().find(|attempt| attempt.state == WriteState::Sent)?;
        open.state = state;
        Some(writes)
    }

    /// Records that the write of `key` was acknowledged.
    pub fn acked(&mut self, key: SampleKey) {
        let state = self.next_ack();
        self.settle(key, state);
    }

    /// Records that the write of `key` got no response in `incarnation`.
    pub fn unknown(&mut self, key: SampleKey, incarnation: u64) {
        if let Some(writes) = self.settle(key, WriteState::Unknown) {
            writes.unsettled = Some(incarnation);
        }
    }

    /// What a read that is sent now must find.
    #[must_use]
    pub const fn before(&self) -> AckedBefore {
        AckedBefore(self.acks)
    }

    /// The times at which `series` may have a sample, ascending.
    #[must_use]
    pub fn times(&self, series: u32) -> Vec<i64> {
        let keys = self.keys.range((series, i64::MIN)..=(series, i64::MAX));
        let stored = keys.filter(|(_, writes)| writes.may_have_value(writes.floor(self.before())));
        stored.map(|((_, ms), _)| *ms).collect()
    }

    /// Validates the series that a search has listed, of one `writer` or of all. Returns how many
    /// are rightly missing because all their samples are deleted.
    ///
    /// # Errors
    /// A description of the violated invariant.
    pub fn validate_search(
        &self,
        before: AckedBefore,
        listed: &BTreeSet<u32>,
        writer: Option<u32>,
    ) -> Result<u64, String> {
        // Each series that was written, and whether it may have a sample.
        let mut written: Vec<(u32, bool)> = Vec::new();
        for ((series, ms), writes) in self.keys.range(series_of(writer)) {
            let floor = writes.floor(before);
            if writes.must_have_value(floor) && !listed.contains(series) {
                return Err(format!("series {series} has a sample at {ms} and is not listed"));
            }
            let has_earlier = written.pop_if(|(last, _)| last == series) == Some((*series, true));
            written.push((*series, has_earlier || writes.may_have_value(floor)));
        }

        match listed.iter().find(|series| written.binary_search(&(**series, true)).is_err()) {
            Some(series) => Err(format!("series {series} has no sample and is listed")),
            None => {
                Ok(written.iter().filter(|(_, may_have_sample)| !may_have_sample).count() as u64)
            }
        }
    }

    /// Validates what a read found, of one `writer` or of all. Returns the number of compared
    /// samples.
    ///
    /// # Errors
    /// A description of the violated invariant.
    pub fn validate(
        &self,
        before: AckedBefore,
        found: &BTreeMap<SampleKey, u64>,
        writer: Option<u32>,
    ) -> Result<u64, String> {
        let mut unchecked = found.iter().peekable();
        for (key @ (series, ms), writes) in self.keys.range(series_of(writer)) {
            if unchecked.peek().is_some_and(|(next, _)| *next < key) {
                break;
            }

            let Writes { attempts, .. } = writes;
            let floor = writes.floor(before);
            let is_allowed =
                |value| attempts[floor.unwrap_or(0)..].iter().any(|one| one.value == Some(value));
            match unchecked.next_if(|(next, _)| *next == key) {
                Some((_, value)) if !is_allowed(*value) => {
                    return Err(format!(
                        "series {series} at {ms}: {value} is read, of the writes {attempts:?}, of \
                         which number {floor:?} was acknowledged before the read"
                    ));
                }
                None if writes.must_have_value(floor) => {
                    return Err(format!(
                        "series {series} at {ms} was acknowledged and is lost: {attempts:?}"
                    ));
                }
                _ => {}
            }
        }

        match unchecked.next() {
            Some(((series, ms), value)) => {
                Err(format!("series {series} at {ms}: {value} was never sent, or not asked for"))
            }
            None => Ok(found.len() as u64),
        }
    }
}
