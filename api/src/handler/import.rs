//! The endpoints below `/api/v1/import`, whose bodies have any length.
//!
//! The body is decoded as it arrives, and its samples are stored in pieces. Each piece is a remote
//! write with the request's user and options, so whatever applies to writes applies to it. The next
//! bytes are read when a piece is durable, which slows the client down to what the node can take.
//!
//! Invalid lines and samples do not end an import, as in VictoriaMetrics. Unlike there, the
//! response is then an error, which names the first and says how many samples were stored.

use super::{HttpHandler, WriteFailure};
use crate::import_room::BodySize;
use crate::time_zone;
use m3_formats::Encoding;
use m3_formats::import::{self, Layout, Limits, ReadError, Reader, Rows, State, csv};
use m3_http::api::inflate::encoding_of;
use m3_http::api::route::{ImportKind, import_kind};
use m3_http::api::{
    ApiError, Call, DroppedSamples, ErrorKind, NO_MEMORY_RETRY_S, Notes, Reply, WriteCall,
};
use m3_http::ingest::{status_of, text_of};
use m3_http::message::{Request, Response};
use m3_http::reply::{push_dropped, push_warnings};
use m3_http::server::BodyStream;
use m3_io::budget::MemoryReservation;
use m3_metric::{Timestamp, WriteOutcome};

/// Bytes of a piece before it is compressed.
const PIECE_BYTES_MAX: usize = 1 << 20;
/// The memory reserved for an import's buffers, until they are filled and count as resident.
const BUFFER_BYTES: u64 = 4 << 20;

/// The outcome of an import so far.
#[derive(Default)]
struct Tally {
    outcome: WriteOutcome,
    dropped: DroppedSamples,
    size: BodySize,
    invalid_lines: u64,
    first_invalid: Option<ReadError>,
    /// What was skipped or assumed in reading the body.
    notes: Notes,
}

impl Tally {
    /// The error to respond with, if the import `ended` with a failure or has not stored
    /// everything. Its text says how many samples were stored.
    fn error(&self, ended: Result<(), ApiError>) -> Option<ApiError> {
        let mut parts = Vec::from_iter(ended.as_ref().err().map(|error| error.message.clone()));
        if let Some(first) = &self.first_invalid {
            parts.push(match self.invalid_lines {
                1 => format!("{first}; it was skipped"),
                count => format!("{first}; it is the first of {count} that were skipped"),
            });
        }

        if !self.outcome.is_whole() {
            parts.push(text_of(&self.outcome));
        }
        if self.dropped.hidden > 0 {
            parts.push(format!(
                "{} samples are hidden at once and will be freed, since they are past the \
                 retention of their tenant or of a retention rule",
                self.dropped.hidden
            ));
        }

        let is_early = ended.is_err() || self.outcome.retryable_count() > 0;
        let error = match (ended, status_of(&self.outcome)) {
            (Err(error), _) => error,
            (Ok(()), 503) => ApiError::unavailable("", NO_MEMORY_RETRY_S),
            (Ok(()), 500) => ApiError::internal(""),
            (Ok(()), 429) => ApiError::exhausted(""),
            (Ok(()), _) if parts.is_empty() => return None,
            (Ok(()), _) => ApiError::bad_data(""),
        };

        let stored = self.outcome.accepted.saturating_sub(self.dropped.total());
        parts.push(if is_early {
            format!("the import ended there, after {stored} samples were stored")
        } else {
            format!("the other {stored} samples were stored")
        });
        Some(ApiError { message: parts.join("; "), ..error })
    }
}

impl HttpHandler {
    pub(super) async fn import(
        &self,
        request: &mut Request,
        body: &mut BodyStream<'_>,
    ) -> Response {
        let now = Timestamp(self.calls.core.coordinator.now_ns());
        let routed = self.api.route(self.listener, request, now);
        let mut tally = Tally::default();

        let prepared =
            routed.call.and_then(|call| match (call, import_kind(self.listener, request)) {
                (Call::Write(mut call), Some(kind)) => {
                    call.options.is_import = true;
                    Ok((call, reader(kind, request, now)?))
                }
                _ => Err(ApiError::internal("the request is not an import")),
            });

        let error = match prepared {
            Ok((call, reader)) => {
                let ended =
                    Box::pin(self.read_and_store(*call, reader, request, body, &mut tally)).await;
                tally.error(ended)
            }
            Err(error) => Some(error),
        };
        let result = error.map_or(Ok(Reply::Done), Err);

        // Prefer the failure in the counts of rejected samples to the final error, since it names a
        // more exact cause, such as timestamps that are too old.
        let failure = WriteFailure::of(&Ok(Reply::Write(tally.outcome)));
        let failure = failure.or_else(|| WriteFailure::of(&result));
        let mut response = routed.shape.render(result);
        tally.notes.warnings.extend(tally.size.warning());
        push_warnings(&mut response, &tally.notes);
        push_dropped(&mut response, tally.dropped);
        if let Some(failure) = failure {
            self.calls.writes.record_failure(failure, response.status, request);
        }
        response
    }

    /// Decodes an import's body as it arrives, and stores its samples in several writes. Stops at
    /// the end of the body, or at a failure that the next write would have too.
    async fn read_and_store(
        &self,
        mut call: WriteCall,
        mut reader: Reader,
        request: &mut Request,
        body: &mut BodyStream<'_>,
        tally: &mut Tally,
    ) -> Result<(), ApiError> {
        let config = &self.calls.core.shared.settings.config;
        let piece_bytes = PIECE_BYTES_MAX.min(config.body_decoded_bytes_max);
        let mut buffers = self.reserve(BUFFER_BYTES).await?;

        // What was read before a failure is stored too, so that the client can go on from there.
        let mut rows = Rows::default();
        let mut ended = Ok(());

        loop {
            let wanted = reader.memory_wanted() as u64;
            let for_line = self.reserve(wanted.saturating_sub(BUFFER_BYTES)).await?;
            let read = if ended.is_err() {
                Ok(State::End)
            } else if reader.is_at_long_record() {
                let read;
                (read, reader, rows) =
                    self.calls.core.offload(move || (reader.read(&mut rows), reader, rows)).await?;
                read
            } else {
                reader.read(&mut rows)
            };

            let state = match read {
                Ok(state) => state,
                // Store nothing more: a wrong checksum at the end means that the last rows may be
                // wrong.
                Err(error) if error.kind == import::ErrorKind::Corrupt => {
                    return Err(ApiError::bad_data(error.to_string()));
                }
                Err(error) if error.kind.is_fatal() => {
                    ended = Err(ApiError::bad_data(error.to_string()));
                    State::End
                }
                Err(error) => {
                    tally.invalid_lines += 1;
                    tally.first_invalid.get_or_insert(error);
                    State::More
                }
            };

            drop(for_line);
            tally.notes.warnings.extend_from_slice(rows.take_notes());

            if rows.is_full() || state == State::End {
                buffers.release(BUFFER_BYTES);
                tally.size.admit(&self.calls.core, call.options.storage.as_ref(), &rows).await?;
                for piece in rows.remote_writes(piece_bytes) {
                    self.store_piece(&call, piece, request, tally).await?;
                    call.options.continues_import = true;
                    if tally.outcome.retryable_count() > 0 {
                        return Ok(());
                    }
                }
                rows.clear();
            }

            match state {
                State::More => m3_io::yield_now().await,
                State::NeedsInput => match body.read().await {
                    Ok(Some(bytes)) => reader.push(bytes),
                    Ok(None) => reader.finish(),
                    Err(error) => ended = Err(error),
                },
                State::End => return ended,
            }
        }
    }

    async fn reserve(&self, bytes: u64) -> Result<MemoryReservation, ApiError> {
        let budget = self.calls.core.shared.storage.memory.budget();
        let mut reservation = budget.empty_reservation();
        if reservation.extend_or_wait(bytes).await {
            return Ok(reservation);
        }
        Err(ApiError::no_memory("the import is rejected for now", budget))
    }

    async fn store_piece(
        &self,
        call: &WriteCall,
        piece: Vec<u8>,
        request: &mut Request,
        tally: &mut Tally,
    ) -> Result<(), ApiError> {
        request.body = piece;
        self.check_quarantine(request)?;

        match self.run_call(Call::Write(Box::new(call.clone())), request, &mut None).await? {
            Reply::Write(outcome) => tally.outcome += outcome,
            Reply::Filtered(outcome, dropped) => {
                tally.outcome += outcome;
                tally.dropped += dropped;
            }
            _ => {}
        }
        Ok(())
    }
}

/// The reader for the body of `request`.
fn reader(kind: ImportKind, request: &Request, now: Timestamp) -> Result<Reader, ApiError> {
    let encoding = encoding_of(&request.headers)?;
    if encoding == Encoding::Snappy {
        let why = "a snappy block cannot be read as it arrives: use gzip or zstd for imports";
        return Err(ApiError::new(ErrorKind::Unsupported, why));
    }

    let layout = match kind {
        ImportKind::JsonLines => Layout::JsonLines,
        ImportKind::Native => Layout::Native,
        ImportKind::Csv => {
            let mut options = csv::Options::of_request(now.to_ms());
            for option in csv::OPTIONS {
                let name = option.replace('-', "_");
                for value in request.query.all(&name).filter(|value| !value.is_empty()) {
                    let set = options.set(option, value, time_zone::find);
                    set.map_err(|why| ApiError::bad_parameter(&name, &why))?;
                }
            }
            Layout::Csv(Box::new(options))
        }
    };
    Ok(Reader::new(layout, encoding, Limits::REQUEST))
}
