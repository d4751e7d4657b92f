//! The loop of one HTTP/2 connection: accepts streams, runs their calls side by side, and ends with
//! GOAWAY. Frames and their errors are the work of `h2`.
//!
//! Always holds: at most [`STREAMS_MAX`] calls run, however fast the client resets its streams. A
//! call runs to its end even if the connection does not, since it may be storing samples.
//!
//! Format: RFC 9113.

use super::{ServerLimits, ServerStats};
use bytes::Bytes;
use h2::server::{Builder, SendResponse};
use h2::{Reason, RecvStream};
use m3_io::net::PolledStream;
use m3_io::time::{self, Monotonic};
use m3_io::{Either, Gate, boxed, race};
use std::collections::VecDeque;
use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// Streams of one connection; more get REFUSED_STREAM.
const STREAMS_MAX: u32 = 32;
/// Bytes of a stream's headers, as RFC 9113 counts them; over it: 431.
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// Bytes that a client may send on a stream before its call has taken them.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Streams that a client has reset before they were accepted; over it: ENHANCE_YOUR_CALM.
const EARLY_RESETS_MAX: usize = 2 * STREAMS_MAX as usize;
/// Streams of a connection that were reset for the client's errors; over it: ENHANCE_YOUR_CALM.
const ERROR_RESETS_MAX: usize = 1024;
/// The age at which a connection gets GOAWAY. A collector has only one, and would otherwise stay on
/// one core of one node.
const AGE_MAX: Duration = Duration::from_secs(600);
/// How long a connection without calls stays after GOAWAY, for the streams that are under way.
const GOAWAY_GRACE: Duration = Duration::from_millis(500);
/// How long the calls of a connection run before the core's other tasks do. Polling those that have
/// nothing to do takes far less.
const SLICE: Duration = Duration::from_millis(2);

/// A request, and the way to respond to it.
pub(super) struct Stream {
    pub(super) request: http::Request<RecvStream>,
    pub(super) respond: SendResponse<Bytes>,
    /// How long the connection had no call before.
    pub(super) idle: Duration,
}

/// The work for one stream.
pub(super) type Call<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

enum Event {
    Accepted(Box<Stream>),
    /// A call has ended, or the time slice has.
    Progress,
    Closed(Option<h2::Error>),
}

struct Connection<'a> {
    frames: h2::server::Connection<PolledStream, Bytes>,
    /// In the order in which they are polled next.
    calls: VecDeque<Call<'a>>,
    /// Since when the connection has run without a pause.
    running_since: Option<Monotonic>,
    /// When a call last ended.
    responded_at: Option<Monotonic>,
}

/// Serves a connection until the client closes it, it is too old or idle, or `stop` closes.
#[boxed]
pub(super) async fn serve(
    socket: PolledStream,
    limits: &ServerLimits,
    stats: &ServerStats,
    stop: &Gate,
    service: &dyn Service,
) {
    let begun = time::now();
    let handshake = time::timeout(limits.head_timeout, builder().handshake(socket));
    let frames = match race(handshake, stop.closed()).await {
        Either::Left(Ok(Ok(frames))) => frames,
        Either::Left(Ok(Err(_))) => return stats.note_bad_request(false),
        Either::Left(Err(_)) => return stats.note_timeout(),
        Either::Right(()) => return,
    };
    let mut connection =
        Connection { frames, calls: VecDeque::new(), running_since: None, responded_at: None };
    let mut goaway_at = None;

    loop {
        let left = connection.deadline(begun, goaway_at, limits).since(time::now());
        let stopped =
            async { if goaway_at.is_none() { stop.closed().await } else { pending().await } };
        let next = time::timeout(left, poll_fn(|cx| connection.poll(cx)));
        let event = match race(stopped, next).await {
            Either::Right(Ok(event)) => Some(event),
            _ => None,
        };

        let is_due = event.is_none() || left.is_zero();
        match event {
            Some(Event::Accepted(mut stream)) if connection.calls.len() >= STREAMS_MAX as usize => {
                stream.respond.send_reset(Reason::REFUSED_STREAM);
            }
            Some(Event::Accepted(stream)) => connection.calls.push_back(service.call(*stream)),
            Some(Event::Closed(error)) => {
                if error.is_some_and(|error| error.is_library()) {
                    stats.note_bad_request(false);
                }
                break;
            }
            Some(Event::Progress) | None => {}
        }

        if is_due {
            if goaway_at.replace(time::now()).is_some() {
                break;
            }
            connection.frames.graceful_shutdown();
        }
        if connection.is_slice_over() {
            m3_io::yield_now().await;
            connection.running_since = None;
        }
    }

    drop(connection.frames);
    m3_io::join_all(connection.calls).await;
}

/// Handles the streams of a connection.
pub(super) trait Service {
    fn call(&self, stream: Stream) -> Call<'_>;
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADER_BYTES_MAX)
        .initial_window_size(STREAM_WINDOW_BYTES)
        // Enough for all streams, so that a call that waits delays no other.
        .initial_connection_window_size(STREAMS_MAX * STREAM_WINDOW_BYTES)
        .data_frame_budget(STREAM_WINDOW_BYTES as usize)
        .max_pending_accept_reset_streams(EARLY_RESETS_MAX)
        .max_local_error_reset_streams(Some(ERROR_RESETS_MAX));
    builder
}

impl Connection<'_> {
    /// When the connection gets GOAWAY, or after that, when it is closed.
    fn deadline(
        &self,
        begun: Monotonic,
        goaway_at: Option<Monotonic>,
        limits: &ServerLimits,
    ) -> Monotonic {
        let (since, busy_max, idle_max) = match goaway_at {
            None => (begun, AGE_MAX, limits.idle_timeout),
            Some(at) => (at, limits.body_timeout, GOAWAY_GRACE),
        };
        let latest = since.plus(busy_max);
        if !self.calls.is_empty() {
            return latest;
        }

        let idle_since = self.responded_at.unwrap_or(since).max(since);
        latest.min(idle_since.plus(idle_max))
    }

    fn is_slice_over(&self) -> bool {
        self.running_since.is_some_and(|since| time::now().since(since) >= SLICE)
    }

    /// Polls the calls until the time slice is over. Returns whether that was all of them.
    fn poll_calls(&mut self, cx: &mut Context<'_>) -> bool {
        self.running_since.get_or_insert_with(time::now);
        for left in (0..self.calls.len()).rev() {
            let mut call = self.calls.pop_front().expect("each call is taken once");
            if call.as_mut().poll(cx).is_pending() {
                self.calls.push_back(call);
            }
            if left > 0 && self.is_slice_over() {
                return false;
            }
        }
        true
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Event> {
        let running = self.calls.len();
        let has_polled_all = self.poll_calls(cx);
        let has_ended = self.calls.len() < running;
        if has_ended {
            self.responded_at = Some(time::now());
        }

        match self.frames.poll_accept(cx) {
            Poll::Ready(Some(Ok((request, respond)))) => {
                let idle_since = self.responded_at.filter(|_| self.calls.is_empty());
                let idle = idle_since.map_or(Duration::ZERO, |at| time::now().since(at));
                Poll::Ready(Event::Accepted(Box::new(Stream { request, respond, idle })))
            }
            Poll::Ready(end) => Poll::Ready(Event::Closed(end.and_then(Result::err))),
            Poll::Pending if has_ended || !has_polled_all => Poll::Ready(Event::Progress),
            Poll::Pending => {
                self.running_since = None;
                Poll::Pending
            }
        }
    }
}
