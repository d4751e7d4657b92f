//! Pickled carbon messages: samples that are in the bytes, or a rejection.

use m3_formats::carbon::rules::Rules;
use m3_formats::carbon::{Carbon, Samples};
use m3_metric::{Timestamp, labels};

/// Reads `data` as a pickle, and as a stream of messages.
pub fn run(data: &[u8]) {
    let Ok(len) = u32::try_from(data.len()) else { return };
    let message = [&len.to_be_bytes(), data].concat();

    for stream in [&message, data] {
        let mut carbon = Carbon::new(Rules::default(), false);
        let mut first = Samples::default();
        let mut second = Samples::default();
        carbon.read_pickles(stream, Timestamp(0), &mut first);
        carbon.read_pickles(stream, Timestamp(0), &mut second);

        let batch = &first.batches[0];
        assert_eq!(batch.samples, second.batches[0].samples);
        assert_eq!((&batch.buffer, &first.skipped), (&second.batches[0].buffer, &second.skipped));
        assert!(batch.samples.len() as u64 + first.skipped.count <= stream.len() as u64);

        for record in batch.samples.as_slice() {
            let block = batch.labels_of(record);
            assert!(labels::is_canonical(block));
            for (_, part) in labels::iter_canonical(block) {
                let is_there = stream.windows(part.len()).any(|window| window == part.as_bytes());
                assert!(is_there, "{part:?} was made up");
            }
        }
    }
}
