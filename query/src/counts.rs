//! The numbers of samples that a query used.

use std::ops::AddAssign;

/// Samples that a query used, or one step of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SampleCounts {
    /// Samples over all steps; a sample counts once for each step whose window contains it.
    pub queryable: u64,
    /// Samples read, each counted once.
    pub read: u64,
}

impl AddAssign for SampleCounts {
    fn add_assign(&mut self, other: Self) {
        self.queryable = self.queryable.saturating_add(other.queryable);
        self.read = self.read.saturating_add(other.read);
    }
}

impl SampleCounts {
    #[must_use]
    pub fn sum(steps: &[Self]) -> Self {
        steps.iter().fold(Self::default(), |mut sum, step| {
            sum += *step;
            sum
        })
    }
}

/// The samples of each step of a query.
#[derive(Clone, Debug, Default)]
pub(crate) struct StepCounts(pub(crate) Vec<SampleCounts>);
