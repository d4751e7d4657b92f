//! OTLP metrics, as OpenTelemetry's SDKs and collectors export them.
//!
//! Metrics are translated as Prometheus does it: names and units are translated (`otlp/names.rs`),
//! `service.name` and `service.instance.id` are the labels `job` and `instance`, and the other
//! attributes of a resource are the labels of a series `target_info`. A histogram becomes series
//! with cumulative buckets, an exponential one a native histogram, and a summary one series for
//! each quantile. `otlp/scopes.rs` distinguishes two libraries' metrics of the same name.
//!
//! The levels above a point are walked in place and only one point at a time is decoded
//! (`otlp/messages.rs`): an empty attribute takes two bytes in a request and forty times that in
//! memory. JSON is first converted to the same protobuf message (`otlp/json.rs`).
//!
//! Points of delta temporality, which count what has happened since the previous point, are stored
//! as they are, in series with the label `__temporality__="delta"`. Queries add them up, in any
//! order of arrival and from any writer, and no state is needed (decision 0073). The metrics of
//! one resource and scope are an *export*, and only an equal export is taken for a retry.
//!
//! Always holds: every point is in the batch with all its samples, or counted with its reason.
//!
//! Format: `ExportMetricsServiceRequest` of OTLP 1.x: `ResourceMetrics` (1 resource, 2
//! scope_metrics), `ScopeMetrics` (1 scope, 2 metrics, 3 schema_url), `Metric` (1 name,
//! 2 description, 3 unit, 5 gauge, 7 sum, 9 histogram, 10 exponential_histogram, 11 summary), the
//! kinds of data (1 data_points, 2 aggregation_temporality, 3 is_monotonic).
#![warn(clippy::arithmetic_side_effects)]

use crate::metadata::{Families, MetricType, shorten};
use crate::naming::{Output, Spelling};
use crate::points::{CounterPoint, Points};
use crate::proto::{Reader, Value};
use crate::sink::{CommonLabels, Rejection, Sink, check_len};
use crate::{Contents, DecodeLimits, FormatError};
use attributes::ResourceLabels;
use m3_metric::deltas::stored_interval_ms;
use m3_metric::labels::METRIC_NAME;
use m3_metric::murmur3::murmur3_32;
use m3_metric::time::NS_PER_MS;
use m3_metric::{Details, Histogram, HistogramError, LabelError, STALE_NAN_BITS, Span, Timestamp};
use messages::{ExponentialPoint, HistogramPoint, Number, NumberPoint, SummaryPoint};
use names::Kind;
use prost::Message;
use prost::bytes::Bytes;
use scopes::{Scope, SharedPoints};
use series::Attributes;
use std::borrow::Cow;
use std::fmt::Write;

mod attributes;
mod exemplars;
mod json;
mod messages;
mod names;
mod native;
mod options;
mod scopes;
mod series;
mod values;
mod writers;

pub use json::JSON_BYTES_MAX;
pub use names::Translation;
pub use options::{DeltaPolicy, Options};
pub use writers::{Finding, Writers};

/// Bytes of one point, or of a resource, in a request: its labels, its buckets and its exemplars.
pub const POINT_BYTES_MAX: usize = 1 << 20;
/// The time between two samples of `target_info`: half of PromQL's default lookback of 5 minutes.
const TARGET_INFO_EVERY: Span = Span::from_s(150);
/// The most samples of `target_info` for one resource of a request. They cover about four hours.
const TARGET_INFO_MAX: i64 = 100;

/// The metric that has the attributes of resources.
pub const TARGET_INFO: &str = "target_info";

/// OTLP's `AggregationTemporality`.
const TEMPORALITY_DELTA: u64 = 1;
const TEMPORALITY_CUMULATIVE: u64 = 2;

/// What a request held besides its samples.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Exported {
    /// Sample counts; rejections are counted in points.
    pub contents: Contents,
    pub families: Families,
    pub points: Points,
}

/// Decodes a protobuf message into `batch`, which is cleared first. Points without a timestamp get
/// `now`.
///
/// # Errors
/// The body is malformed or too large. The batch is then empty.
pub fn decode<'a>(
    body: &[u8],
    options: &Options,
    now: Timestamp,
    limits: DecodeLimits,
    batch: impl Into<Output<'a>>,
) -> Result<Exported, FormatError> {
    decode_cow(body.into(), options, now, limits, batch)
}

/// Like [`decode`], without a copy of a body that is owned.
pub fn decode_cow<'a>(
    body: Cow<'_, [u8]>,
    options: &Options,
    now: Timestamp,
    limits: DecodeLimits,
    batch: impl Into<Output<'a>>,
) -> Result<Exported, FormatError> {
    let sink = Sink::new(batch, limits);
    check_len(&body, limits)?;
    read(body.into_owned().into(), options, now, sink)
}

fn read(
    body: Bytes,
    options: &Options,
    now: Timestamp,
    sink: Sink<'_>,
) -> Result<Exported, FormatError> {
    let mut export = Export {
        body,
        options,
        now,
        sink,
        context: String::new(),
        attributes: Attributes::Unnamed,
        read: Exported::default(),
        target: ResourceLabels::default(),
        scope: Scope::default(),
        shared: SharedPoints::default(),
        labels: CommonLabels::default(),
        has_delta_label: false,
        export: Bytes::new(),
        export_offset: None,
        counters: Vec::new(),
        times: None,
        text: String::new(),
    };
    match export.request() {
        Ok(()) => {
            let contents = &mut export.read.contents;
            (contents.samples, contents.histograms) = export.sink.samples();
            Ok(export.read)
        }
        Err(why) => {
            export.sink.abandon();
            Err(why)
        }
    }
}

/// Like [`decode`], for a JSON document.
pub fn decode_json<'a>(
    body: &[u8],
    options: &Options,
    now: Timestamp,
    limits: DecodeLimits,
    batch: impl Into<Output<'a>>,
) -> Result<Exported, FormatError> {
    let sink = Sink::new(batch, limits);
    let body = json::to_protobuf(body)?;
    check_len(&body, limits)?;
    read(body.into(), options, now, sink)
}

fn malformed(why: impl std::fmt::Display) -> FormatError {
    let why = why.to_string().into();
    FormatError::Message { message: "OTLP request", why, at: None }
}

/// The length-delimited fields of a message, with their numbers. Other fields are skipped: the
/// messages that enclose the points need none.
fn messages(frame: &[u8]) -> impl Iterator<Item = Result<(u64, &[u8]), FormatError>> {
    let mut reader = Reader::new(frame);
    std::iter::from_fn(move || {
        loop {
            match reader.next() {
                Ok(None) => return None,
                Ok(Some(field)) => {
                    if let Value::Bytes(bytes) = field.value {
                        return Some(Ok((field.number, bytes)));
                    }
                }
                Err(what) => {
                    // Nothing can be read after an error.
                    reader = Reader::new(&[]);
                    return Some(Err(malformed(what)));
                }
            }
        }
    })
}

/// A metric without its points.
struct Metric<'a> {
    /// The name that the client gave it.
    sent: &'a str,
    /// The name in Prometheus.
    name: String,
    temporality: Temporality,
    /// Whether an invalid exemplar rejects its point.
    checks_exemplars: bool,
}

/// How the points of a metric are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Temporality {
    /// Cumulative points. Gauges and summaries are stored this way too.
    Cumulative,
    LabeledDelta,
    /// Deltas without the label of deltas. Each point is stored as a cumulative counter that was
    /// reset at the point's start time.
    DeltaByStarts,
}

/// The state of reading a request.
struct Export<'a> {
    body: Bytes,
    options: &'a Options,
    now: Timestamp,
    sink: Sink<'a>,
    read: Exported,
    /// The current resource.
    target: ResourceLabels,
    /// The current scope.
    scope: Scope,
    /// The points that occur in several scopes of the request, and so need the scope's labels.
    shared: SharedPoints,
    /// A text that identifies the labels which the resource and the scope add, as an input to
    /// fingerprints. Empty until a point needs it.
    context: String,
    /// The attribute state of the current point.
    attributes: Attributes,
    /// Whether the current point gets the label `__temporality__="delta"`.
    has_delta_label: bool,
    /// The encoded `ScopeMetrics` that is being read: the current export.
    export: Bytes,
    /// The nanoseconds that are added to the timestamps of this export's deltas; `None` until its
    /// first delta.
    export_offset: Option<Span>,
    /// The few cumulative points of the current resource that are checked for several writers,
    /// sorted by key.
    counters: Vec<CounterPoint>,
    /// The labels of the current point.
    labels: CommonLabels,
    /// The first and last time of the resource's points.
    times: Option<(Timestamp, Timestamp)>,
    /// A reused buffer for formatting the `le` label of a bucket.
    text: String,
}

impl Export<'_> {
    fn request(&mut self) -> Result<(), FormatError> {
        let body = self.body.clone();
        if !self.options.promotes_scopes {
            self.shared = self.shared_points(&body)?;
        }

        for field in messages(&body) {
            if let (1, resource) = field? {
                self.resource(resource)?;
            }
        }

        Ok(())
    }

    fn resource(&mut self, frame: &[u8]) -> Result<(), FormatError> {
        self.times = None;
        self.attributes = Attributes::Unnamed;
        self.target = self.target_of(frame)?;

        for field in messages(frame) {
            let (2, scope) = field? else { continue };
            self.scope = Scope::read(scope, self.options.translation)?;
            self.context.clear();
            self.export = self.body.slice_ref(scope);
            self.export_offset = None;
            for field in messages(scope) {
                if let (2, metric) = field? {
                    self.metric(metric)?;
                }
            }
        }

        self.keep_counters();
        self.target_info()
    }

    /// Reads the resource of an encoded `ResourceMetrics`.
    fn target_of(&self, frame: &[u8]) -> Result<ResourceLabels, FormatError> {
        let mut target = ResourceLabels::new(&[], self.options);
        for field in messages(frame) {
            if let (1, resource) = field? {
                let mut message = messages::Resource::default();
                let resource = self.unpack(&[resource], &mut message)?;
                target = ResourceLabels::new(&resource.attributes, self.options);
            }
        }
        Ok(target)
    }

    /// Decodes one point or resource into `message`, reusing its memory.
    fn unpack<'m, M: Message>(
        &self,
        parts: &[&[u8]],
        message: &'m mut M,
    ) -> Result<&'m M, FormatError> {
        let bytes = parts.iter().map(|part| part.len()).sum();
        if bytes > POINT_BYTES_MAX {
            return Err(FormatError::PartTooLarge {
                part: "a data point or resource",
                bytes,
                limit: POINT_BYTES_MAX,
            });
        }

        message.clear();
        for part in parts.iter().filter(|part| !part.is_empty()) {
            // Attributes and exemplars share the body instead of being copied. That takes atomic
            // operations, which a point without them can save.
            let merged = match self.attributes {
                Attributes::Skipped => message.merge(*part),
                _ => message.merge(self.body.slice_ref(part)),
            };
            merged.map_err(malformed)?;
        }

        Ok(message)
    }

    fn metric(&mut self, frame: &[u8]) -> Result<(), FormatError> {
        let mut name = "";
        let mut help = "";
        let mut unit = "";
        let text = |bytes| std::str::from_utf8(bytes).map_err(|_| malformed("a name is not UTF-8"));
        for field in messages(frame) {
            match field? {
                (1, bytes) => name = text(bytes)?,
                (2, bytes) => help = text(bytes)?,
                (3, bytes) => unit = text(bytes)?,
                _ => {}
            }
        }

        for field in messages(frame) {
            let (number @ (5 | 7 | 9 | 10 | 11), data) = field? else { continue };
            let data = MetricData::read(data)?;
            if data.points == 0 {
                continue;
            }

            let (kind, metric_type) = match number {
                5 => (Kind::Gauge, MetricType::Gauge),
                7 if data.is_monotonic => (Kind::Counter, MetricType::Counter),
                7 => (Kind::Other, MetricType::Gauge),
                11 => (Kind::Other, MetricType::Summary),
                _ => (Kind::Other, MetricType::Histogram),
            };
            let metric = Metric {
                sent: name,
                name: self.options.translation.metric(name, unit, kind),
                temporality: self.begin_temporality(number, &data),
                // Prometheus does not read the exemplars of gauges.
                checks_exemplars: self.options.translation.follows_prometheus
                    && kind != Kind::Gauge,
            };
            let of_resource = self.target.invalid.as_ref().map(ToString::to_string);
            let of_metric = rejection(number, &data, &metric, self.options.deltas);
            if let Some(why) = of_resource.or(of_metric) {
                self.read.contents.rejected.add(data.points, why);
                continue;
            }

            if let Some(entry) = self.read.families.entry(&metric.name) {
                entry.metric_type = metric_type;
                entry.help = shorten(help).to_owned();
                entry.unit = names::unit(unit);
            }

            let is_counter =
                data.temporality == TEMPORALITY_CUMULATIVE || metric_type == MetricType::Summary;
            let counter = (is_counter && writers::has_starts(number, data.frame))
                .then(|| murmur3_32(self.scope.hash, name.as_bytes()));

            let mut plain = Default::default();
            let mut histogram = Default::default();
            let mut exponential = Default::default();
            let mut summary = Default::default();

            for field in messages(data.frame) {
                let (1, point) = field? else { continue };
                let before = self.sink.mark();
                self.read.points.begin(before.samples());

                if let Some(name) = counter {
                    self.sample_counter(&metric, (name, number), metric_type, point);
                }
                let parts = self.name_point(number, point);
                let added = match number {
                    9 => self.histogram(&metric, self.unpack(&parts, &mut histogram)?),
                    10 => self.exponential(&metric, self.unpack(&parts, &mut exponential)?),
                    11 => self.summary(&metric, self.unpack(&parts, &mut summary)?),
                    _ => self.number(&metric, self.unpack(&parts, &mut plain)?),
                };

                match added {
                    Ok(()) => {}
                    Err(Rejection::Part(why)) => {
                        self.sink.back_to(before);
                        self.read.points.cancel();
                        self.read.contents.rejected.add(1, why);
                    }
                    Err(Rejection::Request(why)) => return Err(why),
                }
            }
        }

        Ok(())
    }

    /// Decides whether the points of a metric are stored as cumulative values or as deltas, and
    /// records that for the node's diagnostics. `number` is the protobuf field of the metric's
    /// data, such as 7 for a sum.
    fn begin_temporality(&mut self, number: u64, data: &MetricData<'_>) -> Temporality {
        let Options { deltas, keeps_starts, converts_histograms, .. } = *self.options;
        let is_delta = matches!(number, 7 | 9 | 10) && data.temporality == TEMPORALITY_DELTA;
        let has_float_counters =
            number == 7 && data.is_monotonic || number == 9 && !converts_histograms;
        let temporality = match deltas {
            _ if !is_delta => Temporality::Cumulative,
            DeltaPolicy::Auto if keeps_starts && has_float_counters => Temporality::DeltaByStarts,
            _ => Temporality::LabeledDelta,
        };

        let notes = &mut self.read.points.deltas;
        notes.are_rejected |= is_delta && deltas == DeltaPolicy::Reject;
        notes.are_by_starts |= temporality == Temporality::DeltaByStarts;

        let has_label = temporality == Temporality::LabeledDelta;
        if std::mem::replace(&mut self.has_delta_label, has_label) != has_label {
            self.context.clear();
        }
        temporality
    }

    fn number(&mut self, metric: &Metric<'_>, point: &NumberPoint) -> Result<(), Rejection> {
        exemplars::check(metric, &point.exemplars)?;
        let times = (point.start_ns, point.time_ns);
        let when = self.begin(metric, times, point.flags, &point.attributes)?;

        #[allow(clippy::cast_precision_loss, reason = "a sample is a double")]
        let value = match point.value {
            Some(Number::Double(value)) => value,
            Some(Number::Int(value)) => value as f64,
            None if when.is_stale || self.options.translation.follows_prometheus => 0.0,
            None => {
                let why = format!("metric {:?}: a data point without a value", metric.sent);
                return Err(why.into());
            }
        };
        self.add(when, &[(METRIC_NAME, &metric.name)], value)?;
        self.exemplars(when, &point.exemplars, &[(METRIC_NAME, &metric.name)]);
        Ok(())
    }

    fn histogram(&mut self, metric: &Metric<'_>, point: &HistogramPoint) -> Result<(), Rejection> {
        exemplars::check(metric, &point.exemplars)?;
        let times = (point.start_ns, point.time_ns);
        let when = self.begin(metric, times, point.flags, &point.attributes)?;
        if self.options.converts_histograms {
            return self.native(metric, when, native::of_explicit(point), &point.exemplars);
        }

        #[allow(clippy::cast_precision_loss, reason = "a sample is a double")]
        let number = |count: u64| count as f64;
        let [sum, count, bucket] =
            ["sum", "count", "bucket"].map(|end| format!("{}_{end}", metric.name));
        if let Some(value) = point.sum {
            self.add(when, &[(METRIC_NAME, &sum)], value)?;
        }
        self.add(when, &[(METRIC_NAME, &count)], number(point.count))?;

        let mut below = 0_u64;
        let mut bound = std::mem::take(&mut self.text);
        for (le, count) in point.bounds.iter().zip(&point.bucket_counts) {
            below = below.saturating_add(*count);
            if *le == f64::INFINITY {
                // Some clients list the +Inf bound, which every histogram has anyway.
                break;
            }
            bound.clear();
            let _ = write!(bound, "{le}");
            self.add(when, &[(METRIC_NAME, &bucket), ("le", &bound)], number(below))?;
        }

        self.text = bound;
        self.add(when, &[(METRIC_NAME, &bucket), ("le", "+Inf")], number(point.count))?;
        self.bucket_exemplars(when, point, &bucket);
        Ok(())
    }

    fn exponential(
        &mut self,
        metric: &Metric<'_>,
        point: &ExponentialPoint,
    ) -> Result<(), Rejection> {
        exemplars::check(metric, &point.exemplars)?;
        let times = (point.start_ns, point.time_ns);
        let when = self.begin(metric, times, point.flags, &point.attributes)?;
        self.native(metric, when, native::of_exponential(point), &point.exemplars)
    }

    fn native(
        &mut self,
        metric: &Metric<'_>,
        when: PointTime,
        histogram: Result<Histogram, HistogramError>,
        exemplars: &[Bytes],
    ) -> Result<(), Rejection> {
        let own = [(METRIC_NAME, metric.name.as_str())];
        if when.is_stale {
            self.add(when, &own, 0.0)?;
        } else {
            let histogram = histogram.map_err(|why| format!("metric {:?}: {why}", metric.sent))?;
            self.sink.add_histogram(&self.labels, &own, when.time, &histogram)?;
        }

        self.exemplars(when, exemplars, &own);
        Ok(())
    }

    fn summary(&mut self, metric: &Metric<'_>, point: &SummaryPoint) -> Result<(), Rejection> {
        let times = (point.start_ns, point.time_ns);
        let when = self.begin(metric, times, point.flags, &point.attributes)?;
        let [sum, count] = ["sum", "count"].map(|end| format!("{}_{end}", metric.name));
        self.add(when, &[(METRIC_NAME, &sum)], point.sum)?;

        #[allow(clippy::cast_precision_loss, reason = "a sample is a double")]
        self.add(when, &[(METRIC_NAME, &count)], point.count as f64)?;
        for quantile in &point.quantiles {
            let text = quantile.quantile.to_string();
            self.add(when, &[(METRIC_NAME, &metric.name), ("quantile", &text)], quantile.value)?;
        }

        Ok(())
    }

    /// Prepares labels and time of a point.
    fn begin(
        &mut self,
        metric: &Metric<'_>,
        (start_ns, time_ns): (u64, u64),
        flags: u32,
        attributes: &[Bytes],
    ) -> Result<PointTime, Rejection> {
        let start_ms = i64::try_from(start_ns).map_or(0, |ns| Timestamp(ns).to_ms());
        self.label_point(metric, attributes)?;

        let exact = match i64::try_from(time_ns) {
            Ok(0) => self.now,
            Ok(ns) => Timestamp(ns),
            Err(_) => {
                let why = format!("timestamp out of range: time_unix_nano={time_ns}");
                return Err(why.into());
            }
        };

        // Round down to milliseconds: Prometheus has no finer timestamps, and they take less space.
        let time = Timestamp::from_ms_saturating(exact.to_ms());
        if metric.temporality == Temporality::DeltaByStarts
            && !(1..time.to_ms()).contains(&start_ms)
        {
            let why = "a point of delta temporality needs a start before its time";
            return Err(format!("metric {:?}: {why}", metric.sent).into());
        }

        let (first, last) = self.times.unwrap_or((time, time));
        self.times = Some((first.min(time), last.max(time)));

        let (stored_start_ms, offset) = match self.has_delta_label {
            true => {
                let offset = self.offset_of_export((start_ns, time_ns));
                (stored_interval_ms(start_ms, time.to_ms()), offset)
            }
            false if self.options.keeps_starts => (start_ms, Span(0)),
            false => (0, Span(0)),
        };
        self.sink.set_details(Details::with_start(stored_start_ms));
        Ok(PointTime { time: time + offset, is_stale: flags & 1 == 1 })
    }

    /// The nanoseconds to add to the timestamps of the delta points in the current OTLP request (an
    /// export), from 1 to 999,999.
    ///
    /// Two replicas of an application may send deltas for the same series and time, which must add
    /// up instead of overwriting each other. So the offset is a hash of the whole export: a retry
    /// gets the same offset and overwrites itself, while another export gets another offset. If the
    /// sender may send identical exports that are not retries, the arrival time is hashed too.
    ///
    /// The offset is never zero, since zero marks a sample that is the sum of all deltas of its
    /// millisecond. The hash must stay the same in later releases. All series of an export get the
    /// same offset, so that they have equal timestamps, which block files store only once.
    fn offset_of_export(&mut self, first_point_ns: (u64, u64)) -> Span {
        *self.export_offset.get_or_insert_with(|| {
            self.sink.note_deltas();
            let is_new = self.options.is_never_retried || self.scope.may_repeat(first_point_ns);
            let arrival = is_new.then(|| self.now.0.to_le_bytes());
            let seed = arrival.map_or(self.target.hash, |ns| murmur3_32(self.target.hash, &ns));
            let hash = i64::from(murmur3_32(seed, &self.export));
            Span(hash.rem_euclid(NS_PER_MS - 1).saturating_add(1))
        })
    }

    /// Adds a sample of the current point, whose series has the additional labels `own`.
    fn add(&mut self, when: PointTime, own: &[(&str, &str)], value: f64) -> Result<(), Rejection> {
        // Deltas get no stale marker: one writer's end must not end a series that several writers
        // share.
        if when.is_stale && self.has_delta_label {
            return Ok(());
        }

        let value = if when.is_stale { f64::from_bits(STALE_NAN_BITS) } else { value };
        self.sink.add(&self.labels, own, when.time, value)
    }

    /// Adds samples of `target_info` for the current resource, over the time range of its points.
    fn target_info(&mut self) -> Result<(), FormatError> {
        let Some((first, last)) = self.times else { return Ok(()) };
        if !self.target.info(&mut self.labels) {
            return Ok(());
        }

        self.sink.set_common_bytes(Spelling::Canonical, &[], self.labels.as_bytes());
        self.sink.set_details(Details::NONE);
        self.read.points.end(self.sink.mark().samples());

        let mut time =
            first.max(last - const { Span(TARGET_INFO_EVERY.0 * (TARGET_INFO_MAX - 1)) });
        loop {
            let when = PointTime { time, is_stale: false };
            match self.add(when, &[(METRIC_NAME, TARGET_INFO)], 1.0) {
                Ok(()) => {}
                // An invalid `target_info` is skipped. The resource's points are stored anyway.
                Err(Rejection::Part(_)) => break,
                Err(Rejection::Request(why)) => return Err(why),
            }

            if time >= last {
                break;
            }

            time = (time + TARGET_INFO_EVERY).min(last);
        }

        Ok(())
    }
}

/// The timestamp and staleness of a point's samples.
#[derive(Clone, Copy)]
struct PointTime {
    time: Timestamp,
    /// Whether the point is flagged as having no recorded value.
    is_stale: bool,
}

/// The points of a metric, still encoded.
struct MetricData<'a> {
    frame: &'a [u8],
    points: u64,
    temporality: u64,
    is_monotonic: bool,
}

impl<'a> MetricData<'a> {
    fn read(frame: &'a [u8]) -> Result<Self, FormatError> {
        let mut data = Self { frame, points: 0, temporality: 0, is_monotonic: false };
        let mut reader = Reader::new(frame);
        while let Some(field) = reader.next().map_err(malformed)? {
            match (field.number, field.value) {
                (1, Value::Bytes(_)) => data.points = data.points.saturating_add(1),
                (2, Value::Varint(value)) => data.temporality = value,
                (3, Value::Varint(value)) => data.is_monotonic = value != 0,
                _ => {}
            }
        }

        Ok(data)
    }
}

/// Why the points of a metric cannot be stored, if so.
fn rejection(
    number: u64,
    data: &MetricData<'_>,
    metric: &Metric<'_>,
    deltas: DeltaPolicy,
) -> Option<String> {
    let why = match (number, data.temporality) {
        _ if metric.name.is_empty() => {
            "the name has no character that is valid in a Prometheus name"
        }
        (7 | 9 | 10, TEMPORALITY_DELTA) if deltas == DeltaPolicy::Reject => {
            "otlp.delta rejects delta temporality on this node; export cumulative values \
             (OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE=cumulative)"
        }
        (_, TEMPORALITY_DELTA | TEMPORALITY_CUMULATIVE) => return None,
        (7 | 9 | 10, _) => "no aggregation temporality is given",
        _ => return None,
    };

    let shown: String = metric.sent.chars().take(names::SHOWN_CHARS_MAX).collect();
    Some(format!("metric {shown:?}: {why}"))
}

/// The text of label names and values.
fn text(bytes: &[u8]) -> Result<&str, LabelError> {
    std::str::from_utf8(bytes).map_err(|_| LabelError::NotUtf8)
}

#[cfg(test)]
mod tests;
