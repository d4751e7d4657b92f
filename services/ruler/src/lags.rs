//! Asks the leaders of rule groups which of their rules' results are incomplete or outdated (their
//! lags), on behalf of the groups that read those results.
//!
//! A group that is missing from a response has no leader yet, so its readers wait.

use crate::leaders::PeerRequest;
use crate::manager::Manager;
use m3_coordinator::rpc::CallRuler;
use m3_io::{boxed, join_all};
use m3_ruler::id::GroupId;
use m3_ruler::inputs::Lags;
use m3_state::message::NodeMessage;
use m3_state::ruler::{GroupLags, RulerMessage};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// For this long after an outage, nodes may disagree about who leads a group, even though they all
/// reach each other again.
const LEADERS_AGREE_AFTER_MS: i64 = 10_000;

impl Manager {
    #[boxed]
    pub async fn lags(&self, wanted: BTreeSet<GroupId>) -> GroupLags {
        let mut by_leader = BTreeMap::<_, BTreeSet<_>>::new();
        for id in wanted {
            if let Some(leader) = self.leader_of(&id) {
                by_leader.entry(leader).or_default().insert(id);
            }
        }

        let calls = by_leader.into_iter().map(|(leader, ids)| self.lags_at(leader, ids));
        join_all(calls).await.into_iter().flatten().flatten().collect()
    }

    async fn lags_at(&self, leader: Arc<str>, wanted: BTreeSet<GroupId>) -> Option<GroupLags> {
        if *leader == *self.me() {
            return Some(self.local_lags(wanted).await);
        }

        let candidacy = self.candidacies.of(&leader)?;
        if !candidacy.reports_lags {
            return Some(wanted.into_iter().map(|id| (id, Lags::new())).collect());
        }
        let bytes = serde_json::to_vec(&PeerRequest::Lags(wanted)).expect("texts are JSON");
        let response = self.node.others()?.call(&leader, CallRuler { bytes }).await.result.ok()?;
        serde_json::from_slice(&response.bytes).ok()
    }

    pub(crate) async fn local_lags(&self, wanted: BTreeSet<GroupId>) -> GroupLags {
        let outages = &self.env.outages;
        let do_leaders_agree = !outages.is_recovering()
            && !outages.was_interrupted(outages.now_ms() - LEADERS_AGREE_AFTER_MS);

        let mut lags = GroupLags::new();
        let mut by_core = BTreeMap::<_, BTreeSet<_>>::new();
        for id in wanted {
            // Another node evaluates this group, so the caller asks here only because it cannot
            // reach that node. The group's results are reported as up to date. Otherwise the
            // caller's rules would wait for them as long as the network partition lasts.
            if do_leaders_agree && self.leader_of(&id).is_some_and(|leader| *leader != *self.me()) {
                lags.push((id, Lags::new()));
            } else {
                by_core.entry(self.core_of(&id)).or_default().insert(id);
            }
        }

        let port = &self.env.core.port;
        let calls = port.peers().filter_map(|core| {
            let ids = by_core.remove(&core.index())?;
            Some(port.call(core, |reply| {
                NodeMessage::Ruler(Box::new(RulerMessage::OwnLags(ids, reply)))
            }))
        });
        lags.extend(join_all(calls).await.into_iter().flatten().flatten());
        lags
    }
}
