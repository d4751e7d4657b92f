//! The values that a job has computed, ready to be stored.

use m3_metric::{NamespaceId, Sample, Timestamp, WriteBatch};
use std::collections::BTreeMap;

/// The output of computed windows.
#[derive(Debug, Default)]
pub struct WindowValues {
    /// Samples to store, by namespace.
    pub stored: BTreeMap<NamespaceId, WriteBatch>,
    /// The ends of windows without a value, by namespace and labels. A stored value must be
    /// removed.
    pub lost: BTreeMap<(NamespaceId, Vec<u8>), Vec<i64>>,
    /// Sums of deltas whose raw samples may be freed in part, by namespace, labels and the window's
    /// end. They must not replace larger ones.
    pub incomplete: BTreeMap<(NamespaceId, Vec<u8>), BTreeMap<i64, f64>>,
    /// The number of samples to store or remove.
    pub count: usize,
}

impl WindowValues {
    /// Adds a sample of the series with these canonical labels.
    pub fn store(&mut self, namespace: NamespaceId, labels: &[u8], ts_ns: i64, value: f64) {
        let batch = self.stored.entry(namespace).or_default();
        let series = batch.series_of_block(labels).expect("values are stored in small batches");
        let timestamp = Timestamp(ts_ns);
        let value_bits = value.to_bits();
        batch.samples.push(Sample { series, timestamp, value_bits });
        self.count += 1;
    }

    /// Like [`Self::store`], for a sum that may be [incomplete](Self::incomplete).
    pub fn raise(&mut self, namespace: NamespaceId, labels: &[u8], end_ns: i64, sum: f64) {
        self.incomplete.entry((namespace, labels.to_vec())).or_default().insert(end_ns, sum);
        self.count += 1;
    }

    /// Records that the series with these canonical labels has no value in a window.
    pub fn lose(&mut self, namespace: NamespaceId, labels: &[u8], end_ns: i64) {
        self.lost.entry((namespace, labels.to_vec())).or_default().push(end_ns);
        self.count += 1;
    }
}
