//! The record in a data directory of the cluster and the node that it belongs to.
//!
//! A replica that starts with the wrong directory would serve reads of samples that it does not
//! have. So the directory stores the cluster's id and the node's name, and no other node may use
//! it.

use super::ControlError;
use m3_cluster::Error;
use m3_cluster::kv::{ClusterId, Kv, Versioned};
use serde_json::{Value, json};

/// The key of the document in the node's own store.
const KEY: &str = "_m3ring/member";
const AGGREGATOR: &str = "aggregator";

/// The cluster and the node that a data directory belongs to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Membership {
    /// The cluster; `None` as long as the node has not reached its etcd.
    pub(super) cluster: Option<ClusterId>,
    /// The node's name in the placement.
    pub(super) node: String,
    /// Whether the node has served shards with this directory.
    pub(super) has_served: bool,
    /// Whether a bootstrap could not restore all that the node had lost, and the operator has not
    /// accepted that.
    pub(super) has_unrecovered_loss: bool,
    /// Whether the directory has the inputs of an aggregator, rather than stored series.
    pub(super) is_aggregator: bool,
}

impl Membership {
    /// Reads the node's own store; `None` if the node has always been standalone.
    pub(super) async fn load(kv: &dyn Kv) -> Result<Option<Self>, Error> {
        let Some(stored) = kv.get(KEY).await? else { return Ok(None) };
        match Self::parse(&stored) {
            Some(found) => Ok(Some(found)),
            None => Err(Error::BadDocument {
                key: KEY.to_owned(),
                reason: "it does not say which node of which cluster this is".to_owned(),
            }),
        }
    }

    fn parse(stored: &Versioned) -> Option<Self> {
        let document: Value = serde_json::from_slice(&stored.value).ok()?;
        let cluster = match &document["cluster"] {
            Value::Null => None,
            id => Some(id.as_str()?.parse().ok()?),
        };
        Some(Self {
            cluster,
            node: document["node"].as_str()?.to_owned(),
            has_served: document["hasServed"].as_bool()?,
            has_unrecovered_loss: document["hasUnrecoveredLoss"] == true,
            is_aggregator: document["role"] == AGGREGATOR,
        })
    }

    pub(super) async fn save(&self, kv: &dyn Kv) -> Result<(), Error> {
        let mut document = json!({
            "cluster": self.cluster.map(|id| id.to_string()),
            "node": self.node,
            "hasServed": self.has_served,
        });

        if self.is_aggregator {
            document["role"] = AGGREGATOR.into();
        }
        if self.has_unrecovered_loss {
            document["hasUnrecoveredLoss"] = true.into();
        }
        kv.set(KEY, document.to_string().into_bytes()).await.map(|_| ())
    }

    /// The membership of the node `host_id` in this directory, which `is_new` if no node has
    /// stored anything there.
    pub(super) async fn enter(
        kv: &dyn Kv,
        (host_id, is_aggregator): (&str, bool),
        is_new: bool,
    ) -> Result<Self, ControlError> {
        match Self::load(kv).await? {
            Some(found) if found.is_aggregator && !is_aggregator => {
                Err(ControlError::WasAggregator)
            }
            Some(found) if is_aggregator && !found.is_aggregator => {
                Err(ControlError::WasNoAggregator)
            }
            Some(found) if found.node == host_id => Ok(found),
            Some(found) => {
                Err(ControlError::OtherNode { found: found.node, own: host_id.to_owned() })
            }
            None if !is_new => Err(ControlError::WasStandalone),
            None => {
                let entered = Self { node: host_id.to_owned(), is_aggregator, ..Self::default() };
                entered.save(kv).await?;
                Ok(entered)
            }
        }
    }

    /// Rejects a standalone start on the directory of a cluster node, which has only some of the
    /// samples.
    pub(super) async fn check_standalone(kv: &dyn Kv) -> Result<(), ControlError> {
        match Self::load(kv).await? {
            None => Ok(()),
            Some(found) => Err(ControlError::WasInCluster { node: found.node }),
        }
    }
}
