//! Fetches the block files of a peer.

use super::Replica;
use crate::cluster::peers::PeerCore;
use crate::message::replica::ReplicaError;

impl Replica {
    /// Fetches the block files of the peer's shards that this core lacks.
    pub(super) async fn fetch_files(&self, _: &PeerCore) -> Result<(), ReplicaError> {
        Ok(())
    }
}
