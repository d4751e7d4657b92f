//! What must hold for a batch that a decoder of the write formats filled, and what a store holds.

use m3_formats::DecodeLimits;
use m3_formats::naming::{Naming, Output};
use m3_metric::{FingerprintKey, WriteBatch, labels};
use m3_shard::{NamespaceStore, ReadBuffer};
use std::collections::HashMap;
use std::sync::LazyLock;

/// Small limits, so that the fuzzer reaches them.
pub(crate) const LIMITS: DecodeLimits = DecodeLimits { decoded_bytes: 1 << 16, samples: 64 };
/// The clock, in nanoseconds.
pub(crate) const NOW: i64 = 1_800_000_000_000_000_000;

/// A sample: label bytes, nanoseconds, value bits.
pub(crate) type Sample = (Vec<u8>, i64, u64);

/// The samples of a batch, which keeps the limits and whose labels are canonical.
pub(crate) fn samples(batch: &WriteBatch) -> Vec<Sample> {
    assert!(batch.samples.len() <= LIMITS.samples && batch.buffer.len() <= LIMITS.decoded_bytes);
    let one = |record| {
        let block = batch.labels_of(record);
        assert!(labels::is_canonical(block), "{}", block.escape_ascii());
        (block.to_vec(), record.timestamp.0, record.value_bits)
    };
    batch.samples.as_slice().iter().map(one).collect()
}

/// Label bytes, and samples as milliseconds and value bits.
type StoredSeries = (Vec<u8>, Vec<(i64, u64)>);

pub(crate) fn stored_series(store: &NamespaceStore) -> Vec<StoredSeries> {
    let everything = m3_index::Matchers::compile(&[]).expect("no matcher at all");
    let mut buffer = ReadBuffer::default();
    let read = |series| {
        store.read(series, i64::MIN, i64::MAX, &mut buffer).expect("memory holds what was put in");
        let bits = buffer.values.iter().map(|value| value.to_bits());
        (store.labels(series).to_vec(), buffer.times_ms.iter().copied().zip(bits).collect())
    };
    store.search(&everything, i64::MIN / 2, i64::MAX / 2).iter().map(read).collect()
}

/// Checks that a rejected request left nothing behind.
pub(crate) fn is_empty(batch: &WriteBatch) {
    assert!(batch.samples.is_empty() && batch.buffer.is_empty(), "nothing of it is kept");
}

/// Checks with `data`, and with bodies that differ in one bit, that a name stands for one series,
/// and that a body of known names gives the same samples without its labels. `decode` says whether
/// it took all of a body.
pub(crate) fn check_names(data: &[u8], decode: impl Fn(&[u8], Output<'_>) -> bool) {
    static KEY: LazyLock<FingerprintKey> = LazyLock::new(FingerprintKey::random);
    let mut known = HashMap::new();
    let mut batch = WriteBatch::default();
    let mut at = data.iter().map(|byte| usize::from(*byte)).sum::<usize>();
    let mut body = data.to_vec();

    for _ in 0..data.len().min(3) {
        let is_whole = decode(&body, Output { batch: &mut batch, naming: Naming::Both(&KEY) });
        let wanted = samples(&batch);
        assert!([0, wanted.len()].contains(&batch.fingerprints.len()));
        for (name, (labels, ..)) in batch.fingerprints.iter().zip(&wanted) {
            assert_eq!(known.entry(*name).or_insert_with(|| labels.clone()), labels);
        }

        if decode(&body, Output { batch: &mut batch, naming: Naming::Names(&KEY) }) {
            let named = batch.samples.as_slice().iter().zip(&batch.fingerprints);
            let found = named.map(|(one, name)| {
                Some((known.get(name)?.clone(), one.timestamp.0, one.value_bits))
            });
            // Without a sample, it may be the limit on labels that rejected the body.
            if let Some(found) = found.collect::<Option<Vec<_>>>().filter(|_| !wanted.is_empty()) {
                assert_eq!((found, is_whole), (wanted, true));
            }
        }

        at = (at * 31 + 7) % data.len();
        body[at] ^= 1;
    }
}
