//! Remote write 2.0: a body has the same samples, histograms and exemplars with and without labels,
//! also when a sender comes again. `data` is used as a snappy block, and as a message that is
//! compressed here.

use crate::decoded::{LIMITS, is_empty, samples};
use m3_formats::remote_write2::Decoder;
use m3_metric::{FingerprintKey, WriteBatch};
use std::sync::Arc;

pub fn run(data: &[u8]) {
    body(data);
    let compressed = snap::raw::Encoder::new().compress_vec(data);
    body(&compressed.expect("inputs are far below 4 GiB"));
}

fn body(body: &[u8]) {
    let key = Arc::new(FingerprintKey::random());
    let mut decoder = Decoder::new(LIMITS, Some(Arc::clone(&key))).keeping_starts(true);
    let mut batch = WriteBatch::default();
    let read = decoder.read(body, usize::MAX, &mut batch);
    if read.is_err() {
        is_empty(&batch);
    }

    let wanted: Vec<_> = samples(&batch)
        .into_iter()
        .map(|(labels, ns, bits)| (key.fingerprint(&labels), labels.len(), ns, bits))
        .collect();

    // The second time the labels are remembered, and the third time they are found.
    for _ in 0..3 {
        let mut known = WriteBatch::default();
        if !decoder.read_known(body, &mut known) {
            assert!(known.samples.is_empty() && known.fingerprints.is_empty());
            continue;
        }

        let (contents, _) = read.as_ref().expect("what is read without labels is sound");
        assert!(contents.outcome().is_whole());
        assert_eq!(known.exemplars.as_slice(), batch.exemplars.as_slice());
        assert_eq!(extras(&known), extras(&batch));

        let found =
            known.samples.as_slice().iter().zip(&known.fingerprints).map(|(sample, print)| {
                let len = sample.series.labels_len() as usize;
                (Some(*print), len, sample.timestamp.0, sample.value_bits)
            });
        assert!(found.eq(wanted.iter().copied()));
    }
}

/// What the samples have besides: the bytes of a histogram, and a start.
fn extras(batch: &WriteBatch) -> Vec<(Option<&[u8]>, i64)> {
    let extras = batch.samples.iter().map(|(_, extra)| extra.copied().unwrap_or_default());
    let content = |place: m3_metric::HistogramRef| place.bytes_in(&batch.buffer);
    extras.map(|extra| (extra.histogram.map(content), extra.details.start_ms)).collect()
}
