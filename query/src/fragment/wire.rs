//! The wire format of fragments and partial results between nodes.
//!
//! A partial is decoded together with its fragment, so it repeats nothing from it. Floats are sent
//! bit for bit, a compensated sum is sent with its error term, and the candidates of `topk` and
//! `bottomk` are sent as rows. So merging the partials of other nodes gives exactly the same floats
//! as merging those of other cores.
//!
//! New fields are appended to a message, where older nodes ignore them.

use super::eval::grouping_of;
use super::{
    Aggregation, Body, Counting, Fragment, Options, Partial, SampleCounts, Selection, SeriesWork,
    StepCounts, Work,
};
use crate::annotation::Pos;
use crate::extended::{Edges, ExtendedCall, WindowOutput};
use crate::fold::Fold;
use crate::matrix::{Grid, RawRow, Row, is_histogram};
use crate::operator::AggregateOp;
use crate::window::{RangeCall, RangeFunction};
use m3_metric::murmur3::murmur3_32;
use m3_metric::wire::{Reader, Wire, WireError, numbers, record, write_list};
use m3_metric::{Histogram, Labels, slices};
use std::sync::Arc;

impl Fragment {
    /// Appends the bytes for another node.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.write(out);
    }

    /// A hash of the selection, the computation and the options, except the limit on samples.
    #[must_use]
    pub fn digest(&self) -> u32 {
        let mut bytes = Vec::new();
        self.selection.write(&mut bytes);
        self.work.write(&mut bytes);
        Options { samples_max: 0, ..self.options }.write(&mut bytes);
        murmur3_32(0, &bytes)
    }

    /// Reads what [`Self::encode`] wrote, into at most `memory_max` bytes.
    ///
    /// # Errors
    /// The bytes are not a fragment, or it exceeds the limit.
    pub fn decode(bytes: &[u8], memory_max: usize) -> Result<Self, WireError> {
        Self::read(&mut Reader::new(bytes, memory_max))
    }
}

impl Wire for Fragment {
    fn write(&self, out: &mut Vec<u8>) {
        let Self { selection, work, options, sums_deltas } = self;
        selection.write(out);
        work.write(out);
        options.write(out);
        sums_deltas.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let (selection, work): (_, Work) = Wire::read(from)?;
        let is_known = match &work.aggregation {
            Some(_) if work.series.is_raw() => false,
            Some(aggregation) if aggregation.is_ranked() => aggregation.k > 0,
            Some(aggregation) => Fold::can(aggregation.op),
            None => true,
        };
        if !is_known {
            return Err(WireError::Malformed("aggregation"));
        }

        let options = Wire::read(from)?;
        let sums_deltas = !from.is_empty() && bool::read(from)?;
        Ok(Self { selection, work, options, sums_deltas })
    }
}

impl Partial {
    /// Frees the result, pausing regularly (see [`slices`]).
    pub async fn free(self) {
        match self.body {
            Body::Rows(rows) => slices::drop_all(rows).await,
            Body::Fold(fold) => fold.free().await,
            Body::Raw(rows) => slices::drop_all(rows).await,
        }
    }

    /// Appends the bytes for another node, pausing regularly (see [`slices`]).
    pub async fn encode(&self, out: &mut Vec<u8>) {
        (self.series_fetched, self.samples_fetched).write(out);
        match &self.body {
            Body::Rows(rows) => {
                0_u8.write(out);
                write_list(rows, out, write_row).await;
            }
            Body::Fold(fold) => {
                1_u8.write(out);
                fold.write(out).await;
            }
            Body::Raw(rows) => {
                2_u8.write(out);
                write_list(rows, out, RawRow::write).await;
            }
        }

        self.counts.0.write(out);
        self.annotations.write(out);
    }

    /// Decodes the partial result for `fragment`, into at most `memory_max` bytes.
    ///
    /// # Errors
    /// The bytes are not a result for `fragment`, or it exceeds the limit.
    pub fn decode(fragment: &Fragment, bytes: &[u8], memory_max: usize) -> Result<Self, WireError> {
        slices::complete(Self::read(fragment, &mut Reader::new(bytes, memory_max)))
    }

    /// Like [`Self::decode`], but reads from within a larger message, and pauses regularly (see
    /// [`slices`]).
    pub async fn read(fragment: &Fragment, from: &mut Reader<'_>) -> Result<Self, WireError> {
        let (series_fetched, samples_fetched) = Wire::read(from)?;
        let steps = fragment.work.series.steps();
        let is_raw = fragment.work.series.is_raw();
        let folded = fragment.work.aggregation.as_ref().filter(|found| !found.is_ranked());

        let body = match (u8::read(from)?, folded) {
            (0, None) if !is_raw => Body::Rows(from.list(|from| read_row(steps, from)).await?),
            (1, Some(aggregation)) => {
                let grouping = grouping_of(fragment, aggregation);
                Body::Fold(Fold::read(aggregation.op, grouping, steps, from).await?)
            }
            (2, None) if is_raw => {
                let (first_ms, last_ms) = fragment.work.series.needs_ms();
                // `smoothed` interpolates a sample at the window's start, 1 ms before `first_ms`.
                let known = first_ms.saturating_sub(1)..=last_ms;
                let is_known = |row: &RawRow| row.times().all(|time_ms| known.contains(&time_ms));
                let rows = from.list(|from| {
                    Some(RawRow::read(from)?).filter(is_known).ok_or(WireError::Malformed("time"))
                });
                Body::Raw(rows.await?)
            }
            _ => return Err(WireError::Malformed("a result for another fragment")),
        };

        let counts = StepCounts(Wire::read(from)?);
        let annotations = Wire::read(from)?;
        Ok(Self { series_fetched, samples_fetched, counts, body, annotations })
    }
}

fn write_row(row: &Row, out: &mut Vec<u8>) {
    assert!(!row.drops_name, "names are marked where the parts are put together");
    row.labels.write(out);
    row.first.write(out);
    row.values.write(out);
    row.histograms.iter().for_each(|(_, histogram)| histogram.write(out));
}

fn read_row(steps: usize, from: &mut Reader<'_>) -> Result<Row, WireError> {
    let mut row = Row::new(Labels::read(from)?);
    let first = usize::read(from)?;
    let cells: Vec<f64> = Wire::read(from)?;
    if first.checked_add(cells.len()).is_none_or(|end| end > steps) {
        return Err(WireError::Malformed("step"));
    }

    row.first = first;
    row.values = cells;
    for at in 0..row.values.len() {
        if is_histogram(row.values[at]) {
            row.set_histogram(first + at, Wire::read(from)?);
        }
    }

    Ok(row)
}

impl Wire for RawRow {
    fn write(&self, out: &mut Vec<u8>) {
        self.labels.write(out);
        self.times_ms.write(out);
        self.values.iter().for_each(|value| value.write(out));
        self.histograms.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let labels = Wire::read(from)?;
        let times_ms: Vec<i64> = Wire::read(from)?;
        from.reserve(times_ms.len() * size_of::<f64>())?;

        let values = times_ms.iter().map(|_| f64::read(from)).collect::<Result<_, _>>()?;
        let histograms: Vec<(i64, Arc<Histogram>)> = Wire::read(from)?;
        let ascends =
            times_ms.is_sorted_by(|a, b| a < b) && histograms.is_sorted_by(|(a, _), (b, _)| a < b);
        if ascends {
            Ok(Self { labels, times_ms, values, histograms })
        } else {
            Err(WireError::Malformed("times"))
        }
    }
}

record!(Selection { matchers, start_ms, end_ms, open_end });
record!(Work { series, aggregation, strip });
record!(Aggregation { op, k, grouping, pos });
record!(Options { samples_max, counting, only_totals, keeps_names, uses_starts });
record!(SampleCounts { queryable, read });
record!(Grid { start_ms, step_ms, count });
record!(Pos { start, end });
record!(RangeCall { function, range_ms, edge_ms, lookup, eval, pos });
record!(ExtendedCall { wanted, edges, range_ms, lookback_ms, lookup, pos });

numbers!(Counting { No = 0, BySteps = 1, AtOnce = 2, OnlyRead = 3 });
numbers!(Edges { Anchored = 0, Smoothed = 1 });
numbers!(AggregateOp {
    Sum = 0,
    Avg = 1,
    Count = 2,
    Min = 3,
    Max = 4,
    Group = 5,
    Stddev = 6,
    Stdvar = 7,
    Topk = 8,
    Bottomk = 9,
    Quantile = 10,
    CountValues = 11,
    Limitk = 12,
    LimitRatio = 13,
});
numbers!(RangeFunction {
    Rate = 0,
    Increase = 1,
    Delta = 2,
    Irate = 3,
    Idelta = 4,
    Sum = 5,
    Avg = 6,
    Min = 7,
    Max = 8,
    Count = 9,
    First = 10,
    Last = 11,
    Present = 12,
    Stddev = 13,
    Stdvar = 14,
    Mad = 15,
    Quantile = 16,
    Changes = 17,
    Resets = 18,
    Deriv = 19,
    PredictLinear = 20,
    Smoothing = 21,
    TimeOfFirst = 22,
    TimeOfLast = 23,
    TimeOfMin = 24,
    TimeOfMax = 25,
});

impl Wire for WindowOutput {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Value => 0_u8.write(out),
            Self::Result(function) => (1_u8, *function).write(out),
            Self::Samples => 2_u8.write(out),
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        match u8::read(from)? {
            0 => Ok(Self::Value),
            1 => Wire::read(from).map(Self::Result),
            2 => Ok(Self::Samples),
            _ => Err(WireError::Malformed("what is wanted of a window")),
        }
    }
}

impl Wire for SeriesWork {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Instant { lookup, lookback_ms } => (0_u8, (*lookup, *lookback_ms)).write(out),
            Self::Timestamp { lookup, lookback_ms, keeps_name } => {
                (1_u8, (*lookup, *lookback_ms)).write(out);
                keeps_name.write(out);
            }
            Self::Start { lookup, lookback_ms } => (2_u8, (*lookup, *lookback_ms)).write(out),
            Self::Range { call, args } => {
                (3_u8, *call).write(out);
                args.write(out);
            }
            Self::Extended(call) => (4_u8, *call).write(out),
            Self::Raw { start_ms, end_ms, range_ms } => {
                (5_u8, (*start_ms, (*end_ms, *range_ms))).write(out);
            }
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(match u8::read(from)? {
            0 => Self::Instant { lookup: Wire::read(from)?, lookback_ms: Wire::read(from)? },
            1 => Self::Timestamp {
                lookup: Wire::read(from)?,
                lookback_ms: Wire::read(from)?,
                keeps_name: Wire::read(from)?,
            },
            2 => Self::Start { lookup: Wire::read(from)?, lookback_ms: Wire::read(from)? },
            3 => {
                let (call, args): (RangeCall, Vec<f64>) = Wire::read(from)?;
                if args.len() != call.function.args() {
                    return Err(WireError::Malformed("arguments"));
                }
                Self::Range { call, args }
            }
            4 => Self::Extended(Wire::read(from)?),
            5 => Self::Raw {
                start_ms: Wire::read(from)?,
                end_ms: Wire::read(from)?,
                range_ms: Wire::read(from)?,
            },
            _ => return Err(WireError::Malformed("work")),
        })
    }
}

#[cfg(test)]
mod tests;
