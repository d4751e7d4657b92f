//! The [`Wire`] encodings of this crate's types.

use super::{Reader, Wire, WireError, numbers, record};
use crate::fetch::MetricStats;
use crate::histogram::SCHEMA_CUSTOM;
use crate::labels::is_canonical;
use crate::{
    Exemplar, Histogram, Labels, MatchOp, Matcher, NamespaceId, RejectedSamples, ResetHint,
    SeriesExemplar, SeriesExemplars, ShardSet, Span, StoragePolicy, Timestamp, WriteOutcome,
};

numbers!(MatchOp { Equal = 0, NotEqual = 1, Regex = 2, NotRegex = 3 });
numbers!(ResetHint { Unknown = 0, Reset = 1, NoReset = 2, Gauge = 3 });
record!(Matcher { op, name, value });
record!(Exemplar { timestamp, value_bits, labels });
record!(SeriesExemplar { series, exemplar });
record!(SeriesExemplars { series, exemplars });
record!(MetricStats { no_samples, with_samples, aggregated, unaggregated });
record!(RejectedSamples { count, last });
record!(WriteOutcome {
    accepted,
    histograms,
    exemplars,
    exemplars_rejected,
    overwritten,
    bad,
    malformed,
    retryable,
    unavailable,
    exhausted,
} not sent: bad_timestamp, exceeds_tenant_limit);

/// Implements [`Wire`] for a newtype as its number.
macro_rules! number {
    ($($type:ident),+) => {$(
        impl Wire for $type {
            fn write(&self, out: &mut Vec<u8>) {
                self.0.write(out);
            }

            fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
                Wire::read(from).map(Self)
            }
        }
    )+};
}

number!(NamespaceId, Span, Timestamp);
record!(StoragePolicy { resolution_ns, retention_ns });

/// The number of all shards, and a bit for each of them.
impl Wire for ShardSet {
    fn write(&self, out: &mut Vec<u8>) {
        self.of().write(out);
        let begin = out.len();
        out.resize(begin + self.of().div_ceil(8) as usize, 0);
        self.iter().for_each(|shard| out[begin + shard as usize / 8] |= 1 << (shard % 8));
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let of = u32::read(from)?;
        let bits = from.take(of.div_ceil(8) as usize)?;
        from.reserve(bits.len() + 8)?;
        let mut shards = Self::new(of);
        let is_in = |shard: &u32| bits[*shard as usize / 8] >> (shard % 8) & 1 == 1;
        (0..of).filter(is_in).for_each(|shard| shards.insert(shard));
        Ok(shards)
    }
}

impl Wire for Labels {
    fn write(&self, out: &mut Vec<u8>) {
        self.as_bytes().len().write(out);
        out.extend_from_slice(self.as_bytes());
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let len = from.len(1)?;
        let canonical = from.take(len)?;
        if canonical.is_empty() || is_canonical(canonical) {
            Ok(Self::from_canonical(canonical))
        } else {
            Err(WireError::Malformed("labels"))
        }
    }
}

impl Wire for Histogram {
    fn write(&self, out: &mut Vec<u8>) {
        write_layout(self, out);
        (self.zero_count, (self.count, self.sum)).write(out);
        self.positive.write(out);
        self.negative.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let layout = read_layout(from)?;
        let (zero_count, (count, sum)) = Wire::read(from)?;
        let positive = read_side(&layout, from)?;
        let negative = read_side(&layout, from)?;
        Ok(Self { zero_count, count, sum, positive, negative, ..layout })
    }
}

/// Writes a histogram without its counts.
pub fn write_layout(histogram: &Histogram, out: &mut Vec<u8>) {
    histogram.schema.write(out);
    histogram.reset_hint.write(out);
    histogram.zero_threshold.write(out);
    histogram.bounds.write(out);
}

/// Reads what [`write_layout`] wrote.
pub fn read_layout(from: &mut Reader<'_>) -> Result<Histogram, WireError> {
    let (schema, reset_hint) = Wire::read(from)?;
    let (zero_threshold, bounds) = Wire::read(from)?;
    let layout = Histogram { schema, reset_hint, zero_threshold, bounds, ..Histogram::default() };
    layout.check().map_err(|_| WireError::Malformed("layout of a histogram"))?;
    Ok(layout)
}

/// Reads the buckets of a side.
///
/// # Errors
/// The indexes do not ascend, or one is invalid for the layout.
pub fn read_side<T: Wire>(
    layout: &Histogram,
    from: &mut Reader<'_>,
) -> Result<Vec<(i32, T)>, WireError> {
    let side: Vec<(i32, T)> = Wire::read(from)?;
    let last = i32::try_from(layout.bounds.len()).unwrap_or(i32::MAX);
    let is_known =
        |(index, _): &(i32, T)| layout.schema != SCHEMA_CUSTOM || (0..=last).contains(index);
    if side.windows(2).all(|pair| pair[0].0 < pair[1].0) && side.iter().all(is_known) {
        Ok(side)
    } else {
        Err(WireError::Malformed("buckets"))
    }
}
