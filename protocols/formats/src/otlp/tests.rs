//! What SDKs export, in protobuf and in JSON, and what cannot be stored.

use super::messages::{Any, AnyValue, ExponentialBuckets, KeyValue, Quantile};
use super::*;
use crate::proto::{put_bytes, put_varint};
use m3_metric::WriteBatch;
use m3_metric::{Histogram, Labels};

const NS: u64 = 1_544_712_660_300_000_000;
const NOW: Timestamp = Timestamp(1_700_000_000_987_654_321);

type Sample = (String, i64, f64);

/// The floats of a batch.
fn samples(batch: &WriteBatch) -> Vec<Sample> {
    let floats =
        batch.samples.iter().filter(|(_, extra)| extra.is_none_or(|e| e.histogram.is_none()));
    let one = |(r, _): (m3_metric::Sample, _)| {
        let id = Labels::from_canonical(batch.labels_of(&r)).quoted_id();
        (id, r.timestamp.0, f64::from_bits(r.value_bits))
    };
    floats.map(one).collect()
}

fn run_with(
    body: &[u8],
    options: &Options,
) -> Result<(Vec<Sample>, Contents, Families), FormatError> {
    let mut batch = WriteBatch::default();
    let limits = DecodeLimits::default();
    let decode = if body.starts_with(b"{") { decode_json } else { decode };
    let read = decode(body, options, NOW, limits, &mut batch);
    let read = read.inspect_err(|_| assert!(batch.samples.is_empty()))?;
    let Exported { contents, families, .. } = read;
    assert_eq!(contents.samples.strict_add(contents.histograms), batch.samples.len() as u64);
    Ok((samples(&batch), contents, families))
}

fn run(body: &[u8]) -> (Vec<Sample>, Contents, Families) {
    run_with(body, &Options::default()).unwrap()
}

fn attribute(key: &str, value: Any) -> KeyValue {
    let value = Some(AnyValue { value: Some(value) });
    KeyValue { key: Bytes::copy_from_slice(key.as_bytes()), value }
}

fn word(key: &str, value: &str) -> KeyValue {
    attribute(key, Any::Text(Bytes::copy_from_slice(value.as_bytes())))
}

fn encoded(attributes: &[KeyValue]) -> Vec<Bytes> {
    attributes.iter().map(|attribute| attribute.encode_to_vec().into()).collect()
}

/// A message of fields that are messages.
fn nest(fields: &[(u64, &[u8])]) -> Vec<u8> {
    let mut out = Vec::new();
    fields.iter().for_each(|(number, bytes)| put_bytes(&mut out, *number, bytes));
    out
}

/// A request with one metric, whose data has the number `kind` and a temporality.
fn export(
    resource: &[KeyValue],
    name: &str,
    unit: &str,
    kind: u64,
    temporality: u64,
    points: &[Vec<u8>],
) -> Vec<u8> {
    let points: Vec<(u64, &[u8])> = points.iter().map(|point| (1, point.as_slice())).collect();
    let mut data = nest(&points);
    put_varint(&mut data, 2, temporality);
    put_varint(&mut data, 3, 1);
    let resource = messages::Resource { attributes: encoded(resource) }.encode_to_vec();
    // The data stands before the name, which protobuf allows.
    let metric = nest(&[(kind, &data), (1, name.as_bytes()), (2, b"Help."), (3, unit.as_bytes())]);
    nest(&[(1, &nest(&[(2, &nest(&[(2, &metric)])), (1, &resource)]))])
}

fn number(value: f64, attributes: Vec<KeyValue>) -> Vec<u8> {
    let value = Some(Number::Double(value));
    let attributes = encoded(&attributes);
    NumberPoint { time_ns: NS, value, attributes, ..NumberPoint::default() }.encode_to_vec()
}

/// The example of `opentelemetry-proto`, shortened.
const EXAMPLE: &str = r#"{"resourceMetrics": [{
  "resource": {"attributes": [{"key": "service.name", "value": {"stringValue": "my.service"}}]},
  "scopeMetrics": [{
    "scope": {"name": "my.library", "version": "1.0.0", "attributes": []},
    "metrics": [
      {"name": "my.counter", "unit": "1", "description": "I am a Counter", "sum": {
        "aggregationTemporality": 2, "isMonotonic": true, "dataPoints": [{
          "asDouble": 5, "startTimeUnixNano": "1544712660300000000",
          "timeUnixNano": "1544712660300000000",
          "attributes": [{"key": "my.counter.attr", "value": {"stringValue": "some value"}}]}]}},
      {"name": "my.gauge", "unit": "1", "description": "I am a Gauge", "gauge": {"dataPoints": [{
          "asInt": "10", "timeUnixNano": "1544712660300000000",
          "attributes": [{"key": "my.gauge.attr", "value": {"intValue": "7"}}]}]}},
      {"name": "my.histogram", "unit": "s", "description": "I am a Histogram", "histogram": {
        "aggregationTemporality": 2, "dataPoints": [{
          "timeUnixNano": "1544712660300000000", "count": "2", "sum": 2,
          "bucketCounts": [1, "1"], "explicitBounds": [0.5], "min": 0, "max": 2,
          "exemplars": [{"asDouble": 0.1}]}]}},
      {"name": "my.exponential.histogram", "unit": "1", "exponentialHistogram": {
        "aggregationTemporality": 2, "dataPoints": [{
          "timeUnixNano": "1544712660300000000", "count": 3, "sum": 10, "scale": 0, "zeroCount": 1,
          "positive": {"offset": 1, "bucketCounts": [0, "2"]}, "min": 0, "max": 5}]}}
    ]}]}]}"#;

#[test]
fn the_example_of_the_protocol_in_json() {
    let (samples, contents, families) = run(EXAMPLE.as_bytes());
    let wanted = [
        (r#"{__name__="my_counter_total",job="my.service",my_counter_attr="some value"}"#, 5.0),
        (r#"{__name__="my_gauge_ratio",job="my.service",my_gauge_attr="7"}"#, 10.0),
        (r#"{__name__="my_histogram_seconds_sum",job="my.service"}"#, 2.0),
        (r#"{__name__="my_histogram_seconds_count",job="my.service"}"#, 2.0),
        (r#"{__name__="my_histogram_seconds_bucket",job="my.service",le="0.5"}"#, 1.0),
        (r#"{__name__="my_histogram_seconds_bucket",job="my.service",le="+Inf"}"#, 2.0),
    ];
    assert_eq!(samples, wanted.map(|(id, value)| (id.to_owned(), NS as i64, value)));
    assert_eq!(contents.exemplars, 1);
    assert_eq!((contents.histograms, contents.outcome().bad), (1, Default::default()));

    let metadata: Vec<_> = families
        .as_slice()
        .iter()
        .map(|f| (f.family.as_str(), f.metric_type, f.help.as_str(), f.unit.as_str()))
        .collect();

    assert_eq!(
        metadata,
        [
            ("my_counter_total", MetricType::Counter, "I am a Counter", ""),
            ("my_gauge_ratio", MetricType::Gauge, "I am a Gauge", ""),
            ("my_histogram_seconds", MetricType::Histogram, "I am a Histogram", "seconds"),
            ("my_exponential_histogram", MetricType::Histogram, "", ""),
        ]
    );
}

#[test]
fn a_resource_attribute_without_a_key_does_not_affect_the_others() {
    let resource = [word("service.name", "cart"), word("", "none"), word("zone", "a")];
    let body = export(&resource, "hits", "", 5, 0, &[number(1.0, Vec::new())]);

    let (samples, ..) = run(&body);
    let ids: Vec<_> = samples.iter().map(|sample| sample.0.as_str()).collect();
    assert_eq!(
        ids,
        [r#"{__name__="hits",job="cart"}"#, r#"{__name__="target_info",job="cart",zone="a"}"#]
    );
}

#[test]
fn resources_become_labels_and_target_info() {
    let resource = [
        word("service.name", "cart"),
        word("service.namespace", "shop"),
        word("service.instance.id", "i-1"),
        word("deployment.environment", "test"),
        attribute("process.pid", Any::Int(42)),
    ];

    let point = number(1.0, vec![word("http.route", "/a"), word("job", "mine")]);
    let body = export(&resource, "hits", "", 5, 0, &[point]);
    let identity = r#"instance="i-1",job="shop/cart""#;
    let (samples, ..) = run(&body);
    let ids: Vec<_> = samples.iter().map(|sample| sample.0.clone()).collect();
    assert_eq!(
        ids,
        [
            format!(r#"{{__name__="hits",http_route="/a",{identity}}}"#),
            format!(
                r#"{{__name__="target_info",deployment_environment="test",{identity},process_pid="42"}}"#
            ),
        ]
    );

    let promoted = Options {
        promoted: vec!["a".into(), "deployment.environment".into()],
        ..Options::default()
    };
    let (samples, ..) = run_with(&body, &promoted).unwrap();
    assert_eq!(
        samples[0].0,
        format!(r#"{{__name__="hits",deployment_environment="test",http_route="/a",{identity}}}"#)
    );

    // Points of a whole day: `target_info` is there for queries within it, and is bounded.
    let points = [NS - 86_400_000_000_000, NS].map(|time_ns| {
        let value = Some(Number::Int(1));
        NumberPoint { time_ns, value, ..NumberPoint::default() }.encode_to_vec()
    });
    let (samples, ..) = run(&export(&resource, "hits", "", 5, 0, &points));
    assert_eq!(samples.len(), 2 + TARGET_INFO_MAX as usize);
    assert_eq!(samples[3].1 - samples[2].1, 150_000_000_000);
}

#[test]
fn attributes_of_every_type() {
    let list = Any::List(messages::AnyList {
        values: vec![
            AnyValue { value: Some(Any::Int(1)) },
            AnyValue { value: Some(Any::Double(2.0)) },
            AnyValue { value: None },
        ],
    });

    let map = Any::Map(messages::KeyValueList { values: vec![word("z", "1"), word("a", "\"")] });
    let attributes = vec![
        attribute("b", Any::Bool(true)),
        attribute("d", Any::Double(1e21)),
        attribute("l", list),
        attribute("m", map),
        attribute("x", Any::Bytes(Bytes::from_static(b"foob"))),
        KeyValue { key: Bytes::from_static(b"none"), value: None },
        // Two attributes whose labels have the same name.
        word("same_name", "2"),
        word("same.name", "1"),
    ];

    let body = export(&[], "m", "", 5, 0, &[number(1.0, attributes)]);
    let mut batch = WriteBatch::default();
    decode(&body, &Options::default(), NOW, DecodeLimits::default(), &mut batch).unwrap();

    let labels = Labels::from_canonical(&batch.buffer);
    let found: Vec<_> = labels.iter().collect();
    assert_eq!(
        found,
        [
            ("__name__", "m"),
            ("b", "true"),
            ("d", "1e+21"),
            ("l", "[1,2,null]"),
            ("m", r#"{"a":"\"","z":"1"}"#),
            ("same_name", "1;2"),
            ("x", "Zm9vYg=="),
        ]
    );
}

/// The options of a strategy of Prometheus, or else of `auto`.
fn following_prometheus(follows_prometheus: bool) -> Options {
    let translation = Translation { follows_prometheus, ..Translation::default() };
    Options { translation, ..Options::default() }
}

#[test]
fn values_are_spelled_as_in_prometheus_only_with_one_of_its_strategies() {
    let list =
        |value| Any::List(messages::AnyList { values: vec![AnyValue { value: Some(value) }] });
    let separators = Any::Text("a\u{2028}b\u{2029}".into());

    for (value, by_default, by_strategy) in [
        (Any::Double(-2.5e-7), "-2.5e-07", "-2.5e-7"),
        (Any::Double(1e-10), "1e-10", "1e-10"),
        (Any::Double(f64::INFINITY), "+Inf", "Infinity"),
        (Any::Double(f64::NEG_INFINITY), "-Inf", "-Infinity"),
        (Any::Double(f64::NAN), "NaN", "NaN"),
        (list(Any::Double(2.0)), "[2]", "[2]"),
        (list(Any::Double(-0.0)), "[0]", "[-0]"),
        (list(Any::Double(1e-6)), "[1e-6]", "[0.000001]"),
        (list(Any::Double(1e16)), "[1e+16]", "[10000000000000000]"),
        (list(separators), "[\"a\u{2028}b\u{2029}\"]", r#"["a\u2028b\u2029"]"#),
    ] {
        let point = number(1.0, vec![attribute("v", value)]);
        let body = export(&[], "m", "", 5, 0, &[point]);

        for (follows_prometheus, expected) in [(false, by_default), (true, by_strategy)] {
            let options = following_prometheus(follows_prometheus);
            let mut batch = WriteBatch::default();
            decode(&body, &options, NOW, DecodeLimits::default(), &mut batch).unwrap();

            let labels = Labels::from_canonical(&batch.buffer);
            assert_eq!(labels.iter().last(), Some(("v", expected)));
        }
    }
}

#[test]
fn an_exemplar_without_a_value_rejects_its_point_only_where_prometheus_does() {
    use serde_json::json;

    for (kind, follows_prometheus, is_rejected) in [
        ("sum", true, true),
        ("histogram", true, true),
        ("exponentialHistogram", true, true),
        ("gauge", true, false),
        ("sum", false, false),
        ("histogram", false, false),
        ("exponentialHistogram", false, false),
    ] {
        let point = |id: &str, exemplar| {
            let attributes = json!([{"key": "id", "value": {"stringValue": id}}]);
            json!({"asInt": 1, "attributes": attributes, "exemplars": [{"asInt": 1}, exemplar]})
        };
        let points = [point("invalid", json!({})), point("valid", json!({"asDouble": 0}))];
        let metric =
            json!({"name": "m", kind: {"aggregationTemporality": 2, "dataPoints": points}});
        let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]});

        let options = following_prometheus(follows_prometheus);
        let mut batch = WriteBatch::default();
        let limits = DecodeLimits::default();
        let read = decode_json(body.to_string().as_bytes(), &options, NOW, limits, &mut batch);

        let has_series = |id| {
            let labels = |sample| Labels::from_canonical(batch.labels_of(sample));
            let mut series = batch.samples.as_slice().iter().map(labels);
            series.any(|labels| labels.iter().any(|label| label == ("id", id)))
        };
        println!("{kind}, follows Prometheus: {follows_prometheus}");
        assert_eq!(read.unwrap().contents.rejected.count, u64::from(is_rejected));
        assert_eq!((has_series("invalid"), has_series("valid")), (!is_rejected, true));
    }
}

#[test]
fn summaries_and_ended_series() {
    let quantiles =
        vec![Quantile { quantile: 0.5, value: 1.5 }, Quantile { quantile: 1.0, value: 9.0 }];
    let point =
        SummaryPoint { time_ns: NS, count: 3, sum: 4.5, quantiles, ..SummaryPoint::default() };
    let (samples, ..) = run(&export(&[], "s", "ms", 11, 0, &[point.encode_to_vec()]));
    let found: Vec<_> = samples.iter().map(|sample| (sample.0.as_str(), sample.2)).collect();

    assert_eq!(
        found,
        [
            ("{__name__=\"s_milliseconds_sum\"}", 4.5),
            ("{__name__=\"s_milliseconds_count\"}", 3.0),
            ("{__name__=\"s_milliseconds\",quantile=\"0.5\"}", 1.5),
            ("{__name__=\"s_milliseconds\",quantile=\"1\"}", 9.0),
        ]
    );

    let ended = NumberPoint { time_ns: NS, flags: 1, ..NumberPoint::default() };
    let (samples, ..) = run(&export(&[], "g", "", 5, 0, &[ended.encode_to_vec()]));
    assert_eq!(samples[0].2.to_bits(), STALE_NAN_BITS);
}

#[test]
fn exponential_histograms_become_native_ones() {
    let buckets =
        |offset, counts: &[u64]| Some(ExponentialBuckets { offset, counts: counts.to_vec() });

    let point = ExponentialPoint {
        time_ns: NS,
        count: 11,
        sum: Some(7.5),
        scale: 9,
        zero_count: 1,
        // The first three end at 2^(-1/512), 1 and 2^(1/512).
        positive: buckets(-2, &[1, 2, 3, 0, 0]),
        negative: buckets(7, &[4]),
        ..ExponentialPoint::default()
    };

    let wrong = ExponentialPoint { count: 12, ..point.clone() };
    let coarse = ExponentialPoint { scale: -5, ..point.clone() };
    let ended = ExponentialPoint { time_ns: NS, flags: 1, ..ExponentialPoint::default() };
    let points = [point, wrong, coarse, ended].map(|point| point.encode_to_vec());
    let body = export(&[], "a.b", "s", 10, 2, &points);
    let mut batch = WriteBatch::default();
    let Exported { contents, families, .. } =
        decode(&body, &Options::default(), NOW, DecodeLimits::default(), &mut batch).unwrap();
    assert_eq!((contents.histograms, contents.samples, contents.rejected.count), (1, 1, 2));
    assert!(contents.rejected.last.unwrap().contains("\"a.b\": histogram schema -5"));
    assert_eq!(families.as_slice()[0].metric_type, MetricType::Histogram);

    let [native, marker] = batch.samples.as_slice() else { panic!("two samples") };
    assert_eq!(marker.value_bits, STALE_NAN_BITS);
    assert_eq!(batch.labels_of(native), batch.labels_of(marker));

    let wanted = Histogram {
        schema: 8,
        zero_threshold: 1e-128,
        zero_count: 1.0,
        count: 11.0,
        sum: 7.5,
        positive: vec![(0, 3.0), (1, 3.0)],
        negative: vec![(4, 4.0)],
        ..Histogram::default()
    };

    let place = batch.samples.extra(0).and_then(|extra| extra.histogram).unwrap();
    assert_eq!(Histogram::decode(&mut place.bytes_in(&batch.buffer)), Ok(wanted));
}

#[test]
fn what_cannot_be_stored_is_counted_with_its_name() {
    let points = [number(1.0, vec![]), number(2.0, vec![])];
    for (kind, temporality, name, wanted) in [
        (7, 1, "a.b", "metric \"a.b\": otlp.delta rejects delta temporality"),
        (9, 1, "a.b", "metric \"a.b\": otlp.delta rejects delta temporality"),
        (7, 0, "a.b", "metric \"a.b\": no aggregation temporality"),
        (10, 1, "a.b", "metric \"a.b\": otlp.delta rejects delta temporality"),
        (5, 0, "\u{fc}", "no character that is valid"),
    ] {
        let options = Options { deltas: DeltaPolicy::Reject, ..Options::default() };
        let (samples, contents, _) =
            run_with(&export(&[], name, "", kind, temporality, &points), &options).unwrap();
        let bad = contents.outcome().bad;
        assert!(samples.is_empty() && bad.count == 2, "{bad:?}");
        assert!(bad.last.as_ref().unwrap().contains(wanted), "{bad:?}");
    }

    let empty = NumberPoint { time_ns: NS, ..NumberPoint::default() }.encode_to_vec();
    let late = NumberPoint { time_ns: u64::MAX, ..NumberPoint::default() }.encode_to_vec();
    let not_utf8 = KeyValue { key: Bytes::from_static(b"\xff"), value: None };
    for (point, wanted) in [
        (empty, "without a value"),
        (late, "timestamp out of range"),
        (number(1.0, vec![not_utf8]), "must be UTF-8"),
    ] {
        let (samples, contents, _) =
            run(&export(&[], "m", "", 5, 0, &[point, number(1.0, vec![])]));
        let bad = contents.outcome().bad;
        assert!(samples.len() == 1 && bad.count == 1, "{bad:?}");
        assert!(bad.last.as_ref().unwrap().contains(wanted), "{bad:?}");
    }
}

#[test]
fn malformed_bodies_are_rejected() {
    let rejected = |body: &[u8]| run_with(body, &Options::default()).unwrap_err().to_string();
    assert!(rejected(b"\x0a\xff\x01").contains("malformed OTLP request: length past the end"));
    assert!(
        rejected(&export(&[], "m", "", 5, 0, &[vec![0x3a, 9]])).contains("malformed OTLP request")
    );

    let large = export(&[], "m", "", 5, 0, &[vec![0; POINT_BYTES_MAX + 1]]);
    assert!(rejected(&large).contains("a data point or resource of 1048577 bytes"));

    for (body, wanted) in [
        ("{", "invalid JSON"),
        (r#"{"resourceMetrics":[1]}"#, "resourceMetrics: expected an object"),
        (
            r#"{"resourceMetrics":{"scopeMetrics":{"metrics":{"name":1}}}}"#,
            "resourceMetrics.scopeMetrics.metrics.name: expected a string",
        ),
        (
            r#"{"resource_metrics":{"scope_metrics":{"metrics":{"gauge":{"data_points":{"as_int":"1.5"}}}}}}"#,
            "dataPoints.asInt: expected a whole number",
        ),
    ] {
        let why = rejected(body.as_bytes());
        assert!(why.contains(wanted), "{why}");
    }

    assert_eq!(run(b"").0, []);
    assert_eq!(run(b"{}").0, []);
}

/// A resource with scopes, each with a name, a version and the value of the same gauge.
fn scoped(scopes: &[(&str, &str, &str, f64)]) -> Vec<u8> {
    let scopes: Vec<_> = scopes
        .iter()
        .map(|(name, version, metric, value)| {
            let attributes = encoded(&[word("short.name", "x")]);
            let scope =
                nest(&[(1, name.as_bytes()), (2, version.as_bytes()), (3, attributes[0].as_ref())]);
            let data = nest(&[(1, &number(*value, vec![word("a", "b")]))]);
            let metric = nest(&[(1, metric.as_bytes()), (5, &data)]);
            nest(&[(1, &scope), (2, &metric), (3, b"http://s")])
        })
        .collect();
    let scopes: Vec<_> = scopes.iter().map(|scope| (2, scope.as_slice())).collect();
    nest(&[(1, &nest(&scopes))])
}

#[test]
fn scopes_are_labels_where_they_are_needed() {
    let ids = |body: &[u8], options: &Options| {
        let (samples, contents, _) = run_with(body, options).unwrap();
        assert_eq!(contents.rejected.count, 0);
        samples.into_iter().map(|sample| sample.0).collect::<Vec<_>>()
    };

    let labels = |name: &str, version: &str| {
        format!(
            "{{__name__=\"m\",a=\"b\",otel_scope_name=\"{name}\",\
             otel_scope_schema_url=\"http://s\",otel_scope_short_name=\"x\",\
             otel_scope_version=\"{version}\"}}"
        )
    };

    let plain = |name: &str| format!("{{__name__=\"{name}\",a=\"b\"}}");
    let default = Options::default();
    let body = scoped(&[("x", "1", "m", 1.0), ("y", "1", "n", 2.0)]);
    assert_eq!(ids(&body, &default), [plain("m"), plain("n")]);

    let all = Options { promotes_scopes: true, ..Options::default() };
    assert_eq!(ids(&body, &all)[0], labels("x", "1"));
    let body = scoped(&[("x", "1", "m", 1.0), ("y", "1", "m", 2.0), ("x", "1", "n", 3.0)]);
    assert_eq!(ids(&body, &default), [labels("x", "1"), labels("y", "1"), plain("n")]);

    // One library in two versions.
    let body = scoped(&[("x", "1", "m", 1.0), ("x", "2", "m", 2.0)]);
    assert_eq!(ids(&body, &default), [labels("x", "1"), labels("x", "2")]);

    // A collector that has not put the parts of a resource together.
    let mut parts = scoped(&[("x", "1", "m", 1.0)]);
    parts.extend(scoped(&[("y", "1", "m", 2.0)]));
    assert_eq!(ids(&parts, &default), [labels("x", "1"), labels("y", "1")]);

    // A scope in two parts is one, and a scope without a name is distinct from others.
    let body = scoped(&[("x", "1", "m", 1.0), ("x", "1", "m", 2.0)]);
    assert_eq!(ids(&body, &default), [plain("m"), plain("m")]);
    let body = scoped(&[("", "1", "m", 1.0), ("x", "1", "m", 2.0)]);
    assert_eq!(ids(&body, &default)[0], labels("", "1").replace("otel_scope_name=\"\",", ""));
    assert_eq!(ids(&body, &all)[0], plain("m"));
}

#[test]
fn a_histogram_is_one_point_with_one_last_bucket() {
    let bounds = vec![1.0, f64::INFINITY];
    let point = HistogramPoint {
        time_ns: NS,
        count: 3,
        bucket_counts: vec![1, 2, 0],
        bounds,
        ..HistogramPoint::default()
    };

    let many: Vec<_> = (0..127).map(|n| word(&format!("l{n}"), "v")).collect();
    // With the name it has as many labels as a series may have, and one more in a bucket.
    let wide = HistogramPoint { attributes: encoded(&many), ..point.clone() };
    let points = [point, wide].map(|point| point.encode_to_vec());
    let (samples, contents, _) = run(&export(&[], "h", "", 9, 2, &points));
    let found: Vec<_> = samples.iter().map(|sample| (sample.0.as_str(), sample.2)).collect();

    assert_eq!(
        found,
        [
            ("{__name__=\"h_count\"}", 3.0),
            ("{__name__=\"h_bucket\",le=\"1\"}", 1.0),
            ("{__name__=\"h_bucket\",le=\"+Inf\"}", 3.0),
        ]
    );
    assert_eq!(contents.rejected.count, 1, "it is rejected as a whole, and counted once");
}

#[test]
fn a_point_without_a_time_is_of_now() {
    let resource = [word("service.name", "cart"), word("host.name", "h")];
    let point = NumberPoint { value: Some(Number::Int(1)), ..NumberPoint::default() };
    let (samples, ..) = run(&export(&resource, "m", "", 5, 0, &[point.encode_to_vec()]));
    let times: Vec<_> = samples.iter().map(|sample| sample.1).collect();
    assert_eq!(times, [1_700_000_000_987_000_000; 2]);
}

#[test]
fn large_documents_take_no_more_memory_than_they_need() {
    let point = r#"{"timeUnixNano":"1","asInt":"1"},"#;
    let points = point.repeat(JSON_BYTES_MAX / point.len() - 10);
    let body = format!(
        r#"{{"resourceMetrics":[{{"scopeMetrics":[{{"metrics":[{{"name":"m","gauge":{{"dataPoints":[{}]}}}}]}}]}}]}}"#,
        points.trim_end_matches(',')
    );
    assert!(json::to_protobuf(body.as_bytes()).unwrap().len() < body.len());
    let too_large = json::to_protobuf(&vec![b' '; JSON_BYTES_MAX + 1]);
    assert!(matches!(too_large, Err(error) if error.is_too_large()));
}

#[test]
fn deltas_are_stored_as_counters_that_reset() {
    let options = Options { keeps_starts: true, ..Options::default() };
    let point = |start_ns| {
        let value = Some(Number::Int(3));
        NumberPoint { start_ns, time_ns: NS, value, ..NumberPoint::default() }.encode_to_vec()
    };
    let start_ns = NS - 60_000_000_000;
    let body = export(&[], "jobs", "", 7, 1, &[point(start_ns), point(0), point(NS)]);
    let mut batch = WriteBatch::default();
    let read = decode(&body, &options, NOW, DecodeLimits::default(), &mut batch).unwrap();
    assert_eq!((read.contents.samples, read.contents.rejected.count), (1, 2));
    assert!(read.contents.rejected.last.unwrap().contains("needs a start before its time"));

    let details = batch.samples.extra(0).unwrap().details;
    assert_eq!(details.start_ms, start_ns as i64 / 1_000_000);

    // Nothing adds up native histograms by their starts, so they get the label.
    let body = export(&[], "e", "", 10, 1, &[vec![]]);
    decode(&body, &options, NOW, DecodeLimits::default(), &mut batch).unwrap();
    assert!(m3_metric::labels::is_delta(batch.labels_of(&batch.samples.as_slice()[0])));
}
