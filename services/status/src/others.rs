//! Requests about the node itself, to the other nodes of the placement.

use super::ClusterView;
use m3_coordinator::rpc::{self, Rpc, RpcError};
use m3_dbnode::cluster_time::ClockReading;
use m3_io::join_all;
use m3_io::time::{self, Monotonic};
use m3_peer::{Links, To};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long a node may take to respond.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The other nodes, as one core reaches them.
pub struct OtherNodes {
    /// The id of this node.
    pub me: Arc<str>,
    pub view: ClusterView,
    pub links: Rc<Links>,
}

/// The outcome of a request to one node.
pub struct NodeResponse<T> {
    pub node: Arc<str>,
    pub result: Result<T, RpcError>,
    pub trip: RoundTrip,
}

/// When a request left and when its response came.
#[derive(Clone, Copy, Debug)]
pub struct RoundTrip {
    sent: Monotonic,
    received: Monotonic,
    sent_wall_ns: i64,
}

impl RoundTrip {
    /// Combines `wall_ns`, the time that a peer's clock showed during this round trip, with the
    /// round trip's local times.
    #[must_use]
    pub const fn reading(self, wall_ns: i64) -> ClockReading {
        let Self { sent, received, sent_wall_ns } = self;
        ClockReading { wall_ns, sent, received, sent_wall_ns }
    }

    /// A lower bound, in seconds, on how far a peer's clock is from this node's, given that it
    /// showed `wall_ns` during this round trip. Positive means ahead, and negative means behind.
    #[must_use]
    pub fn clock_offset_s(self, wall_ns: i64) -> f64 {
        let own_ns = time::wall_ns();
        self.reading(wall_ns).nearest_ns(own_ns, time::now()).saturating_sub(own_ns) as f64 / 1e9
    }
}

impl OtherNodes {
    /// Sends a request to one node.
    pub fn call<R: Rpc>(
        &self,
        node: &Arc<str>,
        request: R,
    ) -> impl Future<Output = NodeResponse<R::Response>> + use<R> {
        let links = Rc::clone(&self.links);
        let node = Arc::clone(node);
        async move {
            let sent = time::now();
            let sent_wall_ns = time::wall_ns();
            let result = rpc::call(&links, To::node(&node), request, TIMEOUT).await;
            NodeResponse {
                node,
                result,
                trip: RoundTrip { sent, received: time::now(), sent_wall_ns },
            }
        }
    }

    /// Sends a request to all other nodes at the same time.
    pub async fn call_all<R: Rpc>(
        &self,
        request: impl Fn() -> R,
    ) -> Vec<NodeResponse<R::Response>> {
        let nodes = self.view.addresses.keys().filter(|node| **node != self.me);
        join_all(nodes.map(|node| self.call(node, request()))).await
    }
}
