//! Remote write: the node's fast split (with the strict one if an assumption was wrong) stores the
//! same as the strict split. `data` is used as a snappy block, and as a message that is compressed
//! here.

use crate::decoded::{LIMITS, stored_series};
use m3_formats::remote_write::{Decoder, Mode, is_label_fields};
use m3_formats::{Contents, FormatError};
use m3_io::CoreId;
use m3_metric::{Extra, FingerprintKey, NamespaceId, Sample, Span, WriteBatch, labels};
use m3_shard::commitlog::Payload;
use m3_shard::{NamespaceStore, ShardMap, StoreOptions};
use std::collections::BTreeMap;

const NAMESPACE: NamespaceId = NamespaceId(0);

/// What a store holds: labels to milliseconds to value bits.
type StoredSamples = BTreeMap<Vec<u8>, BTreeMap<i64, u64>>;

pub fn run(data: &[u8]) {
    body(data);
    let compressed = snap::raw::Encoder::new().compress_vec(data);
    body(&compressed.expect("inputs are far below 4 GiB"));
}

fn body(body: &[u8]) {
    let mut decoder = Decoder::new(LIMITS);
    let mut batch = WriteBatch::default();
    let key = FingerprintKey::random();
    let mut packed = WriteBatch::default();
    let is_packed = decoder.read_packed(body, &key, &mut packed);
    let Ok(len) = decoder.decompress(body, &mut batch) else {
        assert!(!is_packed && batch.buffer.capacity() <= LIMITS.decoded_bytes);
        return;
    };

    assert!(len <= LIMITS.decoded_bytes && batch.buffer.capacity() <= LIMITS.decoded_bytes);
    let message = batch.buffer[..len].to_vec();
    let strict = split(&mut decoder, &message, Mode::Strict);
    if let Ok((batch, found)) = &strict {
        check(batch, found, &message);
        assert!(
            batch.samples.as_slice().iter().all(|record| is_label_fields(batch.labels_of(record)))
        );
    }

    let Ok((fast, found)) = split(&mut decoder, &message, Mode::Fast) else {
        assert!(!is_packed);
        return;
    };

    if is_packed {
        same(&packed, &fast, &key);
    }

    check(&fast, &found, &message);
    if fast.samples.as_slice().iter().all(|record| is_label_fields(fast.labels_of(record))) {
        let (strict, strict_found) = strict.as_ref().expect("all claims are true");
        assert_eq!((meaning(&fast), &found), (meaning(strict), strict_found));
    }
    stored(&fast, &strict);
}

fn split(
    decoder: &mut Decoder,
    message: &[u8],
    mode: Mode,
) -> Result<(WriteBatch, Contents), FormatError> {
    let mut batch = WriteBatch { buffer: message.to_vec(), ..WriteBatch::default() };
    let found = decoder.split(message.len(), &mut batch, mode)?;
    Ok((batch, found))
}

/// Reading with and without label bytes gives the same samples.
fn same(packed: &WriteBatch, fast: &WriteBatch, key: &FingerprintKey) {
    assert_eq!(packed.samples.len(), fast.samples.len());
    assert_eq!(packed.fingerprints.len(), fast.samples.len());
    let pairs = packed.samples.iter().zip(fast.samples.iter());
    for (((a, packed_extra), (b, fast_extra)), print) in pairs.zip(&packed.fingerprints) {
        assert_eq!(key.fingerprint(fast.labels_of(&b)), Some(*print));
        let meant = |one: &Sample| (one.series.labels_len(), one.timestamp, one.value_bits);
        assert_eq!(meant(&a), meant(&b));
        assert_eq!(content(packed, packed_extra), content(fast, fast_extra));
    }
}

/// The bytes of the histogram that a sample is.
fn content<'a>(batch: &'a WriteBatch, extra: Option<&Extra>) -> Option<&'a [u8]> {
    Some(extra?.histogram?.bytes_in(&batch.buffer))
}

/// Checks that hold for every batch.
fn check(batch: &WriteBatch, found: &Contents, message: &[u8]) {
    assert!(batch.samples.len() <= LIMITS.samples);
    assert_eq!(found.samples + found.histograms, batch.samples.len() as u64);
    assert!(batch.buffer.starts_with(message), "the body stays as it is");
    // A histogram is encoded again, with all the fields that its message may leave out.
    let contents = batch.samples.iter().filter_map(|(_, extra)| content(batch, extra));
    let rest = batch.buffer.len() - contents.map(<[u8]>::len).sum::<usize>();
    assert!(rest <= 2 * message.len(), "labels are copied once at most");
}

/// The content of a batch, independent of where its labels are.
fn meaning(batch: &WriteBatch) -> Vec<(Vec<u8>, i64, u64)> {
    let one = |r: &Sample| (batch.labels_of(r).to_vec(), r.timestamp.0, r.value_bits);
    batch.samples.as_slice().iter().map(one).collect()
}

/// Stores a batch as `coordinator/src/write.rs` does, and another with the strict split only.
fn stored(fast: &WriteBatch, strict: &Result<(WriteBatch, Contents), FormatError>) {
    let mut store = empty();
    let outcome = write(&mut store, fast);
    let total = outcome.counts.accepted + outcome.counts.bad.count;
    assert_eq!(total, fast.samples.len() as u64, "every record has one outcome");

    // A wrong assumption is never stored, because such label bytes break the grammar of labels.
    if let Ok((strict, _)) = strict {
        if outcome.counts.malformed > 0 {
            write(&mut store, strict);
        }
        let mut wanted = empty();
        write(&mut wanted, strict);
        assert_eq!(held(&store), held(&wanted));
    }
}

fn empty() -> NamespaceStore {
    let options = StoreOptions {
        retention: Span::from_s(100 * 365 * 86_400),
        block: Span::from_s(86_400),
        window: None,
    };
    let shards = ShardMap { num_shards: 4, core_count: 1, hash_seed: 0 };
    NamespaceStore::new(NAMESPACE, options, shards, CoreId(0))
}

fn write(store: &mut NamespaceStore, batch: &WriteBatch) -> m3_shard::StoreOutcome {
    store.write(batch.samples.whole(), &batch.buffer, &mut Payload::default())
}

fn held(store: &NamespaceStore) -> StoredSamples {
    let mut held = StoredSamples::new();
    for (labels, samples) in stored_series(store) {
        assert!(labels::is_canonical(&labels));
        assert!(held.insert(labels, samples.into_iter().collect()).is_none(), "a series twice");
    }
    held
}
