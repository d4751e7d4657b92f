//! The metric families that only the nodes of a cluster have.

use super::exposition::{COUNTER, Exposition, GAUGE};
use super::scrape::Scrape;
use super::{CoreStats, ElectionStats, PlacementStats};
use m3_coordinator::replica::AntiEntropyStats;
use m3_peer::{EndCounts, LinkCounts, ListenerCounts};
use m3_status::status::ShardCounts;
use std::collections::{BTreeMap, BTreeSet};

/// The number of a node's corrupt block files that no replica can restore. A file counts once, even
/// if several cores report it.
pub fn lost_files(cores: &[CoreStats]) -> usize {
    let replicas = cores.iter().filter_map(|core| core.anti_entropy.as_ref());
    replicas.flat_map(|core| &core.lost_files).collect::<BTreeSet<_>>().len()
}

pub(super) fn membership(text: &mut Exposition, s: &Scrape<'_>) {
    let Some(state) = s.cores.iter().find_map(|core| core.cluster) else { return };
    let help = "Whether the node is a full member of its cluster. It is 0, for example, while the \
                placement (the list of nodes and their shards) does not list the node, or while \
                the node copies data that it has lost from other replicas. /ready then gives the \
                reason.";
    text.gauge("m3ring_cluster_is_member", help, f64::from(state.is_full_member));

    let has_loss = state.has_unrecovered_loss || lost_files(s.cores) > 0;
    let help = "Whether the node has lost samples that no replica could restore. Running m3ring \
                cluster accept-loss resets it.";
    text.gauge("m3ring_cluster_unrecovered_loss", help, f64::from(has_loss));

    let stale_s = state.stale_for.map_or(0.0, |span| span.as_secs_f64());
    let help = "How long the node has been unable to watch etcd; 0 if it is in sync.";
    text.gauge("m3ring_etcd_stale_seconds", help, stale_s);
    let help = "The newest etcd revision that the node has applied.";
    text.gauge("m3ring_etcd_revision", help, state.revision as f64);

    let help = "Shards that have moved to other nodes, and whose data stays on this node's disk \
                until blocks.freeAfter has passed.";
    text.gauge("m3ring_shards_to_free", help, s.sum(|c| c.to_free.0) as f64);
    let help = "Size of the block files that must still be rewritten to remove shards that have \
                moved away.";
    text.gauge("m3ring_files_to_rewrite_bytes", help, s.sum(|c| c.to_free.1) as f64);
}

pub(super) fn election(text: &mut Exposition, s: &Scrape<'_>) {
    let Some(core) = s.cores.iter().find(|core| core.cluster.is_some()) else { return };
    let ElectionStats { shard_set, is_leader, terms, .. } = core.election;
    let name = shard_set.map(|id| id.map_or("storage".to_owned(), |id| id.to_string()));
    let help = "Whether the node is the elected leader that coordinates downsampling. The storage \
                nodes elect one leader. If the cluster has aggregators, each group of them with \
                equal shards (a shard set) elects its own. Only nodes that take part in an \
                election have this metric.";
    let own = name.map(|name| ([name], f64::from(is_leader)));
    text.family(GAUGE, "m3ring_election_is_leader", ["shard_set"], help, own);
    text.counter(
        "m3ring_election_terms_total",
        "Times that the node was elected leader of \
                                                 downsampling.",
        terms,
    );
}

pub(super) fn moves(text: &mut Exposition, s: &Scrape<'_>) {
    let Some(placement) = s.cores.iter().find_map(|core| core.placement.as_ref()) else { return };
    let PlacementStats { me, topology, replication_factor, progress } = placement;
    let help = "How many storage nodes have each shard, according to the placement.";
    text.gauge("m3ring_cluster_replication_factor", help, f64::from(*replication_factor));
    let help = "The version (epoch) of the placement, which assigns shards to nodes. It is the \
                Unix time of the last step of a shard move, or 0 if no shard has moved yet.";
    text.gauge("m3ring_cluster_epoch_seconds", help, topology.epoch() as f64 / 1e9);
    let ShardCounts { available, initializing, leaving } = ShardCounts::of(topology, me);
    let states = [("available", available), ("initializing", initializing), ("leaving", leaving)];
    let states = states.map(|(state, count)| (state, u64::from(count)));
    let help = "The node's shards, by state: available, initializing (moving to the node) or \
                leaving (moving to another node).";
    text.by(GAUGE, "m3ring_cluster_shards", "state", help, &states);
    let help = "Shards of the cluster that are moving.";
    text.gauge("m3ring_cluster_moving_shards", help, topology.moves().len() as f64);
    let frozen = topology.moves().iter().filter_map(|one| one.frozen_at).count();
    let help = "Shards of the cluster that are frozen: in the last step of a move, the old node \
                has stopped serving the shard, and the new node fetches the last samples.";
    text.gauge("m3ring_cluster_frozen_shards", help, frozen as f64);
    let mut incoming: BTreeMap<[&str; 1], f64> =
        topology.instances().filter(|id| *id != me).map(|id| ([&**id], 0.0)).collect();
    for one in topology.moves() {
        incoming.entry([&*one.to]).and_modify(|count| *count += 1.0);
    }
    let help = "Shards that are moving to a peer.";
    text.family(GAUGE, "m3ring_peer_incoming_shards", ["peer"], help, incoming);

    let all = || s.cores.iter().filter_map(|core| core.anti_entropy.as_ref());
    let Some(moves) = all().next().map(|first| &first.moves) else { return };
    let help = "Bytes of block files that the node copied from other nodes, to take over shards \
                or to recover data that it had lost (bootstrap).";
    text.counter("m3ring_move_file_bytes_total", help, all().map(|core| core.file_bytes).sum());
    let left: u64 = all().map(|core| core.file_bytes_left).sum();
    let help = "An estimate of the bytes of block files that the node has yet to copy.";
    text.gauge("m3ring_move_remaining_bytes", help, left as f64);
    let stalled_s = progress.as_ref().map_or(0, |of| of.stalled_seconds);
    let help = "How long the shard moves to the node have made no progress; 0 if no shard is \
                moving to it.";
    text.gauge("m3ring_move_stalled_seconds", help, stalled_s as f64);
    let help = "Shards that the node has taken over.";
    text.counter("m3ring_move_finished_shards_total", help, moves.finished_shards);
    let help = "Freezes of shards that move to this node. A freeze is the normal last step of a \
                move, in which the old node stops serving the shards for a few seconds. Requests \
                wait only if the other replicas are too few for their consistency level.";
    text.counter("m3ring_move_freezes_total", help, moves.freezes);
    let help = "Duration of the last freeze of shards that moved to this node, which is the time \
                in which neither the old node nor this node served them.";
    text.gauge("m3ring_move_last_freeze_seconds", help, moves.last_freeze.as_secs_f64());
}

pub(super) fn links(text: &mut Exposition, s: &Scrape<'_>) {
    let peers: Vec<_> = s.cores.iter().filter_map(|core| core.peers).collect();
    if peers.is_empty() {
        return;
    }

    let results = [("won", s.sum(|c| c.hedges.won)), ("lost", s.sum(|c| c.hedges.lost))];
    let help = "Reads that were also sent to other replicas because one replica was slow, by \
                result: won if the other replicas responded first, otherwise lost.";
    text.by(COUNTER, "m3ring_read_hedges_total", "result", help, &results);

    let all = s.cores.iter().flat_map(|core| &core.heartbeats);
    let up = all.clone().map(|one| ([&*one.node], f64::from(one.clock_offset_s.is_some())));
    let help = "Whether a peer in the placement responds to heartbeats.";
    text.family(GAUGE, "m3ring_peer_up", ["peer"], help, up);

    let avoided = all.clone().map(|one| ([&*one.node], f64::from(one.is_avoided)));
    let help = "Whether reads avoid a peer because that peer is slow or fails, although it is up. \
                m3ring cluster status gives the reason.";
    text.family(GAUGE, "m3ring_peer_avoided", ["peer"], help, avoided);

    let offsets = all.filter_map(|one| Some(([&*one.node], one.clock_offset_s?)));
    let help = "A lower bound on how far a peer's clock is ahead of this node's.";
    text.family(GAUGE, "m3ring_peer_clock_offset_seconds", ["peer"], help, offsets);

    let out = |of: fn(&LinkCounts) -> u64| peers.iter().map(|(out, _)| of(out)).sum::<u64>();
    let into = |of: fn(&ListenerCounts) -> u64| peers.iter().map(|(_, into)| of(into)).sum::<u64>();
    let up = [("out", out(|c| c.up as u64)), ("in", into(|c| c.up as u64))];
    let help = "Open connections with other nodes of the cluster, by direction: out if this node \
                opened the connection, otherwise in.";
    text.by(GAUGE, "m3ring_links", "direction", help, &up);

    let held = [("out", out(|c| c.held_bytes as u64)), ("in", into(|c| c.held_bytes as u64))];
    let help = "Memory of the requests and responses that are buffered on connections with peers.";
    text.by(GAUGE, "m3ring_link_held_bytes", "direction", help, &held);

    let results = [
        ("answered", out(|c| c.responses)),
        ("refused", out(|c| c.rejected)),
        ("given_up", out(|c| c.canceled)),
    ];
    let help = "Requests sent to peers, by result: answered, refused or given_up (canceled).";
    text.by(COUNTER, "m3ring_link_questions_total", "result", help, &results);

    let help = "Requests received from peers.";
    text.counter("m3ring_link_questions_received_total", help, into(|c| c.requests));
    let bytes = [("out", out(|c| c.request_bytes)), ("in", out(|c| c.response_bytes))];
    let help = "Bytes of requests to peers (out) and of their responses (in).";
    text.by(COUNTER, "m3ring_link_bytes_total", "direction", help, &bytes);

    let failed = [("out", out(|c| c.not_connected)), ("in", into(|c| c.handshake_failures))];
    let help = "Connections with peers that failed before they could be used.";
    text.by(COUNTER, "m3ring_link_failures_total", "direction", help, &failed);

    let ended = |of: fn(&EndCounts) -> u64| {
        peers.iter().map(|(out, into)| of(&out.ended) + of(&into.ended)).sum::<u64>()
    };
    let reasons = [
        ("closed", ended(|ends| ends.closed)),
        ("silent", ended(|ends| ends.silent)),
        ("broken", ended(|ends| ends.broken)),
        ("dismissed", ended(|ends| ends.dismissed)),
        ("stopped", ended(|ends| ends.stopped)),
    ];

    let help = "Connections with peers that ended, by reason: closed (by the peer), dismissed \
                (closed by the peer with a stated reason), silent (timeout), broken (corrupt \
                data), or stopped (by this node).";
    text.by(COUNTER, "m3ring_links_ended_total", "reason", help, &reasons);
}

pub(super) fn repair(text: &mut Exposition, s: &Scrape<'_>) {
    let all: Vec<&AntiEntropyStats> =
        s.cores.iter().filter_map(|core| core.anti_entropy.as_ref()).collect();
    let Some(sweeps) = all.iter().map(|core| core.sweeps).min() else { return };
    let mut behind: BTreeMap<[&str; 1], f64> = BTreeMap::new();
    for (peer, span) in all.iter().flat_map(|core| &core.behind) {
        let most = behind.entry([peer]).or_default();
        *most = most.max(span.as_secs_f64());
    }

    let help = "Replication lag: for how many seconds the node may have been missing samples that \
                a peer has. It returns to 0 when the node has caught up.";
    text.family(GAUGE, "m3ring_replica_behind_seconds", ["peer"], help, behind);
    let help = "Completed repair passes, each of which compares all blocks with all other \
                replicas.";
    text.counter("m3ring_repair_sweeps_total", help, sweeps);

    let sum = |of: fn(&AntiEntropyStats) -> u64| all.iter().map(|core| of(core)).sum::<u64>();
    let help = "Blocks that repair found to differ from another replica.";
    text.counter("m3ring_repair_differing_blocks_total", help, sum(|c| c.differing_blocks));

    let help = "Series that repair found to differ from another replica.";
    text.counter("m3ring_repair_differing_series_total", help, sum(|c| c.differing_series));
    let help = "Missing samples that the node fetched from other replicas.";
    text.counter("m3ring_repair_samples_total", help, sum(|c| c.pulled_samples));

    let help = "Bytes of series data that the node fetched from other replicas.";
    text.counter("m3ring_repair_series_bytes_total", help, sum(|c| c.pulled_bytes));
    let help = "Bytes of checksums of series that the node sent to other replicas to find missing \
                samples.";
    text.counter("m3ring_repair_digest_bytes_total", help, sum(|c| c.digest_bytes));

    let help = "Reads that one replica served alone, after a comparison of checksums with a second \
                replica showed that it lacks no samples.";
    text.counter("m3ring_replica_reads_witnessed_total", help, sum(|c| c.digest_reads));
    let help = "Reads that merged the samples of two replicas, because the first might lack some.";
    text.counter("m3ring_replica_reads_merged_total", help, sum(|c| c.merged_reads));
}
