//! Write requests: decodes the body and passes its samples to the coordinator.

use super::deletions::Deleted;
use super::error::reject_write;
use super::exemplars::StoredExemplars;
use super::ha::retain;
use super::{CallHandler, HalfStored, not_ready};
use m3_coordinator::rewrite::{Removed, Rewrite, Source};
use m3_coordinator::{Ingest, IngestRequest, Routed, Traffic};
use m3_dbnode::request::WriteResponse;
use m3_formats::Format;
use m3_formats::metadata::Families;
use m3_http::api::{ApiError, DroppedSamples, ErrorKind, Reply, WriteCall};
use m3_http::ingest::{Body, BodyReader};
use m3_io::budget::WAIT_MAX;
use m3_io::time::Monotonic;
use m3_io::{CoreId, Gate, Pass, Permit, Semaphore, time};
use m3_metric::{BadTimestamp, Tenant, User, WriteBatch};
use m3_remotes::{SiteId, throttled_header};
use m3_state::message::NodeMessage;
use m3_status::problems::Topic;
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

/// Bodies of at least this size count as large.
const LARGE_BODY_BYTES: usize = 16 << 10;
/// With this many large bodies in progress, they are decoded one at a time.
const LARGE_BODIES_MANY: usize = 8;
/// Bytes of a body that are copied between two yields.
const COPIED_AT_ONCE: usize = 1 << 20;

/// One of the ways to decode a body with its labels.
type Read = fn(&BodyReader, &WriteCall, &[u8]) -> Result<Body, ApiError>;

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

        let ingest = self.admit_write(call).await?;
        let (response, removed) = self.read_and_write(&ingest, call, body).await?;
        let throttled = (traffic_of(call) == Traffic::Forwarded).then(|| ingest.throttled());
        let counts = ingest.finish(response, &removed).map_err(|panicked| {
            // The HTTP layer exits the node after this.
            let error = ApiError::internal(panicked.to_string());
            self.half_stored.set(Some(HalfStored(panicked)));
            error
        })?;
        self.pairs.as_ref().inspect(|pairs| pairs.note(&removed));
        if let Some(header) = throttled.and_then(|tenants| throttled_header(tenants, &counts)) {
            return Ok(Reply::Throttled(counts, header));
        }

        let dropped = DroppedSamples {
            deduplicated: removed.not_elected,
            relabeled: removed.dropped,
            discarded: removed.imported.discarded,
            hidden: removed.imported.hidden,
            unaggregated: removed.imported.unaggregated,
        };
        if dropped != DroppedSamples::default() {
            return Ok(Reply::Filtered(counts, dropped));
        }
        Ok(Reply::Write(counts))
    }

    async fn admit_write<'a>(&'a self, call: &'a WriteCall) -> Result<Ingest<'a>, ApiError> {
        let options = &call.options;
        let tenant = call.user.as_deref().map_or(Tenant::OPERATOR, |user| &user.tenant);
        // Another site has stored these series, and they must have the same labels here. The header
        // is no way around the rules for a tenant.
        let skips_rules = options.is_forwarded && tenant.is_operator();
        let is_forwarded =
            options.is_forwarded && !self.relay.passes_on(options.forwarded_by.map(SiteId)).await;

        let request = IngestRequest {
            storage: options.storage.as_ref(),
            is_aggregate_only: options.aggregate_only,
            is_forwarded,
            source: Source { tenant, has_pairs: true, skips_rules },
            memory_wait: Duration::ZERO,
            traffic: traffic_of(call),
        };
        let ingest = self.coordinator.writer.admit(request).await.map_err(reject_write)?;

        if options.aggregate_only && !self.coordinator.catalog().downsampling.is_used() {
            return Err(ApiError::bad_data(
                "M3-Write-Type: aggregate writes to aggregated namespaces only, and there is none; \
                 create one, or leave the header out to store the samples as they are",
            ));
        }
        Ok(ingest)
    }

    /// Reads the body in the cheapest way that suffices, and stores its samples.
    async fn read_and_write(
        &self,
        ingest: &Ingest<'_>,
        call: &WriteCall,
        body: &[u8],
    ) -> Result<(WriteResponse, Removed), ApiError> {
        let deleted = if call.options.is_forwarded {
            Box::pin(self.deletions_for(call)).await?
        } else {
            Deleted::default()
        };
        let turn = self.decode_queue.turn(body.len()).await;
        let rewrite = ingest.rewrite();
        let rewrite = rewrite.as_ref();

        let sampled = call.database.as_ref().filter(|name| self.databases.take_turn(name));
        let needs_labels = sampled.is_some() || is_examined(call) && ingest.has_rules();
        let needs_metadata = call.format == Format::RemoteWrite2 && self.forwarded.wants_renewal();

        if !needs_labels
            && !needs_metadata
            && deleted.is_empty()
            && let Some(known) = self.read_known(ingest, call, body, rewrite, &turn).await?
        {
            turn.end();
            let response = ingest.write_routed(known.routed).await;
            self.forward_families(&known.families, call.user.as_deref()).await;
            let exemplars = known.exemplars.count().await + known.removed.exemplars;

            if let Some(mut response) = response {
                known.removed.count_in(&mut response.counts);
                response.counts.add_histogram_markers(known.histogram_markers);
                response.counts.note_exemplars(known.exemplars_sent, exemplars);
                return Ok((response, known.removed));
            }
        }

        let mut read = self.decode(BodyReader::read, call, body, &turn).await?;
        turn.end();

        let mut removed =
            self.rewrite_labeled(ingest, call, rewrite, &deleted, &mut read.batch).await?;
        self.forward_families(&read.families, call.user.as_deref()).await;
        if let Some(database) = sampled {
            Box::pin(self.sample_database(database, &read.batch)).await;
        }

        let exemplars_sent = read.outcome.exemplars_rejected;
        let exemplars = self.store_exemplars(ingest.destination(), &mut read.batch);
        let labels_unchecked = read.labels_unchecked;
        let mut response = self.write_body(ingest, call.format, read, &removed).await;
        if labels_unchecked && response.counts.malformed > 0 && response.panicked.is_none() {
            // Samples that were stored already are stored again, which changes nothing. Exemplars
            // have checked labels.
            let mut read = self.decode(BodyReader::read_strictly, call, body, &turn).await?;
            removed =
                self.rewrite_labeled(ingest, call, rewrite, &deleted, &mut read.batch).await?;
            response = self.write_body(ingest, call.format, read, &removed).await;
        }

        response.counts.note_exemplars(exemplars_sent, exemplars.count().await + removed.exemplars);
        Ok((response, removed))
    }

    /// Routes a body by fingerprints if all its series are known, so that no labels are decoded.
    /// In an Influx, text or OTLP body, samples that overwrite each other rule this out, since
    /// reporting them to the sender takes the labels.
    async fn read_known(
        &self,
        ingest: &Ingest<'_>,
        call: &WriteCall,
        body: &[u8],
        rewrite: Option<&Rewrite<'_>>,
        turn: &Turn,
    ) -> Result<Option<RoutedBody>, ApiError> {
        let to = ingest.destination();
        let has_names = !call.format.has_fingerprints();
        let read = if has_names {
            let read = self.reader.read_names(call, body);
            read.map(|read| (read.outcome.exemplars_rejected, read.families, read.batch))
        } else {
            let batch = self.reader.read_known(call, body);
            batch.map(|batch| (batch.exemplars.as_slice().len() as u64, Families::default(), batch))
        };
        let Some((exemplars_sent, families, mut batch)) = read else { return Ok(None) };
        if is_influx_history(ingest, call, &batch) {
            self.reader.recycle(batch);
            return Ok(None);
        }

        let removed = match rewrite.map(|rewrite| (rewrite, rewrite.known(&mut batch))) {
            None => Some(Removed::default()),
            Some((rewrite, Some(rewritten))) => {
                if self.audit.needs_labels((to, rewrite), rewritten.senders()) {
                    self.reader.recycle(batch);
                    return Ok(None);
                }
                let elected = self.elect(to, call, &rewritten, &batch, || turn.end());
                let elected = Box::pin(elected).await?;
                Some(retain(rewritten, &mut batch, elected))
            }
            Some((_, None)) => None,
        };

        let is_valid = removed.is_none() || ingest.accepts_all(&batch);
        let removed = removed.filter(|_| is_valid && ingest.limit_known(&mut batch));
        let routed = removed.and_then(|removed| {
            let routed = ingest.route_known(&mut batch)?;
            (!has_names || !routed.has_conflicts()).then_some((routed, removed))
        });
        if has_names {
            self.reader.note_names(routed.is_some());
        } else if is_valid {
            self.reader.note_known(routed.is_some());
        }

        let known = routed.map(|(routed, removed)| RoutedBody {
            routed,
            removed,
            families,
            histogram_markers: batch.histogram_markers,
            exemplars_sent,
            exemplars: self.store_exemplars(to, &mut batch),
        });
        self.reader.recycle(batch);
        Ok(known)
    }

    /// Rewrites the series of a batch with labels, and removes the samples that are not stored.
    async fn rewrite_labeled(
        &self,
        ingest: &Ingest<'_>,
        call: &WriteCall,
        rewrite: Option<&Rewrite<'_>>,
        deleted: &Deleted,
        batch: &mut WriteBatch,
    ) -> Result<Removed, ApiError> {
        let to = ingest.destination();
        let mut removed = Removed::default();
        if let Some(rewrite) = rewrite {
            let rewritten = rewrite.labeled(batch).await;
            let elected = Box::pin(self.elect(to, call, &rewritten, batch, || ())).await?;
            self.audit.pick((to, rewrite), &rewritten, batch, elected.as_ref());
            removed = retain(rewritten, batch, elected);
        }

        removed.rejected.bad += deleted.check(batch, &self.problems);
        ingest.limit(batch).await;
        if is_examined(call) || is_influx_history(ingest, call, batch) {
            let tier_accepts = self.shared.settings.config.input_retention;
            removed.imported = ingest.examine_import(batch, tier_accepts);
        }
        Ok(removed)
    }

    /// Decodes a body, as soon as there is memory for its content.
    async fn decode(
        &self,
        read: Read,
        call: &WriteCall,
        body: &[u8],
        turn: &Turn,
    ) -> Result<Body, ApiError> {
        let until = time::now().plus(WAIT_MAX);
        loop {
            match read(&self.reader, call, body) {
                Err(error) if error.kind == ErrorKind::TooLarge => {
                    turn.end();
                    return Box::pin(self.decode_large(read, call, body, until)).await;
                }
                Err(error) => self.wait_unless_final(error, until).await?,
                Ok(decoded) => {
                    self.note_merged(&self.reader);
                    return Ok(decoded);
                }
            }
        }
    }

    /// Decodes a copy of the body on the thread pool.
    async fn decode_large(
        &self,
        read: Read,
        call: &WriteCall,
        body: &[u8],
        until: Monotonic,
    ) -> Result<Body, ApiError> {
        let budget = self.shared.storage.memory.budget();
        let mut reservation = budget.nothing();
        while !reservation.extend(body.len() as u64) {
            let error = ApiError::no_memory("a large body is rejected for now", budget);
            self.wait_unless_final(error, until).await?;
        }

        let mut copy = Vec::with_capacity(body.len());
        for part in body.chunks(COPIED_AT_ONCE) {
            m3_io::yield_now().await;
            copy.extend_from_slice(part);
            reservation.settle(part.len() as u64);
        }

        let request = Arc::new((call.clone(), copy));
        loop {
            let reader = self.reader.for_large_body();
            let request = Arc::clone(&request);
            let work = move || read(&reader, &request.0, &request.1).map(|body| (body, reader));
            match self.offload(work).await? {
                Err(error) => self.wait_unless_final(error, until).await?,
                Ok((decoded, reader)) => {
                    self.note_merged(&reader);
                    return Ok(decoded);
                }
            }
        }
    }

    /// Pauses if `error` is a lack of memory that may end before `until`, and otherwise returns it.
    async fn wait_unless_final(&self, error: ApiError, until: Monotonic) -> Result<(), ApiError> {
        let has_waited = error.kind == ErrorKind::Unavailable
            && self.coordinator.writer.wait_for_memory(until).await;
        if has_waited { Ok(()) } else { Err(error) }
    }

    fn note_merged(&self, reader: &BodyReader) {
        if let Some(labels) = reader.take_merged() {
            let text = format!(
                "extra_label, M3-Map-Tags-JSON or a user's labels replace a label that tells series \
                 apart, so their samples mix in {}: set a label of another name",
                labels.quoted_id()
            );
            self.problems.note(Topic::Relabeling, "replaced label", text);
        }
    }

    /// Sends a body's metric metadata to core 0, unless this core has sent it before.
    async fn forward_families(&self, families: &Families, user: Option<&User>) {
        if families.is_empty() {
            return;
        }
        let labels = user.map_or(&[][..], |user| user.tenant.pairs());
        let limits_changed = self.shared.queries.tenants.limits_changed();
        self.forwarded.expire(time::now(), self.shared.settings.config.tenants.active_window);
        let new = self.forwarded.filter(families.as_slice(), labels, limits_changed);
        if !new.is_empty() {
            // This fails only while the node stops; the client will send the metadata again.
            let _ = self.port.send(CoreId::FIRST, NodeMessage::Families(new)).await;
        }
    }

    /// Stores a decoded body. The counts include what its decoder rejected and what was `removed`.
    async fn write_body(
        &self,
        ingest: &Ingest<'_>,
        format: Format,
        body: Body,
        removed: &Removed,
    ) -> WriteResponse {
        let Body { batch, outcome: mut counts, points, .. } = body;
        let histogram_markers = batch.histogram_markers;

        // The next request reuses the batch's memory.
        let recycle = |batch| self.reader.recycle(batch);
        let mut response = if Ingest::is_large(&batch) {
            let response = Box::pin(ingest.write_in_pieces(&batch)).await;
            recycle(batch);
            response
        } else if format.has_fingerprints() {
            ingest.write_and_learn(batch, recycle).await
        } else {
            ingest.write(batch, recycle).await
        };
        let bad = &mut response.counts.bad;
        if bad.count > 0 {
            let are_newest = response.counts.bad_timestamp == Some(BadTimestamp::TooNew);
            bad.count = points.rejected(bad.count, are_newest);
        }

        removed.count_in(&mut response.counts);
        response.counts.add_histogram_markers(histogram_markers);
        counts += response.counts;
        WriteResponse { counts, ..response }
    }
}

fn traffic_of(call: &WriteCall) -> Traffic {
    let is_restricted = || call.user.as_deref().is_some_and(User::is_tenant_restricted);
    match call.options.is_forwarded {
        _ if call.options.continues_import => Traffic::StreamedImport,
        _ if call.options.is_import => Traffic::Import,
        true if call.map.is_some() || is_restricted() => Traffic::ForwardedRelabeled,
        true => Traffic::Forwarded,
        false => Traffic::Live,
    }
}

/// A decoded and routed body whose series are all known.
struct RoutedBody {
    routed: Routed,
    removed: Removed,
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
    permit: Cell<Option<Permit>>,
    /// Held until the response is ready.
    _pass: Option<Pass>,
}

impl Turn {
    /// Lets the next body be decoded.
    fn end(&self) {
        self.permit.set(None);
    }
}

impl DecodeQueue {
    pub(super) fn new() -> Self {
        Self { turns: Semaphore::new(1), large: Gate::new() }
    }

    /// Waits until a body of `len` bytes may be decoded.
    async fn turn(&self, len: usize) -> Turn {
        if len < LARGE_BODY_BYTES {
            return Turn { permit: Cell::new(None), _pass: None };
        }

        let pass = self.large.enter();
        if self.large.inside() < LARGE_BODIES_MANY {
            return Turn { permit: Cell::new(None), _pass: pass };
        }

        let permit = self.turns.acquire(1).await;
        m3_io::yield_now().await;
        Turn { permit: Cell::new(Some(permit)), _pass: pass }
    }
}

/// Whether the response counts the samples that rules hide or discard. The text format is the one
/// of `/api/v1/import/prometheus`.
fn is_examined(call: &WriteCall) -> bool {
    call.options.is_import || call.format == Format::PrometheusText
}

/// Whether line protocol brings samples that rules may hide. It has no endpoint for imports.
fn is_influx_history(ingest: &Ingest<'_>, call: &WriteCall, batch: &WriteBatch) -> bool {
    matches!(call.format, Format::Influx(_)) && ingest.may_hide(batch)
}
