//! Decodes the write bodies of one core, in every format, into reused buffers.
//!
//! A remote write can be decoded in three ways, each slower and more general than the one before.
//! The caller tries them in order until the samples are stored:
//!
//! 1. [`BodyReader::read_known`]: only times, values and the fingerprints of the series. It
//!    suffices if the router knows all of them.
//! 2. [`BodyReader::read`]: with labels, which are unchecked until their series are looked up.
//! 3. [`BodyReader::read_strictly`]: field by field.
//!
//! Remote write 2.0 has the first two, and its labels are checked. Influx, text and OTLP have
//! [`BodyReader::read_names`] in place of the first.
//!
//! For a user with a tenant restriction, a series is identified by the labels sent plus the tenant
//! labels, so that the tenant labels have to be applied to new series only.
//!
//! A decoder cannot yield. So [`BodyReader::for_core`] rejects large bodies, and its caller
//! gives them to [`BodyReader::for_large_body`] on another thread.
//!
//! In every format, a sample without a timestamp gets the request's arrival time.

use super::negotiate::TEXT_ENDPOINTS;
use crate::api::{ApiError, ApiSettings, ErrorKind, WriteCall};
use backoff::Backoff;
use m3_formats::limits::SAMPLES_PER_REQUEST_MAX;
use m3_formats::metadata::Families;
use m3_formats::naming::{Naming, Output};
use m3_formats::points::{CounterPoint, DeltaNotes, PointTimes, Points};
use m3_formats::remote_write::{Decoder, Mode};
use m3_formats::snappy::declared_len;
use m3_formats::{
    DecodeLimits, Encoding, Format, FormatError, influx, json_write, otlp, overwritten,
    prometheus_text, remote_write2,
};
use m3_io::budget::{MemoryReservation, PendingRelease};
use m3_metric::{FingerprintKey, Labels, Relabeled, Sample, SeriesRef, WriteBatch, WriteOutcome};
use pool::SpareBatches;
use std::borrow::Cow;
use std::cell::{Cell, RefCell};

mod backoff;
mod pool;

/// The largest body that is decoded on a core, and not on a helper thread. Prometheus, vmagent and
/// Telegraf send less.
const CORE_LIMITS: DecodeLimits = DecodeLimits { decoded_bytes: 8 << 20, samples: 1 << 17 };
/// The most bytes of OTLP that are decoded with labels on a core. OTLP takes longer for each byte
/// than other formats. Without labels the limit is twice as high, which is gRPC's usual limit.
const CORE_OTLP_BYTES: usize = 2 << 20;
/// Bytes of a sample without a value and a time in a remote write.
const EMPTY_SAMPLE_BYTES: usize = 2;
/// Bytes of the smallest series with one sample in a remote write.
const SAMPLE_BYTES_MIN: usize = 16;
/// Size of a remote write up to which no memory is reserved for its samples: an ordinary request.
const BATCH_BYTES_UNRESERVED: usize = 256 << 10;
/// Typical upper bound on the ratio of a body's decoded size to its length.
const USUAL_GROWTH: usize = 8;
/// The factor by which the reservation for a large body grows with each attempt. It is small
/// because such a body takes much of the memory limit, and a guess far too high would reject a body
/// that fits.
const LARGE_GROWTH: usize = 2;

/// Advice for OTLP samples that overwrite each other. Usually they come from several unnamed
/// resources, such as the pods of a cluster.
const OTLP_HINT: &str = "; if their resources differ, service.instance.id tells them apart, or an \
    attribute that otlp.promoteResourceAttributes names, or otlp.instanceAttributes";

/// A decoded write body.
#[derive(Debug)]
pub struct Body {
    /// The samples that may be stored.
    pub batch: WriteBatch,
    /// The rejected samples, with reasons.
    pub outcome: WriteOutcome,
    /// The metric metadata in the body.
    pub families: Families,
    /// The data points, for formats in which one point becomes several samples.
    pub points: PointTimes,
    pub deltas: DeltaNotes,
    /// Some cumulative points of OTLP, which may show that a counter has several writers.
    pub counters: Vec<CounterPoint>,
    /// Whether the labels are still unvalidated. If some turn out to be invalid, the body must be
    /// decoded again with [`BodyReader::read_strictly`].
    pub labels_unchecked: bool,
}

/// The rejected samples and the metric metadata of a body.
type Decoded = Result<(WriteOutcome, Families), ApiError>;
/// The rejected samples, the metric metadata and the data points of a body.
type DecodedPoints = Result<(WriteOutcome, Families, Points), ApiError>;

/// Held while a body is decoded.
struct Reserved {
    _memory: MemoryReservation,
    /// While a helper thread decodes, its memory counts twice: as reserved and as resident. This
    /// announces that memory will be released, so that other writes wait at the limit instead of
    /// being rejected.
    _release: Option<PendingRelease>,
}

/// The output of a decoder that validates labels.
struct ValidatedBody {
    batch: WriteBatch,
    decoded: (WriteOutcome, Families, Points),
}

impl ValidatedBody {
    /// Converts this into a [`Body`], and counts the samples that overwrite each other.
    fn with_overwritten(mut self, format: Format) -> Body {
        let (outcome, _, points) = &mut self.decoded;
        outcome.overwritten = overwritten::find(&self.batch, points);
        if matches!(format, Format::Otlp | Format::OtlpJson)
            && let Some(why) = &mut outcome.overwritten.last
        {
            why.push_str(OTLP_HINT);
        }
        self.into()
    }
}

impl From<ValidatedBody> for Body {
    fn from(ValidatedBody { batch, decoded: (outcome, families, points) }: ValidatedBody) -> Self {
        let times = points.times(&batch);
        let Points { deltas, counters, .. } = points;
        Self { batch, outcome, families, points: times, deltas, counters, labels_unchecked: false }
    }
}

/// How memory is reserved for a body that is too large for a core.
#[derive(Debug)]
struct LargeBody {
    /// The fewest decoded bytes that a sample can have.
    sample_bytes_min: usize,
    /// Whether the body is compressed, so that decompressing it needs a second buffer besides the
    /// batch's.
    is_compressed: bool,
    /// The decoded size at which the next attempt starts, so that a retry after a lack of memory
    /// skips the sizes that were too small.
    bytes_min: Cell<usize>,
}

/// Decodes write bodies, one at a time.
#[derive(Debug)]
pub struct BodyReader {
    settings: ApiSettings,
    /// The limits for the decompressed body. Labels that decoding repeats for many samples may
    /// exceed them, up to the limit in `settings`.
    limits: DecodeLimits,
    large: Option<LargeBody>,
    remote_write: RefCell<Decoder>,
    remote_write2: RefCell<remote_write2::Decoder>,
    native_otlp: otlp::Options,
    /// The OTLP options for paths that imitate other databases, whose senders expect the series
    /// that those databases would store.
    compatible_otlp: otlp::Options,
    spare: SpareBatches,
    known: Backoff,
    names: Backoff,
    merged: RefCell<Option<Labels>>,
}

impl BodyReader {
    #[must_use]
    pub fn new(settings: &ApiSettings) -> Self {
        Self::with_limits(
            settings,
            DecodeLimits { decoded_bytes: usize::MAX, samples: SAMPLES_PER_REQUEST_MAX },
        )
    }

    /// A reader for use on a core. It fails with [`ErrorKind::TooLarge`] on a body that would block
    /// the core for long.
    #[must_use]
    pub fn for_core(settings: &ApiSettings) -> Self {
        Self::with_limits(settings, CORE_LIMITS)
    }

    /// A reader for use on a helper thread, for a body that was too large for this reader. It
    /// reserves memory for as many samples as the body could hold.
    #[must_use]
    pub fn for_large_body(&self, call: &WriteCall) -> Self {
        let is_otlp = matches!(call.format, Format::Otlp | Format::OtlpJson);
        let large = LargeBody {
            sample_bytes_min: if is_otlp { SAMPLE_BYTES_MIN } else { EMPTY_SAMPLE_BYTES },
            is_compressed: call.encoding != Encoding::Identity,
            bytes_min: Cell::new(BATCH_BYTES_UNRESERVED),
        };
        Self { large: Some(large), ..Self::new(&self.settings) }
    }

    fn with_limits(settings: &ApiSettings, mut limits: DecodeLimits) -> Self {
        limits.decoded_bytes = limits.decoded_bytes.min(settings.body_decoded_bytes_max);
        let otlp = otlp::Options { keeps_starts: settings.keeps_starts, ..settings.otlp.clone() };

        Self {
            settings: settings.clone(),
            limits,
            large: None,
            remote_write: RefCell::new(Decoder::new(limits)),
            remote_write2: RefCell::new(
                remote_write2::Decoder::new(limits, settings.fingerprints.clone())
                    .keeping_starts(settings.keeps_starts),
            ),
            compatible_otlp: otlp::Options { identifies_processes: false, ..otlp.clone() },
            native_otlp: otlp,
            spare: SpareBatches::default(),
            known: Backoff::default(),
            names: Backoff::default(),
            merged: RefCell::default(),
        }
    }

    /// Decodes the samples of a remote write with only a hash (fingerprint) of each series' labels.
    /// `None` if this node does not use fingerprints, if the body is unusual, or during the backoff
    /// after a failure. Afterwards call [`Self::note_known`].
    pub fn read_known(&self, call: &WriteCall, body: &[u8]) -> Option<WriteBatch> {
        let key = self.settings.fingerprints.as_ref()?;
        let prints = self.relabeled(call);
        if !call.format.has_fingerprints() || call.map.is_some() && prints.is_none() {
            return None;
        }
        if !self.known.may_try() {
            return None;
        }

        let mut batch = self.spare.take();
        let is_read = if call.format == Format::RemoteWrite2 {
            // The whole message is decompressed, into a buffer outside the batch.
            let declared = declared_len(body, self.limits.decoded_bytes).ok();
            let reservation = declared.and_then(|bytes| self.reserve(bytes, &batch).ok());
            reservation.is_some() && self.remote_write2.borrow_mut().read_known(body, &mut batch)
        } else {
            self.remote_write.borrow_mut().read_packed(body, key, &mut batch)
        };

        if is_read {
            if let (Some(prints), Some(map)) = (prints, &call.map) {
                relabel(&mut batch, prints);
                map.apply_to_exemplars(&mut batch);
            }
            batch.date(call.arrival());
            return Some(batch);
        }

        self.recycle(batch);
        self.note_known(false);
        None
    }

    /// If the call adds its user's tenant labels and no others, returns a hasher that mixes those
    /// labels into the hash of each series' labels. `None` for any other call.
    fn relabeled(&self, call: &WriteCall) -> Option<Relabeled<'_>> {
        let map = call.map.as_ref().filter(|_| call.format.has_fingerprints())?;
        call.user.as_deref().filter(|user| map.is_of(user))?;
        let labels = map.labels().ok()?;
        Relabeled::new(self.settings.fingerprints.as_ref()?, labels.as_bytes())
    }

    /// Records whether the write path could route all series of a body by their label hashes alone.
    /// If that often fails, the next bodies are decoded with their labels straight away.
    pub fn note_known(&self, are_known: bool) {
        if are_known {
            self.known.succeeded();
        } else {
            self.known.failed();
        }
    }

    /// Like [`Self::read_known`], for Influx, text and OTLP, whose names are translated to labels.
    /// Does not detect samples that overwrite each other. Afterwards call [`Self::note_names`].
    pub fn read_names(&self, call: &WriteCall, body: &[u8]) -> Option<Body> {
        let key = self.key_of_names(call).filter(|_| self.names.may_try())?;
        match self.translate(call, body, Naming::Names(key)).map(Body::from) {
            Ok(read) if read.outcome.bad.count == 0 => return Some(read),
            Ok(read) => self.recycle(read.batch),
            Err(_) => {}
        }
        self.note_names(false);
        None
    }

    /// Records whether the write path could route all series from [`Self::read_names`] by their
    /// hashes alone. If that often fails, the next bodies are decoded with their labels straight
    /// away.
    pub fn note_names(&self, are_known: bool) {
        if are_known { self.names.succeeded() } else { self.names.failed() }
    }

    /// The key for fingerprinting the untranslated names of a call's series; `None` if the call
    /// always needs its labels decoded.
    fn key_of_names(&self, call: &WriteCall) -> Option<&FingerprintKey> {
        let has_names = call.format.may_join() && call.map.is_none() && call.metric_type.is_none();
        self.settings.fingerprints.as_deref().filter(|_| has_names)
    }

    /// Reads Influx, text or OTLP.
    fn translate(
        &self,
        call: &WriteCall,
        body: &[u8],
        naming: Naming<'_>,
    ) -> Result<ValidatedBody, ApiError> {
        let limit = match (call.format, naming) {
            (Format::Otlp | Format::OtlpJson, Naming::Names(_)) if self.is_on_core() => {
                2 * CORE_OTLP_BYTES
            }
            (Format::Otlp | Format::OtlpJson, _) if self.is_on_core() => CORE_OTLP_BYTES,
            _ => usize::MAX,
        };
        let options =
            if call.options.is_native_otlp { &self.native_otlp } else { &self.compatible_otlp };
        let mut options = Cow::Borrowed(options);
        if call.options.is_never_retried {
            options.to_mut().is_never_retried = true;
        }

        self.plain(call, body, limit.min(self.limits.decoded_bytes), |body, limits, batch| {
            let now = call.now;
            let to = Output { batch, naming };

            let read = match call.format {
                Format::Influx(precision) => {
                    let bad = influx::decode(&body, precision, now, limits, to)?.rejected;
                    if let Some(why) = bad.last.as_ref().filter(|_| call.options.needs_valid_lines)
                    {
                        let text = format!("no line is stored, as accept_partial is false: {why}");
                        return Err(ApiError::bad_data(text));
                    }

                    let outcome = WriteOutcome { bad, ..WriteOutcome::default() };
                    return Ok((outcome, Families::default(), Points::default()));
                }
                Format::PrometheusText => {
                    let (contents, families) = prometheus_text::decode(&body, now, limits, to)?;
                    return Ok((contents.outcome(), families, Points::default()));
                }
                Format::OtlpJson => otlp::decode_json(&body, &options, now, limits, to)?,
                _ => otlp::decode_cow(body, &options, now, limits, to)?,
            };
            Ok((read.contents.outcome(), read.families, read.points))
        })
    }

    /// Takes a batch back, so that a later write can use its memory.
    pub fn recycle(&self, batch: WriteBatch) {
        self.spare.give(batch);
    }

    /// Decodes a body with its labels.
    ///
    /// # Errors
    /// The body is malformed, or there is no memory for it; none of it may be stored.
    pub fn read(&self, call: &WriteCall, body: &[u8]) -> Result<Body, ApiError> {
        let read = match call.format {
            // Extra labels can be applied only to validated labels, so decode strictly.
            Format::RemoteWrite | Format::RemoteWriteZstd if call.map.is_some() => {
                self.read_strictly(call, body)
            }
            Format::RemoteWrite | Format::RemoteWriteZstd => {
                self.remote_write(call, body, Mode::Fast)
            }
            Format::RemoteWrite2 => self
                .plain(call, body, self.limits.decoded_bytes, |body, limits, batch| {
                    let mut decoder = self.remote_write2.borrow_mut();
                    let (contents, families) = decoder.read(&body, limits.decoded_bytes, batch)?;
                    Ok((contents.outcome(), families, Points::default()))
                })
                .map(Body::from),
            Format::Json => self
                .plain(call, body, self.limits.decoded_bytes, |body, _, batch| {
                    batch.clear();
                    json_write::decode(&body, batch)?;
                    Ok(Default::default())
                })
                .map(Body::from),
            Format::Influx(_) | Format::PrometheusText | Format::Otlp | Format::OtlpJson => {
                let naming = self.key_of_names(call).map_or(Naming::Labels, Naming::Both);
                self.translate(call, body, naming).map(|read| read.with_overwritten(call.format))
            }
        };

        let mut read = read.map_err(|error| hint_at_text_endpoints(error, call.format, body))?;
        if let Some(metric_type) = call.metric_type {
            read.families.set_type(metric_type, &read.batch);
        }
        Ok(read)
    }

    /// Decodes a remote write field by field and validates its labels. It is used if the request
    /// has extra labels, or after a faster decoding has let invalid labels through.
    pub fn read_strictly(&self, call: &WriteCall, body: &[u8]) -> Result<Body, ApiError> {
        self.remote_write(call, body, Mode::Strict)
    }

    /// Decodes a body of at most `limit` bytes after decompression, and validates all labels.
    fn plain(
        &self,
        call: &WriteCall,
        body: &[u8],
        limit: usize,
        decode: impl Fn(Cow<'_, [u8]>, DecodeLimits, &mut WriteBatch) -> DecodedPoints,
    ) -> Result<ValidatedBody, ApiError> {
        let is_core_limit = limit < self.settings.body_decoded_bytes_max;
        if body.len() > limit && is_core_limit {
            return Err(too_large_for_core());
        }

        let (mut batch, decoded) = self.within(body.len(), |limits, batch| {
            let content = match call.encoding {
                Encoding::Identity => Ok(Cow::Borrowed(body)),
                encoding => encoding.unpack(body, limits.decoded_bytes.min(limit)).map(Cow::Owned),
            };
            // The body exceeds the size that a core may decode. Give up at once: a retry with a
            // larger memory reservation would only decompress it again and hit the same limit.
            let is_too_large = matches!(content, Err(FormatError::ContentTooLarge { .. }));
            if is_too_large && is_core_limit && limits.decoded_bytes >= limit {
                return Ok(None);
            }

            let decoded = decode(content?, limits, batch)?;
            self.map_labels(call, batch)?;
            Ok(Some(decoded))
        })?;
        let Some(decoded) = decoded else {
            self.recycle(batch);
            return Err(too_large_for_core());
        };

        batch.date(call.arrival());
        Ok(ValidatedBody { batch, decoded })
    }

    /// Decodes a body of `len` bytes whose decoded size is unknown. Reserves what is typical for
    /// its length, and retries with more while that is too little.
    fn within<T>(
        &self,
        len: usize,
        mut read: impl FnMut(DecodeLimits, &mut WriteBatch) -> Result<T, ApiError>,
    ) -> Result<(WriteBatch, T), ApiError> {
        let mut batch = self.spare.take();
        let (growth, bytes_min) = match &self.large {
            Some(large) => (LARGE_GROWTH, large.bytes_min.get()),
            None => (USUAL_GROWTH, BATCH_BYTES_UNRESERVED),
        };
        let mut bytes = len.saturating_mul(growth).max(bytes_min);

        loop {
            bytes = bytes.min(self.settings.body_decoded_bytes_max);
            let limits = DecodeLimits { decoded_bytes: bytes, ..self.limits };
            match self.reserve(bytes, &batch).and_then(|_reserved| read(limits, &mut batch)) {
                Ok(value) => return Ok((batch, value)),
                Err(error)
                    if error.kind == ErrorKind::TooLarge && self.may_retry(bytes, &batch) =>
                {
                    bytes = bytes.saturating_mul(growth);
                    if let Some(large) = &self.large {
                        large.bytes_min.set(bytes);
                    }
                }
                Err(error) => {
                    self.recycle(batch);
                    return Err(error);
                }
            }
        }
    }

    const fn is_on_core(&self) -> bool {
        self.limits.samples == CORE_LIMITS.samples
    }

    /// Whether to decode a body again with a larger memory reservation, after it did not fit into
    /// `bytes`.
    ///
    /// On a core this requires that the memory is free. Otherwise the retry would fail with an
    /// out-of-memory error, whereas the present too-large error hands the body to a helper thread,
    /// which may still decode it.
    fn may_retry(&self, bytes: usize, batch: &WriteBatch) -> bool {
        let bytes_max = self.settings.body_decoded_bytes_max;
        let has_room =
            || self.settings.budget.has_room(2 * bytes_max.min(bytes * USUAL_GROWTH) as u64);
        bytes < bytes_max
            && batch.samples.len() < self.limits.samples
            && (!self.is_on_core() || has_room())
    }

    fn remote_write(&self, call: &WriteCall, body: &[u8], mode: Mode) -> Result<Body, ApiError> {
        let labels_unchecked = mode == Mode::Fast;
        if call.format == Format::RemoteWriteZstd {
            let (batch, (outcome, families)) = self.within(body.len(), |limits, batch| {
                let mut decoder = self.remote_write.borrow_mut();
                let len = decoder.decompress_zstd(body, limits.decoded_bytes, batch)?;
                let read = split(&mut decoder, len, batch, mode)?;
                self.map_labels(call, batch)?;
                Ok(read)
            })?;
            return Ok(Self::dated(call, batch, (outcome, families), labels_unchecked));
        }

        let declared = declared_len(body, self.limits.decoded_bytes)?;
        let mut batch = self.spare.take();
        let read = self.reserve(declared, &batch).and_then(|_reserved| {
            let mut decoder = self.remote_write.borrow_mut();
            let len = decoder.decompress(body, &mut batch)?;
            let read = split(&mut decoder, len, &mut batch, mode)?;
            self.map_labels(call, &mut batch)?;
            Ok(read)
        });

        match read {
            Ok(read) => Ok(Self::dated(call, batch, read, labels_unchecked)),
            Err(error) => {
                self.recycle(batch);
                Err(error)
            }
        }
    }

    /// Gives the arrival time to the samples of a remote write that have no timestamp.
    fn dated(
        call: &WriteCall,
        mut batch: WriteBatch,
        (outcome, families): (WriteOutcome, Families),
        labels_unchecked: bool,
    ) -> Body {
        batch.date(call.arrival());
        Body {
            batch,
            outcome,
            families,
            points: PointTimes::default(),
            deltas: DeltaNotes::default(),
            counters: Vec::new(),
            labels_unchecked,
        }
    }

    /// Applies the request's extra labels and the user's tenant labels.
    fn map_labels(&self, call: &WriteCall, batch: &mut WriteBatch) -> Result<(), ApiError> {
        let Some(map) = &call.map else { return Ok(()) };
        if self.is_on_core() && map.work_for(batch) > CORE_LIMITS.samples {
            return Err(too_large_for_core());
        }

        let mut reservation = self.settings.budget.empty_reservation();
        let bytes = map.bytes_for(batch).min(2 * self.limits.decoded_bytes as u64);
        if !reservation.extend(bytes) {
            return Err(self.no_memory(batch.buffer.len()));
        }
        let merged = map.apply(batch, self.limits.decoded_bytes, self.relabeled(call))?;
        self.merged.replace(merged);
        Ok(())
    }

    /// If the extra labels of the last body made several series identical, the labels of one such
    /// merged series.
    pub fn take_merged(&self) -> Option<Labels> {
        self.merged.take()
    }

    /// Reserves the memory to decode a body of `declared` bytes after decompression: for the part
    /// of those bytes that does not fit into the buffer of `batch`, and for the decoded samples,
    /// which take more memory than on the wire.
    fn reserve(&self, declared: usize, batch: &WriteBatch) -> Result<Reserved, ApiError> {
        let large = self.large.as_ref();
        let buffer = declared.saturating_sub(batch.buffer.capacity());
        let content = if large.is_some_and(|large| large.is_compressed) { declared } else { 0 };
        let sample_bytes = large.map_or(SAMPLE_BYTES_MIN, |large| large.sample_bytes_min);
        let count = (declared / sample_bytes).min(self.limits.samples);
        let samples =
            if declared < BATCH_BYTES_UNRESERVED { 0 } else { count * 2 * size_of::<Sample>() };
        let wanted = (buffer + content + samples) as u64;

        let budget = &self.settings.budget;
        let mut memory =
            if large.is_some() { budget.for_large_write() } else { budget.empty_reservation() };
        if wanted == 0 || memory.extend(wanted) {
            return Ok(Reserved {
                _memory: memory,
                _release: large.map(|_| budget.announce_release()),
            });
        }

        Err(self.no_memory(declared))
    }

    fn no_memory(&self, unpacked: usize) -> ApiError {
        let what =
            format!("a body of {} KiB after decompression is rejected for now", unpacked >> 10);
        ApiError::no_memory(&what, &self.settings.budget)
    }
}

fn too_large_for_core() -> ApiError {
    ApiError::new(ErrorKind::TooLarge, "the body is too large to be decoded on a core")
}

/// Names the endpoints for text formats if a remote write failed to decompress because it is text.
fn hint_at_text_endpoints(mut error: ApiError, format: Format, body: &[u8]) -> ApiError {
    let is_remote_write =
        matches!(format, Format::RemoteWrite | Format::RemoteWriteZstd | Format::RemoteWrite2);

    // A real remote write never passes this test: protobuf has control bytes in its first fields,
    // and compression leaves those as they are.
    let is_text = |byte: &u8| !byte.is_ascii_control() || byte.is_ascii_whitespace();
    if is_remote_write
        && error.kind == ErrorKind::Encoding
        && !body.is_empty()
        && body.iter().take(256).all(is_text)
    {
        error.message += "; the body is text, but remote write is compressed protobuf: ";
        error.message += TEXT_ENDPOINTS;
    }
    error
}

/// Mixes a user's tenant labels into the label hashes (fingerprints) of a batch that was decoded
/// without labels.
fn relabel(batch: &mut WriteBatch, prints: Relabeled<'_>) {
    let samples = batch.samples.as_mut_slice().iter_mut();
    for (sample, print) in samples.zip(&mut batch.fingerprints) {
        *print = prints.of_sent(*print, sample.series.labels_len());
        // The fingerprint now includes the length of the labels as sent, and the length of the
        // stored labels is unknown here. So set the length to zero.
        sample.series = SeriesRef::labels(0, 0);
    }
}

/// Splits a decompressed remote write of `len` bytes into its samples, and extracts its metadata.
fn split(decoder: &mut Decoder, len: usize, batch: &mut WriteBatch, mode: Mode) -> Decoded {
    let contents = decoder.split(len, batch, mode)?;
    let families = if contents.metadata > 0 {
        Families::of_remote_write(&batch.buffer[..len])
    } else {
        Families::default()
    };
    Ok((contents.outcome(), families))
}

#[cfg(test)]
mod tests;
