//! A sink for the tests of sources.

use crate::error::MigrationError;
use crate::source::{Selection, Sink, Source};
use m3_metric::labels::is_canonical;
use m3_metric::{Histogram, Labels};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// All that a source has passed on, in its order.
#[derive(Debug, Default)]
pub(crate) struct Collected {
    pub(crate) floats: BTreeMap<Labels, Vec<(i64, f64)>>,
    pub(crate) rejected: Vec<(u64, String)>,
    pub(crate) warnings: Vec<String>,
}

impl Sink for Collected {
    fn floats(
        &mut self,
        labels: &[u8],
        times_ms: &[i64],
        values: &[f64],
    ) -> Result<(), MigrationError> {
        assert!(is_canonical(labels) && times_ms.len() == values.len());
        let samples = self.floats.entry(Labels::from_canonical(labels)).or_default();
        samples.extend(times_ms.iter().copied().zip(values.iter().copied()));
        Ok(())
    }

    fn histograms(&mut self, _: &[u8], _: &[(i64, Histogram)]) -> Result<(), MigrationError> {
        unreachable!("these tests have only floats")
    }

    fn reject(&mut self, samples: u64, why: &str) {
        self.rejected.push((samples, why.to_owned()));
    }

    fn warn(&mut self, text: &str) {
        self.warnings.push(text.to_owned());
    }

    fn progress(&mut self, _: u64) {}
}

/// Reads all series of all parts.
pub(crate) fn read_all(
    source: &mut dyn Source,
    times_ms: RangeInclusive<i64>,
) -> Result<Collected, MigrationError> {
    let selection = Selection { selectors: &[], has_series: &|_| true, times_ms };
    let mut sink = Collected::default();
    for part in 0..source.parts(&selection, &mut sink)?.len() {
        source.read(part, &selection, &mut sink)?;
    }
    Ok(sink)
}
