//! Decides what a node does next with the files of a namespace. No I/O; time is an argument.
//!
//! A period goes through rounds, each planned from the files as they are then. So a crash or a
//! failure leaves nothing to resume. In order of priority:
//!
//! 1. Stubs lose the shards that newer objects have replaced.
//! 2. Local files lose the samples that objects have.
//! 3. Objects are uploaded (`uploads`).
//!
//! What the planner remembers only saves work or delays it.

mod periods;
#[cfg(test)]
mod tests;
mod uploads;
mod waits;

pub use waits::Waits;

use crate::inventory::{Inventory, LocalFile, ObjectState, StubFile, fingerprint};
use crate::job::Job;
use crate::options::Timing;
use m3_metric::{NamespaceId, ShardSet};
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
/// Local files wait for the objects of all their shards for so many times the settling time.
const TRIM_WAIT_FACTOR: u32 = 12;
/// A disputed object is merged after so many times the wait for another replica. Replicas free
/// hidden series up to a grace period apart.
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
    /// How many replicas may upload a period before this one. They take turns, to share the work.
    fn rank_in(&self, (first_ns, last_ns): Period) -> u32 {
        let number = first_ns.div_euclid(last_ns.saturating_sub(first_ns).saturating_add(1));
        let first_shard = self.shards.iter().next().unwrap_or_default();
        let turn = number + i64::from(first_shard) + i64::from(self.position);
        turn.rem_euclid(self.replicas.into()) as u32
    }
}

/// What holds for all namespaces of a node at one moment.
#[derive(Clone, Debug)]
pub struct Situation {
    /// The total uptime, in which waits are measured so that they continue after a restart.
    pub uptime: Duration,
    pub now_ns: i64,
    /// Periods that end before this are uploaded.
    pub uploads_before_ns: i64,
    pub groups: Vec<ShardGroup>,
    /// Whether all nodes can read objects, and this one has all its samples.
    pub may_upload: bool,
    /// Whether `clean_tombstones` waits for the objects with deleted samples.
    pub is_cleaning: bool,
    /// When the objects of a peer last changed. For a while after that, it is taken to be at work.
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
    /// Whether old samples wait in memory, although no more arrive.
    pub wants_flush: bool,
    /// Whether some work waits for its time.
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
    /// Of the names of its files.
    fingerprint: u64,
    changed_at: Duration,
    /// When it may be tried again after a failure.
    retry_at: Duration,
}

#[derive(Debug)]
pub struct Planner {
    timing: Timing,
    waiting: BTreeMap<(NamespaceId, Period), Waiting>,
    /// For local files, the stubs whose samples they are known to lack, by epoch and number.
    trimmed: BTreeMap<NamespaceFile, BTreeSet<(u32, u32)>>,
    /// The uploads with a condition that were carried out, or found to be unnecessary.
    tried: BTreeSet<u64>,
}

/// Whether this node has freed all series that were left out of an input.
fn has_omitted(older: &StubFile, input: &Input) -> bool {
    input.omitted.iter().all(|row| older.stub.omitted.binary_search(row).is_ok())
}

impl Planner {
    #[must_use]
    pub const fn new(timing: Timing) -> Self {
        Self { timing, waiting: BTreeMap::new(), trimmed: BTreeMap::new(), tried: BTreeSet::new() }
    }

    /// Finds the oldest period with work to do now.
    pub fn plan(&mut self, inventory: &Inventory, now: &Situation) -> Plan {
        let namespace = inventory.namespace;
        let names: BTreeSet<_> = inventory.local.iter().map(|one| one.file.name).collect();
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

    /// The jobs of a period, planned once more from a later inventory.
    pub fn jobs_of(
        &mut self,
        inventory: &Inventory,
        range_ns: Period,
        now: &Situation,
    ) -> Vec<Job> {
        let period = PeriodFiles::of(inventory, range_ns);
        self.plan_period(&period, now, &mut Plan::default()).unwrap_or_default()
    }

    /// The jobs that are due; `None` if none is waiting either.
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
        // Before its turn a replica cannot tell whether the period has anything to upload.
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

        // Files are rewritten once, not for each group of their shards.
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

    /// The stubs that may have samples of a local file, and that may replace them.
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
                // On a standalone node a later file has later writes.
                && (inventory.is_replica || stub.volume > name.volume)
                && !trimmed.is_some_and(|of| of.contains(&(stub.volume.epoch, stub.volume.number)))
        })
    }

    /// One job for the files that have the same part and the same stubs to be trimmed by.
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

    /// Takes note of a job that has succeeded, and of the files that it has `replaced`.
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

    /// Lets every upload be tried again, since the samples of one may no longer have an object.
    pub fn forget_uploads(&mut self) {
        self.tried.clear();
    }

    /// Has a period wait after a failure, so that it does not hold up the others.
    pub fn postpone(&mut self, namespace: NamespaceId, range_ns: Period, now: Duration) {
        if let Some(waiting) = self.waiting.get_mut(&(namespace, range_ns)) {
            waiting.retry_at = now + self.timing.retry_after;
        }
    }
}

/// Whether all shards that the node serves have objects for the files of a trim.
fn covers_all(period: &PeriodFiles<'_>, trim: &Job, now: &Situation) -> bool {
    let covered = period.inventory.covered(&period.stubs, trim.part());
    now.groups.iter().all(|group| covered.includes(&group.shards))
}

/// Removes what a crash has left beside its rewrite, or else narrows the stubs that are replaced.
fn replacements(period: &PeriodFiles<'_>) -> Vec<Job> {
    if period.stubs.is_empty() {
        return Vec::new();
    }

    // The names of one file and of its rewrites sort next to each other.
    let names: Vec<_> = period.names().copied().collect::<BTreeSet<_>>().into_iter().collect();
    let leftovers = names.windows(2).filter(|pair| pair[1].is_made_of(&pair[0]));
    let is_recent = |name| period.local.iter().any(|one| one.is_recent && one.file.name == name);
    // What a trim has left out of a local file may be only in an object that is about to go.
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

    // An object gets a new stub when the node adopts more of its shards.
    let same = period.stubs.iter().filter(|one| one.id() == older.id());
    let newer = same.filter(|one| one.name().volume > name.volume);
    let shards = newer.fold(older.shards.and_not(&replaced), |left, one| left.and_not(&one.shards));

    // What a stub has left out by another placement's shards cannot be named as an input.
    let is_comparable = older.stub.shards.of() == inventory.shard_count || older.stub.is_whole();
    if shards == older.shards && is_comparable {
        return None;
    }
    Some(if shards.is_empty() { Job::Remove(name) } else { Job::Narrow { name, shards } })
}
