//! The time range of stored samples that a read needs.

use crate::catalog::Source;
use m3_metric::deltas::IDLE_MAX;
use m3_metric::{Span, Timestamp};
use m3_query::Fragment;
use m3_query::resolution::VALID_FOR;

/// Aggregated samples up to this many resolutions before a query's range may matter, since a window
/// can need two of them ([`m3_query::resolution`]).
pub const RESOLUTIONS_BEFORE: i64 = VALID_FOR + 1;

/// The time range that a read needs, with margins for aggregated samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRange {
    /// The first and last instant, in nanoseconds since the epoch.
    pub range_ns: (i64, i64),
    /// The margin before the range, in multiples of the resolution.
    pub resolutions_before: i64,
    /// The margin after the range, in multiples of the resolution.
    pub resolutions_after: i64,
}

impl From<(i64, i64)> for ReadRange {
    /// A range without margins.
    fn from(range_ns: (i64, i64)) -> Self {
        Self { range_ns, resolutions_before: 0, resolutions_after: 0 }
    }
}

impl ReadRange {
    /// The range of samples that `fragment` needs: the part of a query that each core evaluates on
    /// its own series.
    #[must_use]
    pub fn of(fragment: &Fragment) -> Self {
        let selection = &fragment.selection;
        let (from_ns, last_ns) = range_ns(selection.start_ms, selection.end_ms);
        let to_ns = if fragment.reads_open_end() {
            Timestamp::from_ms_saturating(selection.end_ms).0.saturating_sub(1)
        } else {
            last_ns
        };
        let resolutions_after = if fragment.looks_ahead() { VALID_FOR } else { 0 };
        let resolutions_before = RESOLUTIONS_BEFORE;
        Self { range_ns: (from_ns, to_ns), resolutions_before, resolutions_after }
    }

    /// The range to read for series with delta temporality. A query's range begins 3 hours earlier,
    /// since such a series counts as zero for that long after its last sample. Other reads, which
    /// have no margin before their range, keep the range.
    #[must_use]
    pub const fn for_deltas(mut self) -> Self {
        if self.resolutions_before > 0 {
            self.range_ns.0 = self.range_ns.0.saturating_sub(IDLE_MAX.0);
        }
        self
    }

    /// The first and last timestamp to read from a namespace with this resolution: the range plus
    /// its margins, which are multiples of the resolution. It starts no earlier than `from_ms`.
    #[must_use]
    pub fn at(&self, resolution_ms: i64, from_ms: i64) -> (i64, i64) {
        let span = |times| Span::from_ms(resolution_ms.saturating_mul(times)).0;
        let (from_ns, to_ns) = self.range_ns;
        let from_ns = from_ns.saturating_sub(span(self.resolutions_before));
        let to_ns = to_ns.saturating_add(span(self.resolutions_after));
        (from_ns.max(Span::from_ms(from_ms).0), to_ns)
    }

    /// Like [`Self::at`], for one of the namespaces that a read uses (`sources`), with a wider
    /// margin before the range if coarser sources are read too.
    ///
    /// An aggregated sample is used only if its window has no finer sample. So finer samples must
    /// also be read for the coarser windows in the margin. Otherwise the choice between them would
    /// depend on where the range begins.
    #[must_use]
    pub fn of_source(&self, source: &Source, sources: &[Source], from_ms: i64) -> (i64, i64) {
        if self.resolutions_before <= 0 {
            return self.at(source.resolution_ms, from_ms);
        }

        let windows = self.resolutions_before.saturating_add(1);
        let coarser = sources.iter().filter(|other| other.resolution_ms > source.resolution_ms);
        let margin_ms = coarser
            .map(|other| other.resolution_ms.saturating_mul(windows))
            .fold(0, i64::saturating_add);

        let from_ns = self.range_ns.0.saturating_sub(Span::from_ms(margin_ms).0);
        Self { range_ns: (from_ns, self.range_ns.1), ..*self }.at(source.resolution_ms, from_ms)
    }
}

/// Widens a range to whole milliseconds, since all samples of a series with delta temporality in
/// one millisecond are read as one sum.
#[must_use]
pub fn whole_milliseconds((first_ns, last_ns): (i64, i64)) -> (i64, i64) {
    range_ns(Timestamp(first_ns).to_ms(), Timestamp(last_ns).to_ms())
}

/// The nanoseconds of a range of whole milliseconds, both ends included.
#[must_use]
pub fn range_ns(start_ms: i64, end_ms: i64) -> (i64, i64) {
    let start = Timestamp::from_ms_saturating(start_ms).0;
    let end = Timestamp::from_ms_saturating(end_ms).0;
    (start, end.saturating_add(999_999))
}
