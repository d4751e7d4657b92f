//! Bounded channels from every core to every core.
//!
//! Each core has one inbox, and every port can send to every inbox. Messages of one sender arrive
//! in order. A full inbox makes [`Port::send`] wait, which is how a busy core slows down its
//! senders. So a task that empties an inbox must never wait in `send`: two such tasks with full
//! inboxes would wait for each other forever. Let it spawn a task, or use [`Port::try_send`].

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::error::Gone;
use crate::time::{self, Monotonic};
use crate::{CoreId, ReplyTo, all_arrived, oneshot};

/// A core's access to all cores. Ports are created on one thread, then moved to their cores.
#[derive(Debug)]
pub struct Port<M> {
    core: CoreId,
    inbox: flume::Receiver<M>,
    /// Has a message when the inbox has reached its [`Peer::awaited`] length.
    filled: flume::Receiver<()>,
    /// Nobody waits for these messages, so they do not wake the core.
    deferred: flume::Receiver<M>,
    peers: Arc<[Peer<M>]>,
}

/// The sending side of one inbox.
#[derive(Debug)]
#[repr(align(64))] // Its core writes `awaited`, which must not slow the senders to other cores.
struct Peer<M> {
    inbox: flume::Sender<M>,
    /// The number of messages that the core waits for in [`Port::wait_for`]; otherwise 0.
    awaited: AtomicUsize,
    filled: flume::Sender<()>,
    deferred: flume::Sender<M>,
}

impl<M> Peer<M> {
    /// Wakes the receiving core if its inbox now has as many messages as it waits for in
    /// [`Port::wait_for`]. Called after every send. No wakeup is lost: either this call sees the
    /// new value of `awaited`, or the core sees the sent message when it checks its inbox.
    fn wake_if_filled(&self) {
        let awaited = self.awaited.load(Ordering::SeqCst);
        if awaited > 0 && self.inbox.len() >= awaited {
            let _ = self.filled.try_send(());
        }
    }
}

/// Why a message was not sent; contains the message.
#[derive(Debug, PartialEq, Eq)]
pub enum NotSent<M> {
    /// The inbox is full.
    Full(M),
    /// The core has stopped, or there is no such core.
    Gone(M),
}

/// Creates one port for each of `cores` cores. Every inbox holds at most `capacity` messages (at
/// least 1).
pub fn mesh<M: Send>(cores: usize, capacity: usize) -> Vec<Port<M>> {
    let channels = |_| {
        let (inbox, received) = flume::bounded(capacity.max(1));
        let (filled, is_filled) = flume::bounded(1);
        let (deferred, waiting) = flume::bounded(capacity.max(1));
        (
            Peer { inbox, awaited: AtomicUsize::new(0), filled, deferred },
            (received, is_filled, waiting),
        )
    };
    let (peers, receivers): (Vec<_>, Vec<_>) = (0..cores).map(channels).unzip();
    let peers: Arc<[_]> = peers.into();

    let ids = (0..=u16::MAX).map(CoreId);
    let port = |(core, (inbox, filled, deferred))| Port {
        core,
        inbox,
        filled,
        deferred,
        peers: Arc::clone(&peers),
    };
    ids.zip(receivers).map(port).collect()
}

impl<M> Port<M> {
    /// The core this port belongs to.
    pub fn core(&self) -> CoreId {
        self.core
    }

    /// All cores of the mesh, including this one.
    pub fn peers(&self) -> impl ExactSizeIterator<Item = CoreId> + use<M> {
        // `mesh` creates at most as many ports as a CoreId can number.
        (0..self.peers.len()).map(|i| CoreId(i as u16))
    }

    /// The number of messages waiting in this core's inbox.
    pub fn backlog(&self) -> usize {
        self.inbox.len()
    }

    /// Sends to a core, waiting while its inbox is full. If the future is dropped before it is
    /// done, nothing is sent.
    ///
    /// # Errors
    /// [`Gone`] if that core has stopped or does not exist.
    pub async fn send(&self, to: CoreId, message: M) -> Result<(), Gone> {
        let peer = self.peers.get(to.index()).ok_or(Gone)?;
        // Try without waiting first: the inbox usually has room, and then no future is needed.
        match peer.inbox.try_send(message) {
            Ok(()) => {}
            Err(flume::TrySendError::Disconnected(_)) => return Err(Gone),
            Err(flume::TrySendError::Full(message)) => {
                peer.inbox.send_async(message).await.map_err(|_| Gone)?;
            }
        }

        peer.wake_if_filled();
        Ok(())
    }

    /// Sends a request to a core and waits for the reply.
    ///
    /// # Errors
    /// [`Gone`] if that core has stopped, or stops before it replies.
    pub async fn call<T: Send>(
        &self,
        to: CoreId,
        message: impl FnOnce(ReplyTo<T>) -> M,
    ) -> Result<T, Gone> {
        let (reply_to, reply) = oneshot();
        self.send(to, message(reply_to)).await?;
        reply.await
    }

    /// Sends a request to all cores at once. Returns their replies in core order, after all have
    /// replied.
    ///
    /// # Errors
    /// [`Gone`] if a core has stopped, or stops before it replies. The others are still awaited.
    pub async fn call_all<T: Send>(
        &self,
        message: impl Fn(ReplyTo<T>) -> M,
    ) -> Result<Vec<T>, Gone> {
        let mut waiting = Vec::new();
        let mut results = Vec::new();
        let mut gone = Ok(());
        for core in self.peers() {
            let (reply_to, reply) = oneshot();
            match self.send(core, message(reply_to)).await {
                Ok(()) => waiting.push(reply),
                Err(error) => gone = Err(error),
            }
        }

        all_arrived(&waiting).await;
        for reply in waiting {
            match reply.await {
                Ok(value) => results.push(value),
                Err(error) => gone = Err(error),
            }
        }

        gone.map(|()| results)
    }

    /// Sends to a core if there is room in its inbox.
    pub fn try_send(&self, to: CoreId, message: M) -> Result<(), NotSent<M>> {
        let Some(peer) = self.peers.get(to.index()) else {
            return Err(NotSent::Gone(message));
        };
        peer.inbox.try_send(message).map_err(|e| match e {
            flume::TrySendError::Full(message) => NotSent::Full(message),
            flume::TrySendError::Disconnected(message) => NotSent::Gone(message),
        })?;
        peer.wake_if_filled();
        Ok(())
    }

    /// Leaves a message for a core's [`Self::take_deferred`], without waking the core.
    ///
    /// # Errors
    /// Returns the message if too many wait, or if the core has stopped or does not exist.
    pub fn defer(&self, to: CoreId, message: M) -> Result<(), M> {
        let Some(peer) = self.peers.get(to.index()) else { return Err(message) };
        peer.deferred.try_send(message).map_err(flume::TrySendError::into_inner)
    }

    /// The cores for which deferred messages wait.
    pub fn with_deferred(&self) -> impl Iterator<Item = CoreId> {
        self.peers().filter(|core| !self.peers[core.index()].deferred.is_empty())
    }

    pub fn take_deferred(&self) -> impl Iterator<Item = M> {
        self.deferred.drain()
    }

    /// Waits until the inbox has `count` messages or is full, or until `deadline`. The core is not
    /// woken for each message that arrives meanwhile.
    pub async fn wait_for(&self, count: usize, deadline: Monotonic) {
        let count = count.min(self.inbox.capacity().unwrap_or(usize::MAX));
        let awaited = &self.peers[self.core.index()].awaited;
        awaited.store(count, Ordering::SeqCst);
        while self.inbox.len() < count {
            let left = deadline.since(time::now());
            if time::timeout(left, self.filled.recv_async()).await.is_err() {
                break;
            }
        }

        awaited.store(0, Ordering::SeqCst);
    }

    /// Waits for a message, then takes further ones that are already there, up to `max` in all, and
    /// appends them to `out`. Returns the number appended, which is at least 1 unless `max` is 0.
    /// Dropping the future loses nothing.
    pub async fn recv_batch(&self, out: &mut Vec<M>, max: usize) -> usize {
        if max == 0 {
            return 0;
        }

        // The port holds a sender to its own inbox, so the inbox cannot close.
        let first = match self.inbox.try_recv() {
            Ok(first) => first,
            Err(_) => self.inbox.recv_async().await.expect("a port keeps its own inbox open"),
        };
        out.push(first);

        let before = out.len();
        out.extend(self.inbox.try_iter().take(max - 1));
        1 + out.len() - before
    }
}
