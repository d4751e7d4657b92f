//! The requests of the placement commands.

use crate::cli::client::{self, ClientError};
use crate::cluster::status::Status;
use crate::config::Config;
use m3_backup::node::{Node, NodeRequest};
use m3_cluster::placement::Placement;
use serde_json::Value;

pub(super) const PLACEMENT: &str = "/api/v1/services/m3db/placement";

/// A request that changes the placement.
pub(super) struct Change {
    /// The path below [`PLACEMENT`].
    pub(super) route: &'static str,
    pub(super) body: Value,
    pub(super) is_dry_run: bool,
}

/// The API of one node.
pub(super) struct Api {
    pub(super) node: Node,
    /// The zone in the configuration.
    pub(super) zone: String,
}

impl Api {
    pub(super) fn new(config: &Config) -> Result<Self, ClientError> {
        Ok(Self { node: client::node(config)?, zone: config.discovery.zone.clone() })
    }

    pub(super) fn status(&self) -> Result<Status, ClientError> {
        client::cluster_status(&self.node)
    }

    pub(super) fn placement(&self) -> Result<Placement, ClientError> {
        read_placement(&self.node.read(PLACEMENT, "get the placement")?)
    }

    /// Returns the placement after the change.
    pub(super) fn change(&self, change: &Change) -> Result<Placement, ClientError> {
        let (route, body) = (&format!("{PLACEMENT}{}", change.route), &change.body.to_string());
        let (wanted, is_dry_run) = ("change the placement", change.is_dry_run);
        let request = NodeRequest { method: "POST", route, body, is_dry_run, wanted };
        read_placement(&self.node.accept(wanted, self.node.exchange(request)?)?)
    }
}

fn read_placement(response: &str) -> Result<Placement, ClientError> {
    let malformed = |reason| ClientError::Malformed { what: "a placement", reason };
    let document: Value = serde_json::from_str(response).map_err(|e| malformed(e.to_string()))?;
    Placement::from_json(&document["placement"]).map_err(|error| malformed(error.to_string()))
}
