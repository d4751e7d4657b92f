//! The metric families that only the nodes of a cluster have.

use super::exposition::{Exposition, escape};
use super::{ClusterState, CoreStats};
use m3_peer::{DoorCounts, EndCounts, LinkCounts};

/// Writes what the cores have asked other nodes and were asked, and how the node follows etcd.
pub(super) fn cluster(text: &mut Exposition<'_>, cores: &[CoreStats]) {
    if let Some(state) = cores.iter().find_map(|core| core.cluster) {
        standing(text, state);
    }
    let peers: Vec<_> = cores.iter().filter_map(|core| core.peers).collect();
    if peers.is_empty() {
        return;
    }
    hedges(text, cores);
    visits(text, cores);
    let asked = |of: fn(&LinkCounts) -> u64| peers.iter().map(|(links, _)| of(links)).sum::<u64>();
    let door = |of: fn(&DoorCounts) -> u64| peers.iter().map(|(_, door)| of(door)).sum::<u64>();
    let both = |out: u64, into: u64| {
        [("{direction=\"out\"}", out), ("{direction=\"in\"}", into)]
            .map(|(labels, value)| (labels.to_owned(), value as f64))
    };
    let up = both(asked(|links| links.up as u64), door(|door| door.up as u64));
    text.family("m3ring_links", "Connections with other nodes.", "gauge", up);
    let held = both(asked(|links| links.held_bytes as u64), door(|door| door.held_bytes as u64));
    let help = "Memory of questions and answers that wait on them.";
    text.family("m3ring_link_held_bytes", help, "gauge", held);
    let help = "Questions to other nodes by what became of them.";
    let results = [
        ("{result=\"answered\"}", asked(|links| links.answered)),
        ("{result=\"refused\"}", asked(|links| links.refused)),
        ("{result=\"given_up\"}", asked(|links| links.given_up)),
    ];
    let results = results.map(|(labels, value)| (labels.to_owned(), value as f64));
    text.family("m3ring_link_questions_total", help, "counter", results);
    let help = "Questions of other nodes.";
    text.counter("m3ring_link_questions_received_total", help, door(|door| door.questions));
    let bytes = both(asked(|links| links.asked_bytes), asked(|links| links.answered_bytes));
    let help = "Bytes of questions to other nodes and of their answers.";
    text.family("m3ring_link_bytes_total", help, "counter", bytes);
    let help = "Connections with other nodes that failed before they could be used.";
    let failed = both(asked(|links| links.not_connected), door(|door| door.not_welcome));
    text.family("m3ring_link_failures_total", help, "counter", failed);
    let ended = |of: fn(&EndCounts) -> u64| {
        peers.iter().map(|(links, door)| of(&links.ended) + of(&door.ended)).sum::<u64>() as f64
    };
    let reasons = [
        ("closed", ended(|ends| ends.closed)),
        ("silent", ended(|ends| ends.silent)),
        ("broken", ended(|ends| ends.broken)),
        ("dismissed", ended(|ends| ends.dismissed)),
        ("stopped", ended(|ends| ends.stopped)),
    ];
    let reasons = reasons.map(|(name, count)| (format!("{{reason=\"{name}\"}}"), count));
    let help = "Connections with other nodes that have ended, by reason.";
    text.family("m3ring_links_ended_total", help, "counter", reasons);
}

fn visits(text: &mut Exposition<'_>, cores: &[CoreStats]) {
    let all = cores.iter().flat_map(|core| &core.visits);
    let all = all.map(|one| (format!("{{peer=\"{}\"}}", escape(&one.node)), one.clock_offset_s));
    let up = all.clone().map(|(peer, offset)| (peer, f64::from(u8::from(offset.is_some()))));
    text.family("m3ring_peer_up", "Whether another node of the placement answers.", "gauge", up);
    let offsets = all.filter_map(|(peer, offset)| Some((peer, offset?)));
    let help = "How far the clock of another node is ahead of this one's at least.";
    text.family("m3ring_peer_clock_offset_seconds", help, "gauge", offsets);
}

fn hedges(text: &mut Exposition<'_>, cores: &[CoreStats]) {
    let won: u64 = cores.iter().map(|core| core.hedges.won).sum();
    let lost: u64 = cores.iter().map(|core| core.hedges.lost).sum();
    let results = [("won", won), ("lost", lost)];
    let results = results.map(|(name, count)| (format!("{{result=\"{name}\"}}"), count as f64));
    let help =
        "Reads that turned to other replicas because one was slow; won if those were faster.";
    text.family("m3ring_read_hedges_total", help, "counter", results);
}

fn standing(text: &mut Exposition<'_>, state: ClusterState) {
    let help = "Whether the node is a full member of its cluster; /ready says what it waits for.";
    text.gauge("m3ring_cluster_is_member", help, f64::from(u8::from(state.is_full_member)));
    let help = "Seconds for which etcd could not be followed; 0 if it can.";
    let stale_s = state.stale_for.map_or(0.0, |span| span.as_secs_f64());
    text.gauge("m3ring_etcd_stale_seconds", help, stale_s);
    let help = "The newest revision of etcd whose documents the node has adopted.";
    text.gauge("m3ring_etcd_revision", help, state.revision as f64);
}
