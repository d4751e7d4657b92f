//! Identifies the series of a point: by a fingerprint of its encoded attributes, which
//! [`crate::naming`] calls its name, and by its labels if those are needed.

use super::{Export, Metric, POINT_BYTES_MAX};
use crate::naming::Spelling;
use crate::proto::Reader;
use crate::sink::Rejection;
use m3_metric::labels::{DELTA, TEMPORALITY};
use prost::bytes::Bytes;
use std::ops::Range;

/// Whether the encoded attributes of a point give its fingerprint, and whether they are decoded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Attributes {
    /// The attributes are decoded, and the fingerprint is computed from the resulting labels.
    Unnamed,
    /// The fingerprint is computed from the encoded attributes. They are also decoded, for the
    /// labels.
    Named,
    /// The fingerprint is computed from the encoded attributes, which are not decoded.
    Skipped,
}

/// The protobuf fields of a point's attributes and exemplars. `data` is the field of the metric's
/// data, such as 9 for a histogram.
pub(super) const fn fields_of(data: u64) -> (u64, Option<u64>) {
    match data {
        9 => (9, Some(8)),
        10 => (1, Some(11)),
        11 => (7, None),
        _ => (7, Some(5)),
    }
}

/// The byte range of a point's attributes, and whether the point has exemplars. `None` if the
/// attributes are not contiguous, or the point is malformed.
fn survey(data: u64, point: &[u8]) -> Option<(Range<usize>, bool)> {
    let (attributes, exemplars) = fields_of(data);
    let mut reader = Reader::new(point);
    let mut span = 0..0;
    let mut has_exemplars = false;
    let mut at = 0;
    while let Some(field) = reader.next().ok()? {
        if field.number == attributes {
            let start =
                if span.is_empty() { at } else { (span.end == at).then_some(span.start)? };
            span = start..reader.position();
        }
        has_exemplars |= Some(field.number) == exemplars;
        at = reader.position();
    }

    Some((span, has_exemplars))
}

impl Export<'_> {
    /// Fingerprints the series of an OTLP data point by its encoded attributes, if possible.
    /// Returns the bytes that still have to be decoded, as two slices: the whole point and an empty
    /// slice, or, if no labels are needed, the bytes before and after the attributes.
    pub(super) fn name_point<'p>(&mut self, data: u64, point: &'p [u8]) -> [&'p [u8]; 2] {
        // If several scopes have points with the same metric and attributes, those points get their
        // scope's labels too. So the attributes alone do not determine a point's labels then.
        let may_name = self.shared.is_empty() && point.len() <= POINT_BYTES_MAX;
        let Some((span, has_exemplars)) = survey(data, point).filter(|_| may_name) else {
            self.attributes = Attributes::Unnamed;
            return [point, &[]];
        };

        if self.context.is_empty() {
            let always: &[_] =
                if self.options.promotes_scopes { self.scope.promoted() } else { &[] };
            self.context = self.target.describe(always);
            self.context.extend(self.has_delta_label.then_some(DELTA));
        }

        self.sink.set_common_bytes(Spelling::Otlp, self.context.as_bytes(), &point[span.clone()]);
        if has_exemplars || self.sink.needs_labels() {
            self.attributes = Attributes::Named;
            return [point, &[]];
        }

        self.attributes = Attributes::Skipped;
        [&point[..span.start], &point[span.end..]]
    }

    /// Builds the labels of the current OTLP data point in `self.labels`. Does nothing if
    /// [`Self::name_point`] has found that a fingerprint is enough to identify the point's series.
    pub(super) fn label_point(
        &mut self,
        metric: &Metric<'_>,
        attributes: &[Bytes],
    ) -> Result<(), Rejection> {
        if self.attributes == Attributes::Skipped {
            return Ok(());
        }

        let always: &[_] = if self.options.promotes_scopes { self.scope.promoted() } else { &[] };
        self.target.labels_of(attributes, always, &mut self.labels)?;
        // If another scope has a point with the same metric and attributes, add the scope's labels
        // to tell the two apart. Not for deltas: those of several scopes add up in one series,
        // regardless of how they were batched into requests.
        if !self.has_delta_label && self.shared.has(metric.sent, &self.labels) {
            self.target.labels_of(attributes, self.scope.labels(), &mut self.labels)?;
        }
        if self.has_delta_label {
            self.labels.push(TEMPORALITY, DELTA);
            self.labels.seal()?;
        }

        if self.attributes == Attributes::Unnamed {
            self.sink.set_common_bytes(Spelling::Canonical, &[], self.labels.as_bytes());
        }
        Ok(())
    }
}
