//! The loop of one connection: read, pass complete lines to the handler, send its response,
//! repeat.

use super::framing::{Frame, Framer};
use super::{Responder, ServerState};
use m3_io::net::TcpStream;
use m3_io::{Either, race, time};
use std::io;

/// Free space for the first read of a connection.
const READ_BYTES_MIN: usize = 4 << 10;
/// Most free space for a read, and the capacity that an idle connection keeps.
const READ_BYTES_MAX: usize = 64 << 10;

/// Serves a connection until it closes.
pub(super) async fn run<H: Responder>(shared: &ServerState<H>, stream: TcpStream) {
    let mut framer = Framer::new(shared.framing);
    let mut waiting = Vec::new();
    let mut room = READ_BYTES_MIN;

    loop {
        make_room(&mut waiting, room);
        let before = waiting.len();
        let read = match race(stream.read(waiting), end(shared)).await {
            Either::Left((read, back)) => {
                waiting = back;
                read
            }
            Either::Right(()) => return,
        };

        match read {
            Ok(0) => break,
            Ok(count) => shared.stats.update(|all| all.bytes += count as u64),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            // A line that was cut off may look like a good one.
            Err(_) => return,
        }

        debug_assert!(waiting.len() > before);
        if waiting.len() == waiting.capacity() {
            // More data has probably arrived. Lines that are read together share one fsync.
            room = (room * 2).min(READ_BYTES_MAX);
        }
        if !dispatch(shared, &stream, &mut framer, &mut waiting).await {
            return;
        }
    }

    if !waiting.is_empty() && framer.may_end_here() {
        respond(shared, &stream, &waiting).await;
    }
}

/// Handles and removes the complete lines or messages in the buffer. Returns whether the connection
/// can be read further.
async fn dispatch<H: Responder>(
    shared: &ServerState<H>,
    stream: &TcpStream,
    framer: &mut Framer,
    waiting: &mut Vec<u8>,
) -> bool {
    loop {
        let done = match framer.cut(waiting) {
            Frame::Whole(0) => return true,
            Frame::Whole(len) => {
                if !respond(shared, stream, &waiting[..len]).await {
                    return false;
                }
                len
            }
            Frame::Skip(len) => {
                // Counted where it ends.
                if framer.may_end_here() {
                    shared.stats.update(|all| all.too_long += 1);
                }
                len
            }
            Frame::Broken => {
                shared.stats.update(|all| all.too_long += 1);
                shared.handler.note_too_long();
                return false;
            }
            Frame::OtherProtocol => {
                shared.stats.update(|all| all.other_protocol += 1);
                if shared.stats.snapshot().other_protocol == 1 {
                    tracing::warn!(
                        "closed a connection that sent HTTP or TLS to the carbon or StatsD port, \
                         which takes only plain lines. Further ones are only counted"
                    );
                }
                return false;
            }
        };

        waiting.drain(..done);
        if waiting.is_empty() {
            return true;
        }
    }
}

/// Handles `part` and sends the response. Returns whether the connection is still usable.
async fn respond<H: Responder>(shared: &ServerState<H>, stream: &TcpStream, part: &[u8]) -> bool {
    let response = shared.handler.respond(part).await;
    if response.is_empty() {
        return true;
    }
    let sent = time::timeout(shared.limits.write_timeout, stream.write_all(response)).await;
    if sent.is_err() {
        shared.stats.update(|all| all.timeouts += 1);
    }
    matches!(sent, Ok((Ok(()), _)))
}

/// Makes room for a read of `room` bytes. `room` at most doubles with each read, so a client's
/// memory stays in proportion to the bytes it has sent.
fn make_room(waiting: &mut Vec<u8>, room: usize) {
    if waiting.is_empty() && waiting.capacity() > READ_BYTES_MAX {
        *waiting = Vec::new();
    }
    if waiting.capacity() - waiting.len() < room {
        waiting.reserve_exact(room);
    }
}

/// Resolves when an idle connection is to be closed.
async fn end<H>(shared: &ServerState<H>) {
    let stopped = async {
        shared.connections.closed().await;
        // What was sent before the shutdown may still be on its way through the socket.
        time::sleep(shared.limits.last_read).await;
    };
    if let Either::Left(()) = race(time::sleep(shared.limits.idle_timeout), stopped).await {
        shared.stats.update(|all| all.timeouts += 1);
    }
}
