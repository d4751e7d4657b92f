//! Leader election in etcd, on core 0: one for each shard set of aggregators, and one for the
//! storage nodes. Its leader records in etcd how far windows are computed, the *flush times*.
//!
//! Nothing waits for etcd. An election only sets the node's [`Standing`], which the other nodes
//! learn from their polls. So they agree on a leader whichever of them reach etcd, and take over
//! from one that is down before its lease has expired.
//!
//! Invariant: flush times are written only in the term of their writer, and name only windows that
//! are stored. They are no changes of the cluster's documents, so no node adopts them.

use super::control_plane::ControlPlane;
use super::core::Core;
use m3_cluster::kv::cache::CachedKv;
use m3_cluster::kv::election::{Leader, campaign, other_candidate};
use m3_cluster::kv::{Change, Kv, Versioned};
use m3_cluster::{Error, Scope};
use m3_coordinator::jobs::Standing;
use m3_io::time::{self, Monotonic};
use m3_io::{Either, Gate, race};
use m3_metric::Span;
use m3_telemetry::ElectionStats;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// How long a candidacy outlasts its node, as in M3.
const TTL: Duration = Duration::from_secs(10);
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The pause after etcd has failed a candidate.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// How long `/resign` waits for the running job, as in M3, and how long a stop does.
const RESIGN_WITHIN: Duration = Duration::from_secs(60);
const WITHDRAW_WITHIN: Duration = Duration::from_secs(5);
/// How long a node that has resigned waits for another candidate before it is one again.
const SUCCESSOR_WITHIN: Duration = Duration::from_secs(60);
/// How long a node that resigns or stops waits for etcd.
const ETCD_WITHIN: Duration = Duration::from_millis(500);
/// A leader resigns this long after a job has failed, since another node has taken over by then.
/// The time doubles with each such term, because the jobs of all nodes may fail for hours.
const FAILING_FOR: Duration = Duration::from_secs(5);
const FAILING_DOUBLINGS_MAX: u32 = 7;
/// etcd keeps every write unless it is compacted. So the pause between two writes of flush times
/// grows by this with each one, until all shard sets together write once in the longest pause.
const PAUSE_STEP: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The node's state in its election.
pub(super) struct Election {
    core: Rc<Core>,
    control_plane: Rc<ControlPlane>,
    /// Closed to end the present candidacy, and drained when it has ended.
    candidacy: RefCell<Gate>,
    /// How many terms have ended because jobs failed.
    failed_terms: Cell<u32>,
    /// The pause after the next write of flush times.
    pause: Cell<Duration>,
    pub(super) stats: Cell<ElectionStats>,
}

/// The document with the flush times.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct FlushTimes {
    /// The digest of the rules and namespaces. A resolution that was removed and is back must not
    /// continue from its old time.
    rules: u32,
    /// The end of the last stored window, by the resolution in nanoseconds.
    until_ns: BTreeMap<i64, i64>,
}

/// The election that a node belongs to. `None` in place of a shard set means the storage nodes.
struct Electorate {
    shard_set: Option<u32>,
    /// All that compute windows together with it. The leader of the first one leads them all.
    all: BTreeSet<Option<u32>>,
    /// Whether the node has shards and has lost none of their samples.
    is_complete: bool,
    /// Whether no other node belongs to the election.
    is_alone: bool,
}

impl Election {
    pub(super) fn new(core: Rc<Core>, control_plane: Rc<ControlPlane>) -> Self {
        Self {
            core,
            control_plane,
            candidacy: RefCell::default(),
            failed_terms: Cell::default(),
            pause: Cell::default(),
            stats: Cell::default(),
        }
    }

    fn update(&self, change: impl FnOnce(&mut ElectionStats)) {
        let mut stats = self.stats.get();
        change(&mut stats);
        self.stats.set(stats);
    }

    /// Takes part in the node's election until the node stops.
    pub(super) async fn run_election(&self) {
        let Some((store, scope)) = self.control_plane.shared_store() else { return };
        let stand = async {
            while self.core.coordinator.windows.statuses.standing() != Standing::Stopping {
                match self.eligible_in().filter(|_| store.sync_error().is_none()) {
                    None => self.control_plane.wait_for_change(CHECK_EVERY).await,
                    Some(shard_set) => {
                        if let Err(why) = Box::pin(self.stand(store, scope, shard_set)).await {
                            tracing::debug!(%why, "the node is no candidate for the leadership");
                            time::sleep(RETRY_AFTER).await;
                        }
                    }
                }
            }
        };
        race(self.follow_flush_times(store, scope), stand).await;
    }

    /// Finishes the running job and lets another node lead; for good if the node `is_stopping`.
    /// A node that is alone goes on leading.
    pub(super) async fn resign(&self, is_stopping: bool) {
        let (standing, within) = match is_stopping {
            true => (Standing::Stopping, WITHDRAW_WITHIN),
            false => (Standing::Resigned, RESIGN_WITHIN),
        };
        if self.core.coordinator.cluster().is_some() {
            self.core.coordinator.windows.statuses.set_standing(standing);
            // Other nodes repeat a job that is cut off, and etcd expires a lease that is left.
            let _ =
                time::timeout(within, self.core.coordinator.windows.statuses.finish_job()).await;
            let candidacy = self.candidacy.borrow().clone();
            candidacy.close();
            let _ = time::timeout(ETCD_WITHIN, candidacy.drained()).await;
        }
    }

    /// `None` while the node is in no placement.
    fn electorate(&self) -> Option<Electorate> {
        let (others, cluster) =
            self.core.membership.others().zip(self.core.coordinator.cluster())?;
        let view = &others.view;
        let me = &*others.me;
        let shard_set = view.shard_sets.get(me).copied();
        let all = view.shard_sets.values().map(|id| shard_set.and(Some(*id)));
        let is_complete = view.own()?.is_holder(me) && !view.incomplete.contains(me);
        let is_other = |id: &str| id != me && view.shard_sets.get(id).copied() == shard_set;
        (view.addresses.contains_key(me) && cluster.owns_address()).then(|| Electorate {
            shard_set,
            all: all.chain([shard_set]).collect(),
            is_complete,
            is_alone: !view.addresses.keys().any(|id| is_other(id)),
        })
    }

    /// The shard set of the election in which the node may be a candidate. Storage nodes hold none
    /// while there is nothing to downsample.
    fn eligible_in(&self) -> Option<Option<u32>> {
        let Electorate { shard_set, is_complete, .. } = self.electorate()?;
        let has_windows = || !self.core.coordinator.catalog().downsampling.resolutions().is_empty();
        (is_complete && (shard_set.is_some() || has_windows())).then_some(shard_set)
    }

    /// Is a candidate, and then the leader, until the node resigns or its lease is lost.
    async fn stand(
        &self,
        store: &CachedKv,
        scope: &Scope,
        shard_set: Option<u32>,
    ) -> Result<(), Error> {
        let kv = store.etcd().uncounted();
        let candidacy = Gate::new();
        let _pass = candidacy.enter();
        self.candidacy.replace(candidacy.clone());
        let name = scope.election_name(shard_set);
        let id = &self.core.shared.settings.config.host.id;

        // The earliest candidate wins, and the others may be about to replace lost leases.
        let has_resigned = self.core.coordinator.windows.statuses.standing() == Standing::Resigned;
        if has_resigned && self.electorate().is_some_and(|of| !of.is_alone) {
            let successor = other_candidate(&kv, &name, id.as_bytes());
            let successor = time::timeout(SUCCESSOR_WITHIN, successor);
            if let Either::Left(()) = race(candidacy.closed(), successor).await {
                return Ok(());
            }
        }

        let lease = kv.lease(TTL).await?;
        let ended = || async {
            let is_ineligible = async {
                while self.eligible_in() == Some(shard_set) {
                    time::tick(CHECK_EVERY).await;
                }
            };
            race(race(candidacy.closed(), lease.lost().closed()), is_ineligible).await;
        };
        if let Either::Right(won) = race(ended(), campaign(&kv, &name, id.as_bytes(), &lease)).await
        {
            let term = Term { kv: &kv, leader: won?, key: scope.flush_times_key(shard_set) };
            tracing::info!(shard_set, term = term.leader.term(), "elected downsampling leader");
            self.update(|stats| (stats.is_leader, stats.terms) = (true, stats.terms + 1));
            let windows = &self.core.coordinator.windows;
            windows.statuses.set_standing(self.leader_standing());
            windows.statuses.clear_failures();
            let lead = race(self.watch_term(), self.write_flush_times(&term));
            race(race(ended(), term.leader.deposed(&kv)), lead).await;
            self.update(|stats| stats.is_leader = false);
            windows.statuses.set_standing(windows.statuses.standing().max(Standing::Follower));
            tracing::info!(shard_set, "no longer the downsampling leader");
            if !lease.lost().is_closed() {
                // Without this write the successor may compute some windows again.
                let _ = time::timeout(ETCD_WITHIN, term.write(&self.own_flush_times())).await;
            }
        }
        lease.end().await;
        Ok(())
    }

    fn leader_standing(&self) -> Standing {
        match self.electorate() {
            Some(of) if of.all.first() == Some(&of.shard_set) => Standing::Leader,
            _ => Standing::SetLeader,
        }
    }

    /// Keeps the leader's standing up to date. Returns when its jobs have failed for too long.
    async fn watch_term(&self) {
        let windows = &self.core.coordinator.windows;
        let failed_terms = &self.failed_terms;
        let patience = FAILING_FOR * (1 << failed_terms.get().min(FAILING_DOUBLINGS_MAX));
        let mut well_at = time::now();
        while time::now().since(well_at) < patience {
            time::tick(CHECK_EVERY).await;
            if windows.statuses.standing() < Standing::Follower {
                windows.statuses.set_standing(self.leader_standing());
            }
            if !windows.stats().is_failing {
                well_at = time::now();
            }
        }

        failed_terms.set(failed_terms.get().saturating_add(1));
    }

    fn own_flush_times(&self) -> FlushTimes {
        let all = self.core.coordinator.windows.stats().resolutions.into_iter();
        FlushTimes {
            rules: self.core.coordinator.catalog().downsampling.digest,
            until_ns: all.filter_map(|one| Some((one.resolution.0, one.flushed_ns?))).collect(),
        }
    }

    /// Writes the flush times when they have changed, with pauses. Never returns.
    async fn write_flush_times(&self, term: &Term<'_>) {
        let mut written = FlushTimes::default();
        let mut next = None::<Monotonic>;

        loop {
            time::tick(CHECK_EVERY).await;
            let times = self.own_flush_times();
            let is_due = next.is_none_or(|at| time::now() >= at) || times.rules != written.rules;
            if !is_due || times == written {
                continue;
            }

            match term.write(&times).await {
                Ok(()) => written = times,
                Err(why) => {
                    tracing::debug!(%why, "the flush times are not in etcd");
                    time::sleep(RETRY_AFTER).await;
                    continue;
                }
            }

            let writers = self.electorate().map_or(1, |of| of.all.len() as u32);
            let pause = (self.pause.get() + PAUSE_STEP * writers).min(PAUSE_MAX * writers);
            self.pause.set(pause);
            next = Some(time::now().plus(pause));
        }
    }

    /// Gives the flush times in the node's copy of etcd to its polls. Never returns.
    async fn follow_flush_times(&self, store: &CachedKv, scope: &Scope) {
        // A cluster that is restored from backups lacks the windows that etcd knows of.
        let mut void = BTreeMap::<Option<u32>, Versioned>::new();
        loop {
            let electorate = self.electorate();
            let catalog = self.core.coordinator.catalog();
            let mut latest = BTreeMap::<Span, i64>::new();
            let mut flushed_ns = None;

            for (of, id) in electorate.iter().flat_map(|of| of.all.iter().map(move |id| (of, id))) {
                let Ok(Some(stored)) = store.get(&scope.flush_times_key(*id)).await else {
                    continue;
                };

                let times: FlushTimes = serde_json::from_slice(&stored.value).unwrap_or_default();
                if *id == of.shard_set {
                    flushed_ns = times.until_ns.values().max().copied();
                }
                if self.has_lost_samples() {
                    void.insert(*id, stored);
                } else if void.get(id) != Some(&stored)
                    && catalog.downsampling.digest == times.rules
                {
                    for (resolution_ns, until_ns) in times.until_ns {
                        let known = latest.entry(Span(resolution_ns)).or_insert(until_ns);
                        *known = until_ns.max(*known);
                    }
                }
            }

            self.core.coordinator.windows.statuses.set_flush_times(latest);
            let shard_set = self.eligible_in();
            self.update(|of| (of.shard_set, of.flushed_ns) = (shard_set, flushed_ns));
            time::tick(CHECK_EVERY).await;
        }
    }

    fn has_lost_samples(&self) -> bool {
        self.core
            .membership
            .others()
            .is_some_and(|others| others.view.incomplete.contains(&others.me))
    }
}

/// What a leader needs to write its flush times.
struct Term<'a> {
    kv: &'a dyn Kv,
    leader: Leader,
    key: String,
}

impl Term<'_> {
    /// Changes nothing if the term has ended, or if the node knows of no window yet.
    async fn write(&self, times: &FlushTimes) -> Result<(), Error> {
        if times.until_ns.is_empty() {
            return Ok(());
        }
        let document = serde_json::to_vec(times).expect("numbers are JSON");
        let change = Change::set(self.key.as_str(), document);
        self.kv.txn(vec![self.leader.guard()], vec![change]).await.map(drop)
    }
}
