//! Counter functions over a series of deltas.

use super::eval::metric_of;
use super::{FragmentEval, SeriesWork};
use crate::error::QueryError;
use crate::extended::{ExtendedCall, WindowOutput};
use crate::samples::Samples;
use crate::window::{DeltaCall, RangeCall};

impl FragmentEval {
    /// Adds a series of deltas to a fragment that reads counters.
    #[inline(never)]
    pub(super) fn push_deltas(
        &mut self,
        canonical: &[u8],
        samples: &Samples<'_>,
    ) -> Result<(), QueryError> {
        // A sum needs no values at the window's edges, so `anchored` and `smoothed` change nothing.
        let (call, pos) = match self.fragment.work.series {
            SeriesWork::Range {
                call: RangeCall { function, range_ms, lookup, pos, .. }, ..
            }
            | SeriesWork::Extended(ExtendedCall {
                wanted: WindowOutput::Result(function),
                range_ms,
                lookup,
                pos,
                ..
            }) => (DeltaCall { function, range_ms, lookup }, pos),
            _ => unreachable!("the fragment reads counters"),
        };

        let mut row = self.next_row();
        let (window_most, notes) = call.walk(samples, &mut self.scratch, &mut row);
        self.annotations.note(notes, metric_of(canonical), pos);
        self.end_portion(canonical, samples, row, window_most)
    }
}
