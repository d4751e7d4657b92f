//! Decides which objects a period needs: for each core's part, and each group of shards that have
//! the same replicas.

use super::periods::share;
use super::{PeriodFiles, Planner, Situation, fingerprint};
use crate::inventory::{ObjectState, StubFile};
use crate::job::{Condition, Upload};
use m3_io::CoreId;
use m3_metric::{ShardSet, Span};
use m3_shard::ShardRange;
use m3_shard::block::FinishedFile;
use m3_shard::tombstones::{Deletion, Tombstone};

/// An object is rewritten once late samples, or series that retention rules have freed, are 1/N of
/// it.
const REWRITTEN_PART: u64 = 8;
/// Fewer late samples or freed series are merged once the object is this old.
const REWRITTEN_AFTER: Span = Span::from_s(30 * 24 * 3600);

/// Why an object is uploaded, which decides who does it and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    /// Garbage collection may delete an object of this node.
    Marked,
    /// `clean_tombstones` waits for it.
    Deleted,
    /// The period is old enough, has many late samples, or has several objects.
    Due,
    /// A little has changed in an old object.
    Overdue,
    /// An object has replaced another on its uploader, but cannot here.
    Disputed,
}

/// An upload that a period needs.
pub(super) struct Wanted {
    pub(super) upload: Upload,
    pub(super) reason: Reason,
    /// How many replicas come before this one.
    pub(super) rank: u32,
}

/// The files of a period that one object would replace.
struct Cell<'a> {
    period: &'a PeriodFiles<'a>,
    part: ShardRange,
    shards: &'a ShardSet,
    local: &'a [FinishedFile],
    /// Without those whose objects are lost.
    stubs: Vec<&'a StubFile>,
}

impl Planner {
    pub(super) fn wanted_uploads(&self, period: &PeriodFiles<'_>, now: &Situation) -> Vec<Wanted> {
        let inventory = period.inventory;
        let is_lost = |one: &&StubFile| one.state == ObjectState::Lost;
        // Should the object return, it would have to win over the local files in the new one.
        if !inventory.is_replica && period.stubs.iter().any(is_lost) {
            return Vec::new();
        }

        let cores = inventory.cores.core_count;
        let mut wanted = Vec::new();
        for part in (0..cores).map(|core| ShardRange::of_core(CoreId(core), cores)) {
            let local = period.local.iter().map(|one| one.file);
            let local: Vec<_> = local.filter(|file| file.name.part.overlaps(part)).collect();
            let stubs = period.stubs.iter().copied().filter(|one| !is_lost(one));
            let stubs: Vec<_> = stubs.filter(|one| one.name().part.overlaps(part)).collect();
            let is_late = self.is_late(period, &local, &stubs);

            for group in &now.groups {
                let shards = &group.shards;
                let stubs = stubs.iter().copied().filter(|one| !one.shards.and(shards).is_empty());
                let cell = Cell { period, part, shards, local: &local, stubs: stubs.collect() };
                let Some((upload, reason)) = self.upload_of(&cell, is_late, now) else { continue };
                wanted.push(Wanted { upload, reason, rank: group.rank_in(period.range_ns) });
            }
        }
        wanted
    }

    /// Whether the `local` files of a part have much that its `stubs` lack. `None` if there are no
    /// files, or it is not known yet.
    fn is_late(
        &self,
        period: &PeriodFiles<'_>,
        local: &[FinishedFile],
        stubs: &[&StubFile],
    ) -> Option<bool> {
        let is_trimmed = |file: &FinishedFile| self.untrimmed(period, &file.name).next().is_none();
        let late = local.iter().map(|file| share(&file.name, file.bytes, period.range_ns));
        let uploaded = stubs.iter().map(|one| one.stub.object_bytes);
        let is_much = late.sum::<u64>() >= uploaded.sum::<u64>() / REWRITTEN_PART;
        (!local.is_empty() && local.iter().all(is_trimmed)).then_some(is_much)
    }

    fn upload_of(
        &self,
        cell: &Cell<'_>,
        is_late: Option<bool>,
        now: &Situation,
    ) -> Option<(Upload, Reason)> {
        let range_ns = cell.period.range_ns;
        let is_served = range_ns.1 >= cell.period.inventory.kept_from_ns;
        let is_old = is_served && range_ns.1 < now.uploads_before_ns;
        let uncovered = cell.shards.and_not(&cell.period.inventory.covered(&cell.stubs, cell.part));
        let is_aged = |one: &&StubFile| {
            one.stub.object.uploaded_ns < now.now_ns.saturating_sub(REWRITTEN_AFTER.0)
        };
        let is_aged = cell.stubs.iter().any(is_aged);
        let has_omitted = cell.stubs.iter().any(|one| !one.stub.omitted.is_empty());
        let overlap = cell.overlap().filter(|_| is_served);

        let rewrites = [
            (
                cell.stubs.iter().any(|one| one.state == ObjectState::Marked),
                Reason::Marked,
                Condition::Always,
            ),
            (now.is_cleaning && cell.has_new_deletion(), Reason::Deleted, Condition::HasDeleted),
            (overlap == Some(Reason::Due), Reason::Due, Condition::Always),
            // Retention rules free series only if they are many, or overdue.
            (is_served && has_omitted, Reason::Due, Condition::Always),
            (is_old && is_late == Some(true), Reason::Due, Condition::HasLocal),
            (is_old && is_late.is_some() && is_aged, Reason::Overdue, Condition::HasLocal),
            (overlap == Some(Reason::Disputed), Reason::Disputed, Condition::Always),
        ];
        let rewrites =
            rewrites.into_iter().filter(|(applies, ..)| *applies && !cell.stubs.is_empty());
        let rewrites =
            rewrites.map(|(_, reason, condition)| (cell.upload(cell.shards, condition), reason));

        let is_first = is_old && !cell.local.is_empty() && !uncovered.is_empty();
        let first = is_first.then(|| (cell.upload(&uncovered, Condition::HasLocal), Reason::Due));
        let is_new = |(upload, _): &(Upload, Reason)| {
            upload.condition == Condition::Always || !self.tried.contains(&upload.fingerprint)
        };
        first.into_iter().chain(rewrites).filter(is_new).min_by_key(|(_, reason)| *reason)
    }
}

impl Cell<'_> {
    fn upload(&self, shards: &ShardSet, condition: Condition) -> Upload {
        let inventory = self.period.inventory;
        let stubs = self.stubs.iter().filter(|one| !one.shards.and(shards).is_empty());
        let stubs: Vec<_> = stubs.map(|one| (*one).clone()).collect();

        // What the condition depends on. The same local files are never uploaded twice.
        let local: Vec<_> = self.local.iter().map(|file| file.name).collect();
        let lost = self.period.stubs.iter().filter(|one| one.state == ObjectState::Lost).count();
        let deleted = (condition == Condition::HasDeleted).then(|| {
            let names: Vec<_> = stubs.iter().map(|one| *one.name()).collect();
            (names, inventory.tombstones.last().map(|last| last.number))
        });
        let shard_list: Vec<_> = shards.iter().collect();
        let subject = (inventory.namespace, self.period.range_ns, self.part, shard_list);

        Upload {
            range_ns: self.period.range_ns,
            part: self.part,
            shards: shards.clone(),
            local: self.local.to_vec(),
            stubs,
            condition,
            fingerprint: fingerprint(&(subject, local, lost, deleted)),
        }
    }

    /// Whether a deletion may have samples in an object that was not made without them.
    fn has_new_deletion(&self) -> bool {
        let inventory = self.period.inventory;
        self.stubs.iter().any(|one| {
            let is_applied = |tombstone: &Tombstone| {
                let deletion = Deletion::of(inventory.namespace, tombstone);
                deletion.is_some_and(|deletion| one.stub.object.deletions.contains(&deletion))
            };
            let mut deletions = inventory.tombstones.iter().filter(|of| of.is_deletion());
            deletions.any(|tombstone| tombstone.concerns(one.name()) && !is_applied(tombstone))
        })
    }

    /// Why the cell has to be rewritten because some of its samples are in several objects.
    fn overlap(&self) -> Option<Reason> {
        let inventory = self.period.inventory;
        let places = inventory.places(self.part);
        let names = |newer: &StubFile, older: &StubFile| {
            newer.stub.object.inputs.iter().any(|input| input.object == older.id())
        };
        let left_of = |one: &StubFile| {
            let own = inventory.places(one.name().part);
            let both = own.start.max(places.start)..own.end.min(places.end);
            let replaced =
                inventory.replaced(self.stubs.iter().copied(), (one.id(), both), |input| {
                    super::has_omitted(one, input)
                });
            one.shards.and(self.shards).and_not(&replaced)
        };
        let live: Vec<_> = self.stubs.iter().map(|one| (*one, left_of(one))).collect();

        let mut reason = None;
        for (at, (one, shards)) in live.iter().enumerate().filter(|(_, of)| !of.1.is_empty()) {
            for (other, other_shards) in &live[..at] {
                let (first_ns, last_ns) = other.stub.object.range_ns;
                let overlaps = one.name().overlaps(first_ns, last_ns)
                    && one.name().part.overlaps(other.name().part)
                    && !shards.and(other_shards).is_empty();
                if overlaps && !names(one, other) && !names(other, one) {
                    return Some(Reason::Due);
                }
                reason = reason.or(overlaps.then_some(Reason::Disputed));
            }

            // An object of another number of cores goes only when all its parts are rewritten.
            let continues =
                |newer: &&StubFile| names(newer, one) && !newer.shards.and(shards).is_empty();
            let has_begun =
                |newer: &&StubFile| !newer.name().part.overlaps(self.part) && continues(newer);
            let is_named_here = self.stubs.iter().any(continues);
            if !is_named_here && self.period.stubs.iter().any(has_begun) {
                return Some(Reason::Due);
            }
        }
        reason
    }
}
