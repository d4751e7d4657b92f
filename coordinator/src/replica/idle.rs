//! Finds out when no journal of the cluster grows, so that the cores need not poll their peers.
//!
//! Core 0 sends one request to each node for all its journals. So the requests of an idle cluster
//! grow with its nodes, and not with their cores (decision 0057).

use super::POLL_EVERY;
use crate::cluster::Cluster;
use crate::journal_activity::VISIBLE_AFTER;
use crate::rpc::{self, GetJournalState, JournalState};
use m3_io::{join_all, time};
use m3_peer::To;
use std::rc::Rc;

/// On core 0: keeps the node's journal activity current; never returns.
pub(super) async fn watch_journals(cluster: Rc<Cluster>) {
    let activity = &cluster.shared.journal_activity;
    let mut own = None;
    let mut others = None;
    loop {
        let begun = time::now();
        let state = journal_state(&cluster);
        // A node that takes writes knows of a change without a request.
        let is_busy = own.replace(state) != Some(state);
        let states = if is_busy { None } else { other_journal_states(&cluster).await };

        if states.is_some() && states == others {
            activity.note_no_change(begun);
        } else {
            activity.note_change(time::now());
        }
        others = states;
        time::tick(POLL_EVERY).await;
    }
}

pub(super) fn journal_state(cluster: &Cluster) -> JournalState {
    JournalState {
        incarnation: cluster.me.incarnation,
        entries: cluster.shared.journal_ends.all().sum(),
        epoch: cluster.epoch(),
        settings: cluster.settings(),
    }
}

/// `None` unless all other nodes that serve shards respond.
async fn other_journal_states(cluster: &Cluster) -> Option<Vec<JournalState>> {
    let layout = cluster.layout().filter(|layout| layout.topology.is_replicated())?;
    let others = || layout.members.iter().filter(|member| !member.is_local);
    if !others().all(|member| cluster.is_up(&member.id)) {
        return None;
    }

    let links = &cluster.links;
    let calls = others()
        .map(|member| rpc::call(links, To::node(&member.id), GetJournalState {}, VISIBLE_AFTER));
    join_all(calls).await.into_iter().map(Result::ok).collect()
}
