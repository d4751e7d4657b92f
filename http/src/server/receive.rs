//! The steps of a request that both versions of HTTP share: its admission, and the limits on the
//! memory and the time of its body. An error is the response that ends the request.

use super::{Handler, ServerState, response};
use crate::api::route::write_format;
use crate::api::{ApiError, NO_MEMORY_RETRY_S};
use crate::message::{Method, Request, Response, TransferGuard};
use m3_io::budget::{MemoryReservation, WAIT_MAX};
use m3_io::time::{self, Monotonic};
use m3_io::{Either, in_slices, panics, race};
use m3_metric::slices;
use std::pin::pin;
use std::time::Duration;

const ADMISSION_CHECKED_EVERY: Duration = Duration::from_millis(50);
/// Size of a body, or of a head to be parsed, up to which the memory limit is not checked: it may
/// be a query, or an admin request that frees memory.
pub(super) const SMALL_BODY_BYTES: usize = 4 << 10;
/// Size up to which the body of a rejected request is drained, so that the connection can be
/// reused. An unauthenticated client must not make the node read more.
pub(super) const REJECTED_BODY_BYTES_MAX: usize = 64 << 10;

/// Makes room for `room` more bytes of a head. Memory is reserved first for a buffer of more than
/// `small` bytes, so that many clients at once cannot exceed the limit. Returns whether there was
/// memory.
pub(super) fn grow_head(
    buffer: &mut Vec<u8>,
    room: usize,
    small: usize,
    reservation: &mut MemoryReservation,
) -> bool {
    if buffer.capacity() - buffer.len() >= room {
        return true;
    }

    // Reserve the whole new size, not just the growth: the old buffer is freed only after its bytes
    // are copied to the new one.
    let whole = buffer.len() + room;
    if whole > small && !reservation.extend(whole as u64) {
        return false;
    }

    buffer.reserve_exact(room);
    reservation.release(buffer.len() as u64);
    true
}

impl<H: Handler> ServerState<H> {
    /// Lets the handler authenticate and authorize a request before its body is read. The inner
    /// error is the handler's rejection. The outer one is the response after a panic or a shutdown.
    pub(super) async fn admit_head(
        &self,
        request: &mut Request,
    ) -> Result<Result<(), Response>, Response> {
        request.user = None;
        if request.method == Method::Options {
            return Ok(Ok(()));
        }

        let admitted = pin!(self.handler.admit(request));
        match race(panics::catch_future(admitted), self.connections.closed()).await {
            Either::Left(Ok(admitted)) => Ok(admitted),
            Either::Left(Err(panicked)) => {
                Err(response::error_response(500, &panicked.to_string()))
            }
            Either::Right(()) => Err(response::error_response(503, "the node is stopping")),
        }
    }

    /// Waits until the handler admits a body of about `bytes`, which it does once the client has
    /// few enough other transfers in progress. After [`WAIT_MAX`], the error is a response that
    /// asks for a retry.
    pub(super) async fn admit_body(
        &self,
        request: &Request,
        bytes: usize,
    ) -> Result<TransferGuard, Response> {
        let mut until = None;
        loop {
            let why = match self.handler.admit_body(request, bytes) {
                Ok(guard) => return Ok(guard),
                Err(why) => why,
            };
            let now = time::now();
            if now >= *until.get_or_insert(now.plus(WAIT_MAX)) {
                let error = ApiError::unavailable(why, NO_MEMORY_RETRY_S);
                return Err(response::retry_later(request, error));
            }
            time::sleep(ADMISSION_CHECKED_EVERY).await;
        }
    }

    /// Makes room for `room` more bytes of a body. A write waits for memory that is about to become
    /// free. Returns how long this took, which is not the client's fault.
    pub(super) async fn grow_body(
        &self,
        request: &Request,
        body: &mut Vec<u8>,
        room: usize,
        reservation: &mut MemoryReservation,
    ) -> Result<Duration, Response> {
        let whole = body.len() + room;
        if whole <= body.capacity() {
            return Ok(Duration::ZERO);
        }

        let begun = time::now();
        let has_memory = whole <= SMALL_BODY_BYTES
            || reservation.extend(whole as u64)
            || write_format(request).is_some() && reservation.extend_or_wait(whole as u64).await;
        if !has_memory {
            return Err(response::no_memory(request, "body", body.len(), &self.budget));
        }

        in_slices(slices::grow(body, whole)).await;
        reservation.release(body.len() as u64);
        Ok(time::now().since(begun))
    }

    /// How long the next piece of a body may take, before the average rate falls too low or the
    /// whole takes too long.
    pub(super) fn body_span(
        &self,
        request: &Request,
        begun: Monotonic,
        received: usize,
    ) -> Result<Duration, Response> {
        let limits = &self.limits;
        let rate = limits.body_bytes_per_second.max(1);
        let earned = Duration::from_secs(received as u64 / rate);
        let allowed = limits.body_timeout.min(limits.body_grace + earned);
        let span = begun.plus(allowed).since(time::now());
        if span.is_zero() { Err(self.body_too_slow(request)) } else { Ok(span) }
    }

    pub(super) fn body_too_slow(&self, request: &Request) -> Response {
        let least = self.limits.body_bytes_per_second;
        let why = format!(
            "the request's body arrived too slowly: at least {least} bytes a second are expected"
        );
        self.stats.note_timeout();
        response::too_slow(request, why)
    }

    /// Waits for a response until the drain deadline of a shutdown.
    pub(super) async fn before_stop(
        &self,
        handled: impl Future<Output = Response>,
    ) -> Result<Response, Response> {
        // The deadline is polled second: a response that is ready wins.
        match race(handled, self.drained()).await {
            Either::Left(response) => Ok(response),
            Either::Right(()) => Err(response::error_response(
                503,
                "the node is stopping and the request took too long to finish",
            )),
        }
    }
}
