//! A sink for the readers of imports, which checks what every source promises.

use m3_metric::Histogram;
use m3_metric::labels::is_canonical;
use m3_migration::{MigrationError, Selection, Sink};

#[derive(Default)]
pub(crate) struct Collected {
    /// The time of each sample.
    pub(crate) times_ms: Vec<i64>,
}

impl Sink for Collected {
    fn floats(
        &mut self,
        labels: &[u8],
        times_ms: &[i64],
        values: &[f64],
    ) -> Result<(), MigrationError> {
        assert!(is_canonical(labels) && times_ms.len() == values.len());
        self.times_ms.extend(times_ms);
        Ok(())
    }

    fn histograms(
        &mut self,
        labels: &[u8],
        histograms: &[(i64, Histogram)],
    ) -> Result<(), MigrationError> {
        assert!(is_canonical(labels));
        self.times_ms.extend(histograms.iter().map(|(ms, _)| ms));
        Ok(())
    }

    fn reject(&mut self, _: u64, why: &str) {
        assert!(!why.is_empty());
    }

    fn warn(&mut self, _: &str) {}

    fn progress(&mut self, _: u64) {}
}

pub(crate) fn everything() -> Selection<'static> {
    Selection { selectors: &[], has_series: &|_| true, times_ms: i64::MIN..=i64::MAX }
}
