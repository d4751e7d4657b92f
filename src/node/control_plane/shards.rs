//! Stores the node's record of what it has of each shard (`shard/FORMAT.md`).

use super::{ControlError, ControlPlane};
use m3_cluster::Kv;

/// The key of the record in the node's own store.
const KEY: &str = "_m3ring/shards";

impl ControlPlane {
    pub(in crate::node) async fn shard_record(&self) -> Result<Option<Vec<u8>>, ControlError> {
        Ok(self.kv.get(KEY).await?.map(|stored| stored.value.to_vec()))
    }

    pub(in crate::node) async fn save_shard_record(
        &self,
        document: Vec<u8>,
    ) -> Result<(), ControlError> {
        self.kv.set(KEY, document).await?;
        Ok(())
    }

    /// The node's total uptime, by which grace periods are measured.
    pub(in crate::node) fn uptime_ms(&self) -> u64 {
        self.grace_periods.borrow().uptime_ms()
    }
}
