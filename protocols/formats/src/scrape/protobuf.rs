//! Reads `io.prometheus.client.MetricFamily` messages, each after its length.
//!
//! Format: `MetricFamily` (1 name, 2 help, 3 type, 4 metrics, 5 unit); `Metric` (1 labels, 2 gauge,
//! 3 counter, 4 summary, 5 untyped, 6 timestamp, 7 histogram); a summary or histogram (1 count,
//! 2 sum, 3 quantiles or buckets, 4 count as a float, 5 to 14 the native buckets, 16 exemplars).

use super::classic::{Bucket, ClassicHistogram};
use super::keys::{TEXT_BYTES_MAX, write_label};
use super::metadata::{Attribute, Metadata};
use super::{Options, PIECE_BYTES, Piece, UNDATED};
use crate::metadata::MetricType;
use crate::number::bound_text;
use crate::proto::{self, Field, Value};
use crate::sink::Rejection;
use crate::{FormatError, histogram};
use m3_metric::labels::{METRIC_NAME, read_varint};
use m3_metric::{Exemplar, ResetHint, STALE_NAN_BITS, Timestamp};

/// The types by their numbers, each with the field of `Metric` that has its value.
const TYPES: [(MetricType, u64); 6] = [
    (MetricType::Counter, 3),
    (MetricType::Gauge, 2),
    (MetricType::Summary, 4),
    (MetricType::Unknown, 5),
    (MetricType::Histogram, 7),
    (MetricType::GaugeHistogram, 7),
];
/// Bytes of one `Metric`, which is read at once.
const METRIC_BYTES_MAX: usize = 512 << 10;
/// Bytes of the keys of one `Metric`, which repeat its labels for each bucket.
const METRIC_KEY_BYTES_MAX: usize = 8 << 20;

pub(super) struct Reader<'a> {
    /// The families after the current one.
    rest: &'a [u8],
    options: Options,
    /// The unread fields of the current family.
    fields: proto::Reader<'a>,
    name: &'a [u8],
    metric_type: MetricType,
    value_field: u64,
    /// The text of the current series. Its first `labels_len` bytes are common to its metric.
    series: Vec<u8>,
    labels_len: usize,
}

impl<'a> Reader<'a> {
    pub(super) const fn new(body: &'a [u8], options: Options) -> Self {
        Self {
            rest: body,
            options,
            fields: proto::Reader::new(&[]),
            name: &[],
            metric_type: MetricType::Unknown,
            value_field: 0,
            series: Vec::new(),
            labels_len: 0,
        }
    }

    pub(super) fn read(
        &mut self,
        piece: &mut Piece,
        metadata: &mut Metadata<'a>,
    ) -> Result<bool, FormatError> {
        self.read_piece(piece, metadata).map_err(|rejection| match rejection {
            Rejection::Part(why) => FormatError::Message { message: "MetricFamily", why, at: None },
            Rejection::Request(error) => error,
        })
    }

    fn read_piece(
        &mut self,
        piece: &mut Piece,
        metadata: &mut Metadata<'a>,
    ) -> Result<bool, Rejection> {
        let mut bytes = 0;
        while bytes < PIECE_BYTES && !piece.is_full() {
            // An empty field or family is work too.
            bytes += 16;
            match self.fields.next()? {
                Some(Field { number: 4, value: Value::Bytes(metric) }) => {
                    bytes += metric.len();
                    self.read_metric(metric, piece)?;
                }
                Some(_) => {}
                None if self.rest.is_empty() => return Ok(false),
                None => self.begin_family(metadata)?,
            }
        }
        Ok(true)
    }

    fn begin_family(&mut self, metadata: &mut Metadata<'a>) -> Result<(), Rejection> {
        let len = read_varint(&mut self.rest).ok().and_then(|len| usize::try_from(len).ok());
        let split = len.and_then(|len| self.rest.split_at_checked(len));
        let family;
        (family, self.rest) = split.ok_or("length past the end")?;
        self.fields = proto::Reader::new(family);

        let [name, help, kind, metric, unit] = first_fields(family)?;
        if metric.is_none() {
            return Ok(());
        }

        self.name = bytes_of(name);
        if self.name.is_empty() || self.name.len() > TEXT_BYTES_MAX {
            return Err("the name is missing or too long".into());
        }
        (self.metric_type, self.value_field) =
            *TYPES.get(integer_of(kind) as usize).ok_or("unknown type")?;

        metadata.push(Attribute::Type, self.name, self.metric_type.name().as_bytes());
        metadata.push(Attribute::Help, self.name, bytes_of(help));
        metadata.push(Attribute::Unit, self.name, bytes_of(unit));
        Ok(())
    }

    fn read_metric(&mut self, metric: &[u8], piece: &mut Piece) -> Result<(), Rejection> {
        check_size("a metric", metric.len(), METRIC_BYTES_MAX)?;
        self.series.clear();
        self.series.push(b'{');

        let mut content = &[][..];
        let mut time_ms = None;
        let mut fields = proto::Reader::new(metric);
        while let Some(Field { number, value }) = fields.next()? {
            match (number, value) {
                (1, Value::Bytes(label)) => {
                    let [name, value] = first_fields(label)?.map(bytes_of);
                    write_label(&mut self.series, name, value);
                }
                (6, Value::Varint(ms @ 1..)) if self.options.honors_timestamps => {
                    time_ms = Some(ms.cast_signed())
                }
                (_, Value::Bytes(bytes)) if number == self.value_field => content = bytes,
                _ => {}
            }
        }
        self.labels_len = self.series.len();

        match self.metric_type {
            MetricType::Summary => self.push_classic(&self.read_classic(content)?, time_ms, piece),
            MetricType::Histogram | MetricType::GaugeHistogram => {
                self.read_histogram(content, time_ms, piece)
            }
            _ => {
                let [value, exemplar] = first_fields(content)?;
                piece.push(0, self.series_with("", None), time_ms, float_of(value));
                piece.push_exemplars(exemplar_of(exemplar)?);
                Ok(())
            }
        }
    }

    /// The text of the current metric's series with this suffix, and with a bound or a quantile.
    fn series_with(&mut self, suffix: &str, bound: Option<(&str, f64)>) -> &[u8] {
        self.series.truncate(self.labels_len);
        if let Some((label, bound)) = bound {
            write_label(&mut self.series, label.as_bytes(), bound_text(bound).as_bytes());
        }
        write_label(
            &mut self.series,
            METRIC_NAME.as_bytes(),
            &[self.name, suffix.as_bytes()].concat(),
        );
        self.series.push(b'}');
        &self.series
    }

    fn read_histogram(
        &mut self,
        content: &[u8],
        time_ms: Option<i64>,
        piece: &mut Piece,
    ) -> Result<(), Rejection> {
        let classic = self.read_classic(content)?;
        let is_gauge = self.metric_type == MetricType::GaugeHistogram;
        let reset_hint = if is_gauge { ResetHint::Gauge } else { ResetHint::Unknown };
        let options = self.options;

        let [.., threshold, zeros, _, negative, _, _, positive] = first_fields::<12>(content)?;
        let is_native =
            negative.or(positive).is_some() || float_of(threshold) > 0.0 || integer_of(zeros) > 0;
        if !is_native || !options.reads_native_histograms {
            if !options.converts_classic_histograms || options.keeps_classic_histograms {
                self.push_classic(&classic, time_ms, piece)?;
            }
            if options.converts_classic_histograms {
                let pushed =
                    classic.push_converted(self.series_with("", None), time_ms, reset_hint, piece);
                pushed.map_err(|why| why.to_string())?;
            }
            return Ok(());
        }

        let decoded = histogram::decode_fields(content, number_in_remote_write)?.histogram;
        let series = self.series_with("", None);
        match decoded.map_err(|why| why.to_string())? {
            Some(native) => {
                piece.push_histogram(series, time_ms, m3_metric::Histogram { reset_hint, ..native })
            }
            None => piece.push(0, series, time_ms, f64::from_bits(STALE_NAN_BITS)),
        }

        let exemplars = repeated(content, 16)?;
        if exemplars.is_empty() {
            piece.push_exemplars(classic.dated_exemplars());
        }
        for exemplar in exemplars {
            piece.push_exemplars(
                exemplar_of(Some(exemplar))?.filter(|one| one.timestamp != UNDATED),
            );
        }

        if options.keeps_classic_histograms && !classic.buckets.is_empty() {
            self.push_classic(&classic, time_ms, piece)?;
        }
        Ok(())
    }

    /// Reads a summary, or the classic part of a histogram.
    fn read_classic(&self, content: &[u8]) -> Result<ClassicHistogram, Rejection> {
        let count_of = |integer, float| match float_of(float) {
            0.0 => integer_of(integer) as f64,
            count => count,
        };

        let mut buckets = Vec::new();
        for bucket in repeated(content, 3)? {
            let [first, second, exemplar, float] = first_fields(bytes_of(Some(bucket)))?;
            let (bound, value) = match self.metric_type {
                MetricType::Summary => (float_of(first), float_of(second)),
                _ => (float_of(second), count_of(first, float)),
            };
            buckets.push(Bucket { bound, value, exemplar: exemplar_of(exemplar)? });
        }

        let [count, sum, _, float] = first_fields(content)?;
        Ok(ClassicHistogram { count: Some(count_of(count, float)), sum: float_of(sum), buckets })
    }

    fn push_classic(
        &mut self,
        classic: &ClassicHistogram,
        time_ms: Option<i64>,
        piece: &mut Piece,
    ) -> Result<(), Rejection> {
        let bytes = classic.buckets.len() * (self.labels_len + self.name.len());
        check_size("a metric with labels", bytes, METRIC_KEY_BYTES_MAX)?;

        let count = classic.count.unwrap_or_default();
        piece.push(0, self.series_with("_count", None), time_ms, count);
        piece.push(0, self.series_with("_sum", None), time_ms, classic.sum);

        let is_summary = self.metric_type == MetricType::Summary;
        let (suffix, label) = if is_summary { ("", "quantile") } else { ("_bucket", "le") };
        let last =
            (!is_summary).then_some(Bucket { bound: f64::INFINITY, value: count, exemplar: None });
        for bucket in classic.buckets.iter().chain(&last) {
            piece.push(
                0,
                self.series_with(suffix, Some((label, bucket.bound))),
                time_ms,
                bucket.value,
            );
            piece.push_exemplars(bucket.exemplar.clone());
            if bucket.bound == f64::INFINITY {
                break;
            }
        }
        Ok(())
    }
}

const fn check_size(part: &'static str, bytes: usize, limit: usize) -> Result<(), FormatError> {
    if bytes > limit { Err(FormatError::PartTooLarge { part, bytes, limit }) } else { Ok(()) }
}

/// Maps the fields of a native histogram. A count that is a float has an effect only above zero.
const fn number_in_remote_write(field: Field<'_>) -> u64 {
    match (field.number, field.value) {
        (4 | 8, Value::Fixed64(0)) => 0,
        (1, _) => 1,
        (2, _) => 3,
        (4, _) => 2,
        (number @ 5..=14, _) => number - 1,
        _ => 0,
    }
}

/// The values of the fields 1 to `N`. Of a repeated field it has the last.
fn first_fields<const N: usize>(message: &[u8]) -> Result<[Option<Value<'_>>; N], &'static str> {
    let mut values = [None; N];
    let mut fields = proto::Reader::new(message);
    while let Some(field) = fields.next()? {
        if let Some(value) = values.get_mut(field.number as usize - 1) {
            *value = Some(field.value);
        }
    }
    Ok(values)
}

fn repeated(message: &[u8], number: u64) -> Result<Vec<Value<'_>>, &'static str> {
    let mut values = Vec::new();
    let mut fields = proto::Reader::new(message);
    while let Some(field) = fields.next()? {
        values.extend((field.number == number).then_some(field.value));
    }
    Ok(values)
}

const fn bytes_of(value: Option<Value<'_>>) -> &[u8] {
    if let Some(Value::Bytes(bytes)) = value { bytes } else { &[] }
}

const fn integer_of(value: Option<Value<'_>>) -> u64 {
    if let Some(Value::Varint(integer)) = value { integer } else { 0 }
}

const fn float_of(value: Option<Value<'_>>) -> f64 {
    if let Some(Value::Fixed64(bits)) = value { f64::from_bits(bits) } else { 0.0 }
}

/// Reads an `Exemplar` (1 labels, 2 value, 3 seconds and nanoseconds); `None` if it is invalid.
fn exemplar_of(value: Option<Value<'_>>) -> Result<Option<Exemplar>, &'static str> {
    let Some(Value::Bytes(message)) = value else { return Ok(None) };
    let mut pairs = Vec::new();
    for label in repeated(message, 1)? {
        let texts = first_fields(bytes_of(Some(label)))?.map(bytes_of).map(str::from_utf8);
        let [Ok(name), Ok(value)] = texts else { return Ok(None) };
        pairs.push((name, value));
    }

    let [_, value, time] = first_fields(message)?;
    let [seconds, nanoseconds] =
        first_fields(bytes_of(time))?.map(integer_of).map(u64::cast_signed);
    let ms = seconds.saturating_mul(1000).saturating_add(nanoseconds / 1_000_000);
    let time = time.map_or(UNDATED, |_| Timestamp::from_ms_saturating(ms));
    Ok(Exemplar::new(pairs, time, float_of(value)))
}
