//! The UDP listener: one task receives packets, another handles them.
//!
//! Packets that arrive while earlier ones are written to the commit log are queued, up to a limit.

use super::{Handler, LineLimits, LineStats};
use m3_io::net::{DATAGRAM_BYTES_MAX, UdpSocket};
use m3_io::{Either, Gate, Notify, panics, race, spawn_join, time, yield_now};
use std::cell::{Cell, RefCell};
use std::io;
use std::pin::pin;
use std::rc::Rc;

/// Room for the packets that are received at once.
const RECEIVE_BYTES: usize = 4 * DATAGRAM_BYTES_MAX;
/// Bytes that are handled before yielding to other tasks of the core.
const PART_BYTES: usize = 64 << 10;

/// Queued packets, each followed by a newline.
#[derive(Default)]
struct PacketQueue {
    bytes: RefCell<Vec<u8>>,
    has_ended: Cell<bool>,
    changed: Notify,
}

/// Receives packets on this core until `stop` closes, then handles the queued ones.
///
/// # Errors
/// The socket failed.
pub async fn serve_packets<H: Handler>(
    socket: UdpSocket,
    limits: LineLimits,
    handler: Rc<H>,
    stats: Rc<LineStats>,
    stop: Gate,
) -> io::Result<()> {
    let backlog = Rc::new(PacketQueue::default());
    let theirs = Rc::clone(&backlog);
    let handled = spawn_join(async move { handle_all(&theirs, &*handler).await });
    let received = receive_all(&socket, &limits, &backlog, &stats, &stop).await;
    backlog.has_ended.set(true);
    backlog.changed.notify_waiters();
    if time::timeout(limits.drain_timeout, handled).await.is_err() {
        tracing::warn!("dropping queued packets at shutdown");
    }
    received
}

async fn receive_all(
    socket: &UdpSocket,
    limits: &LineLimits,
    backlog: &PacketQueue,
    stats: &LineStats,
    stop: &Gate,
) -> io::Result<()> {
    let stopped = async {
        stop.closed().await;
        // What was sent before the shutdown may still be on its way through the socket.
        time::sleep(limits.last_read).await;
    };
    let mut stopped = pin!(stopped);
    let mut buffer = Vec::with_capacity(RECEIVE_BYTES);

    loop {
        buffer.clear();
        let received = race(socket.recv_many(buffer, b'\n'), stopped.as_mut()).await;
        let Either::Left((count, back)) = received else { return Ok(()) };
        buffer = back;

        match count {
            Ok(count) => {
                let mut waiting = backlog.bytes.borrow_mut();
                let has_room = waiting.len() + buffer.len() <= limits.waiting_bytes;
                if has_room {
                    waiting.extend_from_slice(&buffer);
                    backlog.changed.notify_waiters();
                }

                stats.update(|all| {
                    all.packets += count as u64;
                    all.packets_shed += if has_room { 0 } else { count as u64 };
                    all.bytes += buffer.len() as u64;
                });
            }
            // Another machine may cause some errors; none of them breaks the socket.
            Err(error) if error.kind() != io::ErrorKind::InvalidInput => {
                tracing::debug!(%error, "a packet could not be received");
                time::sleep(limits.exhausted_pause).await;
            }
            Err(error) => return Err(error),
        }
    }
}

async fn handle_all(backlog: &PacketQueue, handler: &impl Handler) {
    let mut taken = Vec::new();
    loop {
        let changed = backlog.changed.notified();
        taken.clear();
        std::mem::swap(&mut *backlog.bytes.borrow_mut(), &mut taken);
        if taken.is_empty() {
            if backlog.has_ended.get() {
                return;
            }
            changed.await;
            continue;
        }

        let mut rest = taken.as_slice();
        while !rest.is_empty() {
            // Each packet ends with a newline, and is not much longer than a part may be.
            let end = memchr::memchr(b'\n', rest.get(PART_BYTES..).unwrap_or_default());
            let (part, after) = rest.split_at(end.map_or(rest.len(), |end| PART_BYTES + end + 1));
            rest = after;
            let _ = panics::catch_future(pin!(handler.handle(part))).await;
            yield_now().await;
        }

        if taken.capacity() > PART_BYTES {
            taken = Vec::new();
        }
    }
}
