//! Fragments: the part of a query that is pushed down to the cores that own the series.
//!
//! A fragment has one selector with its time range, and whatever part of the query can be done
//! series by series: finding the sample of each step, a range function, a mergeable aggregation.
//! The core that owns the series pushes each through a [`FragmentEval`]; only the [`Partial`] is
//! sent back.
//!
//! Always holds: fragment and partial are plain data, which `wire.rs` turns into bytes for other
//! nodes.

use crate::annotation::{Annotations, Pos};
use crate::counts::StepCounts;
use crate::extended::{ExtendedCall, WindowOutput};
use crate::fold::{Fold, Grouping};
use crate::matrix::{Grid, RawRow, Row};
use crate::operator::AggregateOp;
use crate::window::{RangeCall, WindowEdges};
use m3_metric::labels::{METRIC_NAME, TEMPORALITY};
use m3_metric::{MatchOp, Matcher};

mod cost;
mod deltas;
mod describe;
mod eval;
mod instant;
mod mixed;
mod partial;
mod starts;
mod summaries;
mod wire;

pub use crate::counts::SampleCounts;
pub(crate) use cost::Counting;
pub use eval::FragmentEval;
pub(crate) use eval::looks_like_counter;

/// Bytes of a sample in a result: its time and its value.
pub(crate) const SAMPLE_BYTES: u64 = 16;

/// A selector and the computation over its series.
#[derive(Clone, Debug, PartialEq)]
pub struct Fragment {
    pub selection: Selection,
    pub(crate) work: Work,
    pub(crate) options: Options,
    /// Whether an instant selector over deltas returns the sum of each step's samples, as Graphite
    /// needs, instead of the last sample.
    pub(crate) sums_deltas: bool,
}

/// What is read from storage.
#[derive(Clone, Debug, PartialEq)]
pub struct Selection {
    /// A series must match all of these.
    pub matchers: Vec<Matcher>,
    /// No sample before this time (milliseconds, inclusive) is looked at.
    pub start_ms: i64,
    /// No sample after this time (milliseconds, inclusive) is looked at.
    pub end_ms: i64,
    /// Whether a sample at exactly `end_ms` is omitted after all; see
    /// [`crate::QueryParams::closed_windows`].
    pub open_end: bool,
}

/// The computation of a fragment.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Work {
    pub(crate) series: SeriesWork,
    /// The aggregation over the results of all series.
    pub(crate) aggregation: Option<Aggregation>,
    /// Labels that are removed from all series.
    pub(crate) strip: Vec<String>,
}

/// The computation for one series.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum SeriesWork {
    /// The newest sample not older than `lookback_ms`, at each step.
    Instant { lookup: Grid, lookback_ms: i64 },
    /// The newest sample's timestamp, in seconds. Without `keeps_name`, this is `timestamp()`. With
    /// it, the series keep their names, and `info()` uses the values to find the newest series.
    Timestamp { lookup: Grid, lookback_ms: i64, keeps_name: bool },
    /// The newest sample's start timestamp, in seconds.
    Start { lookup: Grid, lookback_ms: i64 },
    /// A range function; its scalar arguments are the same at all steps.
    Range { call: RangeCall, args: Vec<f64> },
    /// A selector with `anchored` or `smoothed`.
    Extended(ExtendedCall),
    /// The samples themselves, those in `(start, end]`, to be cut into windows of `range_ms`.
    Raw { start_ms: i64, end_ms: i64, range_ms: i64 },
}

/// An aggregation that runs on the cores.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Aggregation {
    pub(crate) op: AggregateOp,
    /// The `k` of `topk` and `bottomk`: how many series they keep.
    pub(crate) k: usize,
    pub(crate) grouping: Grouping,
    /// The position in the query text that annotations refer to.
    pub(crate) pos: Pos,
}

/// The limits, statistics and optimization hints of a fragment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Options {
    /// The most samples that the results may hold.
    pub(crate) samples_max: u64,
    /// How the fragment's samples are counted.
    pub(crate) counting: Counting,
    /// Whether nothing depends on the buckets of native histograms.
    pub(crate) only_totals: bool,
    /// Whether results keep their metric names, either to the end or until delayed name removal.
    pub(crate) keeps_names: bool,
    /// Whether the result depends on start timestamps.
    pub(crate) uses_starts: bool,
}

/// One core's result for one fragment.
#[derive(Clone, Debug)]
pub struct Partial {
    /// Series that were pushed.
    pub series_fetched: u64,
    /// Samples that were pushed.
    pub samples_fetched: u64,
    pub(crate) counts: StepCounts,
    pub(crate) body: Body,
    pub(crate) annotations: Annotations,
}

/// The data of a [`Partial`].
#[derive(Clone, Debug)]
pub(crate) enum Body {
    /// One row for each series; for `topk` and `bottomk`, only for series that may be in the
    /// result.
    Rows(Vec<Row>),
    /// One row for each group, over this core's series.
    Fold(Fold),
    /// Series with their samples' own timestamps, instead of one value per step.
    Raw(Vec<RawRow>),
}

impl Selection {
    /// The metric name, if a matcher requires exactly one.
    #[must_use]
    pub fn metric(&self) -> Option<&str> {
        metric_of_selector(&self.matchers)
    }
}

pub(crate) fn metric_of_selector(matchers: &[Matcher]) -> Option<&str> {
    let is_name =
        |m: &&Matcher| m.op == MatchOp::Equal && m.name == METRIC_NAME && !m.value.is_empty();
    matchers.iter().find(is_name).map(|matcher| matcher.value.as_str())
}

impl Fragment {
    /// Whether a window's result depends on the first sample after it.
    #[must_use]
    pub const fn looks_ahead(&self) -> bool {
        matches!(&self.work.series, SeriesWork::Extended(call) if call.after_ms() > 0)
    }

    /// Whether only the newest sample of the selection is needed.
    #[must_use]
    pub const fn needs_only_newest(&self) -> bool {
        matches!(&self.work.series, SeriesWork::Instant { lookup, .. }
            if lookup.count == 1 && lookup.start_ms >= self.selection.end_ms)
    }

    /// Where the windows of the range function begin and end, if the function can use precomputed
    /// aggregates of samples ([`crate::Samples::summaries`]) in place of the samples.
    #[must_use]
    pub fn window_edges(&self) -> Option<WindowEdges> {
        match &self.work.series {
            SeriesWork::Range { call, .. } => WindowEdges::of(call),
            _ => None,
        }
    }

    /// The names of the labels that the evaluation needs, or `None` if it needs all. The caller may
    /// leave the other labels out of the series that it passes in.
    #[must_use]
    pub fn labels_used(&self) -> Option<Vec<String>> {
        // `topk` and `bottomk` return whole series, so they need all labels.
        let fold = self.work.aggregation.as_ref().filter(|aggregation| !aggregation.is_ranked())?;
        let mut names = fold.grouping.only_labels()?.to_vec();
        // Annotations name the metric.
        names.push(METRIC_NAME.to_owned());
        names.push(TEMPORALITY.to_owned());
        Some(names)
    }

    /// How many steps are evaluated of each series.
    #[must_use]
    #[inline]
    pub const fn steps(&self) -> usize {
        self.work.series.steps()
    }

    /// Whether [`crate::Samples::starts`] is needed.
    #[must_use]
    pub const fn uses_starts(&self) -> bool {
        self.options.uses_starts
    }

    /// Whether a decrease of a series' value is taken for a counter reset.
    #[must_use]
    pub const fn reads_counters(&self) -> bool {
        match &self.work.series {
            SeriesWork::Range { call: RangeCall { function, .. }, .. }
            | SeriesWork::Extended(ExtendedCall {
                wanted: WindowOutput::Result(function), ..
            }) => function.may_use_starts(),
            _ => false,
        }
    }

    /// Whether the read from storage omits samples at exactly `end_ms`, as [`Selection::open_end`]
    /// requests.
    ///
    /// For counter functions such as `rate` it does not: an OTLP delta at that time counts events
    /// before it, so it is needed. The evaluation then removes such samples from cumulative series
    /// only.
    #[must_use]
    pub const fn reads_open_end(&self) -> bool {
        self.selection.open_end && !self.reads_counters()
    }

    /// The length of the selector's range in milliseconds, if it has one.
    #[must_use]
    #[inline]
    pub const fn range_ms(&self) -> Option<i64> {
        match &self.work.series {
            SeriesWork::Range { call: RangeCall { range_ms, .. }, .. }
            | SeriesWork::Extended(ExtendedCall { range_ms: range_ms @ 1.., .. })
            | SeriesWork::Raw { range_ms, .. } => Some(*range_ms),
            _ => None,
        }
    }

    /// Whether the computation changes the meaning of the samples, so that name and type are
    /// dropped.
    const fn drops_metadata(&self) -> bool {
        !self.options.keeps_names
            && match &self.work.series {
                SeriesWork::Range { call, .. } => !call.function.keeps_name(),
                SeriesWork::Timestamp { keeps_name, .. } => !*keeps_name,
                SeriesWork::Start { .. } => true,
                SeriesWork::Extended(call) => match call.wanted {
                    WindowOutput::Result(function) => !function.keeps_name(),
                    WindowOutput::Value | WindowOutput::Samples => false,
                },
                SeriesWork::Instant { .. } | SeriesWork::Raw { .. } => false,
            }
    }
}

impl SeriesWork {
    /// Whether the result has samples with their own timestamps, instead of one value per step.
    pub(crate) const fn is_raw(&self) -> bool {
        matches!(
            self,
            Self::Raw { .. } | Self::Extended(ExtendedCall { wanted: WindowOutput::Samples, .. })
        )
    }

    /// Whether the result may depend on start timestamps.
    pub(crate) const fn may_use_starts(&self) -> bool {
        match self {
            Self::Start { .. } => true,
            Self::Range { call, .. } => call.function.may_use_starts(),
            _ => false,
        }
    }

    /// The first and last time (milliseconds, inclusive) at which a sample can affect the result.
    pub(crate) fn needs_ms(&self) -> (i64, i64) {
        let (lookup, before_ms, after_ms) = match self {
            Self::Instant { lookup, lookback_ms }
            | Self::Timestamp { lookup, lookback_ms, .. }
            | Self::Start { lookup, lookback_ms } => (lookup, *lookback_ms, 0),
            Self::Range { call, .. } => (&call.lookup, call.reach_ms(), 0),
            Self::Extended(call) => (&call.lookup, call.before_ms(), call.after_ms()),
            Self::Raw { start_ms, end_ms, .. } => return (start_ms.saturating_add(1), *end_ms),
        };
        let start_ms = lookup.start_ms.saturating_sub(before_ms).saturating_add(1);
        (start_ms, lookup.end_ms().saturating_add(after_ms))
    }

    /// The number of steps of the result; 0 for [`Self::Raw`], whose samples keep their timestamps.
    #[inline]
    const fn steps(&self) -> usize {
        match self {
            Self::Instant { lookup, .. }
            | Self::Timestamp { lookup, .. }
            | Self::Start { lookup, .. } => lookup.count,
            Self::Range { call, .. } => call.lookup.count,
            Self::Extended(call) => call.lookup.count,
            Self::Raw { .. } => 0,
        }
    }
}

impl Aggregation {
    /// Whether the aggregation selects samples rather than combining them.
    pub(crate) const fn is_ranked(&self) -> bool {
        matches!(self.op, AggregateOp::Topk | AggregateOp::Bottomk)
    }
}

#[cfg(test)]
mod tests;
