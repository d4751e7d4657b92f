//! The journal: which batches a core has stored lately, with their periods but without samples.
//!
//! A coordinator gives each batch an id, and tells every core that gets a share which other cores
//! should have the same series. Those read the journal from their position on, and so learn of
//! batches that they missed, even if the coordinator has died.
//!
//! Invariant: a batch's id is in the journal only if all samples of the core's share are synced.

use crate::cluster::Cluster;
use crate::cluster::layout::{Layout, Member, NOBODY};
use crate::journal_activity::VISIBLE_AFTER;
use crate::rpc::{
    BatchHeader, BatchId, Cause, JournalCursor, JournalEntry, Recipient, RpcError, WriteHeader,
};
use m3_cluster::topology::journal::{CatchUp, JournalExtent, JournalPosition};
use m3_dbnode::changes::ChangedSeries;
use m3_dbnode::replica::Period;
use m3_dbnode::request::{WriteJob, WriteResponse};
use m3_io::time::{self, Monotonic};
use m3_io::{CoreId, Epoch, Notify};
use m3_metric::murmur3::murmur3_32;
use std::cell::{Cell, RefCell};
use std::collections::{HashSet, VecDeque, vec_deque};

/// The number of the first entry. Number 0 stands for all that was stored before the start.
const FIRST_ENTRY: u64 = 1;
/// The most entries of a core, some 10 MiB. A peer that needs earlier ones compares all blocks.
const ENTRIES_MAX: usize = 1 << 16;
/// The most batches of one core in a digest read. A reader that needs more is far behind.
const DIGEST_BATCHES_MAX: usize = 8192;

impl Recipient {
    pub(crate) fn new(node: &Member, core: CoreId) -> Self {
        Self {
            node: murmur3_32(0, node.id.as_bytes()),
            incarnation: node.incarnation,
            core: core.0.into(),
        }
    }

    /// Whatever cores the node has after its next start.
    pub(crate) fn after_restart(node: &Member) -> Self {
        Self { core: u32::MAX, ..Self::new(node, CoreId::FIRST) }
    }

    /// Whether `reader` may be meant. In another incarnation the node may have other cores.
    const fn includes(&self, reader: Self) -> bool {
        self.node == reader.node
            && (self.core == reader.core || self.incarnation != reader.incarnation)
    }
}

struct Record {
    entry: JournalEntry,
    /// The cores that should have the same samples.
    others: Vec<Recipient>,
    at: Monotonic,
}

/// The journal of one core.
#[derive(Default)]
pub(crate) struct Journal {
    /// The incarnation of the process.
    id: u64,
    /// The number of the oldest record.
    first: Cell<u64>,
    records: RefCell<VecDeque<Record>>,
    batches: RefCell<HashSet<BatchId>>,
    added: Notify,
    /// The number of the last batch that this core sent.
    last_sent: Cell<u64>,
    /// Held by the shares that are being stored, until they are in the journal.
    storing: RefCell<Epoch>,
    /// Whether a task waits for the shares of an earlier epoch, and the end of that.
    awaited: (Cell<bool>, Notify),
}

impl Journal {
    pub(super) fn new(id: u64) -> Self {
        Self { id, first: Cell::new(FIRST_ENTRY), ..Self::default() }
    }

    fn add(&self, entry: JournalEntry, others: Vec<Recipient>, at: Monotonic) {
        let mut records = self.records.borrow_mut();
        let mut batches = self.batches.borrow_mut();
        if records.len() == ENTRIES_MAX {
            self.first.update(|first| first + 1);
            if let Some(batch) = records.pop_front().and_then(|oldest| oldest.entry.batch) {
                batches.remove(&batch);
            }
        }

        debug_assert!(
            records.back().is_none_or(|last| last.at <= at),
            "records are in order of time"
        );
        batches.extend(entry.batch);
        records.push_back(Record { entry, others, at });
        debug_assert!(records.len() <= ENTRIES_MAX, "the journal is bounded");
        debug_assert!(batches.len() <= records.len(), "a batch is forgotten with its record");
        self.added.notify_waiters();
    }

    /// Waits until the shares that are being stored have their entries. Must not be canceled.
    pub(crate) async fn wait_for_stored(&self) {
        let (is_awaited, has_ended) = &self.awaited;
        while is_awaited.replace(true) {
            has_ended.notified().await;
        }
        let stored = self.storing.borrow_mut().end();
        stored.await;
        is_awaited.set(false);
        has_ended.notify_waiters();
    }

    /// Whether the core has its own share of what a peer has stored.
    pub(crate) fn has(&self, entry: &JournalEntry) -> bool {
        entry.batch.is_some_and(|batch| self.batches.borrow().contains(&batch))
    }

    /// Whether the core has its shares of these batches, or gets them in time.
    pub(crate) async fn wait_for(&self, mut batches: Vec<BatchId>, until: Monotonic) -> bool {
        loop {
            batches.retain(|batch| !self.batches.borrow().contains(batch));
            if batches.is_empty() {
                return true;
            }
            if time::timeout(until.since(time::now()), self.added.notified()).await.is_err() {
                return false;
            }
        }
    }

    /// The reader's next position, and the entries for it up to there; `None` if the journal does
    /// not reach back to `position`.
    pub(crate) fn since(
        &self,
        position: Option<JournalPosition>,
        reader: Recipient,
        now: Monotonic,
    ) -> (JournalPosition, Option<Vec<JournalEntry>>) {
        let records = self.records.borrow();
        let visible = records.partition_point(|record| now.since(record.at) >= VISIBLE_AFTER);
        let entries = self.entries_for(&records, visible, position, reader);
        (self.extent(visible).reached(), entries.map(Iterator::collect))
    }

    /// As [`Self::since`], but all entries up to the journal's end, for a joining replica.
    pub(crate) fn all_since(
        &self,
        position: Option<JournalPosition>,
    ) -> (JournalPosition, Option<Vec<JournalEntry>>) {
        let records = self.records.borrow();
        let new = self.records_from(&records, records.len(), position);
        let entries = new.map(|new| new.map(|record| record.entry).collect());
        (self.extent(records.len()).reached(), entries)
    }

    /// The batches since a cursor that have samples in `periods`; `None` if that is not known, or
    /// if samples came without a batch.
    pub(crate) fn batches_since(
        &self,
        JournalCursor { position, reader, .. }: JournalCursor,
        periods: &[Period],
    ) -> Option<Vec<BatchId>> {
        let records = self.records.borrow();
        let all = self.entries_for(&records, records.len(), Some(position), reader)?;
        let touching = all.filter(|entry| entry.period.touches(periods)).take(DIGEST_BATCHES_MAX);
        let batches: Option<Vec<_>> = touching.map(|entry| entry.batch).collect();
        batches.filter(|batches| batches.len() < DIGEST_BATCHES_MAX)
    }

    fn extent(&self, count: usize) -> JournalExtent {
        JournalExtent {
            log: self.id,
            first: self.first.get(),
            end: self.first.get() + count as u64,
        }
    }

    /// The entries for `reader` among the first `count` records, from its position on.
    fn entries_for(
        &self,
        records: &VecDeque<Record>,
        count: usize,
        position: Option<JournalPosition>,
        reader: Recipient,
    ) -> Option<impl Iterator<Item = JournalEntry>> {
        let new = self.records_from(records, count, position)?;
        let meant = new.filter(move |record| record.others.iter().any(|one| one.includes(reader)));
        Some(meant.map(|record| record.entry))
    }

    /// Those of the first `count` records that follow `position`.
    fn records_from<'a>(
        &self,
        records: &'a VecDeque<Record>,
        count: usize,
        position: Option<JournalPosition>,
    ) -> Option<vec_deque::Iter<'a, Record>> {
        let CatchUp::From(from) = self.extent(count).catch_up(position) else { return None };
        Some(records.range(count.min((from - self.first.get()) as usize)..count))
    }
}

/// Counts samples of a share that its coordinator has to send again.
fn ask_for_retry(response: &mut WriteResponse, count: u64, why: &RpcError) {
    response.counts.retryable.add(count, why.to_string());
    response.has_stale_placement |= why.cause() == Cause::StalePlacement;
}

impl Cluster {
    /// Gives a batch an id, and returns the header for each slot. `hashes` has one series of every
    /// set of slots that the batch touches.
    pub(crate) fn batch_headers(&self, layout: &Layout, hashes: &[u32]) -> Vec<BatchHeader> {
        let number = self.journal.last_sent.get() + 1;
        self.journal.last_sent.set(number);

        let id =
            BatchId { writer: self.me.incarnation ^ u64::from(self.port.core().0) << 48, number };
        let mut headers = vec![BatchHeader { id, others: Vec::new() }; layout.slots.len()];

        for hash in hashes {
            let route = layout.route(*hash);
            for (node, slot) in
                route.nodes.iter().zip(route.slots()).filter(|(node, _)| **node != NOBODY)
            {
                let core = layout.slots.get(usize::from(slot)).map_or(CoreId::FIRST, |s| s.core);
                let recipient = Recipient::new(&layout.members[usize::from(*node)], core);
                for other in route.slots().filter(|other| *other != slot) {
                    if let Some(header) = headers.get_mut(usize::from(other))
                        && !header.others.contains(&recipient)
                    {
                        header.others.push(recipient);
                    }
                }
            }
        }

        headers
    }

    /// Stores a share of a batch if this core has the coordinator's settings and placement, and
    /// adds it to the journal. Must not be canceled.
    pub(crate) async fn store_share(&self, job: WriteJob, header: WriteHeader) -> WriteResponse {
        let WriteHeader { batch: BatchHeader { id, others }, owners, settings, epoch, .. } = header;
        if self.epoch() < epoch {
            Box::pin(self.wait_for_epoch(epoch)).await;
        }

        let check = move |cluster: &Self| {
            cluster.check_placement(owners, epoch)?;
            cluster.check_settings(settings).map_err(RpcError::handler)
        };
        if let Err(why) = check(self) {
            let mut rejected = WriteResponse::default();
            ask_for_retry(&mut rejected, job.samples.len() as u64, &why);
            return rejected;
        }

        let period = Period::of_samples(job.to.namespace, job.samples.as_slice());
        let samples = (job.samples.as_slice(), &job.buffer[..]);
        let late_series = |store: &_| self.node.late_series(store, samples, period.first_ns);
        let late = self.node.store().namespace(job.to.namespace).and_then(late_series);
        let _storing = self.journal.storing.borrow().clone();
        let latency = &self.shared.health.own_writes;
        let is_timed = latency.begin(time::now());
        let mut result = self.node.run_write_job(job).await;
        if is_timed {
            latency.end(time::now());
        }

        // Rules that changed meanwhile may have dropped what other replicas stored. And after a
        // freeze, a joining replica may have read the journal for the last time.
        if let Err(why) = check(self) {
            ask_for_retry(&mut result, 1, &why);
        }
        let missing = result.counts.retryable_count() + result.counts.exhausted.count;
        let is_complete = missing == 0 && result.panicked.is_none();
        if is_complete || result.counts.accepted > 0 {
            let entry = JournalEntry { batch: is_complete.then_some(id), period };
            self.record(entry, others, late.as_ref());
        }
        result
    }

    /// Whether the journal of a core of this node ends at `position`. Does not wake that core.
    pub(crate) fn is_journal_end(&self, core: CoreId, position: JournalPosition) -> bool {
        let end = self.shared.journal_ends.get(core).max(FIRST_ENTRY);
        position == JournalPosition { log: self.journal.id, frame: end }
    }

    /// `late` are the series with late samples, if they are known.
    pub(crate) fn record(
        &self,
        entry: JournalEntry,
        others: Vec<Recipient>,
        late: Option<&ChangedSeries>,
    ) {
        self.journal.add(entry, others, time::now());
        let count = self.journal.records.borrow().len();
        debug_assert!(
            self.shared.journal_ends.get(self.port.core()) < self.journal.extent(count).end,
            "every record moves the end of the journal forward"
        );
        self.shared.journal_ends.set(self.port.core(), self.journal.extent(count).end);
        // Since the samples were stored, a result from a replica that lacks them may have been
        // cached.
        self.node.note_if_late(entry.period.first_ns, late);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_metric::NamespaceId;

    const READER: Recipient = Recipient { node: 1, incarnation: 5, core: 0 };

    fn stored(number: u64) -> JournalEntry {
        let period = Period { namespace: NamespaceId(0), first_ns: 0, last_ns: 1 };
        JournalEntry { batch: Some(BatchId { writer: 9, number }), period }
    }

    #[test]
    fn a_reader_sees_the_batches_that_it_should_have() {
        let journal = Journal::new(7);
        let begun = time::now();
        let (position, entries) = journal.since(None, READER, begun);
        assert_eq!(entries, None, "nobody knows what was stored before the start");

        let other_core = Recipient { core: 1, ..READER };
        let others = [READER, other_core, Recipient { incarnation: 4, ..other_core }];
        for (number, other) in (0..).zip(others) {
            journal.add(stored(number), vec![Recipient { node: 2, ..READER }, other], begun);
        }

        assert_eq!(journal.since(Some(position), READER, begun), (position, Some(vec![])));
        let later = begun.plus(VISIBLE_AFTER);
        let (next, entries) = journal.since(Some(position), READER, later);
        assert_eq!(entries, Some(vec![stored(0), stored(2)]));
        assert_eq!(journal.since(Some(next), READER, later), (next, Some(vec![])));
        assert_eq!(journal.since(Some(JournalPosition { log: 8, ..next }), READER, later).1, None);
    }

    #[test]
    fn a_reader_learns_that_its_entries_are_forgotten() {
        let journal = Journal::new(7);
        let begun = time::now();
        let (position, _) = journal.since(None, READER, begun);
        (0..=ENTRIES_MAX as u64).for_each(|at| journal.add(stored(at), vec![READER], begun));
        assert_eq!(journal.since(Some(position), READER, begun.plus(VISIBLE_AFTER)).1, None);
        assert!(!journal.has(&stored(0)) && journal.has(&stored(1)));
        assert_eq!(journal.batches.borrow().len(), ENTRIES_MAX);
    }
}
