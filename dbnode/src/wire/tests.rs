//! Requests and results decode to what was encoded, and do no harm if they are corrupt.

use super::*;
use crate::request::{Destination, Origin};
use m3_metric::fetch::MetricStats;
use m3_metric::value::Series;
use m3_metric::{
    Details, Exemplar, Histogram, Labels, MatchOp, Matcher, NamespaceId, Sample, SeriesExemplar,
    SeriesExemplars, SeriesRef, ShardSet, Timestamp, slices,
};
use m3_query::{FragmentEval, Plan, QueryParams, Samples, promql};
use m3_shard::PackedSeries;
use m3_shard::exemplars::LateExemplarPolicy;
use m3_shard::runs::Runs;
use m3_testing::Random;
use std::any::type_name;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

const MEMORY_MAX: usize = 1 << 20;

fn bytes_of(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut bytes);
    bytes
}

pub(super) fn text(random: &mut Random) -> String {
    let len = random.below(12);
    (0..len).map(|_| random.of(&['a', 'b', '_', '"', '\u{20ac}'])).collect()
}

/// A list of up to five.
fn some<T>(random: &mut Random, one: fn(&mut Random) -> T) -> Vec<T> {
    (0..random.below(6)).map(|_| one(random)).collect()
}

/// A number of any size.
pub(super) fn number(random: &mut Random) -> u64 {
    let shift = random.below(64_u32);
    random.next() >> shift
}

fn time_ms(random: &mut Random) -> i64 {
    let any = number(random).cast_signed();
    random.of(&[1_800_000_000_000, 0, -1, i64::MIN, i64::MAX, any])
}

pub(super) fn labels(random: &mut Random) -> Labels {
    let i = random.below(1000).to_string();
    let job = text(random) + "x";
    Labels::from_pairs([("__name__", "m_total"), ("i", &i), ("job", &job)]).unwrap()
}

fn matcher(random: &mut Random) -> Matcher {
    let op = random.of(&[MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex]);
    Matcher { op, name: text(random), value: text(random) }
}

fn exemplar(random: &mut Random) -> Exemplar {
    let trace = text(random);
    let timestamp = Timestamp(number(random).cast_signed());
    Exemplar::new([("trace_id", trace.as_str())], timestamp, f64::from(random.below(9_u32)))
        .unwrap()
}

fn source(random: &mut Random) -> Source {
    Source {
        namespace: NamespaceId(random.below(9)),
        resolution_ms: random.of(&[0, 60_000]),
        holds_all: random.below(2) == 0,
        from_ms: time_ms(random),
    }
}

fn error(random: &mut Random) -> FetchError {
    let text = text(random);
    match random.below(15) {
        0 => FetchError::TooManySeries,
        1 => FetchError::Query(QueryError::Parse(text)),
        2 => FetchError::Query(QueryError::BadData(text)),
        3 => FetchError::Query(QueryError::Execution(text)),
        4 => FetchError::Query(QueryError::TooManySamples),
        5 => FetchError::Matcher(text),
        6 => FetchError::Timeout,
        7 => FetchError::Canceled,
        8 => FetchError::Memory(NoMemory { text }),
        9 => FetchError::Limit(text),
        10 => FetchError::Panicked(Panicked { text }),
        11 => FetchError::Exiting,
        12 => FetchError::Undecodable,
        13 if text.len().is_multiple_of(2) => FetchError::Bucket(text),
        13 => FetchError::FileGone(text),
        _ => FetchError::Block(text),
    }
}

/// What `found` gives, or an error.
fn or_error<T>(random: &mut Random, found: fn(&mut Random) -> T) -> Result<T, FetchError> {
    if random.below(4) == 0 { Err(error(random)) } else { Ok(found(random)) }
}

fn shards(random: &mut Random) -> Option<Arc<ShardSet>> {
    let mut shards = ShardSet::new(random.of(&[0, 1, 64, 100, 4096]));
    let of = shards.of();
    (0..of).filter(|_| random.below(3) == 0).for_each(|shard| shards.insert(shard));
    (random.below(3) > 0).then(|| Arc::new(shards))
}

const QUERIES: [&str; 6] = [
    "m_total",
    "sum by (host) (rate(m_total[2m]))",
    "avg(m_total)",
    "topk(2, m_total)",
    "max_over_time(m_total[3m:1m])",
    "rate(m_total[3m] anchored)",
];

fn plan(text: &str) -> Plan {
    let params = QueryParams {
        samples_max: 100_000,
        uses_starts: true,
        ..QueryParams::range(600_000, 900_000, 60_000)
    };
    promql::plan(promql::parse(text).unwrap(), params).unwrap()
}

fn evaluate_fragment(random: &mut Random) -> EvaluateFragment {
    EvaluateFragment {
        sources: some(random, source),
        fragment: plan(random.of(&QUERIES)).fragments()[0].clone(),
        series_max: number(random),
        cut: random.below(2) == 0,
        is_traced: random.below(2) == 0,
        checks_floats: random.below(2) == 0,
        is_serial: random.below(2) == 0,
        shards: shards(random),
    }
}

fn partial(request: &EvaluateFragment, random: &mut Random) -> Partial {
    let mut eval = FragmentEval::new(&request.fragment);
    for _ in 0..random.below(4) {
        let times: Vec<i64> = (300_000..900_000).step_by(20_000).collect();
        let values: Vec<f64> = times.iter().map(|_| f64::from(random.below(99)) / 7.0).collect();
        eval.push(labels(random).as_bytes(), &Samples::of_floats(&times, &values)).unwrap();
    }
    eval.finish()
}

fn steps(random: &mut Random) -> Box<FragmentSteps> {
    let mut time = || Duration::from_nanos(number(random));
    let waited = time();
    let searched = time();
    let read = time();
    let evaluated = time();
    let series = 1;
    let samples = number(random);
    let files = 3;
    let disk_bytes = number(random);

    Box::new(FragmentSteps {
        waited,
        searched,
        read,
        evaluated,
        series,
        samples,
        files,
        disk_bytes,
        bucket_requests: series % 2,
        bucket_bytes: series % 2 * disk_bytes,
    })
}

fn fragment_result(request: &EvaluateFragment, random: &mut Random) -> FragmentResponse {
    FragmentResponse {
        matched: number(random),
        docs: number(random),
        with_samples: number(random),
        aggregated: number(random),
        resolutions_ms: some(random, time_ms),
        bytes: number(random),
        metrics: some(random, |random| {
            let no_samples = number(random);
            let with_samples = number(random);
            let aggregated = number(random);
            let unaggregated = number(random);
            let stats = MetricStats { no_samples, with_samples, aggregated, unaggregated };
            (text(random), stats)
        }),
        warnings: some(random, text),
        has_only_floats: request.checks_floats,
        reads_all_raw: random.below(2) == 0,
        trace: request.is_traced.then(|| steps(random)),
        change: number(random),
        held_bytes: number(random),
        partial: match random.below(4) {
            0 => Err(error(random)),
            _ => Ok(partial(request, random)),
        },
    }
}

fn read_series(random: &mut Random) -> ReadSeries {
    ReadSeries {
        sources: some(random, source),
        matchers: some(random, matcher),
        start_ms: time_ms(random),
        end_ms: time_ms(random),
        series_max: number(random),
        cut: random.below(2) == 0,
        samples_max: number(random),
        is_counted: random.below(2) == 0,
        shards: shards(random),
        for_query: (random.below(2) == 0).then(|| QueryRead {
            reach: (time_ms(random), time_ms(random)).into(),
            uses_starts: random.below(2) == 0,
        }),
    }
}

fn series_details(random: &mut Random) -> SeriesDetails {
    let mut pairs = || some(random, |random| (time_ms(random), time_ms(random)));
    SeriesDetails { starts: pairs(), resolutions: pairs(), points_ns: some(random, time_ms) }
}

fn series_read(random: &mut Random) -> SeriesRead {
    let details = (random.below(2) == 0).then(|| ReadDetails {
        matched: number(random),
        docs: number(random),
        series: some(random, series_details),
    });
    SeriesRead { series: some(random, series), warnings: some(random, text), details }
}

fn series(random: &mut Random) -> Series {
    let mut series = Series { labels: labels(random), ..Series::default() };
    let mut time_ms = 1_800_000_000_000;
    for _ in 0..random.below(2000) {
        time_ms += random.of(&[15_000, 15_000, 15_001, 60_000]);
        if random.below(50) == 0 {
            let count = f64::from(random.below(50));
            let positive = vec![(3, count)];
            let histogram = Histogram { count, sum: 0.5, positive, ..Histogram::default() };
            series.histograms.push((time_ms, histogram));
        } else {
            series.points.push((time_ms, f64::from(random.below(1000)) / 4.0));
        }
    }

    series
}

fn read_raw(random: &mut Random) -> ReadRaw {
    ReadRaw {
        sources: some(random, source),
        matchers: some(random, matcher),
        reach: ReadRange {
            range_ns: (time_ms(random), time_ms(random)),
            resolutions_before: time_ms(random),
            resolutions_after: 1,
        },
        has_details: random.below(2) == 0,
        shards: shards(random),
    }
}

fn raw_series(random: &mut Random) -> RawSeries {
    let one = |random: &mut Random| {
        let mut series = PackedSeries::default();
        let mut runs = Runs::default();
        for _ in 0..random.below(4) {
            runs.clear();
            let end = random.below(100);
            (0..=end).for_each(|n| runs.push(n * 15_000_000_000, n.cast_unsigned() / 7));
            runs.end();
            runs.finalize();
            series.push(random.next() as u32, labels(random).as_bytes(), &runs).unwrap();
        }

        RawSource { namespace: NamespaceId(1), from_ms: time_ms(random), series }
    };

    let deletion = |random: &mut Random| {
        let [from_ns, to_ns, stamp_ms] = [(); 3].map(|()| time_ms(random));
        let cover = m3_shard::stamps::DeletionScope { from_ns, to_ns, stamp_ms };
        let namespace = NamespaceId(1);
        let matchers = some(random, matcher);
        m3_shard::tombstones::Deletion { namespace, matchers, cover }
    };
    let deletions = some(random, deletion);
    RawSeries { sources: some(random, one), warnings: some(random, text), deletions }
}

fn search_labels(random: &mut Random) -> SearchLabels {
    SearchLabels {
        namespace: NamespaceId(random.below(9)),
        selectors: some(random, |random| some(random, matcher)),
        start_ms: time_ms(random),
        end_ms: time_ms(random),
        limit: (random.below(2) == 0)
            .then(|| SearchLimit { count: number(random), strip: some(random, text) }),
        want: match random.below(4) {
            0 => MetadataQuery::Names,
            1 => MetadataQuery::Values(text(random)),
            2 => MetadataQuery::Series(number(random)),
            _ => {
                MetadataQuery::Tags { names: some(random, text), names_only: random.below(2) == 0 }
            }
        },
    }
}

fn found(random: &mut Random) -> (MetadataResponse, Vec<String>) {
    let result = match random.below(3) {
        0 => MetadataResponse::Names(some(random, text)),
        1 => MetadataResponse::Series(some(random, labels)),
        _ => MetadataResponse::Tags(some(random, |random| (text(random), some(random, text)))),
    };
    (result, some(random, text))
}

fn find_exemplars(random: &mut Random) -> FindExemplars {
    let SearchLabels { namespace, selectors, start_ms, end_ms, .. } = search_labels(random);
    FindExemplars { namespace, selectors, start_ms, end_ms }
}

fn series_exemplars(random: &mut Random) -> SeriesExemplars {
    SeriesExemplars { series: labels(random), exemplars: some(random, exemplar) }
}

fn store_exemplars(random: &mut Random) -> StoreExemplars {
    let one = |random: &mut Random| {
        let series = labels(random);
        let exemplar = exemplar(random);
        SeriesExemplar { series, exemplar }
    };
    StoreExemplars {
        epoch: random.below(i64::MAX),
        namespace: NamespaceId(random.below(9)),
        late: random.of(&[LateExemplarPolicy::Reject, LateExemplarPolicy::Accept]),
        exemplars: some(random, one),
    }
}

/// Decodes a request and a result within a memory limit, and encodes them again.
type RoundTrip = fn(&[u8], &[u8], usize) -> Result<(Vec<u8>, Vec<u8>), WireError>;

/// The bytes of a request and of its result.
struct Encoded {
    name: &'static str,
    request: Vec<u8>,
    result: Vec<u8>,
    again: RoundTrip,
}

fn send<R: DataRequest + Debug>(request: &R, result: &R::Response) -> Encoded {
    let again = |request: &[u8], result: &[u8], memory_max| {
        let request = R::read(&mut Reader::new(request, memory_max))?;
        let result = slices::complete(request.read_result(&mut Reader::new(result, memory_max)))?;
        Ok((
            bytes_of(|out| request.write(out)),
            bytes_of(|out| slices::complete(R::write_result(&result, out))),
        ))
    };
    let bytes = bytes_of(|out| request.write(out));
    let there = R::read(&mut Reader::new(&bytes, MEMORY_MAX)).unwrap();
    assert_eq!(format!("{there:?}"), format!("{request:?}"));

    let name = type_name::<R>();
    let result = bytes_of(|out| slices::complete(R::write_result(result, out)));
    Encoded { name, request: bytes, result, again }
}

/// A request of one of the kinds, with a result.
fn sent(random: &mut Random) -> Encoded {
    match random.below(7) {
        0 => {
            let request = evaluate_fragment(random);
            send(&request, &fragment_result(&request, random))
        }
        1 => send(&read_series(random), &or_error(random, series_read)),
        2 => send(&search_labels(random), &or_error(random, found)),
        3 => send(&find_exemplars(random), &or_error(random, |r| some(r, series_exemplars))),
        4 => send(&read_raw(random), &or_error(random, raw_series)),
        5 => send(&store_exemplars(random), &number(random)),
        _ => {
            let request = store::tests::request(random);
            let bytes = bytes_of(|out| request.write(out));
            // It points to other places of another buffer.
            let request = StoreSamples::read(&mut Reader::new(&bytes, MEMORY_MAX)).unwrap();
            send(&request, &store::tests::response(random))
        }
    }
}

#[test]
fn messages_arrive_unchanged() {
    let mut random = Random::new("messages_say_the_same_on_the_other_node");
    for _ in 0..3_000 {
        let Encoded { name, request, result, again } = sent(&mut random);
        let there = again(&request, &result, MEMORY_MAX).unwrap();
        assert!(there == (request, result), "{name}: what was read is not what was written");
    }
}

/// Whatever follows a request or a result is ignored.
#[test]
fn newer_messages_may_be_longer() {
    let mut random = Random::new("newer_messages_may_be_longer");
    for _ in 0..300 {
        let Encoded { name, mut request, mut result, again } = sent(&mut random);
        let short = request.clone();
        let short_result = result.clone();
        for message in [&mut request, &mut result] {
            (0..=random.below(20)).for_each(|_| message.push(random.below(256_u32) as u8));
        }
        let there = again(&request, &result, MEMORY_MAX).unwrap();
        assert!(there == (short, short_result), "{name}");
    }
}

/// Earlier releases end their responses before the fields that were added since.
#[test]
fn older_messages_may_be_shorter() {
    let mut random = Random::new("older_messages_may_be_shorter");
    let found = Ok(SeriesRead { series: vec![series(&mut random)], ..SeriesRead::default() });
    let bytes = bytes_of(|out| slices::complete(ReadSeries::write_result(&found, out)));
    for added in [1, 2] {
        let mut from = Reader::new(&bytes[..bytes.len() - added], MEMORY_MAX);
        assert_eq!(
            slices::complete(read_series(&mut random).read_result(&mut from)),
            Ok(found.clone())
        );
    }

    let bytes =
        bytes_of(|out| slices::complete(StoreSamples::write_result(&Default::default(), out)));
    let request = store::tests::request(&mut random);
    let read = slices::complete(
        request.read_result(&mut Reader::new(&bytes[..bytes.len() - 1], MEMORY_MAX)),
    );
    assert_eq!(read.map(|result| result.superseded_by), Ok(None));
}

/// A request of two releases: the newer one has dropped a field and added some, of every kind.
#[test]
fn a_request_may_lack_fields_or_have_unknown_ones() {
    #[derive(Debug, PartialEq)]
    struct Older {
        kept: String,
        dropped: u64,
    }
    message!(Older { kept = 1, dropped = 2 });

    #[derive(Debug, Default, PartialEq)]
    struct Newer {
        scalars: ((bool, i64), (f64, Duration)),
        kept: String,
        list: Vec<Matcher>,
        option: Option<u32>,
    }
    message!(Newer { scalars = 3, kept = 1, list = 4, option = 500 });

    let mut random = Random::new("a_request_may_lack_fields_or_have_unknown_ones");
    let kept = text(&mut random);
    let list = vec![matcher(&mut random)];
    let scalars = ((true, -1), (0.5, Duration::MAX));
    let newer = Newer { scalars, kept: kept.clone(), list, option: Some(7) };
    let bytes = bytes_of(|out| (newer, true).write(out));
    let read = Wire::read(&mut Reader::new(&bytes, MEMORY_MAX));
    assert_eq!(read, Ok((Older { kept: kept.clone(), dropped: 0 }, true)));
    let bytes = bytes_of(|out| (Older { kept: kept.clone(), dropped: 9 }, true).write(out));
    let read = Wire::read(&mut Reader::new(&bytes, MEMORY_MAX));
    assert_eq!(read, Ok((Newer { kept, ..Newer::default() }, true)));
}

/// A fragment within a request may get new fields at its end.
#[test]
fn a_field_may_be_longer() {
    struct Newer {
        fragment: (m3_query::Fragment, String),
        series_max: u64,
    }
    message!(Newer { fragment = 2, series_max = 3 });

    let fragment = evaluate_fragment(&mut Random::new("a_field_may_be_longer")).fragment;
    let newer = Newer { fragment: (fragment, "new".to_owned()), series_max: 7 };
    let bytes = bytes_of(|out| newer.write(out));
    let there = EvaluateFragment::read(&mut Reader::new(&bytes, MEMORY_MAX)).unwrap();
    assert_eq!(format!("{:?}", there.fragment), format!("{:?}", newer.fragment.0));
    assert_eq!(there.series_max, 7);
}

#[test]
fn corrupt_messages_do_no_harm() {
    let mut random = Random::new("corrupt_messages_do_no_harm");
    let mut rejected = 0;
    let mut accepted = 0;

    for _ in 0..20_000 {
        let Encoded { name, mut request, mut result, again } = sent(&mut random);
        let bytes = if random.below(2) == 0 { &mut request } else { &mut result };
        for _ in 0..=random.below(3) {
            let at = random.below(bytes.len());
            match random.below(5) {
                0 => bytes.truncate(at + 1),
                1 => drop(bytes.splice(at..at, [0xff; 9])),
                2 => bytes[at] = random.of(&[0, 1, 0x7f, 0x80, 0xff]),
                3 => bytes[at] ^= 1 << random.below(8),
                _ => bytes.extend_from_within(at..),
            }
        }

        match again(&request, &result, MEMORY_MAX) {
            Ok((request, result)) => {
                accepted += 1;
                let there = again(&request, &result, MEMORY_MAX);
                let is_same = there == Ok((request, result));
                assert!(is_same, "{name}: it was written here, {:?}", there.err());
            }
            Err(_) => rejected += 1,
        }
    }

    assert!(rejected > 2_000 && accepted > 2_000, "{rejected} rejected, {accepted} accepted");
}

#[test]
fn every_truncated_message_is_rejected() {
    let mut random = Random::new("every_truncated_message_is_rejected");
    for _ in 0..200 {
        let Encoded { name, request, result, again } = sent(&mut random);
        let cut = random.below(request.len());
        assert!(again(&request[..cut], &result, MEMORY_MAX).is_err(), "{name}");

        // Optional fields are at the end, where a random cut would seldom meet them.
        let last_cuts = result.len().saturating_sub(24)..result.len();
        for cut in last_cuts.chain([random.below(result.len())]) {
            let Ok((_, written)) = again(&request, &result[..cut], MEMORY_MAX) else { continue };

            // Without exactly its trailing fields it is the whole response of an earlier release.
            let added = written.strip_prefix(&result[..cut]).unwrap();
            match name.rsplit("::").next().unwrap() {
                "StoreSamples" => assert_eq!(added, [0]),
                "ReadSeries" => assert!(added == [0] || added == [0, 0], "{added:?}"),
                // Two flags, and before them two counts of a trace.
                "EvaluateFragment" => {
                    assert!(matches!(added, [0] | [0, 0] | [0, 0, 0, 0]), "{added:?}");
                }
                _ => panic!("{name} was accepted with {cut} of {} bytes", result.len()),
            }
        }
    }
}

#[test]
fn a_message_takes_no_more_memory_than_allowed() {
    let request = SearchLabels {
        namespace: NamespaceId(0),
        selectors: Vec::new(),
        start_ms: 0,
        end_ms: 1,
        want: MetadataQuery::Names,
        limit: None,
    };

    let result = || {
        let names = (0..1000).map(|n| n.to_string()).collect();
        Ok((MetadataResponse::Names(names), Vec::new()))
    };
    let bytes = bytes_of(|out| slices::complete(SearchLabels::write_result(&result(), out)));
    let read = |memory_max| {
        slices::complete(request.read_result(&mut Reader::new(&bytes, memory_max))).map(|_| ())
    };
    assert_eq!((read(28_000), read(26_000)), (Ok(()), Err(WireError::TooLarge)));

    let mut all = Vec::new();
    slices::complete(write_results::<SearchLabels>(&[result(), result()], &mut all));
    let read = |memory_max| {
        slices::complete(read_results(&request, &mut Reader::new(&all, memory_max)))
            .map(|all| all.len())
    };
    assert_eq!((read(60_000), read(50_000)), (Ok(2), Err(WireError::TooLarge)));
}

#[test]
fn errors_arrive_unchanged() {
    let mut random = Random::new("errors_arrive_unchanged");
    for _ in 0..300 {
        let error = error(&mut random);
        let bytes = bytes_of(|out| error.write(out));
        assert_eq!(FetchError::read(&mut Reader::new(&bytes, MEMORY_MAX)), Ok(error));
    }
}

/// Nodes of different releases exchange these bytes. They may be extended, but never changed.
#[test]
fn messages_never_change() {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let mut samples = m3_metric::Samples::default();
    let series = Labels::from_pairs([("a", "b")]).unwrap();
    let buffer = series.as_bytes().to_vec();
    let named = SeriesRef::labels(0, buffer.len() as u32);
    for (ns, series) in (0..).zip([SeriesRef::ordinal(5), SeriesRef::ordinal(6), named]) {
        let timestamp = Timestamp(1_000_000 * ns);
        let value_bits = (ns as f64 / 4.0).to_bits();
        samples.push(Sample { series, timestamp, value_bits });
    }

    samples.note_details(Details::begun(77));
    let to = Destination::new(NamespaceId(3), Origin::Direct);
    let store = StoreSamples { to, samples, buffer: Arc::new(buffer) };
    let points = vec![(15_000, 1.0), (30_000, 1.0), (45_000, 2.5)];
    let histogram = Histogram { count: 3.0, positive: vec![(1, 3.0)], ..Histogram::default() };
    let series = vec![Series { labels: series, points, histograms: vec![(50_000, histogram)] }];
    let found = Ok(SeriesRead { series, ..SeriesRead::default() });

    let search = SearchLabels {
        namespace: NamespaceId(3),
        selectors: vec![vec![Matcher { op: MatchOp::Regex, name: "a".into(), value: "b".into() }]],
        start_ms: -1,
        end_ms: 300,
        want: MetadataQuery::Values("c".into()),
        limit: None,
    };

    let messages = [
        bytes_of(|out| store.write(out)),
        bytes_of(|out| slices::complete(ReadSeries::write_result(&found, out))),
        bytes_of(|out| search.write(out)),
        bytes_of(|out| FetchError::Block("x".into()).write(out)),
    ];

    assert_eq!(
        messages.map(|message| hex(&message)),
        [
            "0301160203031210f3ffffff1f2d020000d03f2d020000e03f0202090402009a01080a060a016112016200",
            "0101080a060a016112016203b0ea01000000000000f03f0602983a48f47f20a00019a08d0600040000000000000000000000000000000000000301020300000000",
            "1b0a01031207010102016101621a01012202d8042a03010163320100",
            "0e0178",
        ]
    );
}
