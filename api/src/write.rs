//! Write requests: decodes the body and passes its samples to the coordinator.

use super::audit::Audit;
use super::databases::Databases;
use super::deletions::Deleted;
use super::error::reject_write;
use super::ha::Writer;
use super::{Context, HalfStored, not_ready};
use m3_coordinator::metadata::ForwardedMetadata;
use m3_coordinator::rewrite::{Removed, Rewrite, Rewritten, Sender, Source};
use m3_coordinator::{
    BatchForm, Examination, Ingest, IngestRequest, NeedsLabels, Protocol, Stored, Traffic,
};
use m3_dbnode::request::WriteResponse;
use m3_formats::Format;
use m3_formats::metadata::Families;
use m3_formats::points::PointTimes;
use m3_ha::{PairLabels, Pairs};
use m3_http::api::{ApiError, DroppedSamples, ErrorKind, InfluxDatabase, Reply, WriteCall};
use m3_http::ingest::{Body, BodyReader};
use m3_io::budget::WAIT_MAX;
use m3_io::time::Monotonic;
use m3_io::{CoreId, Gate, Pass, Permit, Semaphore, time};
use m3_metric::{BadTimestamp, RejectedSamples, Tenant, User, WriteBatch, WriteOutcome};
use m3_remotes::{Relay, SiteId, throttled_header};
use m3_state::message::NodeMessage;
use m3_status::problems::Topic;
use m3_telemetry::rejections::Rejections;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Bodies of at least this size count as large.
const LARGE_BODY_BYTES: usize = 16 << 10;
/// With this many large bodies in progress, they are decoded one at a time.
const LARGE_BODIES_MANY: usize = 8;
/// Bodies of at least this size are always decoded one at a time.
const VERY_LARGE_BODY_BYTES: usize = 1 << 20;
/// Once a write has run for this long, it yields between its steps, even though its batch then
/// drops out of the CPU caches.
const LONG_TURN: Duration = Duration::from_millis(3);
/// Bytes of a body that are copied between two yields.
const COPIED_AT_ONCE: usize = 1 << 20;

/// One of the ways to decode a body with its labels.
type Read = fn(&BodyReader, &WriteCall, &[u8]) -> Result<Body, ApiError>;

/// Handles the writes of one core's clients.
pub struct WriteHandler {
    pub(crate) core: Rc<Context>,
    reader: BodyReader,
    decode_queue: DecodeQueue,
    /// `None` unless HA pairs are enabled.
    pub(crate) pairs: Option<Pairs>,
    pub(super) audit: Rc<Audit>,
    pub(crate) databases: Databases,
    pub(crate) relay: Rc<Relay>,
    forwarded: ForwardedMetadata,
    pub(crate) rejections: Rejections,
    accepts_writes: bool,
    /// The panic of the last call, if it left a write partly stored. The node must then exit.
    pub(crate) half_stored: Cell<Option<HalfStored>>,
}

impl WriteHandler {
    pub(crate) fn new(core: Rc<Context>, site: &Rc<Cell<SiteId>>, reader: BodyReader) -> Self {
        let Context { coordinator, shared, problems, .. } = &*core;
        let config = &shared.settings.config;
        let ha = &config.ha;
        let pairs = ha.is_enabled.then(|| {
            let labels = PairLabels::new(ha);
            let find = move |series: &_, tenant: &_| labels.find(series, tenant);
            coordinator.writer.rewriter.set_pairs(Rc::new(find));
            Pairs::new(ha)
        });

        Self {
            reader,
            decode_queue: DecodeQueue::new(),
            pairs,
            audit: Rc::new(Audit::new(config, Rc::clone(coordinator), Rc::clone(problems))),
            databases: Databases::default(),
            relay: Rc::new(Relay::new(&config.sites.forwarding, site, Rc::clone(problems))),
            forwarded: ForwardedMetadata::default(),
            rejections: Rejections::default(),
            accepts_writes: config.sites.accepts_writes(),
            half_stored: Cell::default(),
            core,
        }
    }

    /// Stores the samples of `body`.
    pub(super) async fn write(&self, call: &WriteCall, body: &[u8]) -> Result<Reply, ApiError> {
        if !self.accepts_writes {
            // On this error a sender retries, and so keeps its samples until its URL is corrected.
            return Err(not_ready(
                "coordinator.filter.write rejects writes on this node: send them to another one, \
                 or set it to local_only",
            ));
        }

        let ingest = self.admit_write(call).await?;
        let Stored { response, removed, .. } = self.read_and_write(&ingest, call, body).await?;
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
        // Skip relabeling for writes that another m3ring forwards: the series must keep the labels
        // that they have there. Only an operator's writes qualify, or a tenant could bypass the
        // rules by setting the header of forwarded writes.
        let skips_rules = options.is_forwarded && tenant.is_operator();
        let is_forwarded =
            options.is_forwarded && !self.relay.passes_on(options.forwarded_by.map(SiteId)).await;

        let request = IngestRequest {
            storage: options.storage.as_ref(),
            is_aggregate_only: options.aggregate_only,
            is_forwarded,
            source: Source { tenant, has_pairs: true, skips_rules },
            memory_wait: Duration::ZERO,
            idle: options.idle,
            traffic: traffic_of(call),
            is_exempt: false,
            has_fingerprints: call.format.has_fingerprints(),
            may_split: true,
            examination: examination_of(call),
            tier_accepts: self.core.shared.settings.config.input_retention,
        };
        let ingest = self.core.coordinator.writer.admit(request).await.map_err(reject_write)?;

        if options.aggregate_only && !self.core.coordinator.catalog().downsampling.is_used() {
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
    ) -> Result<Stored, ApiError> {
        let deleted = if call.options.is_forwarded {
            Box::pin(self.deletions_for(call)).await?
        } else {
            Deleted::default()
        };
        let turn = self.decode_queue.turn(body.len()).await;
        let sampled = call.database.as_ref().filter(|name| self.databases.take_turn(name));
        let mut write = HttpWrite {
            handler: self,
            ingest,
            call,
            deleted,
            turn,
            sampled,
            points: Default::default(),
        };

        let needs_labels = sampled.is_some() || !write.deleted.is_empty() || ingest.needs_labels();
        let needs_metadata = call.format == Format::RemoteWrite2 && self.forwarded.wants_renewal();
        if !needs_labels
            && !needs_metadata
            && let Some(stored) = write.store_known(body).await?
        {
            return Ok(stored);
        }

        // Let other tasks run between the steps. Trying to store the body without decoding its
        // labels, decoding it fully, and storing it may each take milliseconds.
        write.turn.yield_if_long().await;
        let read = self.decode(BodyReader::read, call, body, &write.turn).await?;
        write.turn.end();
        write.turn.yield_if_long().await;

        let exemplars_sent = read.outcome.exemplars_rejected;
        let labels_unchecked = read.labels_unchecked;
        let mut stored = write.store(read).await?;

        let exemplars = stored.exemplars;
        let WriteResponse { counts, panicked, .. } = &stored.response;
        if labels_unchecked && counts.malformed > 0 && panicked.is_none() {
            // Decode the body strictly and store it again. Storing the same samples twice changes
            // nothing. The exemplars are stored already, since their labels were validated the
            // first time.
            let mut read = self.decode(BodyReader::read_strictly, call, body, &write.turn).await?;
            drop(read.batch.exemplars.take());
            stored = write.store(read).await?;
        }

        stored.response.counts.note_exemplars(exemplars_sent, exemplars);
        Ok(stored)
    }

    /// Decodes a body, as soon as there is memory for its content.
    async fn decode(
        &self,
        read: Read,
        call: &WriteCall,
        body: &[u8],
        turn: &DecodeTurn,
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
        let budget = self.core.shared.storage.memory.budget();
        let mut reservation = budget.for_large_write();
        while !reservation.extend(body.len() as u64) {
            let error = ApiError::no_memory("a large body is rejected for now", budget);
            self.wait_unless_final(error, until).await?;
        }

        let mut copy = Vec::with_capacity(body.len());
        for part in body.chunks(COPIED_AT_ONCE) {
            m3_io::yield_now().await;
            copy.extend_from_slice(part);
            reservation.release(part.len() as u64);
        }

        let request = Arc::new((call.clone(), copy));
        let mut reader = self.reader.for_large_body(call);
        loop {
            let request = Arc::clone(&request);
            let work = move || (read(&reader, &request.0, &request.1), reader);
            let decoded;
            (decoded, reader) = self.core.offload(work).await?;

            match decoded {
                Err(error) => self.wait_unless_final(error, until).await?,
                Ok(decoded) => {
                    self.note_merged(&reader);
                    return Ok(decoded);
                }
            }
        }
    }

    /// If `error` is a lack of memory that may end before `until`, waits so that the caller can try
    /// again. Otherwise returns `error`.
    async fn wait_unless_final(&self, error: ApiError, until: Monotonic) -> Result<(), ApiError> {
        let has_waited = error.kind == ErrorKind::Unavailable
            && self.core.coordinator.writer.wait_for_memory(until).await;
        if has_waited { Ok(()) } else { Err(error) }
    }

    fn note_merged(&self, reader: &BodyReader) {
        if let Some(labels) = reader.take_merged() {
            let text = format!(
                "extra_label, M3-Map-Tags-JSON or a user's labels replace a label that tells series \
                 apart, so their samples mix in {}: set a label of another name",
                labels.quoted_id()
            );
            self.core.problems.note(Topic::Relabeling, "replaced label", text);
        }
    }

    /// Sends a body's metric metadata (type, unit and help) to core 0, unless this core has sent it
    /// before.
    async fn forward_families(&self, families: &Families, user: Option<&User>) {
        if families.is_empty() {
            return;
        }
        let labels = user.map_or(&[][..], |user| user.tenant.pairs());
        let limits_changed = self.core.shared.queries.tenants.limits_changed();
        self.forwarded.expire(time::now(), self.core.shared.settings.config.tenants.active_window);
        let new = self.forwarded.filter(families.as_slice(), labels, limits_changed);
        if !new.is_empty() {
            // This fails only while the node stops; the client will send the metadata again.
            let _ = self.core.port.send(CoreId::FIRST, NodeMessage::Families(new)).await;
        }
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

/// One request on its way through the steps of [`Ingest`].
struct HttpWrite<'a> {
    handler: &'a WriteHandler,
    ingest: &'a Ingest<'a>,
    call: &'a WriteCall,
    deleted: Deleted,
    turn: DecodeTurn,
    /// The write's Influx database, if it is due to be checked for series that it shares with other
    /// databases.
    sampled: Option<&'a InfluxDatabase>,
    points: PointTimes,
}

impl HttpWrite<'_> {
    fn audit_points(&self, body: &Body) {
        let WriteHandler { audit, core, .. } = self.handler;
        audit.note_deltas(body.deltas);
        if !body.counters.is_empty() {
            let added = self.call.map.as_ref().and_then(|map| map.labels().ok());
            let added = added.unwrap_or_default();
            audit.compare_counters(&core.shared.otlp_writers, &body.counters, &added);
        }
    }

    /// Stores a body without decoding its labels, which works only if all its series have been
    /// written before. `None` if the caller has to decode the body in full.
    async fn store_known(&self, body: &[u8]) -> Result<Option<Stored>, ApiError> {
        let Self { handler, ingest, call, .. } = *self;
        let read = if call.format.has_fingerprints() {
            let batch = handler.reader.read_known(call, body);
            batch.map(|batch| (batch.exemplars.as_slice().len() as u64, Families::default(), batch))
        } else {
            let read = handler.reader.read_names(call, body);
            let read = read.inspect(|read| self.audit_points(read));
            read.map(|read| (read.outcome.exemplars_rejected, read.families, read.batch))
        };
        let Some((exemplars_sent, families, batch)) = read else { return Ok(None) };

        let Some(mut stored) = ingest.store_known(batch, self).await? else { return Ok(None) };
        handler.forward_families(&families, call.user.as_deref()).await;
        stored.response.counts.note_exemplars(exemplars_sent, stored.exemplars);
        Ok(Some(stored))
    }

    /// Stores a decoded body. The counts include what its decoder has rejected.
    async fn store(&mut self, body: Body) -> Result<Stored, ApiError> {
        self.audit_points(&body);
        let Body { batch, outcome: mut counts, points, families, .. } = body;
        self.points = points;

        let mut stored = self.ingest.store(batch, &*self).await?;
        self.sampled = None;
        self.handler.forward_families(&families, self.call.user.as_deref()).await;

        counts += stored.response.counts;
        stored.response.counts = counts;
        Ok(stored)
    }
}

impl Protocol for HttpWrite<'_> {
    type Error = ApiError;

    fn inspects(&self, rewrite: &Rewrite<'_>, senders: &[Sender]) -> bool {
        self.handler.audit.needs_labels((self.ingest.destination(), rewrite), senders)
    }

    async fn deduplicate(
        &self,
        rewrite: &Rewrite<'_>,
        rewritten: Rewritten,
        batch: &mut WriteBatch,
        form: BatchForm,
    ) -> Result<Removed, ApiError> {
        let write = (self.ingest.destination(), rewrite);
        let tenant = self.call.user.as_deref().map_or(Tenant::OPERATOR, |user| &user.tenant);
        let writer = Writer { tenant, skips_undecided: false };
        let end_turn = || self.turn.end();
        let removed = self.handler.deduplicate(write, writer, rewritten, batch, form, end_turn);
        removed.await.map_err(not_ready)
    }

    fn remove_deleted(&self, batch: &mut WriteBatch) -> RejectedSamples {
        self.deleted.check(batch, &self.handler.core.problems)
    }

    fn note_routing(&self, needs_labels: Option<NeedsLabels>) {
        let is_known = needs_labels.is_none();
        if is_known {
            self.turn.end();
        }

        // Tell the reader whether the body could be stored without decoding its labels. After a
        // failure, it decodes the labels of the next bodies straight away.
        let reader = &self.handler.reader;
        match needs_labels {
            Some(NeedsLabels::Inspected) => {}
            _ if !self.call.format.has_fingerprints() => reader.note_names(is_known),
            Some(NeedsLabels::InvalidSamples) => {}
            _ => reader.note_known(is_known),
        }
    }

    async fn observe(&self, batch: &WriteBatch) {
        if matches!(self.call.format, Format::Otlp | Format::OtlpJson) {
            self.handler.audit.watch_resources(batch);
        }
        if let Some(database) = self.sampled {
            Box::pin(self.handler.sample_database(database, batch)).await;
        }
    }

    fn recycle(&self, batch: WriteBatch) {
        self.handler.reader.recycle(batch);
    }

    fn convert_counts(&self, counts: &mut WriteOutcome) {
        if counts.bad.count > 0 {
            let are_newest = counts.bad_timestamp == Some(BadTimestamp::TooNew);
            counts.bad.count = self.points.rejected(counts.bad.count, are_newest);
        }
    }
}

/// Decodes large bodies one at a time if there are many, and lets the sockets be polled before
/// each. Small requests would otherwise wait for all of them.
pub(super) struct DecodeQueue {
    turns: Semaphore,
    /// Requests with a large body that are in progress.
    large: Gate,
}

/// A request's turn to be decoded.
struct DecodeTurn {
    /// Released when the body is decoded.
    permit: Cell<Option<Permit>>,
    /// Held until the response is ready.
    _pass: Option<Pass>,
    begun: Monotonic,
}

impl DecodeTurn {
    fn new(permit: Option<Permit>, pass: Option<Pass>) -> Self {
        Self { permit: Cell::new(permit), _pass: pass, begun: time::now() }
    }

    async fn yield_if_long(&self) {
        if time::now().since(self.begun) >= LONG_TURN {
            m3_io::yield_now().await;
        }
    }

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
    async fn turn(&self, len: usize) -> DecodeTurn {
        if len < LARGE_BODY_BYTES {
            return DecodeTurn::new(None, None);
        }

        let pass = self.large.enter();
        if self.large.inside() < LARGE_BODIES_MANY && len < VERY_LARGE_BODY_BYTES {
            return DecodeTurn::new(None, pass);
        }

        let permit = self.turns.acquire(1).await;
        m3_io::yield_now().await;
        DecodeTurn::new(Some(permit), pass)
    }
}

/// Decides when the response to a write must count the samples that rules hide or discard. For
/// imports, which include the text format (`/api/v1/import/prometheus`), it always must. Influx
/// line protocol has no import endpoint, so for its writes they are counted if the write has old
/// samples.
const fn examination_of(call: &WriteCall) -> Examination {
    match call.format {
        _ if call.options.is_import => Examination::Always,
        Format::PrometheusText => Examination::Always,
        Format::Influx(_) => Examination::OfHistory,
        _ => Examination::Never,
    }
}
