//! Seed inputs of the fuzz target `requests`: the pinned messages of every kind of request, and
//! further requests that read or write samples.

use super::{TS, put};
use m3_coordinator::rpc::{
    BatchHeader, BatchId, CoreShare, ExemplarsStored, NodeWrite, NodeWriteAcks, ReadHeader,
    ReadResponse, ReadRpc, ReadStatus, Rpc, WriteAck, WriteHeader,
};
use m3_dbnode::catalog::Source;
use m3_dbnode::error::FetchError;
use m3_dbnode::replica_merge::{RawSeries, RawSource};
use m3_dbnode::request::{
    Destination, EvaluateFragment, FindExemplars, FragmentResponse, MetadataQuery,
    MetadataResponse, Origin, ReadSeries, SearchLabels, SeriesRead, StoreExemplars, WriteResponse,
};
use m3_dbnode::wire::StoreSamples;
use m3_fuzz::fragment;
use m3_fuzz::requests::Exchange;
use m3_metric::fetch::MetricStats;
use m3_metric::value::Series;
use m3_metric::{
    Details, Exemplar, Histogram, HistogramRef, Labels, MatchOp, Matcher, NamespaceId, Sample,
    SeriesExemplar, SeriesExemplars, SeriesRef, ShardSet, Timestamp,
};
use m3_query::{Fragment, FragmentEval, Samples};
use m3_shard::exemplars::LateExemplarPolicy;
use m3_shard::runs::Runs;
use m3_shard::{LearnedSeries, PackedSeries};
use std::sync::Arc;

fn input<R: Rpc>(request: &R, response: &R::Response) -> Vec<u8> {
    Exchange::new(request, response).to_input()
}

fn read_input<R: ReadRpc>(request: &R, result: R::Response) -> Vec<u8> {
    let status = ReadStatus::new(Vec::new(), None);
    input(
        &(ReadHeader::default(), request.clone()),
        &ReadResponse { status, results: vec![result] },
    )
}

pub(super) fn put_all() {
    for (line, (_, pinned)) in Exchange::pinned().filter(|(by, _)| *by == "now").enumerate() {
        put("requests", &format!("kind_{}_{line}", pinned.kind), &pinned.to_input());
    }
    let namespace = NamespaceId(1);
    let start_ms = TS - 60_000;
    let end_ms = TS;
    let source = Source { namespace, resolution_ms: 0, holds_all: true, from_ms: i64::MIN };
    let op = MatchOp::Equal;
    let name = "__name__".to_owned();
    let matchers = vec![Matcher { op, name, value: "c".to_owned() }];
    let series = Labels::from_pairs([("__name__", "c"), ("j", "a")]).unwrap();
    let exemplar = Exemplar::new([("trace_id", "7")], Timestamp(TS * 1_000_000), 0.5).unwrap();
    let late = Err(FetchError::Timeout);

    let read = ReadSeries {
        sources: vec![source],
        matchers: matchers.clone(),
        start_ms,
        end_ms,
        series_max: 1000,
        cut: false,
        samples_max: 1 << 20,
        is_counted: true,
        shards: None,
        for_query: None,
    };
    let points = (0..20).map(|n| (TS + n * 15_000, (n * 7) as f64)).collect();
    let histogram = Histogram { count: 3.0, positive: vec![(1, 3.0)], ..Histogram::default() };
    let histograms = vec![(TS + 1, histogram)];
    let found = vec![Series { labels: series.clone(), points, histograms }];
    let found =
        SeriesRead { series: found, warnings: vec!["a file is missing".to_owned()], details: None };
    put("requests", "read", &read_input(&read, Ok(found)));
    put("requests", "read_late", &read_input(&read, late.clone().map(|()| SeriesRead::default())));

    let raw = read.raw();
    let mut runs = Runs::default();
    (0..20).for_each(|n| runs.push((TS + n * 15_000) * 1_000_000, 7));
    runs.end();
    runs.finalize();
    let mut packed = PackedSeries::default();
    packed.push(9, series.as_bytes(), &runs).unwrap();
    let sources = vec![RawSource { namespace, from_ms: i64::MIN, series: packed }];
    let found = RawSeries { sources, ..RawSeries::default() };
    put("requests", "read_raw", &read_input(&raw, Ok(found)));

    let selectors = vec![matchers];
    let tags = vec![("j".to_owned(), vec!["a".to_owned()])];
    for (name, want, found) in [
        ("names", MetadataQuery::Names, MetadataResponse::Names(vec!["j".to_owned()])),
        ("series", MetadataQuery::Series(10), MetadataResponse::Series(vec![series.clone()])),
        (
            "tags",
            MetadataQuery::Tags { names: vec!["j".to_owned()], names_only: false },
            MetadataResponse::Tags(tags),
        ),
    ] {
        let search = SearchLabels {
            namespace,
            selectors: selectors.clone(),
            start_ms,
            end_ms,
            want,
            limit: None,
        };
        let response = Ok((found, vec!["damaged".to_owned()]));
        put("requests", &format!("search_{name}"), &read_input(&search, response));
    }

    let find = FindExemplars { namespace, selectors, start_ms, end_ms };
    let found = SeriesExemplars { series: series.clone(), exemplars: vec![exemplar.clone()] };
    put("requests", "find_exemplars", &read_input(&find, Ok(vec![found])));
    let exemplars = vec![SeriesExemplar { series: series.clone(), exemplar }];
    let store = StoreExemplars { namespace, late: LateExemplarPolicy::Accept, exemplars, epoch: 0 };
    put("requests", "store_exemplars", &input(&store, &ExemplarsStored { count: 1 }));
    let batch = BatchHeader { id: BatchId { writer: 1, number: 2 }, others: Vec::new() };
    let header = WriteHeader {
        round: 1,
        batch,
        owners: 3,
        settings: None,
        epoch: 7,
        is_forwarded: true,
        delay_max_ms: 20,
        is_only_copy: false,
    };
    let share = CoreShare { core: 0, header, samples: samples(namespace, &series) };
    let acks = NodeWriteAcks { acks: vec![WriteAck::new(1, Some(stored()))] };
    put("requests", "store_samples", &input(&NodeWrite { shares: vec![share] }, &acks));
    for (number, query) in fragment::QUERIES.iter().enumerate() {
        let fragment = fragment::plan(query).fragments()[0].clone();
        put("requests", &format!("evaluate_{number}"), &evaluation(source, fragment));
    }
}

/// A request to store floats and a native histogram. Some samples identify their series by its
/// labels, and the others by the number that the receiving core has given the series.
fn samples(namespace: NamespaceId, series: &Labels) -> StoreSamples {
    let mut samples = m3_metric::Samples::default();
    let mut buffer = series.as_bytes().to_vec();
    let named = SeriesRef::labels(0, buffer.len() as u32);
    for (at, series) in (0..).zip([SeriesRef::ordinal(5), SeriesRef::ordinal(6), named, named]) {
        let value_bits = (at as f64 / 4.0).to_bits();
        samples.push(Sample { series, timestamp: Timestamp(TS * 1_000_000 + at), value_bits });
    }

    samples.note_details(Details::with_start(TS - 5_000));
    let offset = buffer.len() as u32;
    Histogram { count: 3.0, positive: vec![(1, 3.0)], ..Histogram::default() }.encode(&mut buffer);

    let histogram = HistogramRef { offset, len: buffer.len() as u32 - offset };
    samples.push_histogram(SeriesRef::ordinal(9), Timestamp(TS * 1_000_000), histogram);
    let to = Destination::new(namespace, Origin::Client);
    StoreSamples { to, samples, buffer: Arc::new(buffer) }
}

fn stored() -> WriteResponse {
    let mut response = WriteResponse::default();
    response.counts.accepted = 4;
    response.counts.unavailable.add(1, "no memory");
    response.learned.push(LearnedSeries { position: 2, series: 7 });
    response
}

fn evaluation(source: Source, fragment: Fragment) -> Vec<u8> {
    let mut core = FragmentEval::new(&fragment);
    let samples = [[500_000, 600_000, 700_000], [1, 2, 4]];
    let values = samples[1].map(|value| value as f64);
    core.push(
        Labels::from_pairs([("__name__", "c")]).unwrap().as_bytes(),
        &Samples::of_floats(&samples[0], &values),
    )
    .unwrap();

    let matched = 1;
    let docs = 2;
    let with_samples = 1;
    let aggregated = 0;

    let response = FragmentResponse {
        has_only_floats: true,
        reads_all_raw: true,
        matched,
        docs,
        with_samples,
        aggregated,
        resolutions_ms: vec![0, 60_000],
        bytes: 48,
        metrics: vec![("c".to_owned(), MetricStats { with_samples, ..MetricStats::default() })],
        warnings: Vec::new(),
        trace: Some(Box::default()),
        change: 3,
        held_bytes: 1 << 16,
        partial: Ok(core.finish()),
    };

    let sources = vec![source];
    let series_max = 1000;
    let cut = false;
    let is_traced = true;
    let shards = Some(Arc::new(ShardSet::all(9)));
    let request = EvaluateFragment {
        sources,
        fragment,
        series_max,
        cut,
        is_traced,
        shards,
        checks_floats: true,
        is_serial: false,
    };
    read_input(&request, response)
}
