//! What all tasks of one core have in common. Each subject keeps its own state beside this.

use m3_api::{Lifecycle, Membership};
use m3_coordinator::Coordinator;
use m3_coordinator::owner::Work;
use m3_dbnode::storage::DbNode;
use m3_io::background::Tasks;
use m3_io::mesh::Port;
use m3_io::{Gate, ReplyTo, spawn, time};
use m3_state::message::NodeMessage;
use m3_state::shared::Shared;
use m3_status::problems::Problems;
use std::rc::Rc;
use std::sync::Arc;

pub(super) struct Core {
    pub port: Rc<Port<NodeMessage>>,
    pub node: Rc<DbNode>,
    pub coordinator: Rc<Coordinator>,
    pub shared: Arc<Shared>,
    pub membership: Rc<Membership>,
    pub lifecycle: Rc<Lifecycle>,
    pub problems: Rc<Problems>,
    pub tasks: Tasks,
    /// Closed when the servers are to stop.
    pub stop: Gate,
    /// Entered by each server; drained when all servers have stopped.
    pub served: Gate,
}

impl Core {
    /// Whether this node does `work` for its cluster. A standalone node does all work.
    pub(super) fn owns(&self, work: Work<'_>) -> bool {
        let is_standalone = !self.shared.settings.config.discovery.is_cluster();
        self.coordinator.cluster().map_or(is_standalone, |cluster| work.is_owned_in(cluster))
    }

    /// Whether the node has a part in computing windows.
    pub(super) fn has_windows(&self) -> bool {
        let is_standalone = !self.shared.settings.config.discovery.is_cluster();
        self.coordinator.cluster().map_or(is_standalone, |cluster| cluster.has_windows())
    }

    /// The time by which samples are freed: neither this node's clock nor the others' alone.
    pub(super) fn earliest_clock_ns(&self) -> i64 {
        self.node.cluster_time().earliest_ns().min(time::wall_ns())
    }
}

/// Responds to a message in a task of its own, since a core's message loop must not wait.
pub(super) fn respond<S: 'static, T: Send + 'static>(
    back: ReplyTo<T>,
    state: &Rc<S>,
    work: impl AsyncFnOnce(Rc<S>) -> T + 'static,
) {
    let work = work(Rc::clone(state));
    spawn(async move { back.send(work.await) });
}
