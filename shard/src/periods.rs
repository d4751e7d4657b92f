//! Divides time into periods, whose blocks become one file on the disk or in the bucket
//! (decision 0087).

use m3_metric::Span;

/// The longest period, unless one block is longer.
pub const PERIOD_MAX: Span = Span::from_s(14 * 24 * 3600);
/// A period is at most 1/N of the retention, since it is freed as a whole.
const RETENTION_PART: i64 = 10;

/// The first and the last instant of a period.
pub type Period = (i64, i64);

/// The periods of a namespace. Each is a whole number of blocks.
#[derive(Clone, Copy, Debug)]
pub struct PeriodGrid {
    block_ns: i64,
    len_ns: i64,
}

impl PeriodGrid {
    #[must_use]
    pub fn new(block: Span, retention: Span, longest: Span) -> Self {
        let longest_ns = longest.0.min(PERIOD_MAX.0).min(retention.0 / RETENTION_PART);
        Self { block_ns: block.0, len_ns: (longest_ns / block.0).max(1) * block.0 }
    }

    #[must_use]
    pub const fn block(&self) -> Span {
        Span(self.block_ns)
    }

    /// Whether a period (the time range that is merged into one file) has more than one block.
    #[must_use]
    pub const fn joins_blocks(&self) -> bool {
        self.len_ns > self.block_ns
    }

    /// The first and last instant of the period (the time range that is merged into one file) that
    /// contains `at_ns`.
    #[must_use]
    pub const fn around(&self, at_ns: i64) -> Period {
        let into_ns = at_ns.rem_euclid(self.len_ns);
        (at_ns.saturating_sub(into_ns), at_ns.saturating_add(self.len_ns - 1 - into_ns))
    }

    /// Halves `period`, a range of consecutive blocks, while it `is_too_large`, down to one block,
    /// each time keeping the half that contains `at_ns`. For example, 14 blocks become 7, and then
    /// 3 or 4.
    pub fn shorten(
        &self,
        mut period: Period,
        at_ns: i64,
        is_too_large: impl Fn(Period) -> bool,
    ) -> Period {
        let block_ns = self.block_ns;
        while period.1 - period.0 >= 2 * block_ns - 1 && is_too_large(period) {
            let middle_ns = period.0 + (period.1 - period.0 + 1) / block_ns / 2 * block_ns;
            period =
                if at_ns < middle_ns { (period.0, middle_ns - 1) } else { (middle_ns, period.1) };
        }
        period
    }
}
