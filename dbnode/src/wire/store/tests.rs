//! Samples come through unchanged, with all that they may have besides.

use super::*;
use crate::wire::DataRequest;
use crate::wire::tests::{labels, number, text};
use m3_io::panics::Panicked;
use m3_metric::{Histogram, NamespaceId, WriteOutcome, slices};
use m3_shard::LearnedSeries;
use m3_testing::Random;

const MEMORY_MAX: usize = 1 << 20;

/// Samples of any kind, which point into a buffer with more than they need.
pub(in crate::wire) fn request(random: &mut Random) -> StoreSamples {
    let mut samples = Samples::default();
    let mut buffer = Vec::new();
    let mut put = |bytes: &[u8], random: &mut Random| {
        buffer.extend_from_slice(text(random).as_bytes());
        let offset = buffer.len() as u32;
        buffer.extend_from_slice(bytes);
        (offset, bytes.len() as u32)
    };

    // One kind in most requests, each now and then.
    let named = random.of(&[0, 0, 2, 100]);
    let extra = random.of(&[0, 0, 10, 100]);
    let mut name = None;
    let mut ordinal = 0;
    let mut timestamp = Timestamp(1_800_000_000_000_000_000);

    for _ in 0..random.below(300) {
        ordinal += random.of(&[1, 1, 1, 2, 1000]);
        let mut series = SeriesRef::ordinal(ordinal);
        if random.below(100) < named {
            // A series may have several samples in a request.
            let known = name.filter(|_| random.below(3) == 0);
            series = known.unwrap_or_else(|| {
                let (offset, len) = put(labels(random).as_bytes(), random);
                SeriesRef::labels(offset, len)
            });
            name = Some(series);
        }
        timestamp.0 += random.of(&[0, 0, 1_000_000, -15_000_000_000, 1]);

        let is_extra = random.below(100) < extra;
        if is_extra && random.below(2) == 0 {
            let count = f64::from(random.below(50));
            let histogram = Histogram { count, positive: vec![(3, count)], ..Histogram::default() };
            let mut bytes = Vec::new();
            histogram.encode(&mut bytes);
            let (offset, len) = put(&bytes, random);
            samples.push_histogram(series, timestamp, HistogramRef { offset, len });
        } else {
            let value_bits = random.of(&[0, 7_f64.to_bits(), 0.1_f64.to_bits(), u64::MAX]);
            samples.push(Sample { series, timestamp, value_bits });
        }

        if is_extra && random.below(2) == 0 {
            let [start_ms, stamp_ms] =
                [(); 2].map(|()| random.of(&[0, 1_790_000_000_000, i64::MIN]));
            samples.note_details(Details { start_ms, stamp_ms });
        }
    }

    let to = Destination {
        namespace: NamespaceId(random.below(300)),
        origin: random.of(&[
            Origin::Client,
            Origin::Direct,
            Origin::AggregateOnly,
            Origin::Windows,
        ]),
        is_forwarded: false,
        may_wait_until: None,
        is_only_copy: false,
    };
    StoreSamples { to, samples, buffer: Arc::new(buffer) }
}

pub(in crate::wire) fn response(random: &mut Random) -> WriteResponse {
    let mut counts = WriteOutcome { accepted: number(random), ..WriteOutcome::default() };
    counts.retryable.add(number(random), text(random));
    let one = |position| LearnedSeries { position, series: 7 * position };
    let learned = (0..random.below(9)).map(one).collect();
    WriteResponse { counts, learned, ..WriteResponse::default() }
}

/// What a sample says, wherever its bytes are.
type SampleContents<'a> = (Option<u32>, &'a [u8], i64, u64, Option<&'a [u8]>, Details);

fn contents(request: &StoreSamples) -> Vec<SampleContents<'_>> {
    let buffer = request.buffer.as_slice();
    let all = request.samples.iter().map(|(sample, extra)| {
        let histogram = extra.and_then(|extra| extra.histogram);
        (
            sample.series.to_ordinal(),
            sample.series.labels_in(buffer),
            sample.timestamp.0,
            sample.value_bits,
            histogram.map(|histogram| histogram.bytes_in(buffer)),
            extra.map_or(Details::NONE, |extra| extra.details),
        )
    });
    all.collect()
}

fn there(request: &StoreSamples) -> (StoreSamples, usize) {
    let mut bytes = Vec::new();
    request.write(&mut bytes);
    (StoreSamples::read(&mut Reader::new(&bytes, MEMORY_MAX)).unwrap(), bytes.len())
}

#[test]
fn samples_come_through_unchanged() {
    let mut random = Random::new("samples_come_through_unchanged");
    for _ in 0..3_000 {
        let request = request(&mut random);
        let (there, _) = there(&request);
        assert_eq!(contents(&there), contents(&request));
        assert_eq!(there.to.namespace, request.to.namespace);
        assert_eq!(there.to.origin, request.to.origin);
        assert!(there.buffer.len() <= request.buffer.len(), "only what is used travels");
    }
}

/// A request of a router: thousands of samples of known series, from one scrape after the other.
#[test]
fn a_sample_by_ordinal_takes_few_bytes() {
    let mut samples = Samples::default();
    for n in 0..3_000_u32 {
        let timestamp = Timestamp((1_800_000_000_000 + i64::from(n / 500)) * 1_000_000);
        let value_bits = f64::from(n * 7919 % 100_000).to_bits();
        samples.push(Sample { series: SeriesRef::ordinal(n), timestamp, value_bits });
    }

    let to = Destination::new(NamespaceId(0), Origin::Client);
    let buffer = Arc::new(vec![1; 1 << 20]);
    let (there, len) = there(&StoreSamples { to, samples, buffer });
    assert_eq!((there.samples.len(), there.buffer.len()), (3_000, 0));
    assert!(len < 6 * 3_000, "{len} bytes");
}

#[test]
fn a_panic_there_is_a_failure_here() {
    let mut random = Random::new("a_panic_there_is_a_failure_here");
    let panicked = Some(Panicked { text: "overflow".to_owned() });
    let response = WriteResponse { panicked, ..WriteResponse::default() };
    let mut bytes = Vec::new();
    slices::complete(StoreSamples::write_result(&response, &mut bytes));
    let there =
        slices::complete(request(&mut random).read_result(&mut Reader::new(&bytes, MEMORY_MAX)))
            .unwrap();
    assert!(there.panicked.is_none() && !there.counts.is_whole());
    assert_eq!(there.counts.retryable.last.as_deref(), Some("caught panic: overflow"));
}
