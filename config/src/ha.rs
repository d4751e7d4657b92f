//! The settings of HA pairs.

use super::ConfigError;
use std::time::Duration;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HaConfig {
    pub is_enabled: bool,
    /// Label names, separated by commas.
    pub cluster_labels: String,
    /// Label names, separated by commas.
    pub replica_labels: String,
    pub failover_timeout: Duration,
    /// The limit for each user with confining labels, and for all others together.
    pub pairs_max: usize,
}

impl Default for HaConfig {
    /// The labels of Mimir and Cortex, and those of the Prometheus operator.
    fn default() -> Self {
        Self {
            is_enabled: false,
            cluster_labels: "cluster,prometheus".to_owned(),
            replica_labels: "__replica__,prometheus_replica".to_owned(),
            failover_timeout: Duration::from_secs(30),
            pairs_max: 100,
        }
    }
}

impl HaConfig {
    /// Rejects labels by which no series would belong to a pair, or each replica to its own.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let [cluster, replica] = [&self.cluster_labels, &self.replica_labels]
            .map(|list| Self::names(list).collect::<Vec<_>>());
        let overlap = cluster.iter().any(|name| replica.contains(name));
        if cluster.is_empty() || replica.is_empty() || overlap {
            return Err(ConfigError::HaLabels);
        }
        Ok(())
    }

    /// The names in a list of labels.
    pub fn names(list: &str) -> impl Iterator<Item = &str> {
        list.split(',').map(str::trim).filter(|name| !name.is_empty())
    }
}
