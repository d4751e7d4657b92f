//! The marker file by which the data directory of a replica says that it has every write that it
//! ever acknowledged (`shard/FORMAT.md`).
//!
//! It is stored among the commit logs and is not part of snapshots. So it is missing in a directory
//! that is new or restored from a backup, or whose logs were removed. A start that finds corruption
//! removes it.
//!
//! Invariant: the marker is gone from the disk before the signs of a loss are.

use m3_config::Config;
use m3_io::file;
use m3_shard::commitlog::Ack;
use serde_json::{Value, json};
use std::io::{self, ErrorKind};
use std::path::PathBuf;

const NAME: &str = "whole.json";
const BYTES_MAX: u64 = 4096;
/// The field of a marker that counts as not set, because its run had `commitlog.ack: buffered`.
const LACKS_BUFFERED: &str = "lacksBuffered";

#[derive(Debug, thiserror::Error)]
pub(super) enum MarkerError {
    #[error(transparent)]
    CreateDir(#[from] io::Error),
    #[error(transparent)]
    Write(#[from] file::ReplaceError),
    #[error("cannot record that the node has lost samples: {0}")]
    Remove(io::Error),
}

/// The marker of one data directory.
pub(super) struct CompleteMarker {
    log_dir: PathBuf,
    /// Whether this run acknowledges only what is synced.
    is_durable: bool,
}

impl CompleteMarker {
    /// `None` for a standalone node, which has no peer to bootstrap from.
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
        self.read().await.is_some_and(|mark| mark[LACKS_BUFFERED] != true)
    }

    /// Whether the directory lacks at most what a run acknowledged before it had synced it.
    pub(super) async fn lacks_only_buffered(&self) -> bool {
        self.read().await.is_some_and(|mark| mark[LACKS_BUFFERED] == true)
    }

    /// Keeps the marker of the previous run, unless that acknowledged writes before it synced them,
    /// or its commit logs are gone. The newest remaining log has `last_epoch`.
    pub(super) async fn take_over(&self, last_epoch: u32) -> Result<(), MarkerError> {
        let has_logs = |mark: &Value| mark["epoch"].as_u64() <= Some(last_epoch.into());
        match self.read().await.filter(has_logs) {
            None => self.remove().await,
            Some(mut mark) if mark["durable"] == false => {
                mark[LACKS_BUFFERED] = true.into();
                self.write(&mark).await
            }
            Some(mark) if mark["durable"] != true => self.remove().await,
            Some(_) if self.is_durable => Ok(()),
            Some(_) => self.set(last_epoch).await,
        }
    }

    /// Writes the marker. It is valid as long as there is a commit log of `epoch` or a later one.
    pub(super) async fn set(&self, epoch: u32) -> Result<(), MarkerError> {
        self.write(&json!({ "version": 1, "durable": self.is_durable, "epoch": epoch })).await
    }

    async fn write(&self, mark: &Value) -> Result<(), MarkerError> {
        file::create_dir_all(&self.log_dir).await?;
        let replaced = file::replace_file(self.log_dir.join(NAME), mark.to_string().into_bytes());
        Ok(replaced.await?)
    }

    pub(super) async fn remove(&self) -> Result<(), MarkerError> {
        let unless_gone = |done: io::Result<()>| match done {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(MarkerError::Remove(error)),
            _ => Ok(()),
        };
        unless_gone(file::remove(self.log_dir.join(NAME)).await)?;
        unless_gone(file::sync_dir(&self.log_dir).await)
    }
}
