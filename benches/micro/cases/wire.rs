//! What travels between nodes: samples to a replica, series from one.

use crate::{NOW_MS, case, labels, mix, println_size, size, value};
use criterion::Criterion;
use m3_dbnode::request::{Destination, Origin, ReadSeries, SeriesRead};
use m3_dbnode::wire::{DataRequest, StoreSamples};
use m3_metric::value::Series;
use m3_metric::wire::{Reader, Wire};
use m3_metric::{Details, NamespaceId, Sample, Samples, SeriesRef, Timestamp, slices};
use std::sync::Arc;

/// Samples that a coordinator sends a core of a replica at once.
const FRAME_SAMPLES: usize = 3_000;
const MEMORY_MAX: usize = 1 << 30;

pub(crate) fn run(criterion: &mut Criterion) {
    store(criterion);
    read(criterion);
}

/// Benchmarks the frames in which a router sends a core its samples, with series given by their
/// numbers (ordinals). The samples are runs of 500 with one timestamp, as scrapes produce them.
fn store(criterion: &mut Criterion) {
    let count = size(FRAME_SAMPLES);
    let mut samples = Samples::with_capacity(count);
    let mut ordinal = 0;
    for at in 0..count {
        // Ordinals are mostly consecutive, since series are numbered in the order of their first
        // scrape, and later scrapes have the same order.
        ordinal += if at % 50 == 0 { 1 + mix(at as u64) as u32 % 1000 } else { 1 };
        let time_ms = NOW_MS + (at / 500) as i64 * 37;
        samples.push(Sample {
            series: SeriesRef::ordinal(ordinal),
            timestamp: Timestamp(time_ms * 1_000_000),
            value_bits: value(at, 100).to_bits(),
        });
    }

    let mut begun = Samples::with_capacity(count);
    for sample in samples.as_slice() {
        begun.push(*sample);
        begun.note_details(Details::with_start(NOW_MS - 1_000_000));
    }

    let to = Destination::new(NamespaceId(0), Origin::Client);
    let mut group = criterion.benchmark_group("store samples");

    for (name, samples) in [("by ordinal", samples), ("with start timestamps", begun)] {
        let request = StoreSamples { to, samples, buffer: Arc::default() };
        let mut bytes = Vec::new();
        request.write(&mut bytes);
        println_size(name, bytes.len(), count);
        case(&mut group, &format!("{name}, encode"), count, || {
            let mut out = Vec::with_capacity(16 * count);
            request.write(&mut out);
            out.len()
        });

        case(&mut group, &format!("{name}, decode"), count, || {
            let there = StoreSamples::read(&mut Reader::new(&bytes, MEMORY_MAX))
                .expect("it was written here");
            assert_eq!(there.samples.len(), count, "all samples are there");
            there
        });
    }

    group.finish();
}

/// Whole series with an hour of samples each, as remote read gets them.
fn read(criterion: &mut Criterion) {
    const SAMPLES: usize = 240;
    let series = size(10_000);

    let request = ReadSeries {
        sources: Default::default(),
        matchers: Default::default(),
        start_ms: 0,
        end_ms: 0,
        series_max: 0,
        cut: false,
        samples_max: 0,
        is_counted: false,
        shards: Default::default(),
        for_query: None,
    };

    let one = |index: usize| {
        let point = |at: usize| (NOW_MS + at as i64 * 15_000, value(index, at));
        let points = (0..SAMPLES).map(point).collect();
        Series { labels: labels(index), points, histograms: Vec::new() }
    };
    let response =
        Ok(SeriesRead { series: (0..series).map(one).collect(), ..SeriesRead::default() });
    let mut bytes = Vec::new();
    slices::complete(ReadSeries::write_result(&response, &mut bytes));

    let count = series * SAMPLES;
    println_size("whole series", bytes.len(), count);

    let mut group = criterion.benchmark_group("read series");
    case(&mut group, "encode", count, || {
        let mut out = Vec::with_capacity(bytes.len());
        slices::complete(ReadSeries::write_result(&response, &mut out));
        out.len()
    });

    case(&mut group, "decode", count, || {
        let there = slices::complete(request.read_result(&mut Reader::new(&bytes, MEMORY_MAX)))
            .expect("it was written here");
        let found = there.as_ref().map(|read| read.series.len());
        assert_eq!(found, Ok(series), "all series are there");
        there
    });
    group.finish();
}
