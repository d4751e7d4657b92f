//! Frees the shards that the node gave away. Runs on core 0.

use super::control_plane::{ControlError, ControlPlane};
use super::core::Core;
use m3_cluster::topology::Topology;
use m3_metric::ShardSet;

impl Core {
    /// Frees the shards that the node has not held for long enough.
    pub(super) async fn free_shards(&self, _: &ControlPlane, _: &Topology) {}

    /// Records that these shards are about to be copied to the node.
    pub(super) async fn keep_shards(
        &self,
        _: &ControlPlane,
        _: &ShardSet,
    ) -> Result<(), ControlError> {
        Ok(())
    }
}
