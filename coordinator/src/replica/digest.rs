//! The server side of a digest read (decision 0034, and `cluster::read::checks` for the client).

use super::Replica;
use crate::message::Message;
use crate::message::replica::ReplicaMessage;
use crate::rpc::{JournalCursor, JournalDigest, ReadDigest, Recipient};
use m3_dbnode::replica::Period;
use m3_io::{CoreId, all_arrived, oneshot};

impl Replica {
    /// How far this core has caught up with the replica `node`: its position (cursor) in the
    /// journal of recent writes of each core of that node. `None` if a position is missing, or if
    /// `epoch` is not that of the current placement.
    pub(super) fn cursors(&self, node: &str, epoch: i64) -> Option<Vec<JournalCursor>> {
        let cluster = &self.cluster;
        cluster.check_epoch(epoch).ok()?;
        if !cluster.peers.are_of(&cluster.layout()?) {
            return None;
        }

        let reader = Recipient::new(&cluster.me, cluster.port.core());
        let peers = cluster.peers.all();
        let cursors = peers.iter().filter(|peer| *peer.core.node.id == *node).map(|peer| {
            Some(JournalCursor { part: peer.core.part, position: peer.position.get()?, reader })
        });
        cursors.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty())
    }

    /// Serves a digest read: lists the batches that this node has stored since the requester's
    /// positions in its journals of recent writes, so that the requester can tell whether it lacks
    /// samples. `None` makes the requester ask for the samples themselves. A node that must not be
    /// read returns `None` too, and then rejects that second request with the reason.
    pub(super) async fn read_digest(&self, request: ReadDigest) -> Option<JournalDigest> {
        let ReadDigest { owners, periods, cursors, settings, epoch, tenant, metrics } = request;
        let cluster = &self.cluster;
        // Check that the node is readable and intact before reading the journals of recent writes.
        // Samples that were restored before the checks passed are then listed in them.
        self.check_readable(owners, epoch, settings).ok()?;
        cluster.check_intact(&periods).await.ok()?;
        if self.node.has_unrecovered_loss() {
            // Make the requester fetch the samples, since only that response has the warning about
            // this node's lost data.
            return None;
        }
        let changes = self.reader.own_changes(tenant.as_deref(), &metrics);
        let mut replies = Vec::new();
        for cursor in cursors {
            let is_known =
                cursor.part.of == cluster.me.cores && cursor.part.number < cursor.part.of;
            let core = is_known.then_some(CoreId(cursor.part.number))?;
            let (reply, pending) = oneshot();
            if cluster.is_journal_end(core, cursor.position) {
                reply.send(Some(Vec::new()));
            } else {
                let since = ReplicaMessage::BatchesSince(cursor, periods.clone(), reply);
                cluster.port.send(core, Message::Replica(since)).await.ok()?;
            }
            replies.push(pending);
        }

        all_arrived(&replies).await;
        let mut batches = Vec::with_capacity(replies.len());
        for reply in replies {
            batches.push(reply.await.ok()??);
        }
        let within =
            |at: &Period| self.node.deleter.deletions(at.namespace, (at.first_ns, at.last_ns));
        Some(JournalDigest {
            batches,
            changes,
            deletions: periods.iter().flat_map(within).collect(),
        })
    }
}
