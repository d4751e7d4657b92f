//! The bodies of exports, in VictoriaMetrics' formats, written a chunk at a time.
//!
//! Always holds: no sample is left out unless the request allows it, and a chunk ends after a whole
//! line, frame or block.

use super::json::{push_labels, push_list, push_number};
use super::value::{push_histograms, push_sample};
use crate::api::{ApiError, ExportFormat};
use m3_formats::export::{native, push_series, push_times};
use m3_formats::remote_read::streamed;
use m3_metric::value::Series;
use m3_metric::{Histogram, is_stale};
use std::collections::VecDeque;
use std::fmt::Write;

/// A chunk ends once it has this many bytes.
pub const CHUNK_BYTES: usize = 256 << 10;
/// The most samples of a line of JSON. VictoriaMetrics imports lines of up to 10 MB.
pub const LINE_SAMPLES_MAX: usize = 100_000;
/// The most histograms of a line, and the bytes after which no more are added.
const LINE_HISTOGRAMS_MAX: usize = 1000;
const LINE_HISTOGRAM_BYTES: usize = 1 << 20;

/// Turns the series of an export into chunks of its body.
#[derive(Debug)]
pub struct ExportEncoder {
    format: ExportFormat,
    line_samples_max: usize,
    skips_histograms: bool,
    /// The series that are not written in full.
    series: VecDeque<Series>,
    /// How many floats and histograms of the first one are written.
    written: (usize, usize),
    is_first: bool,
    /// What precedes the bytes of the next chunk.
    text: String,
}

impl ExportEncoder {
    #[must_use]
    pub fn new(format: ExportFormat, line_samples_max: usize, skips_histograms: bool) -> Self {
        let mut text = String::new();
        match &format {
            ExportFormat::Csv(writer) => writer.push_header(&mut text),
            ExportFormat::Matrix => {
                text.push_str(r#"{"status":"success","data":{"resultType":"matrix","result":["#);
            }
            _ => {}
        }

        Self {
            format,
            line_samples_max,
            skips_histograms,
            series: VecDeque::default(),
            written: Default::default(),
            is_first: true,
            text,
        }
    }

    #[must_use]
    pub const fn content_type(&self) -> &'static str {
        match self.format {
            ExportFormat::JsonLines => "application/stream+json; charset=utf-8",
            ExportFormat::Matrix => super::JSON,
            ExportFormat::Text => super::TEXT,
            ExportFormat::Csv(_) => "text/csv; charset=utf-8",
            ExportFormat::Chunks => streamed::CONTENT_TYPE,
            ExportFormat::Native => "VictoriaMetrics/native",
        }
    }

    /// Whether all series are written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.series.is_empty()
    }

    /// Adds series to write. Fails if the format cannot hold them.
    pub fn add(&mut self, mut series: Vec<Series>) -> Result<(), ApiError> {
        let holds_floats_only =
            matches!(self.format, ExportFormat::Text | ExportFormat::Csv(_) | ExportFormat::Native);

        for one in series.iter_mut().filter(|one| !one.histograms.is_empty()) {
            if self.skips_histograms {
                one.histograms = Vec::new();
            } else if holds_floats_only {
                let mut name = String::new();
                push_series(&mut name, &one.labels);

                let how = match self.format {
                    ExportFormat::Native => " (in vmctl, with --vm-native-disable-binary-protocol)",
                    _ => "",
                };
                return Err(ApiError::execution(format!(
                    "this format cannot hold the native histograms of {name}: export JSON \
                     lines{how}, or leave them out with skip_histograms=true"
                )));
            }
        }

        series.retain(|one| !one.points.is_empty() || !one.histograms.is_empty());
        self.series.extend(series);
        Ok(())
    }

    /// Appends to `out` until it is a chunk, or all series are written.
    pub fn fill(&mut self, out: &mut Vec<u8>) {
        while out.len() < CHUNK_BYTES
            && let Some(series) = self.series.pop_front()
        {
            let points = &series.points[self.written.0..];
            let histograms = &series.histograms[self.written.1..];

            let more = match self.format {
                ExportFormat::JsonLines => self.push_line(out, &series, points, histograms),
                ExportFormat::Matrix => self.push_element(&series, points, histograms),
                ExportFormat::Text | ExportFormat::Csv(_) => (self.push_rows(&series, points), 0),
                ExportFormat::Chunks => {
                    streamed::put_series(out, 0, &series);
                    (points.len(), histograms.len())
                }
                ExportFormat::Native => {
                    self.begin_native(out);
                    (native::put_block(out, &series.labels, points), 0)
                }
            };

            move_text(&mut self.text, out);
            if more == (points.len(), histograms.len()) {
                self.written = (0, 0);
            } else {
                self.written = (self.written.0 + more.0, self.written.1 + more.1);
                self.series.push_front(series);
            }
        }
    }

    /// Appends what follows the last series.
    pub fn finish(&mut self, out: &mut Vec<u8>) {
        match self.format {
            ExportFormat::Matrix => self.text.push_str("]}}\n"),
            ExportFormat::Native => self.begin_native(out),
            _ => {}
        }
        move_text(&mut self.text, out);
    }

    fn begin_native(&mut self, out: &mut Vec<u8>) {
        if std::mem::take(&mut self.is_first) {
            native::put_header(out);
        }
    }

    /// Writes a line of floats, or else of histograms, and returns how many it has of each.
    fn push_line(
        &mut self,
        out: &mut Vec<u8>,
        series: &Series,
        points: &[(i64, f64)],
        histograms: &[(i64, Histogram)],
    ) -> (usize, usize) {
        let text = &mut self.text;
        text.push_str("{\"metric\":");
        push_labels(text, &series.labels);
        if points.is_empty() {
            let most = histograms.len().min(self.line_samples_max).min(LINE_HISTOGRAMS_MAX);
            return (0, push_histogram_line(text, &histograms[..most]));
        }

        let points = &points[..points.len().min(self.line_samples_max)];
        text.push_str(",\"values\":[");

        // Most values equal the one before them, and copying is cheaper than formatting.
        for run in points.chunk_by(|a, b| a.1.to_bits() == b.1.to_bits()) {
            let begin = text.len();
            push_value(text, run[0].1);
            text.push(',');
            let end = begin + (text.len() - begin) * run.len();
            while text.len() < end {
                text.extend_from_within(begin..text.len().min(begin + end - text.len()));
            }
        }

        text.pop();
        text.push_str("],\"timestamps\":[");
        move_text(text, out);
        push_times(out, points);
        out.extend_from_slice(b"]}\n");
        (points.len(), 0)
    }

    /// Writes an element of a range query's result, and returns how many floats and histograms it
    /// has.
    fn push_element(
        &mut self,
        series: &Series,
        points: &[(i64, f64)],
        histograms: &[(i64, Histogram)],
    ) -> (usize, usize) {
        let points = &points[..points.len().min(self.line_samples_max)];
        let most = (self.line_samples_max - points.len()).min(LINE_HISTOGRAMS_MAX);
        let text = &mut self.text;
        let histograms = &histograms[..histograms.len().min(most)];
        text.extend((!std::mem::take(&mut self.is_first)).then_some(','));
        text.push_str("{\"metric\":");
        push_labels(text, &series.labels);
        if !points.is_empty() {
            text.push_str(",\"values\":");
            push_list(text, points, |text, (ms, value)| push_sample(text, *ms, *value));
        }

        push_histograms(text, histograms);
        text.push_str("}\n");
        (points.len(), histograms.len())
    }

    /// Writes a line for each sample, up to a chunk, and returns how many.
    fn push_rows(&mut self, series: &Series, points: &[(i64, f64)]) -> usize {
        let text = &mut self.text;
        let mut name = String::new();
        match &mut self.format {
            ExportFormat::Csv(writer) => writer.set_series(&series.labels),
            _ => push_series(&mut name, &series.labels),
        }

        for (count, (ms, value)) in (1..).zip(points) {
            if let ExportFormat::Csv(writer) = &self.format {
                writer.push_row(text, *ms, *value);
            } else {
                text.extend([&name, " "]);
                push_number(text, *value);
                text.extend([" ", itoa::Buffer::new().format(*ms), "\n"]);
            }
            if text.len() >= CHUNK_BYTES {
                return count;
            }
        }

        points.len()
    }
}

fn move_text(text: &mut String, out: &mut Vec<u8>) {
    out.extend_from_slice(text.as_bytes());
    text.clear();
}

/// Appends a number. JSON has no word for some, and VictoriaMetrics' null is a staleness marker.
fn push_value(text: &mut String, value: f64) {
    match value {
        _ if value.is_finite() => push_number(text, value),
        f64::INFINITY => text.push_str("\"Infinity\""),
        f64::NEG_INFINITY => text.push_str("\"-Infinity\""),
        _ if is_stale(value) => text.push_str("null"),
        _ => text.push_str("\"NaN\""),
    }
}

/// Ends a line with some of `histograms`, and returns how many.
fn push_histogram_line(text: &mut String, histograms: &[(i64, Histogram)]) -> usize {
    text.push_str(",\"histograms\":[");
    let begin = text.len();
    let mut count = 0;
    while count < histograms.len() && text.len() - begin < LINE_HISTOGRAM_BYTES {
        text.extend((count > 0).then_some(','));
        push_histogram(text, &histograms[count].1);
        count += 1;
    }

    text.push_str("],\"timestamps\":");
    push_list(text, &histograms[..count], |text, (ms, _)| {
        text.push_str(itoa::Buffer::new().format(*ms));
    });
    text.push_str("}\n");
    count
}

/// Appends all that is stored of a histogram. Query results have only the bounds of its buckets.
fn push_histogram(text: &mut String, histogram: &Histogram) {
    let Histogram { schema, count, sum, zero_threshold, zero_count, .. } = *histogram;
    write!(text, "{{\"schema\":{schema},\"reset_hint\":{}", histogram.reset_hint as u8)
        .expect("writing to a String succeeds");

    let names = ["count", "sum", "zero_threshold", "zero_count"];
    for (name, value) in names.into_iter().zip([count, sum, zero_threshold, zero_count]) {
        text.extend([",\"", name, "\":"]);
        push_value(text, value);
    }

    for (name, buckets) in [("positive", &histogram.positive), ("negative", &histogram.negative)] {
        text.extend([",\"", name, "\":"]);
        push_list(text, buckets, |text, (index, count)| {
            text.extend(["[", itoa::Buffer::new().format(*index), ","]);
            push_value(text, *count);
            text.push(']');
        });
    }

    text.push_str(",\"bounds\":");
    push_list(text, &histogram.bounds, |text, bound| push_value(text, *bound));
    text.push('}');
}
