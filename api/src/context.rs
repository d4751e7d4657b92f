//! What every handler needs of its core and its node.

use crate::error::reject;
use m3_coordinator::Coordinator;
use m3_http::api::ApiError;
use m3_http::reply::json::Object;
use m3_io::mesh::Port;
use m3_io::{CoreId, ReplyTo, Semaphore};
use m3_state::message::NodeMessage;
use m3_state::shared::Shared;
use m3_status::problems::Problems;
use m3_telemetry::CoreStats;
use std::rc::Rc;
use std::sync::Arc;

pub(crate) struct Context {
    pub coordinator: Rc<Coordinator>,
    /// Sends node-level messages to the other cores.
    pub port: Rc<Port<NodeMessage>>,
    pub shared: Arc<Shared>,
    pub problems: Rc<Problems>,
    /// The permit to parse on the thread pool.
    pub offloads: Semaphore,
}

impl Context {
    /// Sends a request to core 0, which owns the KV store.
    pub(crate) async fn call_first_core<T: Send>(
        &self,
        message: impl FnOnce(ReplyTo<T>) -> NodeMessage,
    ) -> Result<T, ApiError> {
        self.port.call(CoreId::FIRST, message).await.map_err(|gone| reject(gone.into()))
    }

    /// The counters of all cores.
    pub(crate) async fn core_stats(&self) -> Result<Vec<CoreStats>, ApiError> {
        let all = self.port.call_all(NodeMessage::Stats).await;
        let all = all.map_err(|gone| reject(gone.into()))?;
        Ok(all.into_iter().map(|stats| *stats).collect())
    }

    /// In a cluster, adds the field `node` to an object that describes only this node.
    pub(crate) fn name_node(&self, object: &mut Object<'_>) {
        let config = &self.shared.settings.config;
        if config.discovery.is_cluster() {
            object.text("node", &config.host.id);
        }
    }
}
