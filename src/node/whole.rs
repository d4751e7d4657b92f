//! The mark by which the data directory of a replica says that it has all it ever acknowledged
//! (`shard/FORMAT.md`, "Notes of a replica").
//!
//! It lies among the logs and is not part of snapshots. So it is missing in a directory that is new
//! or restored from a backup, or whose logs were removed. A start that finds damage removes it.
//!
//! Always holds: the mark is gone from the disk before the signs of a loss are.

use crate::config::Config;
use m3_io::file;
use m3_shard::commitlog::Ack;
use serde_json::{Value, json};
use std::io::ErrorKind;
use std::path::PathBuf;

const NAME: &str = "whole.json";
const BYTES_MAX: u64 = 4096;

/// The mark of one data directory.
pub(super) struct WholeMark {
    log_dir: PathBuf,
    /// Whether this run acknowledges only what is synced.
    is_durable: bool,
}

impl WholeMark {
    /// `None` for a node that is alone: nobody could give it anything back.
    pub(super) fn of(config: &Config) -> Option<Self> {
        let log_dir = config.data_dir.join("commitlog");
        let is_durable = config.ack != Ack::Buffered;
        config.discovery.is_cluster().then_some(Self { log_dir, is_durable })
    }

    async fn read(&self) -> Option<Value> {
        serde_json::from_slice(&file::read_file(self.log_dir.join(NAME), BYTES_MAX).await.ok()?)
            .ok()
    }

    pub(super) async fn is_set(&self) -> bool {
        self.read().await.is_some()
    }

    /// Takes the mark over from the run before, unless that acknowledged what it had not synced, or
    /// its logs are gone. The newest log that is there has `last_epoch`.
    pub(super) async fn take_over(&self, last_epoch: u32) -> Result<(), String> {
        let holds = |mark: Value| {
            mark["durable"] == true && mark["epoch"].as_u64() <= Some(last_epoch.into())
        };
        match self.read().await.is_some_and(holds) {
            true if self.is_durable => Ok(()),
            true => self.set(last_epoch).await,
            false => self.remove().await,
        }
    }

    /// Sets the mark. It holds as long as there is a log of `epoch` or a later one.
    pub(super) async fn set(&self, epoch: u32) -> Result<(), String> {
        let mark = json!({ "version": 1, "durable": self.is_durable, "epoch": epoch });
        file::create_dir_all(&self.log_dir).await.map_err(|error| error.to_string())?;
        let replaced = file::replace_file(self.log_dir.join(NAME), mark.to_string().into_bytes());
        replaced.await.map_err(|error| error.to_string())
    }

    pub(super) async fn remove(&self) -> Result<(), String> {
        let unless_gone = |done: std::io::Result<()>| match done {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(format!("cannot note that the node has lost samples: {error}"))
            }
            _ => Ok(()),
        };
        unless_gone(file::remove(self.log_dir.join(NAME)).await)?;
        unless_gone(file::sync_dir(&self.log_dir).await)
    }
}
