//! Write requests: decodes the body and passes its samples to the coordinator.

use super::error::reject_write;
use super::exemplars::StoredExemplars;
use super::{CallHandler, HalfStored, not_ready};
use crate::message::NodeMessage;
use m3_coordinator::Routed;
use m3_dbnode::request::{Destination, Origin, WriteResponse};
use m3_formats::Format;
use m3_formats::metadata::Families;
use m3_http::api::{ApiError, ErrorKind, Reply, WriteCall};
use m3_http::ingest::Body;
use m3_io::budget::WAIT_MAX;
use m3_io::{CoreId, Gate, Pass, Permit, Semaphore, time};
use m3_metric::{BadTimestamp, User};

/// Bodies of at least this size count as large.
const LARGE_BODY_BYTES: usize = 16 << 10;
/// With this many large bodies in progress, they are decoded one at a time.
const LARGE_BODIES_MANY: usize = 8;

impl CallHandler {
    /// Stores the samples of `body`.
    pub(super) async fn write(&self, call: &WriteCall, body: &[u8]) -> Result<Reply, ApiError> {
        if !self.accepts_writes {
            // With this status a sender keeps its samples until its URL is corrected.
            return Err(not_ready(
                "coordinator.filter.write rejects writes on this node: send them to another one, \
                 or set it to local_only",
            ));
        }
        let begun = time::now();
        let admitted = self.coordinator.writer.admit_write(call.options.storage.as_ref()).await;
        let namespace = admitted.map_err(reject_write)?;
        if call.options.aggregate_only && !self.coordinator.catalog().downsampling.is_used() {
            return Err(ApiError::bad_data(
                "M3-Write-Type: aggregate writes to aggregated namespaces only, and there is none; \
                 create one, or leave the header out to store the samples as they are",
            ));
        }
        let origin = match &call.options.storage {
            // As in M3, a request that names its namespace bypasses the rules.
            Some(_) => Origin::Direct,
            None if call.options.aggregate_only => Origin::AggregateOnly,
            None => Origin::Client,
        };
        let to = Destination { namespace, origin, is_forwarded: call.options.is_forwarded };
        let response = self.read_and_write(to, call, body).await?;
        if let Some(panicked) = response.panicked {
            // The HTTP layer exits the node after this.
            let error = ApiError::internal(panicked.to_string());
            self.half_stored.set(Some(HalfStored(panicked)));
            return Err(error);
        }
        self.coordinator.note_write(&response.counts, time::now().since(begun));
        Ok(Reply::Write(response.counts))
    }

    /// Reads the body in the cheapest way that suffices, and stores its samples.
    async fn read_and_write(
        &self,
        to: Destination,
        call: &WriteCall,
        body: &[u8],
    ) -> Result<WriteResponse, ApiError> {
        let mut turn = self.decode_queue.turn(body.len()).await;
        if let Some(known) =
            self.read_known(to, call, body).or_else(|| self.read_names(to, call, body))
        {
            drop(turn.permit.take());
            let begun = time::now();
            let mut response = self.coordinator.writer.dispatch(to, known.routed).await;
            self.forward_families(&known.families, call.user.as_deref()).await;
            response.counts.add_histogram_markers(known.histogram_markers);
            response.counts.note_exemplars(known.exemplars_sent, known.exemplars.count().await);
            if !self.coordinator.writer.needs_resend(&response, begun) {
                return Ok(response);
            }
        }
        let mut read = self.decode(|| self.reader.read(call, body)).await?;
        drop(turn.permit);
        self.forward_families(&read.families, call.user.as_deref()).await;
        let exemplars_sent = read.outcome.exemplars_rejected;
        let exemplars = self.store_exemplars(to, &mut read.batch);
        let labels_unchecked = read.labels_unchecked;
        let mut response = self.write_body(to, call.format, read).await;
        if labels_unchecked && response.counts.malformed > 0 && response.panicked.is_none() {
            // Samples that were stored already are stored again, which changes nothing. Exemplars
            // have checked labels.
            let read = self.decode(|| self.reader.read_strictly(call, body)).await?;
            response = self.write_body(to, call.format, read).await;
        }
        response.counts.note_exemplars(exemplars_sent, exemplars.count().await);
        Ok(response)
    }

    /// Routes a body by fingerprints if all its series are known, so that no labels are decoded.
    fn read_known(&self, to: Destination, call: &WriteCall, body: &[u8]) -> Option<RoutedBody> {
        let mut batch = self.reader.read_known(call, body)?;
        let mut routed = None;
        if self.coordinator.writer.accepts_all(to, &batch) {
            routed = self.coordinator.writer.route_known(to, &mut batch);
            self.reader.note_known(routed.is_some());
        }
        let known = routed.map(|routed| RoutedBody {
            routed,
            families: Families::default(),
            histogram_markers: batch.histogram_markers,
            exemplars_sent: batch.exemplars.as_slice().len() as u64,
            exemplars: self.store_exemplars(to, &mut batch),
        });
        self.reader.recycle(batch);
        known
    }

    /// Routes an Influx, text or OTLP body whose series are all known. Samples that overwrite each
    /// other rule this out, since reporting them to the sender takes the labels.
    fn read_names(&self, to: Destination, call: &WriteCall, body: &[u8]) -> Option<RoutedBody> {
        let Body { mut batch, outcome, families, .. } = self.reader.read_names(call, body)?;
        let is_taken = self.coordinator.writer.accepts_all(to, &batch);
        let routed =
            is_taken.then(|| self.coordinator.writer.route_known(to, &mut batch)).flatten();
        let known = routed.filter(|routed| !routed.has_conflicts()).map(|routed| RoutedBody {
            routed,
            families,
            histogram_markers: batch.histogram_markers,
            exemplars_sent: outcome.exemplars_rejected,
            exemplars: self.store_exemplars(to, &mut batch),
        });
        self.reader.note_names(known.is_some());
        self.reader.recycle(batch);
        known
    }

    /// Decodes a body, as soon as there is memory for its content.
    async fn decode(&self, read: impl Fn() -> Result<Body, ApiError>) -> Result<Body, ApiError> {
        let until = time::now().plus(WAIT_MAX);
        loop {
            match read() {
                Err(error) if error.kind == ErrorKind::Unavailable => {
                    if !self.coordinator.writer.wait_for_memory(until).await {
                        return Err(error);
                    }
                }
                decoded => return decoded,
            }
        }
    }

    /// Sends a body's metric metadata to core 0, unless this core has sent it before.
    async fn forward_families(&self, families: &Families, user: Option<&User>) {
        if families.is_empty() {
            return;
        }
        let labels = user.map_or(&[][..], |user| &user.labels);
        let new = self.forwarded.filter(families.as_slice(), labels);
        if !new.is_empty() {
            // This fails only while the node stops; the client will send the metadata again.
            let _ = self.port.send(CoreId::FIRST, NodeMessage::Families(new)).await;
        }
    }

    /// Stores a decoded body, and adds what its decoder rejected to the counts.
    async fn write_body(&self, to: Destination, format: Format, body: Body) -> WriteResponse {
        let Body { batch, outcome: mut counts, points, .. } = body;
        let histogram_markers = batch.histogram_markers;
        // The next request reuses the batch's memory.
        let recycle = |batch| self.reader.recycle(batch);
        let mut response = if format.has_fingerprints() {
            self.coordinator.writer.write_and_learn(to, batch, recycle).await
        } else {
            self.coordinator.writer.write(to, batch, recycle).await
        };
        response.counts.add_histogram_markers(histogram_markers);
        let bad = &mut response.counts.bad;
        if bad.count > 0 {
            let are_newest = response.counts.bad_timestamp == Some(BadTimestamp::TooNew);
            bad.count = points.rejected(bad.count, are_newest);
        }
        counts += response.counts;
        WriteResponse { counts, ..response }
    }
}

/// A decoded and routed body whose series are all known.
struct RoutedBody {
    routed: Routed,
    families: Families,
    histogram_markers: u64,
    exemplars_sent: u64,
    exemplars: StoredExemplars,
}

/// Decodes large bodies one at a time if there are many, and lets the sockets be polled before
/// each. Small requests would otherwise wait for all of them.
pub(super) struct DecodeQueue {
    turns: Semaphore,
    /// Requests with a large body that are in progress.
    large: Gate,
}

/// A request's turn to be decoded.
struct Turn {
    /// Released when the body is decoded.
    permit: Option<Permit>,
    /// Held until the response is ready.
    _pass: Option<Pass>,
}

impl DecodeQueue {
    pub(super) fn new() -> Self {
        Self { turns: Semaphore::new(1), large: Gate::new() }
    }

    /// Waits until a body of `len` bytes may be decoded.
    async fn turn(&self, len: usize) -> Turn {
        if len < LARGE_BODY_BYTES {
            return Turn { permit: None, _pass: None };
        }
        let pass = self.large.enter();
        if self.large.inside() < LARGE_BODIES_MANY {
            return Turn { permit: None, _pass: pass };
        }
        let permit = self.turns.acquire(1).await;
        m3_io::yield_now().await;
        Turn { permit: Some(permit), _pass: pass }
    }
}
