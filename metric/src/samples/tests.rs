//! Extras stay with their samples through all operations.

use super::*;

const LABELS: SeriesRef = SeriesRef::labels(0, 4);

fn sample(number: usize) -> Sample {
    Sample { series: LABELS, timestamp: Timestamp(number as i64), value_bits: number as u64 }
}

/// A hundred samples: every third is a histogram, and every fifth has details.
fn mixed() -> Samples {
    let mut samples = Samples::default();
    for number in 0..100 {
        if number % 3 == 0 {
            let histogram = HistogramRef { offset: number as u32, len: 1 };
            samples.push_histogram(LABELS, Timestamp(number as i64), histogram);
        } else {
            samples.push(sample(number));
        }
        samples.note_details(Details::with_start(i64::from(number % 5 == 0)));
    }

    samples
}

fn assert_whole(sample: &Sample, extra: Option<&Extra>) {
    let number = sample.timestamp.0;
    let extra = extra.copied().unwrap_or_default();
    let histogram = extra.histogram.map(|histogram| i64::from(histogram.offset));
    assert_eq!(histogram, (number % 3 == 0).then_some(number));
    assert_eq!(extra.details.start_ms, i64::from(number % 5 == 0));
}

#[test]
fn extras_follow_their_samples_through_splits_and_filters() {
    let samples = mixed();
    assert_eq!(samples.histogram_count(), 34);
    let mut parts = [Samples::default(), Samples::default()];
    for (sample, extra) in samples.iter() {
        parts[usize::from(sample.timestamp.0 % 7 < 3)].push_with(sample, extra);
    }

    for part in &mut parts {
        part.retain(|sample, extra| {
            assert_whole(sample, extra);
            sample.timestamp.0 % 11 != 0
        });
        part.truncate(part.len() - 1);
        part.iter().for_each(|(sample, extra)| assert_whole(&sample, extra));
        for (position, sample) in part.as_slice().iter().enumerate() {
            assert_whole(sample, part.extra(position));
        }
    }

    assert_eq!(parts.map(|part| part.len()).iter().sum::<usize>(), 88);
}

#[test]
fn a_part_ends_before_it_has_too_many_histograms() {
    let samples = mixed();
    let mut begin = 0;
    let mut lens = Vec::new();
    while begin < samples.len() {
        let part = samples.part(begin..samples.len().min(begin + 40)).with_histograms(10);
        part.iter().for_each(|(sample, extra)| assert_whole(&sample, extra));
        lens.push(part.len());
        begin += part.len();
    }

    assert_eq!(lens, [30, 30, 30, 10]);
    assert_eq!(samples.part(0..30).with_histograms(10).len(), 30);
}

#[test]
fn a_series_is_named_by_its_labels_or_its_ordinal() {
    let by_labels = SeriesRef::labels(1, 2);
    let by_ordinal = SeriesRef::ordinal(7);
    assert_eq!((by_labels.labels_in(b"abcd"), by_labels.to_ordinal()), (&b"bc"[..], None));
    assert_eq!((by_ordinal.labels_in(b"abcd"), by_ordinal.to_ordinal()), (&b""[..], Some(7)));
    assert_eq!((by_labels.labels_len(), by_ordinal.labels_len()), (2, 0));
}
