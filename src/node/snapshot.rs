//! Core 0 coordinates snapshots: one at a time, while no admin request changes anything.
//!
//! All cores suspend the removal of files, from before the first core's snapshot point until the
//! last core's files are linked (`dbnode/src/storage/snapshot.rs`). The KV is copied before these
//! points, and namespaces do not change until they have passed. So the commit log has no namespace
//! that the KV lacks.

use super::control_plane::ControlPlane;
use super::core::Core;
use m3_backup::origin::{DirectoryId, ID_FILE, ID_FILE_BYTES_MAX};
use m3_dbnode::error::SnapshotError;
use m3_dbnode::snapshots::{self, FORMAT, Manifest, PendingSnapshot, SNAPSHOTS_MAX, SnapshotUsage};
use m3_dbnode::storage::SnapshotJob;
use m3_io::background::Schedule;
use m3_io::{Backoff, PendingReply, ReplyTo, Semaphore, file, oneshot, spawn, time};
use m3_state::message::{NodeMessage, SnapshotFailure};
use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// How often core 0 measures the snapshots' disk usage, which grows as the node removes its files.
const MEASURED: Schedule = Schedule::every(Duration::from_secs(60))
    .with_retries(Backoff::new(Duration::from_secs(1), Duration::from_secs(60)));

/// Core 0's ends of the channels to one core that takes part in a snapshot.
struct CoreChannels {
    held: PendingReply<Result<(), SnapshotError>>,
    go: ReplyTo<()>,
    linked: PendingReply<Result<i64, SnapshotError>>,
    /// Dropping this ends the core's part.
    end: ReplyTo<()>,
}

/// The snapshots of the data directory.
pub(super) struct Snapshots {
    pub core: Rc<Core>,
    pub control_plane: Rc<ControlPlane>,
    /// Serializes their creation and removal.
    pub turn: Semaphore,
    pub usage: Cell<SnapshotUsage>,
}

impl Snapshots {
    /// Creates a snapshot and returns its name.
    pub(super) async fn create_snapshot(
        self: &Rc<Self>,
        skips_head: bool,
    ) -> Result<String, SnapshotFailure> {
        let _one = self.turn.acquire(1).await;
        self.update_id(true).await;
        let created = self.snapshot(skips_head).await;
        match &created {
            Ok(name) => tracing::info!(name, "snapshot created"),
            Err(error) => tracing::warn!(%error, "cannot create a snapshot"),
        }

        self.measure_soon();
        created
    }

    /// Records this node and a new generation in the id of its data directory. If there is no id,
    /// `creates_id` creates one: the command that backs up a snapshot may be unable to write there.
    /// Returns the id, unless it is not stored.
    pub(super) async fn claim_directory(&self, creates_id: bool) -> Option<String> {
        let _no_snapshot = self.turn.acquire(1).await;
        self.update_id(creates_id).await
    }

    async fn update_id(&self, creates_id: bool) -> Option<String> {
        let path = self.data_dir().join(ID_FILE);
        let claim = async {
            let found = match file::read_file(&path, ID_FILE_BYTES_MAX).await {
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                read => DirectoryId::decode(&read?),
            };
            let id = match found {
                Some(id) => id,
                None if creates_id => DirectoryId::new(None)?,
                None => return Ok(None),
            };
            let id = id.claimed(&self.core.shared.settings.config.host.id, self.data_dir())?;
            file::create_dir_all(path.parent().unwrap_or(&path)).await?;

            let written = file::replace_file(&path, id.encode()).await;
            written.map(|_| Some(id.id)).map_err(|error| io::Error::other(error.to_string()))
        };

        claim.await.unwrap_or_else(|error| {
            tracing::warn!(%error, "the id of the data directory is not updated");
            None
        })
    }

    /// Removes a snapshot and returns whether there was one of that name.
    pub(super) async fn remove_snapshot(
        self: &Rc<Self>,
        name: &str,
    ) -> Result<bool, SnapshotFailure> {
        let _one = self.turn.acquire(1).await;
        let removed = snapshots::remove(self.data_dir(), name).await;
        if let Ok(true) = removed {
            tracing::info!(name, "a snapshot is removed");
        }

        self.measure_soon();
        Ok(removed?)
    }

    /// Measures the disk usage of snapshots while the node runs.
    pub(super) fn start(self: &Rc<Self>) {
        self.measure_soon();
        self.core.tasks.repeat("snapshot-usage", MEASURED, self, Self::measure);
    }

    fn measure_soon(self: &Rc<Self>) {
        let this = Rc::clone(self);
        // After a failure, the job measures again.
        spawn(async move { drop(this.measure().await) });
    }

    async fn measure(&self) -> io::Result<()> {
        let _one = self.turn.acquire(1).await;
        self.usage.set(snapshots::usage(self.data_dir()).await?);
        Ok(())
    }

    async fn snapshot(&self, skips_head: bool) -> Result<String, SnapshotFailure> {
        let begun_ns = time::wall_ns();
        let count = snapshots::names(self.data_dir()).await?.len();
        if count >= SNAPSHOTS_MAX {
            return Err(SnapshotFailure::TooMany);
        }

        let no_change = self.control_plane.hold_changes().await;
        let namespaces = self.core.node.catalog().storage().into_iter().map(|(id, _)| id).collect();
        let unfinished = PendingSnapshot::begin(self.data_dir(), begun_ns, namespaces).await?;
        let linked = self.link(&unfinished, !skips_head).await;
        drop(no_change);

        let created = async {
            let manifest = Manifest {
                format: FORMAT,
                name: String::new(),
                begun_ns,
                moment_ns: linked?,
                version: env!("CARGO_PKG_VERSION").to_owned(),
                cores: self.core.port.peers().len() as u16,
                skips_head,
            };
            Ok(unfinished.finish(manifest).await?)
        };

        let created = created.await;
        if created.is_err() {
            unfinished.abort().await;
        }
        created
    }

    /// Has all cores link their files, and returns the time of the last core's snapshot point.
    async fn link(
        &self,
        unfinished: &PendingSnapshot,
        has_log: bool,
    ) -> Result<i64, SnapshotFailure> {
        let stopping = |_| SnapshotFailure::Stopping;
        let mut parts = Vec::new();

        for core in self.core.port.peers() {
            let (held_to, held) = oneshot();
            let (go, may_go) = oneshot();
            let (linked_to, linked) = oneshot();
            let (end, is_over) = oneshot();

            let job = SnapshotJob {
                dir: unfinished.dir(),
                has_log,
                held: held_to,
                go: may_go,
                linked: linked_to,
                end: is_over,
            };
            let message = NodeMessage::JoinSnapshot(Box::new(job));
            self.core.port.send(core, message).await.map_err(stopping)?;
            parts.push(CoreChannels { held, go, linked, end });
        }

        let mut linking = Vec::new();
        for CoreChannels { held, go, linked, end } in parts {
            held.await.map_err(stopping)??;
            linking.push((go, linked, end));
        }

        unfinished.add_kv().await?;
        let mut ends = Vec::new();
        let mut all_linked = Vec::new();
        for (go, linked, end) in linking {
            go.send(());
            all_linked.push(linked);
            ends.push(end);
        }

        let mut moment_ns = i64::MIN;
        for linked in all_linked {
            moment_ns = moment_ns.max(linked.await.map_err(stopping)??);
        }

        unfinished.add_documents().await?;
        drop(ends);
        Ok(moment_ns)
    }

    fn data_dir(&self) -> &Path {
        self.core.node.data_dir()
    }
}
