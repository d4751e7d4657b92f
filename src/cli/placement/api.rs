//! The requests of the placement commands.

use crate::cli::args::{Invocation, UsageError};
use crate::cli::client::{self, ClientError};
use m3_client::{Node, NodeRequest, NodeResponse};
use m3_cluster::Service;
use m3_cluster::placement::Placement;
use m3_metric::ErrorCode;
use m3_s3::RequestError;
use m3_status::status::Status;
use serde_json::Value;
use std::error::Error;

/// A request that changes the placement.
pub(super) struct Change {
    /// The path below [`Api::path`].
    pub(super) route: &'static str,
    pub(super) body: Value,
    pub(super) is_dry_run: bool,
}

/// The API of one node, for the placement of one service.
pub(super) struct Api {
    pub(super) node: Node,
    /// The zone in the configuration.
    pub(super) zone: String,
    service: Service,
}

impl Api {
    pub(super) fn new(invocation: &Invocation) -> Result<Self, Box<dyn Error>> {
        let given = invocation.flag("service").unwrap_or(Service::M3db.name());
        let known =
            [Service::M3db, Service::M3aggregator].into_iter().find(|one| one.name() == given);
        let service = known.ok_or_else(|| UsageError::BadValue {
            what: "--service".to_owned(),
            given: given.to_owned(),
            expected: "m3db or m3aggregator",
        })?;
        let config = invocation.config()?;
        Ok(Self { node: client::node(&config)?, zone: config.discovery.zone, service })
    }

    pub(super) fn is_tier(&self) -> bool {
        self.service == Service::M3aggregator
    }

    /// What a command that a message suggests needs to reach the same placement.
    pub(super) fn flag(&self) -> &'static str {
        if self.is_tier() { " --service m3aggregator" } else { "" }
    }

    pub(super) fn path(&self) -> String {
        format!("/api/v1/services/{}/placement", self.service.name())
    }

    pub(super) fn status(&self) -> Result<Status, ClientError> {
        client::cluster_status(&self.node)
    }

    pub(super) fn placement(&self) -> Result<Placement, ClientError> {
        read_placement(&self.send("GET", "", "", false)?)
    }

    /// Returns the placement after the change.
    pub(super) fn change(&self, change: &Change) -> Result<Placement, ClientError> {
        let body = change.body.to_string();
        read_placement(&self.send("POST", change.route, &body, change.is_dry_run)?)
    }

    /// Sends a request to `route` below [`Self::path`], and returns the document in the response.
    pub(super) fn send(
        &self,
        method: &'static str,
        route: &str,
        body: &str,
        is_dry_run: bool,
    ) -> Result<Value, ClientError> {
        let mut response = self.exchange(method, route, body, is_dry_run)?;
        // Another server, or a wrong path in the URL, gives 404 too.
        let is_absent = response.error_code() == Some(ErrorCode::NoPlacement);
        if self.is_tier() && response.status == 404 && is_absent {
            return Err(ClientError::NoTier);
        }

        if response.status >= 400 {
            // The node's errors name the parameter of the API.
            response.text = response.text.replace("?force=true", "--force");
        }
        parse(&self.node.accept(wanted_by(method), response)?)
    }

    /// Like [`Self::send`], and returns the response whatever its status.
    pub(super) fn exchange(
        &self,
        method: &'static str,
        route: &str,
        body: &str,
        is_dry_run: bool,
    ) -> Result<NodeResponse, RequestError> {
        let route = &format!("{}{route}", self.path());
        let headers: &[_] = if is_dry_run { &[("Dry-Run", "true")] } else { &[] };
        let request = NodeRequest::admin(method, route, body, wanted_by(method));
        self.node.exchange(NodeRequest { headers, ..request })
    }
}

/// Describes a request in errors.
fn wanted_by(method: &str) -> &'static str {
    if method == "GET" { "get the placement" } else { "change the placement" }
}

fn malformed(reason: &impl ToString) -> ClientError {
    ClientError::Malformed { what: "a placement", reason: reason.to_string() }
}

fn parse(response: &str) -> Result<Value, ClientError> {
    serde_json::from_str(response).map_err(|error| malformed(&error))
}

pub(super) fn read_placement(response: &Value) -> Result<Placement, ClientError> {
    Placement::from_json(&response["placement"]).map_err(|error| malformed(&error))
}
