//! Scheduled backups: one at a time, on a helper thread. The time of the last backup is read from
//! the destination, so a restart does not change the schedule.
//!
//! Invariant: no failure of a backup stops the node.

use super::core::Core;
use super::snapshot::Snapshots;
use crate::backup;
use m3_backup::BackupReport;
use m3_config::Config;
use m3_io::{Either, helper, race, time};
use m3_state::message::SnapshotFailure;
use m3_telemetry::BackupStats;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The delay before a failed backup is retried, unless the next one is due sooner.
const RETRY_AFTER: Duration = Duration::from_secs(600);

#[derive(Debug, thiserror::Error)]
enum ScheduledBackupError {
    #[error("its thread has panicked")]
    Panicked,
    #[error(transparent)]
    Thread(#[from] std::io::Error),
    #[error(transparent)]
    Snapshot(#[from] SnapshotFailure),
    #[error(transparent)]
    Store(#[from] backup::SnapshotBackupError),
}

/// Runs `work` on a helper thread.
async fn on_helper_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ScheduledBackupError> {
    let reply = helper::run("backup", work)?;
    reply.await.map_err(|_| ScheduledBackupError::Panicked)
}

fn env(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// The schedule of backups.
pub(super) struct Backups {
    pub core: Rc<Core>,
    pub snapshots: Rc<Snapshots>,
    pub stats: Cell<BackupStats>,
}

impl Backups {
    /// Runs scheduled backups while the node runs, if a destination is configured.
    pub(super) async fn run_backups(&self) {
        let config = Arc::new(self.core.shared.settings.config.clone());
        self.snapshots.claim_directory(false).await;
        if config.backup.to.is_empty() {
            return;
        }

        let every = config.backup.every;
        let of_last = Arc::clone(&config);
        let found =
            on_helper_thread(move || (backup::last(&of_last, &env), backup::abandoned(&of_last)));
        let (last_ns, abandoned) = found.await.unwrap_or_default();
        for name in abandoned {
            self.remove_for_backup(name).await;
        }

        let mut stats = BackupStats { last_ns: last_ns.unwrap_or(0), ..self.stats.get() };
        self.stats.set(stats);

        let mut wait = until_due(stats.last_ns, every);
        loop {
            if let Either::Left(()) = race(self.core.stop.closed(), time::sleep(wait)).await {
                return;
            }

            let begun = time::now();
            match self.back_up(&config).await {
                Ok((taken_ns, taken)) => {
                    for warning in backup::warnings(&taken) {
                        tracing::warn!("{warning}");
                    }

                    // A retry would not help, so the schedule goes on.
                    stats.failures += u64::from(!taken.is_intact());

                    let BackupReport { name, files, new_bytes, .. } = taken;
                    let to = &config.backup.to;
                    let took = time::now().since(begun);
                    tracing::info!(name, to, files, new_bytes, ?took, "a backup is made");
                    stats.last_ns = taken_ns;
                    stats.bytes += new_bytes;
                    wait = until_due(taken_ns, every);
                }
                Err(error) => {
                    let to = &config.backup.to;
                    let error = error.to_string();
                    tracing::warn!(to, error, "the backup failed and will be retried");
                    stats.failures += 1;
                    wait = RETRY_AFTER.min(every);
                }
            }

            stats.took += time::now().since(begun);
            self.stats.set(stats);
        }
    }

    /// Runs one backup. Returns its time and its report.
    async fn back_up(
        &self,
        config: &Arc<Config>,
    ) -> Result<(i64, BackupReport), ScheduledBackupError> {
        let taken_ns = time::wall_ns();
        let name = self.snapshots.create_snapshot(false).await?;

        let of_thread = Arc::clone(config);
        let snapshot = name.clone();
        let stored =
            on_helper_thread(move || backup::store_scheduled(&of_thread, &snapshot, &env)).await;
        self.remove_for_backup(name).await;
        Ok((taken_ns, stored??))
    }

    async fn remove_for_backup(&self, name: String) {
        if let Err(error) = self.snapshots.remove_snapshot(&name).await {
            tracing::warn!(%error, name, "the snapshot of a backup stays");
        }
    }
}

/// How long it is until the next backup, after one at `last_ns`.
fn until_due(last_ns: i64, every: Duration) -> Duration {
    let ago_ns = u64::try_from(time::wall_ns().saturating_sub(last_ns)).unwrap_or(0);
    every.saturating_sub(Duration::from_nanos(ago_ns))
}
