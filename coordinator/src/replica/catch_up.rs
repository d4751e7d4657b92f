//! Catch-up: a core reads the journal of a peer, and pulls the periods of the batches that it does
//! not have.
//!
//! Reading and pulling run concurrently. Otherwise both journals would forget batches during a long
//! pull, and everything would have to be compared once more.
//!
//! Invariant: a position moves to where the journal was read *before* the pull began, and only
//! after what was pulled is synced.

use super::pull::Blocks;
use super::{POLL_EVERY, Replica};
use crate::cluster::peers::{Backlog, Peer};
use crate::message::replica::ReplicaError;
use crate::rpc::{JournalEntry, JournalPage, ReadJournal, Recipient};
use m3_dbnode::replica::Period;
use m3_io::{Backoff, time};
use std::time::Duration;

/// How long a comparison of everything waits for a peer that is catching up itself. Until it has,
/// all its series differ, and would be transferred for nothing.
const PATIENCE: Duration = Duration::from_secs(60);
const PULL_RETRIES: Backoff = Backoff::new(POLL_EVERY, Duration::from_secs(8));

impl Replica {
    /// Adds the writes that this core missed to the backlog of a peer; never returns.
    pub(super) async fn follow(&self, peer: &Peer) {
        let reader = Recipient::new(&self.cluster.me, self.cluster.port.core());
        let activity = &self.cluster.shared.journal_activity;

        // When the last poll began, unless it failed or the peer's state is about to change.
        let mut polled_at = None;
        loop {
            let now = time::now();
            if polled_at.is_some_and(|polled_at| activity.is_idle(polled_at, now)) {
                peer.polled.notify_waiters();
            } else {
                let has_read = self.poll(peer, reader).await;
                polled_at = (has_read && !peer.is_catching_up.get()).then_some(now);
            }
            time::tick(POLL_EVERY).await;
        }
    }

    /// Reads the journal of a peer once. Returns whether that succeeded.
    async fn poll(&self, peer: &Peer, reader: Recipient) -> bool {
        let request = ReadJournal { position: peer.seen.get(), reader, lists_all: false };
        let Ok(page) = self.call(&peer.core, request).await else {
            peer.fall_behind();
            return false;
        };
        self.add_to_backlog(peer, page);
        true
    }

    fn add_to_backlog(&self, peer: &Peer, page: JournalPage) {
        let JournalPage { position, mut entries, is_catching_up } = page;
        if let Some(entries) = &mut entries {
            entries.retain(|entry| !self.cluster.journal.has(entry));
            let has_write = entries.iter().any(|entry| entry.batch.is_some());
            peer.has_missed_write.update(|before| before || has_write);
        }

        self.add_entries(&mut peer.backlog.borrow_mut(), entries);
        peer.seen.set(Some(position));
        peer.is_catching_up.set(is_catching_up);
        peer.polled.notify_waiters();
    }

    /// Adds the periods of journal entries to a backlog; everything if they are not known.
    pub(super) fn add_entries(&self, backlog: &mut Backlog, entries: Option<Vec<JournalEntry>>) {
        backlog.is_everything |= entries.is_none();
        let what = &self.node.catalog().downsampling;
        for period in entries.into_iter().flatten().map(|entry| entry.period) {
            backlog.add(period);
            // What rules have dropped of the batch is stored among the inputs.
            if let Some(namespace) = what.inputs.filter(|_| what.source == Some(period.namespace)) {
                backlog.add(Period { namespace, ..period });
            }
        }
    }

    async fn catch_up_on(&self, peer: &Peer, backlog: &Backlog) -> Result<(), ReplicaError> {
        // After a loss this runs before the bootstrap, and would pull whole blocks.
        if backlog.is_everything && !self.cluster.is_complete(&self.cluster.me.id) {
            self.fetch_files(std::slice::from_ref(&peer.core)).await?;
        }
        self.pull_backlog(&peer.core, backlog, Blocks::Visible).await
    }

    /// Pulls the backlog of a peer; never returns.
    pub(super) async fn catch_up(&self, peer: &Peer) {
        loop {
            peer.polled.notified().await;
            let is_new = peer.position.get().is_none();
            if is_new && peer.is_catching_up.get() && peer.behind() < PATIENCE {
                continue;
            }

            let backlog = peer.backlog.take();
            let seen = peer.seen.get();
            let begun = time::now();

            if !backlog.is_empty() {
                peer.fall_behind();
                let mut backoff = PULL_RETRIES;
                while let Err(error) = self.catch_up_on(peer, &backlog).await {
                    tracing::debug!(node = %peer.core.node.id, %error, "catch-up is postponed");
                    time::sleep(backoff.next_pause()).await;
                    peer.polled.notified().await;
                }
            }

            peer.position.set(seen);
            peer.has_missed_write.update(|before| before && !peer.backlog.borrow().is_empty());
            peer.behind_since.set((!backlog.is_empty()).then_some(begun));

            let peers = &self.cluster.peers;
            if peers.all().iter().all(|peer| peer.behind_since.get().is_none()) {
                self.cluster.note_caught_up();
            }
        }
    }
}
