//! Decides what a node does next to move the files of a namespace to the bucket. It does no I/O,
//! and the time is an argument.
//!
//! Files are uploaded by period: up to 14 days of consecutive blocks. A period goes through rounds
//! of jobs, each planned from the files as they are then. So a crash or a failure leaves nothing to
//! resume. The jobs, in order of priority:
//!
//! 1. *Narrow*: a stub stops reading the shards that newer objects have replaced.
//! 2. *Trim*: local files are rewritten without the samples that objects have.
//! 3. *Upload*: a new object is written (`uploads`).
//!
//! The planner's own state only saves or delays work, so losing it does no harm.

mod periods;
#[cfg(test)]
mod tests;
mod uploads;
mod waits;

pub use waits::Waits;

use crate::inventory::{Inventory, LocalFile, ObjectState, StubFile, fingerprint};
use crate::job::Job;
use crate::options::Timing;
use m3_metric::{NamespaceId, ShardSet, btree};
use m3_shard::block::{BlockName, FinishedFile, Input};
use m3_shard::register::NamespaceFile;
use periods::Period;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uploads::{Reason, Wanted};

/// The most bytes of an object, unless one block has more.
pub const OBJECT_BYTES_MAX: u64 = 4 << 30;
/// The most uploads that are remembered as tried. Beyond that, all may be tried again.
const TRIED_MAX: usize = 100_000;
/// Before local files are trimmed, they wait for objects of all their shards, until the period has
/// been unchanged for this many times [`Timing::settle`].
const TRIM_WAIT_FACTOR: u32 = 12;
/// An object is disputed if it replaces an older object on its uploader, but cannot do so on this
/// node. The two are merged after this many times [`Timing::takeover`]. The wait is long because
/// replicas free expired series up to a grace period apart.
const DISPUTED_WAIT_FACTOR: u32 = 48;

/// Shards that have the same replicas, this node among them.
#[derive(Clone, Debug)]
pub struct ShardGroup {
    pub shards: ShardSet,
    /// This node's position among the replicas.
    pub position: u32,
    pub replicas: u32,
}

impl ShardGroup {
    /// This node's place in the order in which the replicas may upload the blocks of a time range
    /// (a period): 0 uploads at once, and 1 later, only if 0 has not. The order rotates by period
    /// and shard group, to share the work.
    fn rank_in(&self, (first_ns, last_ns): Period) -> u32 {
        let number = first_ns.div_euclid(last_ns.saturating_sub(first_ns).saturating_add(1));
        let first_shard = self.shards.iter().next().unwrap_or_default();
        let turn = number + i64::from(first_shard) + i64::from(self.position);
        turn.rem_euclid(self.replicas.into()) as u32
    }
}

/// The inputs of planning that are the same for all namespaces of a node.
#[derive(Clone, Debug)]
pub struct Situation {
    /// The total uptime, in which waits are measured so that they continue after a restart.
    pub uptime: Duration,
    pub now_ns: i64,
    /// Periods that end before this are uploaded.
    pub uploads_before_ns: i64,
    pub groups: Vec<ShardGroup>,
    /// Whether uploads are allowed: all nodes can read objects, and this node lacks no samples.
    pub may_upload: bool,
    /// Whether a `clean_tombstones` request is waiting for objects with deleted samples to be
    /// rewritten.
    pub is_cleaning: bool,
    /// The uptime at which the objects of a peer last changed. For a while afterwards the peer is
    /// assumed to be uploading, and this node does not take over its uploads.
    pub peers_changed_at: Duration,
    pub object_bytes_max: u64,
}

/// What to do with one period.
#[derive(Debug)]
pub struct Round {
    pub range_ns: Period,
    pub jobs: Vec<Job>,
}

/// The state of a namespace after [`Planner::plan`].
#[derive(Debug, Default)]
pub struct Plan {
    pub round: Option<Round>,
    /// The end of the oldest period that is old enough, and still has to be uploaded.
    pub oldest_due_ns: Option<i64>,
    /// Whether a flush is needed, because samples of an old period are still in memory and no more
    /// arrive.
    pub wants_flush: bool,
    /// Whether any period has work, due now or later.
    pub is_waiting: bool,
    /// Whether this node is to rewrite an object for `clean_tombstones`.
    pub has_deleted: bool,
    /// Whether local files may have samples that objects have too.
    pub has_untrimmed: bool,
}

/// The files of one period.
struct PeriodFiles<'a> {
    inventory: &'a Inventory,
    range_ns: Period,
    local: Vec<&'a LocalFile>,
    stubs: Vec<&'a StubFile>,
}

impl<'a> PeriodFiles<'a> {
    fn of(inventory: &'a Inventory, range_ns: Period) -> Self {
        let is_in = |name: &BlockName| name.overlaps(range_ns.0, range_ns.1);
        let local = inventory.local.iter().filter(|one| is_in(&one.file.name)).collect();
        let stubs = inventory.stubs.iter().filter(|one| is_in(one.name())).collect();
        Self { inventory, range_ns, local, stubs }
    }

    fn has_unflushed(&self) -> bool {
        let (first_ns, last_ns) = self.range_ns;
        self.inventory.unflushed.iter().any(|block| block.0 <= last_ns && block.1 >= first_ns)
    }

    fn names(&self) -> impl Iterator<Item = &BlockName> {
        let local = self.local.iter().map(|one| &one.file.name);
        local.chain(self.stubs.iter().map(|one| one.name()))
    }
}

/// A period that has work waiting. Its times are total uptimes.
#[derive(Clone, Copy, Debug)]
struct Waiting {
    since: Duration,
    /// A hash of the names of the period's files, to detect changes.
    fingerprint: u64,
    changed_at: Duration,
    /// When it may be tried again after a failure.
    retry_at: Duration,
}

#[derive(Debug)]
pub struct Planner {
    timing: Timing,
    waiting: BTreeMap<(NamespaceId, Period), Waiting>,
    /// For each local file, the stubs against which it has been trimmed, so that it has none of
    /// their samples. A stub is identified by the epoch and number of its volume.
    trimmed: BTreeMap<NamespaceFile, BTreeSet<(u32, u32)>>,
    /// The fingerprints of the uploads that were carried out or found to be unnecessary, so that
    /// conditional uploads are not tried again.
    tried: BTreeSet<u64>,
}

/// When the object of the stub (local index) `older` was merged into a newer object as `input`,
/// series that retention rules had freed were left out. Returns whether `older` has freed all of
/// these series too. Only then can the newer object replace it without losing series.
fn has_omitted(older: &StubFile, input: &Input) -> bool {
    input.omitted.iter().all(|row| older.stub.omitted.binary_search(row).is_ok())
}

impl Planner {
    #[must_use]
    pub const fn new(timing: Timing) -> Self {
        Self { timing, waiting: BTreeMap::new(), trimmed: BTreeMap::new(), tried: BTreeSet::new() }
    }

    /// Plans the jobs that move a namespace's files to the bucket, for the oldest period (range of
    /// consecutive blocks) that has work due now.
    pub fn plan(&mut self, inventory: &Inventory, now: &Situation) -> Plan {
        let namespace = inventory.namespace;
        let names = btree::set(inventory.local.iter().map(|one| one.file.name));
        self.trimmed.retain(|(of, name), _| *of != namespace || names.contains(name));

        let mut plan = Plan::default();
        let mut with_work = BTreeSet::new();
        for range_ns in periods::of(inventory, now.object_bytes_max) {
            let period = PeriodFiles::of(inventory, range_ns);
            let Some(jobs) = self.plan_period(&period, now, &mut plan) else { continue };
            with_work.insert(range_ns);
            if !jobs.is_empty() && plan.round.is_none() {
                plan.round = Some(Round { range_ns, jobs });
            }
        }

        plan.is_waiting = !with_work.is_empty();
        self.waiting.retain(|(of, period), _| *of != namespace || with_work.contains(period));
        plan
    }

    /// Plans the jobs for the blocks in `range_ns` again, from a more recent `inventory` of the
    /// namespace's files.
    pub fn jobs_of(
        &mut self,
        inventory: &Inventory,
        range_ns: Period,
        now: &Situation,
    ) -> Vec<Job> {
        let period = PeriodFiles::of(inventory, range_ns);
        self.plan_period(&period, now, &mut Plan::default()).unwrap_or_default()
    }

    /// The jobs that are due now to move a period (range of consecutive blocks) to the bucket. The
    /// list is empty if all its work has to wait. `None` if the period has no work at all.
    fn plan_period(
        &mut self,
        period: &PeriodFiles<'_>,
        now: &Situation,
        plan: &mut Plan,
    ) -> Option<Vec<Job>> {
        let is_old =
            (period.inventory.kept_from_ns..now.uploads_before_ns).contains(&period.range_ns.1);
        if !is_old && period.stubs.is_empty() {
            return None;
        }

        let replacements = replacements(period);
        let trims = self.trims(period);
        let wanted = self.wanted_uploads(period, now);
        let is_untrimmed =
            |one: &&LocalFile| self.untrimmed(period, &one.file.name).next().is_some();
        let is_in_memory = is_old && period.has_unflushed()
            || period.local.iter().any(|one| one.is_recent && is_untrimmed(one));
        plan.has_untrimmed |= period.local.iter().any(is_untrimmed);
        plan.has_deleted |= wanted.iter().any(|one| one.reason == Reason::Deleted && one.rank == 0);
        if replacements.is_empty() && trims.is_empty() && wanted.is_empty() && !is_in_memory {
            return None;
        }

        let waiting = self.note_waiting(period, now.uptime);
        // Report the period as backlog only once it is this replica's turn to upload. Until then
        // the replica cannot tell whether anything will be left to upload.
        let is_own_turn =
            |rank| now.uptime.saturating_sub(waiting.since) >= self.timing.takeover * rank;
        if wanted.iter().any(|one| one.reason == Reason::Due && is_own_turn(one.rank)) {
            plan.oldest_due_ns.get_or_insert(period.range_ns.1);
        }

        let unchanged_for = now.uptime.saturating_sub(waiting.changed_at);
        plan.wants_flush |= is_in_memory && unchanged_for >= self.timing.settle;
        if now.uptime < waiting.retry_at && !now.is_cleaning {
            return Some(Vec::new());
        }
        if !replacements.is_empty() {
            return Some(replacements);
        }

        // Wait until all shard groups of a file have objects, so that the file is rewritten once
        // and not once for each group. The wait is limited.
        let has_waited = unchanged_for >= self.timing.settle * TRIM_WAIT_FACTOR
            || now.uptime.saturating_sub(waiting.since) >= self.timing.takeover;
        let is_covered = |job: &Job| has_waited || covers_all(period, job, now);
        let trims: Vec<_> = trims.into_iter().filter(is_covered).collect();
        if !trims.is_empty() && !now.is_cleaning {
            return Some(trims);
        }

        let is_due = |one: &Wanted| now.may_upload && self.is_due(period, one, &waiting, now);
        Some(wanted.into_iter().filter(is_due).map(|one| Job::Upload(one.upload)).collect())
    }

    fn note_waiting(&mut self, period: &PeriodFiles<'_>, now: Duration) -> Waiting {
        let fingerprint = fingerprint(&period.names().collect::<Vec<_>>());
        let new = Waiting { since: now, fingerprint, changed_at: now, retry_at: now };
        let waiting =
            self.waiting.entry((period.inventory.namespace, period.range_ns)).or_insert(new);
        if waiting.fingerprint != fingerprint {
            waiting.fingerprint = fingerprint;
            waiting.changed_at = now;
        }
        *waiting
    }

    fn is_due(
        &self,
        period: &PeriodFiles<'_>,
        wanted: &Wanted,
        waiting: &Waiting,
        now: &Situation,
    ) -> bool {
        let Timing { settle, takeover, .. } = self.timing;
        let waited = now.uptime.saturating_sub(waiting.since);
        let is_quiet =
            now.uptime.saturating_sub(waiting.changed_at) >= settle && !period.has_unflushed();
        let are_peers_idle =
            wanted.rank == 0 || now.uptime.saturating_sub(now.peers_changed_at) >= takeover;
        let has_turn = |after: Duration| are_peers_idle && waited >= after + takeover * wanted.rank;

        match wanted.reason {
            Reason::Marked => true,
            Reason::Deleted => wanted.rank == 0,
            _ if now.is_cleaning => false,
            Reason::Due => has_turn(if is_quiet { Duration::ZERO } else { takeover }),
            Reason::Overdue => has_turn(takeover),
            Reason::Disputed => has_turn(takeover * DISPUTED_WAIT_FACTOR),
        }
    }

    /// The stubs (local indexes of objects in the bucket) whose samples have yet to be removed from
    /// the local file `name`. Their objects are intact, and may have samples that the file has too.
    fn untrimmed<'a>(
        &self,
        period: &PeriodFiles<'a>,
        name: &BlockName,
    ) -> impl Iterator<Item = &'a StubFile> {
        let inventory = period.inventory;
        let trimmed = self.trimmed.get(&(inventory.namespace, *name));
        period.stubs.iter().copied().filter(move |one| {
            let stub = one.name();
            one.state == ObjectState::Intact
                && stub.part.overlaps(name.part)
                && stub.overlaps(name.start_ns, name.last_ns)
                // On a standalone node, a file that is newer than the stub has later writes, which
                // must stay.
                && (inventory.is_replica || stub.volume > name.volume)
                && !trimmed.is_some_and(|of| of.contains(&(stub.volume.epoch, stub.volume.number)))
        })
    }

    /// The jobs that remove from local files the samples that objects in the bucket have too. Files
    /// that have the same shard range and overlap the same objects share one job.
    fn trims(&self, period: &PeriodFiles<'_>) -> Vec<Job> {
        let mut jobs: BTreeMap<_, (Vec<FinishedFile>, Vec<FinishedFile>)> = BTreeMap::new();
        for LocalFile { file, .. } in period.local.iter().filter(|one| !one.is_recent) {
            let stubs: Vec<_> = self.untrimmed(period, &file.name).map(|one| one.file).collect();
            if !stubs.is_empty() {
                let key = (file.name.part, stubs.iter().map(|stub| stub.name).collect::<Vec<_>>());
                jobs.entry(key).or_insert_with(|| (Vec::new(), stubs)).0.push(*file);
            }
        }
        jobs.into_values().map(|(local, stubs)| Job::Trim { local, stubs }).collect()
    }

    /// Records that `job` has succeeded, so that it is not planned again. `replaced` has each local
    /// file that the job rewrote, with its new version if it has one.
    pub fn note_done(
        &mut self,
        namespace: NamespaceId,
        job: &Job,
        replaced: &[(BlockName, Option<FinishedFile>)],
    ) {
        match job {
            Job::Upload(upload) => {
                if self.tried.len() >= TRIED_MAX {
                    self.tried.clear();
                }
                self.tried.insert(upload.fingerprint);
            }
            Job::Trim { local, stubs } => {
                for FinishedFile { name, .. } in local {
                    let mut trimmed = self.trimmed.remove(&(namespace, *name)).unwrap_or_default();
                    trimmed.extend(
                        stubs.iter().map(|of| (of.name.volume.epoch, of.name.volume.number)),
                    );
                    let new =
                        replaced.iter().find(|(old, _)| old == name).and_then(|(_, new)| *new);
                    self.trimmed.insert((namespace, new.map_or(*name, |new| new.name)), trimmed);
                }
            }
            _ => {}
        }
    }

    /// Allows all uploads to be tried again. Call it when samples that were uploaded may no longer
    /// have an object.
    pub fn forget_uploads(&mut self) {
        self.tried.clear();
    }

    /// Delays the next attempt to move the blocks in `range_ns` to the bucket after a failure, so
    /// that they do not hold up other time ranges.
    pub fn postpone(&mut self, namespace: NamespaceId, range_ns: Period, now: Duration) {
        if let Some(waiting) = self.waiting.get_mut(&(namespace, range_ns)) {
            waiting.retry_at = now + self.timing.retry_after;
        }
    }
}

/// Whether the bucket has objects of `period` for all shards that this node serves, within the
/// shard range of the local files that the job `trim` rewrites.
fn covers_all(period: &PeriodFiles<'_>, trim: &Job, now: &Situation) -> bool {
    let covered = period.inventory.covered(&period.stubs, trim.part());
    now.groups.iter().all(|group| covered.includes(&group.shards))
}

/// The cleanup jobs for a period (range of consecutive blocks). First, files that a crash has left
/// beside their rewritten versions are removed. If there are none, each stub (local index of an
/// object) stops serving the shards for which a newer object has replaced its own, and is removed
/// if no shard is left.
fn replacements(period: &PeriodFiles<'_>) -> Vec<Job> {
    if period.stubs.is_empty() {
        return Vec::new();
    }

    // The names of one file and of its rewrites sort next to each other.
    let names: Vec<_> = period.names().copied().collect::<BTreeSet<_>>().into_iter().collect();
    let leftovers = names.windows(2).filter(|pair| pair[1].is_made_of(&pair[0]));
    let is_recent = |name| period.local.iter().any(|one| one.is_recent && one.file.name == name);
    // Keep an old local file unless all objects are intact. The samples that its rewritten version
    // omits as already uploaded may otherwise exist only in an object that is lost or about to be
    // deleted.
    let are_intact = period.stubs.iter().all(|one| one.state == ObjectState::Intact);
    let may_go = |name: &BlockName| !is_recent(*name) && (are_intact || name.is_stub());
    let leftovers = leftovers.map(|pair| pair[0]).filter(may_go);
    let leftovers: Vec<_> = leftovers.map(Job::Remove).collect();
    if !leftovers.is_empty() {
        return leftovers;
    }

    period.stubs.iter().filter_map(|one| narrowing(period, one)).collect()
}

fn narrowing(period: &PeriodFiles<'_>, older: &StubFile) -> Option<Job> {
    let inventory = period.inventory;
    let name = *older.name();
    let object = (older.id(), inventory.places(name.part));
    let replaced =
        inventory.replaced(period.stubs.iter().copied(), object, |input| has_omitted(older, input));

    // When the node begins to read more shards from an object, the object gets a second, newer stub
    // (local index file). The older stub gives up the shards of the newer one.
    let same = period.stubs.iter().filter(|one| one.id() == older.id());
    let newer = same.filter(|one| one.name().volume > name.volume);
    let shards = newer.fold(older.shards.and_not(&replaced), |left, one| left.and_not(&one.shards));

    // Also rewrite a stub (local index of an object) that serves only some shards, numbered for a
    // placement with another shard count. A new object must list the shards that it takes from
    // older ones, and can do so only in the current numbering.
    let is_comparable = older.stub.shards.of() == inventory.shard_count || older.stub.is_whole();
    if shards == older.shards && is_comparable {
        return None;
    }
    Some(if shards.is_empty() { Job::Remove(name) } else { Job::Narrow { name, shards } })
}
