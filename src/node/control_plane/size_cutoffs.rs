//! The cutoffs before which `retentionSize` has deleted samples, as kept in the node's local store
//! (`cluster/FORMAT.md`).
//!
//! Invariant: a cutoff only moves forward. Unless the disk is full, a cutoff is stored before any
//! file is removed. So a crash after only some cores have removed their files leaves no block
//! partly visible.

use super::{ControlError, ControlPlane};
use m3_cluster::{Error, Kv};
use m3_config::Config;
use m3_dbnode::catalog::Catalog;
use m3_dbnode::retention::{FileSystemSize, SteadyClock};
use m3_io::mesh::Port;
use m3_io::time;
use m3_metric::NamespaceId;
use m3_state::message::NodeMessage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const KEY: &str = "_m3ring/size-cutoffs";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(in crate::node) struct SizeCutoffs {
    /// The size settings that are in force, as text. Different settings may need the operator's
    /// confirmation before they delete anything.
    pub settings: Option<String>,
    /// For each namespace number, the time before which its samples are deleted.
    pub cutoffs_ns: BTreeMap<u32, i64>,
    pub clock: Option<SteadyClock>,
    /// The file system size from which the limit is computed; `None` unless the limit is a
    /// percentage.
    pub file_system: Option<FileSystemSize>,
}

impl SizeCutoffs {
    /// The configured `retentionSize` and `retentionSizeKeep` as text; `None` without a limit.
    pub(in crate::node) fn settings_of(config: &Config) -> Option<String> {
        Some(format!("{} {}s", config.retention_size?, config.retention_size_keep.as_secs()))
    }

    /// Puts the configured limit into force on a new node, which has no samples yet. Otherwise an
    /// import could exceed the limit before the first check, and the limit would then wait for the
    /// operator's confirmation.
    pub(super) async fn store_first_limit(kv: &dyn Kv, config: &Config) -> Result<(), Error> {
        if let settings @ Some(_) = Self::settings_of(config) {
            let clock = Some(SteadyClock::new(time::wall_ns()));
            kv.set(KEY, Self { settings, clock, ..Self::default() }.encode()).await?;
        }
        Ok(())
    }

    fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("numbers are JSON")
    }

    pub(super) async fn load(kv: &dyn Kv) -> Result<Self, Error> {
        let stored = kv.get(KEY).await?;
        Ok(stored.and_then(|found| serde_json::from_slice(&found.value).ok()).unwrap_or_default())
    }

    pub(super) fn apply(&self, catalog: &mut Catalog) {
        for (number, cutoff_ns) in &self.cutoffs_ns {
            if let Some(extent) = catalog.extents.get(&NamespaceId(*number)) {
                extent.advance_cutoff(*cutoff_ns);
                catalog.freed_until.note_namespace(*number, *cutoff_ns);
            }
        }
    }
}

impl ControlPlane {
    pub(in crate::node) fn size_cutoffs(&self) -> SizeCutoffs {
        self.size_cutoffs.borrow().clone()
    }

    /// Replaces the state of `retentionSize` in memory, without saving it. `state` may differ from
    /// the current state only in its clock reading and its file system size.
    pub(in crate::node) fn note_size_state(&self, state: SizeCutoffs) {
        let before = self.size_cutoffs.replace(state);
        debug_assert_eq!(before.cutoffs_ns, self.size_cutoffs.borrow().cutoffs_ns);
    }

    /// Saves the state of `retentionSize` to the KV. A failure is harmless: the next run then
    /// starts with an older clock reading, and keeps more samples for a while.
    pub(in crate::node) async fn save_size_state(&self) {
        let document = self.size_cutoffs.borrow().encode();
        if let Err(error) = self.kv.set(KEY, document).await {
            tracing::debug!(%error, "the clock of retentionSize is not stored");
        }
    }

    /// Stores `cutoffs`, for each namespace the time before which `retentionSize` deletes its
    /// samples. Then sends them to all cores, and removes the files before those times.
    pub(in crate::node) async fn set_size_cutoffs(
        &self,
        port: &Port<NodeMessage>,
        cutoffs: SizeCutoffs,
    ) -> Result<(), ControlError> {
        let _turn = self.turn.acquire(1).await;
        debug_assert!(
            self.size_cutoffs.borrow().cutoffs_ns.iter().all(|(number, before_ns)| {
                cutoffs.cutoffs_ns.get(number).is_some_and(|cutoff_ns| cutoff_ns >= before_ns)
            }),
            "a cutoff only moves forward"
        );
        // This fails only while the node stops.
        let expire = async || drop(port.call_all(NodeMessage::Expire).await);

        let document = cutoffs.encode();
        if self.kv.set(KEY, document.clone()).await.is_err() {
            // The disk may be too full to write the store, so remove the files first and try again.
            cutoffs.apply(&mut self.catalog());
            expire().await;
            self.kv.set(KEY, document).await?;
        }

        self.size_cutoffs.replace(cutoffs);
        self.is_behind.set(true);
        let followed = self.follow(port).await;
        expire().await;
        followed
    }
}
