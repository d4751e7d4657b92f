//! The shard moves in a cluster's status, and why one is stuck.
//!
//! The placement says what moves, and the receiving node how far it is. An epoch is also the time
//! of its change, which tells a freeze or a disagreement that lasts from one that is passing.

use super::{Role, State, Status};
use crate::progress::{Phase, Progress};
use m3_cluster::Service;
use m3_cluster::topology::{Move, Topology};
use m3_metric::btree;
use m3_metric::time::NS_PER_S;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A freeze that lasts longer is a problem: requests that wait for its end time out.
const FROZEN_S_MAX: i64 = 15;
/// A node that has not adopted an epoch after more seconds is a problem.
const EPOCH_LAG_S_MAX: i64 = 10;
/// A move without progress for longer is a problem even without an error. A source may need minutes
/// to prepare a large file.
const STALLED_S_MAX: u64 = 600;

/// The moves to one instance.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MoveReport {
    pub instance: String,
    /// The placement that the shards belong to: `m3db` or `m3aggregator`.
    pub service: String,
    /// The instances from which it takes shards, ascending.
    pub sources: Vec<String>,
    /// The shards that it has not finished yet.
    pub shards: u32,
    pub frozen_shards: u32,
    pub phase: Phase,
    pub bytes_copied: u64,
    pub bytes_left: u64,
    pub bytes_per_second: u64,
    pub seconds_left: Option<u64>,
    /// Why the move is stuck, and what to do.
    pub problem: Option<String>,
}

fn count(moves: usize) -> u32 {
    u32::try_from(moves).expect("a placement's shards are bounded")
}

impl Status {
    pub(super) fn find_moves(
        &self,
        service: Service,
        topology: &Topology,
        now_ns: i64,
    ) -> Vec<MoveReport> {
        let mut by_instance = BTreeMap::<&str, Vec<&Move>>::new();
        for one in topology.moves() {
            by_instance.entry(&one.to).or_default().push(one);
        }

        let report = |(instance, moves): (&str, Vec<&Move>)| {
            let progress = match self.node(instance).and_then(|node| node.report.as_ref()) {
                Some(report) => report.joining.clone().unwrap_or_default(),
                None => Progress { phase: Phase::Unreachable, ..Progress::default() },
            };
            let sources: BTreeSet<&str> = btree::set(moves.iter().map(|one| &*one.source));
            let cause = self.why_stuck((service, topology), (instance, &moves), &progress, now_ns);

            MoveReport {
                instance: instance.to_owned(),
                service: service.name().to_owned(),
                sources: sources.into_iter().map(str::to_owned).collect(),
                shards: count(moves.len()),
                frozen_shards: count(moves.iter().filter_map(|one| one.frozen_at).count()),
                phase: progress.phase,
                bytes_copied: progress.bytes_copied,
                bytes_left: progress.bytes_left,
                bytes_per_second: progress.bytes_per_second,
                seconds_left: progress.seconds_left(),
                problem: cause
                    .map(|cause| format!("the move to node {instance} is stuck: {cause}")),
            }
        };
        by_instance.into_iter().map(report).collect()
    }

    /// The first cause that keeps the `moves` to node `to` from finishing, and what to do about it.
    fn why_stuck(
        &self,
        (service, topology): (Service, &Topology),
        (to, moves): (&str, &[&Move]),
        progress: &Progress,
        now_ns: i64,
    ) -> Option<String> {
        let flag = if service == Service::M3db { "" } else { " --service m3aggregator" };
        let cancel = format!("run m3ring placement cancel {to}{flag}");
        if progress.phase == Phase::Unreachable {
            return Some(format!("that node is down. Start it, or {cancel}"));
        }

        if let Some(id) = moves.iter().find_map(|one| self.missing_holder(topology, one)) {
            let is_down = self.node(id).is_none_or(|node| node.state == State::Down);
            return Some(if is_down {
                format!("it needs node {id}, which is down. Start that node, or {cancel}")
            } else {
                format!("it needs node {id}, and goes on when that node is ready")
            });
        }

        let frozen_at = moves.iter().filter_map(|one| one.frozen_at).min();
        let frozen_s = frozen_at.map_or(0, |at| now_ns.saturating_sub(at) / NS_PER_S);
        if frozen_s > FROZEN_S_MAX {
            let error =
                progress.problem.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
            return Some(format!(
                "shards have been frozen for {frozen_s} s{error}. A freeze ends only while etcd \
                 is up: check etcd and the log of node {to}"
            ));
        }
        if let Some(why) = &progress.problem {
            return Some(format!("{why}. It is retried until you {cancel}"));
        }

        let stalled_s = progress.stalled_seconds;
        (stalled_s > STALLED_S_MAX).then(|| {
            format!("it has made no progress for {stalled_s} s. Check that node's log, or {cancel}")
        })
    }

    /// A node that is not up, and without which a move cannot finish. The replica that is being
    /// replaced is needed only if there is no other.
    fn missing_holder<'a>(&self, topology: &'a Topology, one: &Move) -> Option<&'a str> {
        let has_others = topology.holders(one.shard).count() > 1;
        let is_needed = |id: &&str| !(one.is_replacement && has_others && **id == *one.source);
        let holders = topology.holders(one.shard).map(|holder| &*holder.instance);
        holders.filter(is_needed).find(|id| !self.is_up(id))
    }

    /// A problem for each responding node with this `role` that still has an older placement,
    /// although the newest has existed for too long. A placement's epoch is its version, and is
    /// also the time of its creation.
    pub(super) fn epoch_problems(&self, role: Role, own_epoch: i64, now_ns: i64) -> Vec<String> {
        let mut epochs: BTreeMap<&str, i64> = BTreeMap::from([(&*self.seen_by, own_epoch)]);
        let nodes = self.nodes.iter().filter(|node| node.role == role);
        let reports = nodes.filter_map(|node| Some((&*node.id, node.report.as_ref()?)));
        epochs.extend(reports.map(|(id, report)| (id, report.epoch)));

        let newest = epochs.values().copied().max().unwrap_or_default();
        let is_overdue = now_ns.saturating_sub(newest) / NS_PER_S > EPOCH_LAG_S_MAX;
        let lagging = epochs.into_iter().filter(|(_, epoch)| is_overdue && *epoch < newest);
        let describe = |(id, epoch)| {
            format!(
                "node {id} has an older placement (epoch {epoch}, not {newest}) and is not used: \
                 check its version, its free disk space and its connection to etcd"
            )
        };
        lagging.map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::{NodeStatus, Report};
    use super::*;
    use crate::ClusterView;
    use m3_cluster::placement::{Instance, Placement, Shard, ShardState};
    use m3_coordinator::rpc::RpcError;

    const EPOCH: i64 = 1000 * NS_PER_S;

    /// A cluster with one shard on the nodes `holders`, which node `d` is copying from the last of
    /// them. That node then gives the shard up, unless `replicas` exceeds the number of `holders`.
    fn view(holders: &[&str], replicas: u32, frozen_at: i64) -> ClusterView {
        let source = holders[holders.len() - 1];
        let leaves = replicas as usize == holders.len();
        let instance = |id: &&str| {
            let (state, source, cutover_ns) = match *id {
                "d" => (ShardState::Initializing, source, frozen_at),
                id if id == source && leaves => (ShardState::Leaving, "", 0),
                _ => (ShardState::Available, "", 0),
            };
            let source = source.to_owned();
            let shards =
                vec![Shard { id: 0, state, source, cutover_ns, cutoff_ns: 0, redirect: None }];
            let isolation_group = (*id).to_owned();
            ((*id).to_owned(), Instance { shards, isolation_group, ..Instance::local(id, 9000) })
        };

        let placement = Placement {
            instances: holders.iter().chain(&["d"]).map(instance).collect(),
            replicas,
            shards: 1,
            is_sharded: true,
            cutover_ns: EPOCH,
            ..Placement::default()
        };

        let scope = m3_cluster::Scope::default();
        let empty = ClusterView::new("1".parse().unwrap(), (&scope, "a"), &BTreeMap::new(), None);
        ClusterView {
            topology: Some(Topology::new(&placement).unwrap()),
            epoch: EPOCH,
            waits_for: None,
            ..empty
        }
    }

    /// The cluster's status `seconds` after its placement was created at `EPOCH`. A node for which
    /// `report` gives `None` is down.
    fn status(view: &ClusterView, seconds: i64, report: impl Fn(&str) -> Option<Report>) -> Status {
        let node = |id: &std::sync::Arc<str>| {
            let report: Result<_, RpcError> =
                report(id).map_or_else(|| Report::decode(id, b""), Ok);
            NodeStatus::new(view, id, report, None)
        };
        let nodes = view.topology.as_ref().unwrap().instances().map(node).collect();
        Status::new(view, "a", nodes, EPOCH + seconds * NS_PER_S)
    }

    fn healthy() -> Report {
        Report { epoch: EPOCH, ..Report::default() }
    }

    fn problem_without(view: &ClusterView, down: &str) -> Option<String> {
        status(view, 1, |id| (id != down).then(healthy)).moves.remove(0).problem
    }

    #[test]
    fn a_healthy_move_is_no_problem_at_any_replication_factor() {
        for holders in [&["a"][..], &["a", "b"], &["a", "b", "c"]] {
            for (more, frozen_at) in [(0, 0), (0, EPOCH), (1, 0), (1, EPOCH)] {
                let view = view(holders, count(holders.len()) + more, frozen_at);
                let status = status(&view, FROZEN_S_MAX, |_| Some(healthy()));
                assert!(status.problems.is_empty() && status.shards.all == 1, "{status:?}");
                assert_eq!(status.moves[0].frozen_shards, u32::from(frozen_at > 0));
            }
        }
    }

    #[test]
    fn a_move_is_stuck_only_without_a_node_that_it_needs() {
        let three = view(&["a", "b", "c"], 3, 0);
        let raised = view(&["a", "b"], 3, 0);
        assert_eq!(problem_without(&three, "c"), None, "a dead node can be replaced");
        assert!(problem_without(&three, "d").unwrap().contains("that node is down"));
        for view in [three, raised, view(&["b"], 1, 0)] {
            let problem = problem_without(&view, "b").unwrap();
            assert!(problem.contains("needs node b") && problem.contains("cancel d"), "{problem}");
        }
    }

    #[test]
    fn a_freeze_a_stall_or_an_old_epoch_is_a_problem_if_it_lasts() {
        let copying = view(&["a", "b"], 2, 0);
        let frozen = view(&["a", "b"], 2, EPOCH);
        let problems = status(&frozen, 40, |_| Some(healthy())).problems;
        assert!(problems.concat().contains("frozen for 40 s"), "{problems:?}");

        let joining = Some(Progress { stalled_seconds: 700, ..Progress::default() });
        let stalled = Report { joining, ..healthy() };
        let problems = status(&copying, 700, |_| Some(stalled.clone())).problems;
        assert!(problems.concat().contains("no progress for 700 s"), "{problems:?}");

        // A node of the previous release reports no epoch.
        let old_b =
            |id: &str| if id == "b" { Report::decode(id, b"{}").ok() } else { Some(healthy()) };
        assert!(status(&copying, EPOCH_LAG_S_MAX, old_b).problems.is_empty());

        let full_b =
            |id: &str| Some(Report { disk_free_bytes: (id == "b").then_some(0), ..healthy() });
        assert_eq!(status(&copying, 1, full_b).problems, ["the disk of node b is full"]);
        let problems = status(&copying, 60, old_b).problems;
        assert!(problems.concat().starts_with("node b has an older placement"), "{problems:?}");
    }
}
