//! Converts a classic histogram into a native one with custom buckets.

use super::{Piece, UNDATED};
use m3_metric::histogram::{BUCKETS_MAX, SCHEMA_CUSTOM};
use m3_metric::{Exemplar, Histogram, HistogramError, ResetHint};

#[derive(Default)]
pub(super) struct ClassicHistogram {
    pub count: Option<f64>,
    pub sum: f64,
    pub buckets: Vec<Bucket>,
}

/// A bucket with its cumulative count, or a quantile with its value.
#[derive(Default)]
pub(super) struct Bucket {
    pub bound: f64,
    pub value: f64,
    pub exemplar: Option<Exemplar>,
}

impl ClassicHistogram {
    /// The exemplars that a native histogram can have: those with a timestamp.
    pub(super) fn dated_exemplars(&self) -> impl Iterator<Item = Exemplar> {
        let all = self.buckets.iter().filter_map(|bucket| bucket.exemplar.clone());
        all.filter(|exemplar| exemplar.timestamp != UNDATED)
    }

    pub(super) fn push_converted(
        mut self,
        series: &[u8],
        time_ms: Option<i64>,
        reset_hint: ResetHint,
        piece: &mut Piece,
    ) -> Result<(), HistogramError> {
        if self.buckets.len() > BUCKETS_MAX {
            return Err(HistogramError::Buckets(self.buckets.len()));
        }
        self.buckets.sort_by(|a, b| a.bound.total_cmp(&b.bound));
        self.buckets.dedup_by_key(|bucket| bucket.bound);

        let count = self.count.or(self.buckets.last().map(|last| last.value)).unwrap_or(0.0);
        match self.buckets.last().filter(|last| last.bound == f64::INFINITY) {
            Some(last) if last.value != count => return Err(HistogramError::Malformed),
            Some(_) => {}
            None => {
                self.buckets.push(Bucket { bound: f64::INFINITY, value: count, exemplar: None })
            }
        }

        let mut histogram = Histogram {
            schema: SCHEMA_CUSTOM,
            reset_hint,
            count,
            sum: self.sum,
            ..Histogram::default()
        };
        let mut below = 0.0;
        for (bucket, index) in self.buckets.iter().zip(0..) {
            histogram.bounds.extend((bucket.bound != f64::INFINITY).then_some(bucket.bound));
            if bucket.value != below {
                histogram.positive.push((index, bucket.value - below));
            }
            below = bucket.value;
        }

        histogram.check()?;
        piece.push_histogram(series, time_ms, histogram);
        piece.push_exemplars(self.dated_exemplars());
        Ok(())
    }
}
