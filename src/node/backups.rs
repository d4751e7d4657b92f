//! Scheduled backups: one at a time, on a helper thread. The time of the last backup is read from
//! the destination, so a restart does not change the schedule.
//!
//! Invariant: no failure of a backup stops the node.

use super::core::Core;
use super::snapshot::Snapshots;
use crate::backup;
use m3_backup::BackupReport;
use m3_config::Config;
use m3_io::{Either, external, helper, race, time};
use m3_state::message::SnapshotFailure;
use m3_telemetry::BackupStats;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The delay before a failed backup is retried, unless the next one is due sooner.
const RETRY_AFTER: Duration = Duration::from_secs(600);
/// How often a destination on a mount is checked during a backup.
const PROBE_EVERY: Duration = Duration::from_secs(10);
/// A backup is abandoned after this many failed checks of its destination in a row. The failover of
/// a file server takes less time than that.
const FAILED_PROBES_MAX: u32 = 12;

#[derive(Debug, thiserror::Error)]
enum ScheduledBackupError {
    #[error("its thread has panicked")]
    Panicked,
    #[error("the file system of the destination does not respond")]
    Hangs,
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

/// Runs `work`, which accesses the backup destination `to`, on a helper thread. If the
/// destination's mount hangs, this fails and abandons the thread, so that the caller can remove the
/// backup's snapshot before that fills the disk.
async fn on_destination<T: Send + 'static>(
    to: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ScheduledBackupError> {
    let Some(directory) = m3_backup::directory_of(to) else { return on_helper_thread(work).await };
    if !external::responds(directory).await {
        return Err(ScheduledBackupError::Hangs);
    }

    // Check the mount before and after the work. If the destination is unmounted, the backup would
    // go to the local disk below the mount point.
    let own = directory.to_owned();
    let while_mounted = move || {
        external::check_directory_mounted(&own)?;
        let done = work();
        external::check_directory_mounted(&own).map(|()| done)
    };

    let hangs = until_failing(async || external::responds(directory).await);
    match race(on_helper_thread(while_mounted), hangs).await {
        Either::Left(done) => Ok(done??),
        Either::Right(()) => Err(ScheduledBackupError::Hangs),
    }
}

/// Returns once `probe` has failed [`FAILED_PROBES_MAX`] times in a row.
async fn until_failing(probe: impl AsyncFn() -> bool) {
    let mut failures = 0;
    while failures < FAILED_PROBES_MAX {
        time::sleep(PROBE_EVERY).await;
        failures = if probe().await { 0 } else { failures + 1 };
    }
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
        let of_thread = Arc::clone(&config);
        let abandoned = on_helper_thread(move || backup::abandoned(&of_thread)).await;
        for name in abandoned.unwrap_or_default() {
            self.remove_for_backup(name).await;
        }

        let of_thread = Arc::clone(&config);
        let found = on_destination(&config.backup.to, move || backup::last(&of_thread, &env));
        let last_ns = found.await.unwrap_or_default();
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

                    // A backup that has found corrupt files or missing objects in object storage
                    // counts as a failure. It is not retried early, since a retry would find the
                    // same.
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

    /// Runs one backup. Returns the time at which it began, in nanoseconds since the epoch, and its
    /// report.
    async fn back_up(
        &self,
        config: &Arc<Config>,
    ) -> Result<(i64, BackupReport), ScheduledBackupError> {
        let taken_ns = time::wall_ns();
        let name = self.snapshots.create_snapshot(false).await?;

        let of_thread = Arc::clone(config);
        let snapshot = name.clone();
        let store = move || backup::store_scheduled(&of_thread, &snapshot, &env);
        let stored = on_destination(&config.backup.to, store).await;
        self.remove_for_backup(name).await;
        Ok((taken_ns, stored??))
    }

    async fn remove_for_backup(&self, name: String) {
        if let Err(error) = self.snapshots.remove_snapshot(&name).await {
            tracing::warn!(%error, name, "the snapshot of a backup stays");
        }
    }
}

/// The time left until the next backup, if the last one was at `last_ns`.
fn until_due(last_ns: i64, every: Duration) -> Duration {
    let ago_ns = u64::try_from(time::wall_ns().saturating_sub(last_ns)).unwrap_or(0);
    every.saturating_sub(Duration::from_nanos(ago_ns))
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;
    use m3_io::sim::World;
    use m3_io::spawn_join;

    #[test]
    fn a_backup_outlasts_a_failover_of_its_server_but_not_an_outage() {
        let world = World::new(1);
        world.enter(|| {
            let test = spawn_join(async {
                let begun = time::now();
                let seconds = || time::now().since(begun).as_secs();
                until_failing(async || (95..995).contains(&seconds())).await;
                assert_eq!(seconds(), 1110);
            });
            world.run(|| !test.is_finished());
        });
    }
}
