//! Core 0's part in the elections of HA pairs: it connects the arbiter to cores and other nodes.

use super::control_plane::ControlPlane;
use super::core::Core;
use m3_coordinator::rpc::{ClaimHaTerm, Document, RpcError};
use m3_ha::HaStats;
use m3_ha::arbiter::{Arbiter, Decision, RETRY_EVERY, Request};
use m3_io::{join_all, spawn, time};
use m3_state::message::HaRequest;
use std::rc::Rc;

/// How many nodes are asked to record a claim that this one cannot.
const OTHERS_ASKED_MAX: usize = 3;

/// Serves the claims of replicas.
pub(super) struct HaElections {
    pub core: Rc<Core>,
    pub control_plane: Rc<ControlPlane>,
}

impl HaElections {
    /// `None` if HA pairs are off.
    fn arbiter(&self) -> Option<&Arbiter> {
        self.control_plane.arbiter.as_deref()
    }

    pub(super) fn add_stats(&self, stats: &mut HaStats) {
        if let Some(arbiter) = self.arbiter() {
            stats.failovers = arbiter.failovers();
            stats.is_store_down = arbiter.is_down();
        }
    }

    pub(super) fn serve_ha(self: &Rc<Self>, request: HaRequest) {
        let this = Rc::clone(self);
        spawn(async move {
            let Some(arbiter) = this.arbiter() else { return };
            match request {
                HaRequest::Claim(request, back) => {
                    let ask = async |request: &Request| this.ask_others(request).await;
                    back.send(arbiter.decide(&request, &ask).await);
                }
                HaRequest::Elections(back) => back.send(arbiter.elections().await),
            }
        });
    }

    /// Keeps the arbiter going while the node runs; returns at once if HA pairs are off.
    pub(super) async fn run_arbiter(&self) {
        let Some(arbiter) = self.arbiter() else {
            return;
        };
        let ask = async |request: &Request| self.ask_others(request).await;
        loop {
            time::sleep(RETRY_EVERY).await;
            let sync_error =
                self.control_plane.shared_store().and_then(|(store, _)| store.sync_error());
            arbiter.tick(sync_error, &ask).await;
        }
    }

    /// The decisions of those other nodes that respond.
    async fn ask_others(&self, request: &Request) -> Vec<Decision> {
        let Some((others, cluster)) =
            self.core.membership.others().zip(self.core.coordinator.cluster())
        else {
            return Vec::new();
        };

        let bytes = serde_json::to_vec(request).expect("texts and numbers are JSON");
        let up = others.view.addresses.keys().filter(|id| **id != others.me && cluster.is_up(id));
        let call = |node| others.call(node, ClaimHaTerm { bytes: bytes.clone() });
        let responses = join_all(up.take(OTHERS_ASKED_MAX).map(call)).await.into_iter();
        responses.filter_map(|response| Decision::decode(&response.result.ok()?.bytes)).collect()
    }

    /// Decides the claim of another node.
    pub(super) async fn decide_for_other(&self, bytes: &[u8]) -> Result<Document, RpcError> {
        let decision = match self.arbiter().zip(Request::decode(bytes)) {
            Some((arbiter, request)) => arbiter.decide_for_other(&request).await,
            None => Decision::Unrecorded(None),
        };
        Ok(Document { bytes: serde_json::to_vec(&decision).map_err(RpcError::handler)? })
    }
}
