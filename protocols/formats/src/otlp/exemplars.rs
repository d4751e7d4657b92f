//! Exemplars of OTLP's points. As in Prometheus, the ids of trace and span become the labels
//! `trace_id` and `span_id`, and the other attributes are added if all of them fit.
#![warn(clippy::arithmetic_side_effects)]

use super::messages::{ExemplarPoint, HistogramPoint, Observed};
use super::values::pair;
use super::{Export, Metric, PointTime, Translation};
use crate::proto::Reader;
use crate::sink::Rejection;
use m3_metric::labels::METRIC_NAME;
use m3_metric::{Exemplar, Hex, Timestamp};
use prost::Message;
use prost::bytes::Bytes;
use std::borrow::Cow;
use std::fmt::Write;

/// Most bytes of an id; a trace's has 16.
const ID_BYTES_MAX: usize = 32;

impl Export<'_> {
    /// Adds the exemplars of the current point, whose series has the additional labels `own`.
    pub(super) fn exemplars(&mut self, when: PointTime, messages: &[Bytes], own: &[(&str, &str)]) {
        self.count_exemplars(messages);
        for message in messages {
            if !self.sink.takes_exemplars() {
                return;
            }
            if let Some(exemplar) = read(message, when.time, self.options.translation) {
                self.sink.add_exemplar(&self.labels, own, exemplar);
            }
        }
    }

    /// Gives each exemplar of a histogram to the bucket that it was counted in, a series called
    /// `name`.
    pub(super) fn bucket_exemplars(&mut self, when: PointTime, point: &HistogramPoint, name: &str) {
        self.count_exemplars(&point.exemplars);
        let mut le = String::new();

        for message in &point.exemplars {
            if !self.sink.takes_exemplars() {
                return;
            }
            let Some(exemplar) = read(message, when.time, self.options.translation) else {
                continue;
            };
            let at = point.bounds.partition_point(|bound| *bound < exemplar.value());
            le.clear();

            // Writing to a String cannot fail.
            let _ = match point.bounds.get(at) {
                Some(bound) if *bound < f64::INFINITY => write!(le, "{bound}"),
                _ => write!(le, "+Inf"),
            };
            self.sink.add_exemplar(&self.labels, &[(METRIC_NAME, name), ("le", &le)], exemplar);
        }
    }

    fn count_exemplars(&mut self, messages: &[Bytes]) {
        let all = &mut self.read.contents.exemplars;
        let count = messages.len() as u64;
        *all = all.saturating_add(count);
    }
}

/// Rejects a point with an exemplar that has no value, where Prometheus does. Otherwise only the
/// exemplar is omitted.
pub(super) fn check(metric: &Metric<'_>, messages: &[Bytes]) -> Result<(), Rejection> {
    if metric.checks_exemplars && messages.iter().any(has_no_value) {
        let why = "an exemplar without a value; give it a double or an integer";
        return Err(format!("metric {:?}: {why}", metric.sent).into());
    }
    Ok(())
}

/// Looks for the fields of [`Observed`] first, so that a valid exemplar is decoded only once.
fn has_no_value(message: &Bytes) -> bool {
    let mut reader = Reader::new(message);
    while let Ok(Some(field)) = reader.next() {
        if matches!(field.number, 3 | 6) {
            return false;
        }
    }

    ExemplarPoint::decode(message.clone()).is_ok_and(|exemplar| exemplar.value.is_none())
}

/// Decodes an exemplar. One without a timestamp gets that of its point.
fn read(message: &Bytes, of_point: Timestamp, translation: Translation) -> Option<Exemplar> {
    let point = ExemplarPoint::decode(message.clone()).ok()?;
    #[allow(clippy::cast_precision_loss, reason = "a sample is a double")]
    let value = match point.value? {
        Observed::Double(value) => value,
        Observed::Int(value) => value as f64,
    };
    let timestamp = match point.time_ns {
        0 => Timestamp::from_ms_saturating(of_point.to_ms()),
        // Prometheus knows milliseconds only.
        ns => Timestamp::from_ms_saturating(Timestamp(i64::try_from(ns).ok()?).to_ms()),
    };

    let ids = [("trace_id", hex(&point.trace_id)?), ("span_id", hex(&point.span_id)?)];
    let ids = || ids.iter().map(|(name, id)| (*name, id.as_str()));
    let others: Option<Vec<(&str, Cow<'_, str>)>> =
        point.attributes.iter().map(|attribute| pair(attribute, translation).ok()).collect();
    let others = others.unwrap_or_default();
    let others = others.iter().map(|(name, value)| (*name, &**value));
    Exemplar::new(ids().chain(others), timestamp, value)
        .or_else(|| Exemplar::new(ids(), timestamp, value))
}

fn hex(id: &[u8]) -> Option<String> {
    (id.len() <= ID_BYTES_MAX).then(|| Hex(id).to_string())
}
