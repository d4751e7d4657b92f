//! Evaluates a fragment over a series in which summaries (count, sum, extremes and so on) replace
//! some runs of samples.

use super::{FragmentEval, SeriesWork};
use crate::error::QueryError;
use crate::samples::{Floats, Samples};

impl FragmentEval {
    /// Evaluates a range function over one series in which precomputed aggregates (summaries)
    /// replace some runs of samples.
    #[inline(never)]
    pub(super) fn push_summarized(
        &mut self,
        canonical: &[u8],
        samples: &Samples<'_>,
    ) -> Result<(), QueryError> {
        let SeriesWork::Range { call, .. } = self.fragment.work.series else {
            unreachable!("only a range function has window edges")
        };
        assert!(samples.histograms.is_empty(), "a series with histograms has no summaries");
        assert!(samples.resolutions.is_empty(), "only raw samples have summaries");

        let (times, values) = self.scratch.omissions.merge(call.function, samples);
        let floats = Floats { times: &times, values: &values, resolutions: &[] };
        let pushed = self.push_floats(canonical, floats);

        if !self.has_steps_left() {
            let omissions = self.scratch.omissions.as_slice();
            self.counts.add_windows(
                self.fragment.options.counting,
                call.windows(),
                omissions.len(),
                |number| times[omissions[number].at],
                |number| omissions[number].count as u64,
            );
        }
        self.scratch.omissions.clear();
        pushed
    }
}
