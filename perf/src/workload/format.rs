//! The same samples in other formats: each request of remote write 1.0 is read and written again.

use super::{Bodies, Body};
use crate::client::Target;
use m3_formats::DecodeLimits;
use m3_formats::remote_write::{Decoder, Mode};
use m3_formats::remote_write2::Request2Writer;
use m3_metric::WriteBatch;
use m3_metric::labels::{read_label, write_varint};
use std::fmt::Write;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Format {
    #[default]
    RemoteWrite,
    RemoteWrite2,
    /// Remote write 2.0 with a start timestamp for every sample.
    RemoteWrite2Starts,
    /// Influx' line protocol with times in milliseconds.
    Influx,
    /// OTLP over HTTP: gauges as protobuf.
    Otlp,
    /// Prometheus' text format with times.
    Text,
}

/// When all counters began.
const BEGUN_MS: i64 = 1_700_000_000_000;

/// A series with one sample, as text.
struct Sample<'a> {
    name: &'a str,
    labels: Vec<(&'a str, &'a str)>,
    time_ms: i64,
    value: f64,
}

impl Format {
    pub(crate) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "remote-write" => Self::RemoteWrite,
            "remote-write-2" => Self::RemoteWrite2,
            "remote-write-2-starts" => Self::RemoteWrite2Starts,
            "influx" => Self::Influx,
            "otlp" => Self::Otlp,
            "text" => Self::Text,
            _ => return None,
        })
    }

    /// The headers that name the format, each with its line end.
    pub(crate) const fn headers(self) -> &'static str {
        match self {
            Self::RemoteWrite => {
                "Content-Type: application/x-protobuf\r\nContent-Encoding: snappy\r\n\
                 X-Prometheus-Remote-Write-Version: 0.1.0\r\n"
            }
            Self::RemoteWrite2 | Self::RemoteWrite2Starts => {
                "Content-Type: application/x-protobuf;proto=io.prometheus.write.v2.Request\r\n\
                 Content-Encoding: snappy\r\nX-Prometheus-Remote-Write-Version: 2.0.0\r\n"
            }
            Self::Influx | Self::Text => "Content-Type: text/plain; charset=utf-8\r\n",
            Self::Otlp => "Content-Type: application/x-protobuf\r\n",
        }
    }

    fn encode(self, samples: &[Sample<'_>]) -> Vec<u8> {
        match self {
            Self::RemoteWrite => unreachable!("these are encoded already"),
            Self::RemoteWrite2 | Self::RemoteWrite2Starts => {
                let begun_ms = if self == Self::RemoteWrite2 { 0 } else { BEGUN_MS };
                let mut writer = Request2Writer::default();
                for sample in samples {
                    let mut labels = vec![("__name__", sample.name)];
                    labels.extend_from_slice(&sample.labels);
                    let samples = [(sample.time_ms, sample.value)];
                    writer.push_started(&labels, &samples, &[], |_| begun_ms);
                }
                writer.body()
            }
            Self::Influx => lines(samples, influx_line),
            Self::Text => lines(samples, text_line),
            Self::Otlp => export(samples),
        }
    }
}

impl Bodies {
    /// Writes all requests again, in `format` and for `target`.
    pub(crate) fn convert(&mut self, format: Format, target: &Target) -> Result<(), String> {
        if format == Format::RemoteWrite {
            return Ok(());
        }

        let mut decoder = Decoder::new(DecodeLimits::default());
        let mut batch = WriteBatch::default();
        let mut bytes = 0;

        for body in self.lanes.iter_mut().flatten() {
            let read = decoder.decompress(body.message(), &mut batch);
            let read = read.and_then(|len| decoder.split(len, &mut batch, Mode::Strict));
            read.map_err(|error| error.to_string())?;

            let samples: Vec<_> =
                batch.samples.as_slice().iter().map(|one| sample(&batch, one)).collect();
            let message = format.encode(&samples);
            bytes += message.len() as u64;

            let Body { request, head, .. } = body;
            *request = target.head(format.headers(), message.len()).into_bytes();
            *head = request.len();
            request.extend_from_slice(&message);
        }

        self.facts.message_bytes = bytes;
        Ok(())
    }
}

fn sample<'a>(batch: &'a WriteBatch, record: &m3_metric::Sample) -> Sample<'a> {
    let text = |bytes| std::str::from_utf8(bytes).expect("we made these labels");
    let mut rest = batch.labels_of(record);
    let mut name = "";
    let mut labels = Vec::new();
    while let Ok((label, value)) = read_label(&mut rest) {
        match text(label) {
            "__name__" => name = text(value),
            label => labels.push((label, text(value))),
        }
    }

    let value = f64::from_bits(record.value_bits);
    Sample { name, labels, time_ms: record.timestamp.to_ms(), value }
}

fn lines(samples: &[Sample<'_>], line: fn(&Sample<'_>) -> String) -> Vec<u8> {
    samples.iter().flat_map(|sample| line(sample).into_bytes()).collect()
}

/// The measurement is the name up to its last part, which is the field.
fn influx_line(sample: &Sample<'_>) -> String {
    let (measurement, field) = sample.name.rsplit_once('_').unwrap_or((sample.name, "value"));
    let mut line = measurement.to_owned();
    for (name, value) in &sample.labels {
        let value = value.replace('\\', "\\\\").replace(',', "\\,");
        let value = value.replace('=', "\\=").replace(' ', "\\ ");
        write!(line, ",{name}={value}").expect("a string takes all");
    }
    line + &format!(" {field}={} {}\n", sample.value, sample.time_ms)
}

fn text_line(sample: &Sample<'_>) -> String {
    let labels: Vec<_> = sample.labels.iter().map(|(n, v)| format!("{n}={v:?}")).collect();
    format!("{}{{{}}} {} {}\n", sample.name, labels.join(","), sample.value, sample.time_ms)
}

/// `ExportMetricsServiceRequest`: one resource and scope, and a metric for each run of one name.
fn export(samples: &[Sample<'_>]) -> Vec<u8> {
    fn field(number: u8, parts: &[&[u8]]) -> Vec<u8> {
        let mut out = vec![number << 3 | 2];
        write_varint(&mut out, parts.iter().map(|part| part.len() as u64).sum());
        parts.iter().for_each(|part| out.extend_from_slice(part));
        out
    }

    let point = |sample: &Sample<'_>| {
        let mut point = Vec::new();
        for (name, value) in &sample.labels {
            let value = field(2, &[&field(1, &[value.as_bytes()])]);
            point.extend(field(7, &[&field(1, &[name.as_bytes()]), &value]));
        }

        point.push(3 << 3 | 1);
        point.extend((sample.time_ms * 1_000_000).to_le_bytes());
        point.push(4 << 3 | 1);
        point.extend(sample.value.to_le_bytes());
        field(1, &[&point])
    };

    let metric = |run: &[Sample<'_>]| {
        let points: Vec<u8> = run.iter().flat_map(point).collect();
        field(2, &[&field(1, &[run[0].name.as_bytes()]), &field(5, &[&points])])
    };
    let runs = samples.chunk_by(|a, b| a.name == b.name);
    let metrics: Vec<u8> = runs.flat_map(metric).collect();
    field(1, &[&field(2, &[&metrics])])
}
