//! Query results as JSON, within the `returned_*` limits of the request.

use super::json::{
    Object, push_items, push_labels, push_list, push_long_list, push_notes, push_number,
    push_seconds, push_string,
};
use super::parallel::Writers;
use crate::api::{FetchLimits, Notes, QueryStats, StepSamples};
use m3_io::time;
use m3_metric::trace::TraceSpan;
use m3_metric::value::{Element, Series, Value};
use m3_metric::{Exemplar, Histogram, SeriesExemplars, slices};
use std::fmt::Write;
use std::ops::Range;
use std::time::Duration;

/// Bytes of a sample like `[1700000000,"1"],`. A response that grows is copied each time.
const SAMPLE_BYTES_MIN: usize = 17;
/// The most steps whose text is shared between series: those of the longest range query.
const SHARED_STEPS_MAX: usize = 11_000;

/// The body of a response with exemplars.
pub(super) async fn exemplars(series: Vec<SeriesExemplars>, notes: &Notes) -> String {
    let push = |body: &mut String, Exemplar { timestamp, value_bits, labels }: &Exemplar| {
        body.push_str("{\"labels\":");
        push_labels(body, labels);
        body.push_str(",\"value\":\"");
        push_number(body, f64::from_bits(*value_bits));
        body.push_str("\",\"timestamp\":");
        push_seconds(body, timestamp.to_ms());
        body.push('}');
    };

    let mut body = String::from("{\"status\":\"success\",\"data\":");
    push_long_list(&mut body, series, |body, SeriesExemplars { series, exemplars }| {
        body.push_str("{\"seriesLabels\":");
        push_labels(body, &series);
        body.push_str(",\"exemplars\":");
        push_list(body, &exemplars, push);
        body.push('}');
    })
    .await;

    push_notes(&mut body, notes);
    body.push_str("}\n");
    body
}

/// How much of a result is returned, for `M3-Returned-Data-Limited`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ReturnedCounts {
    series: usize,
    samples: usize,
    total: usize,
    limited: bool,
}

impl ReturnedCounts {
    /// The header's value.
    pub(super) fn header(&self) -> String {
        let Self { series, samples, total, limited } = self;
        format!(
            "{{\"Series\":{series},\"Datapoints\":{samples},\"TotalSeries\":{total},\
             \"Limited\":{limited}}}"
        )
    }
}

/// Writes the body of a result and frees it, in [`slices`].
pub(super) async fn result(
    value: Value,
    notes: &Notes,
    limits: &FetchLimits,
    step_size_ms: Option<i64>,
    mut writers: Option<Writers<'_>>,
) -> (Vec<u8>, ReturnedCounts) {
    let begun = notes.trace.as_ref().map(|_| time::now());
    let mut body = String::with_capacity(256);
    let mut returned = ReturnedCounts::default();
    let mut cores = 1;
    body.push_str("{\"status\":\"success\",\"data\":{\"resultType\":");

    match value {
        Value::Scalar { time_ms, value } => {
            body.push_str("\"scalar\",\"result\":");
            push_sample(&mut body, time_ms, value);
        }
        Value::String { time_ms, text } => {
            body.push_str("\"string\",\"result\":[");
            push_seconds(&mut body, time_ms);
            body.push(',');
            push_string(&mut body, &text);
            body.push(']');
        }
        Value::Vector(mut elements) => {
            returned = choose(elements.iter().map(|_| 1), limits);
            slices::truncate(&mut elements, returned.series).await;
            body.push_str("\"vector\",\"result\":");
            let write = async |body: &mut String, elements: Vec<Element>| {
                push_items(body, elements, |body, one| push_element(body, &one)).await;
            };
            cores = push_result(&mut body, elements, write, writers.as_mut()).await;
        }
        Value::Matrix(mut series) => {
            let lengths = series.iter().map(|one| one.points.len() + one.histograms.len());
            returned = choose(lengths, limits);
            slices::truncate(&mut series, returned.series).await;

            body.push_str("\"matrix\",\"result\":");
            let bytes_each = returned.samples * SAMPLE_BYTES_MIN / returned.series.max(1);
            let write = async move |body: &mut String, series: Vec<Series>| {
                let steps = StepTexts::of(&series);
                body.reserve(series.len() * bytes_each);
                push_items(body, series, |body, one| push_series(body, &one, &steps, step_size_ms))
                    .await;
            };
            cores = push_result(&mut body, series, write, writers.as_mut()).await;
        }
    }

    if let Some(stats) = &notes.stats {
        body.push_str(",\"stats\":");
        push_stats(&mut body, stats);
    }

    body.push('}');
    push_notes(&mut body, notes);
    if let (Some(trace), Some(begun)) = (&notes.trace, begun) {
        push_trace(&mut body, trace, time::now().since(begun), &returned, cores);
    }

    body.push_str("}\n");
    match writers {
        Some(writers) => (Box::pin(writers.finish(body)).await, returned),
        None => (body.into_bytes(), returned),
    }
}

/// See [`Writers::push_list`].
async fn push_result<T: Send + 'static>(
    body: &mut String,
    items: Vec<T>,
    write: impl AsyncFnOnce(&mut String, Vec<T>) + Copy + Send + 'static,
    writers: Option<&mut Writers<'_>>,
) -> usize {
    if let Some(writers) = writers {
        return Box::pin(writers.push_list(body, items, write)).await;
    }

    body.push('[');
    write(body, items).await;
    body.push(']');
    1
}

/// How many series fit. A series that does not fit as a whole is omitted, with all series after it.
fn choose(lengths: impl Iterator<Item = usize>, limits: &FetchLimits) -> ReturnedCounts {
    let bound = |limit: Option<u64>| match limit {
        None | Some(0) => usize::MAX,
        Some(limit) => usize::try_from(limit).unwrap_or(usize::MAX),
    };
    let series_max = bound(limits.returned_series);
    let samples_max = bound(limits.returned_samples);
    let mut returned = ReturnedCounts::default();

    for length in lengths {
        returned.total += 1;
        let fits =
            returned.series < series_max && returned.samples.saturating_add(length) <= samples_max;
        if fits && !returned.limited {
            returned.series += 1;
            returned.samples += length;
        } else {
            returned.limited = true;
        }
    }

    returned
}

/// Appends query statistics, as Prometheus does. Queries do not queue here, and results are sorted
/// while they are merged.
fn push_stats(body: &mut String, stats: &QueryStats) {
    let seconds = |span: Duration| span.as_secs_f64();
    let mut object = Object::begin(body);
    let mut timings = Object::begin(object.key("timings"));
    let total = seconds(stats.fetched + stats.evaluated);
    timings.plain("evalTotalTime", total).plain("resultSortTime", 0);
    timings.plain("queryPreparationTime", seconds(stats.fetched));
    timings.plain("innerEvalTime", seconds(stats.evaluated));
    timings.plain("execQueueTime", 0).plain("execTotalTime", total).end();

    let mut samples = Object::begin(object.key("samples"));
    let push_steps = |out: &mut String, of: fn(&StepSamples) -> u64| {
        push_list(out, &stats.steps, |out, step| {
            out.push('[');
            push_seconds(out, step.time_ms);
            write!(out, ",{}]", of(step)).expect("writing to a String succeeds");
        });
    };

    if !stats.steps.is_empty() {
        push_steps(samples.key("totalQueryableSamplesPerStep"), |step| step.queryable);
    }

    samples.plain("totalQueryableSamples", stats.samples_queryable);
    if !stats.steps.is_empty() {
        push_steps(samples.key("samplesReadPerStep"), |step| step.read);
    }

    samples.plain("samplesRead", stats.samples_read);
    samples.plain("peakSamples", stats.samples_held_max).end();
    object.end();
}

/// Appends the query trace, as `VictoriaMetrics` does; serializing the response took `written`.
fn push_trace(
    body: &mut String,
    query: &TraceSpan,
    written: Duration,
    returned: &ReturnedCounts,
    cores: usize,
) {
    let mut message =
        format!("write {} series with {} samples as JSON", returned.series, returned.samples);
    if cores > 1 {
        message += &format!(", on {cores} cores");
    }
    let message = TraceSpan::new(message, written);
    let all = TraceSpan { took: query.took + written, ..query.clone() };
    body.push_str(",\"trace\":");
    push_span(body, &all, Some(&message));
}

fn push_span(body: &mut String, work: &TraceSpan, last: Option<&TraceSpan>) {
    let mut object = Object::begin(body);
    object.plain("duration_msec", format_args!("{:.3}", work.took.as_secs_f64() * 1e3));
    object.text("message", &work.message);
    let parts: Vec<&TraceSpan> = work.parts.iter().chain(last).collect();
    if !parts.is_empty() {
        push_list(object.key("children"), &parts, |body, part| push_span(body, part, None));
    }
    object.end();
}

fn push_element(body: &mut String, element: &Element) {
    body.push_str("{\"metric\":");
    push_labels(body, &element.labels);
    if let Some(histogram) = &element.histogram {
        body.push_str(",\"histogram\":");
        push_histogram(body, element.time_ms, histogram);
    } else {
        body.push_str(",\"value\":");
        push_sample(body, element.time_ms, element.value);
    }
    body.push('}');
}

/// The beginnings of samples, `[time,"`, which most series of a range query share.
#[derive(Default)]
struct StepTexts {
    text: String,
    /// The time of each, and its place in `text`.
    steps: Vec<(i64, Range<usize>)>,
}

impl StepTexts {
    /// Those of the first series, if there are enough others to gain from them.
    fn of(series: &[Series]) -> Self {
        let mut all = Self::default();
        if let [first, _, _, ..] = series {
            for (ms, _) in first.points.iter().take(SHARED_STEPS_MAX) {
                let begin = all.text.len();
                push_time(&mut all.text, *ms);
                all.steps.push((*ms, begin..all.text.len()));
            }
        }
        all
    }
}

fn push_series(body: &mut String, series: &Series, shared: &StepTexts, step_size_ms: Option<i64>) {
    body.push_str("{\"metric\":");
    push_labels(body, &series.labels);

    if !series.points.is_empty() || series.histograms.is_empty() {
        body.push_str(",\"values\":");
        let mut steps = shared.steps.iter();
        // The last value and its place. Most series repeat values, and copying is faster.
        let mut last = (None, 0..0);
        push_list(body, &series.points, |body, &(ms, value)| {
            match steps.next().filter(|(step_ms, _)| *step_ms == ms) {
                Some((_, text)) => push_short(body, &shared.text[text.start..], text.len()),
                None => push_time(body, ms),
            }
            if last.0 == Some(value.to_bits()) {
                body.extend_from_within(last.1.clone());
            } else {
                let begin = body.len();
                push_number(body, value);
                last = (Some(value.to_bits()), begin..body.len());
            }
            body.push_str("\"]");
        });
    }

    push_histograms(body, &series.histograms);
    if let Some(step) = step_size_ms {
        write!(body, ",\"step_size_ms\":{step}").expect("writing to a String succeeds");
    }
    body.push('}');
}

/// Appends the first `len` bytes of `text`. Copying a fixed length takes no call.
#[inline]
fn push_short(body: &mut String, text: &str, len: usize) {
    const FIXED: usize = 24;
    match text.get(..FIXED) {
        Some(fixed) if len <= FIXED => {
            let end = body.len() + len;
            body.push_str(fixed);
            body.truncate(end);
        }
        _ => body.push_str(&text[..len]),
    }
}

/// Appends the native histograms of a series after its other keys, if it has any.
pub(super) fn push_histograms(body: &mut String, histograms: &[(i64, Histogram)]) {
    if !histograms.is_empty() {
        body.push_str(",\"histograms\":");
        push_list(body, histograms, |body, (ms, histogram)| push_histogram(body, *ms, histogram));
    }
}

/// Appends what precedes the value of a sample.
fn push_time(body: &mut String, ms: i64) {
    body.push('[');
    push_seconds(body, ms);
    body.push_str(",\"");
}

pub(super) fn push_sample(body: &mut String, ms: i64, value: f64) {
    push_time(body, ms);
    push_number(body, value);
    body.push_str("\"]");
}

/// Appends a native histogram with its populated buckets: each with the kind of its bounds, the
/// bounds, and its count.
fn push_histogram(body: &mut String, ms: i64, histogram: &Histogram) {
    let push = |body: &mut String, before: &str, value: f64| {
        body.push_str(before);
        push_number(body, value);
        body.push('"');
    };
    body.push('[');
    push_seconds(body, ms);
    push(body, ",{\"count\":\"", histogram.count);
    push(body, ",\"sum\":\"", histogram.sum);

    let mut lead = ",\"buckets\":[[";
    for bucket in histogram.buckets().filter(|bucket| bucket.count != 0.0) {
        body.push_str(std::mem::replace(&mut lead, ",["));
        body.push(match (bucket.has_lower, bucket.has_upper) {
            (false, true) => '0',
            (true, false) => '1',
            (false, false) => '2',
            (true, true) => '3',
        });

        push(body, ",\"", bucket.lower);
        push(body, ",\"", bucket.upper);
        push(body, ",\"", bucket.count);
        body.push(']');
    }

    body.push_str(if lead == ",[" { "]}]" } else { "}]" });
}
