//! The reader of write bodies: memory, and when fingerprints are tried.

use super::*;
use crate::ingest::tag_map::TagMap;
use m3_formats::metadata::MetricType;
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::budget::Budget;
use m3_metric::{Labels, Permissions, Timestamp, User};
use std::sync::Arc;

const NOW: Timestamp = Timestamp(1_700_000_000_987_654_321);

fn call(format: Format) -> WriteCall {
    WriteCall {
        database: None,
        format,
        encoding: Encoding::Identity,
        now: NOW,
        map: Default::default(),
        user: Default::default(),
        metric_type: Default::default(),
        options: Default::default(),
    }
}

fn up() -> WriteRequestWriter {
    let mut writer = WriteRequestWriter::default();
    writer.push(&[("__name__", "up")], &[(1_700_000_000_000, 1.0)]);
    writer
}

fn reader_of_a_node_with_cores() -> BodyReader {
    let fingerprints = Some(Arc::new(FingerprintKey::random()));
    BodyReader::new(&ApiSettings { fingerprints, ..ApiSettings::default() })
}

#[test]
fn a_batch_s_memory_is_used_again() {
    let reader = BodyReader::new(&ApiSettings::default());
    let body = up().body();
    let mut buffers = Vec::new();

    for _ in 0..3 {
        for strictly in [false, true] {
            let call = call(Format::RemoteWrite);
            let read = if strictly { BodyReader::read_strictly } else { BodyReader::read };
            let Body { batch, outcome, labels_unchecked, .. } =
                read(&reader, &call, &body).unwrap();
            assert_eq!((batch.samples.len(), labels_unchecked), (1, !strictly));
            assert_eq!(outcome, WriteOutcome::default());
            buffers.push(batch.buffer.as_ptr());
            reader.recycle(batch);
        }
    }

    assert!(buffers.iter().all(|buffer| *buffer == buffers[0]));
}

#[test]
fn labels_of_a_header_are_set_on_every_series() {
    let reader = reader_of_a_node_with_cores();
    let mut headers = crate::message::Headers::default();
    headers.push("M3-Map-Tags-JSON", br#"{"tagMappers":[{"write":{"tag":"a","value":"b"}}]}"#);

    let map = TagMap::from_headers(&headers).unwrap();
    let json = br#"{"tags":{"__name__":"up"},"timestamp":"1","value":1}"#;
    for (format, body) in [(Format::RemoteWrite, up().body()), (Format::Json, json.to_vec())] {
        let call = WriteCall { map: map.clone(), ..call(format) };
        assert!(reader.read_known(&call, &body).is_none(), "the labels are needed");
        let Body { batch, .. } = reader.read(&call, &body).unwrap();
        let labels = Labels::parse(batch.labels_of(&batch.samples.as_slice()[0])).unwrap();
        assert_eq!(labels.quoted_id(), "{__name__=\"up\",a=\"b\"}");
    }
}

#[test]
fn a_client_whose_series_are_new_each_time_is_rarely_read_twice() {
    let reader = reader_of_a_node_with_cores();
    let call = call(Format::RemoteWrite);
    let body = up().body();
    for _ in 0..3 {
        let batch = reader.read_known(&call, &body).unwrap();
        assert_eq!((batch.samples.len(), batch.fingerprints.len()), (1, 1));
        reader.note_known(true);
        reader.recycle(batch);
    }

    // One attempt in 17.
    let mut attempts = 0;
    for _ in 0..170 {
        if let Some(batch) = reader.read_known(&call, &body) {
            attempts += 1;
            reader.note_known(false);
            reader.recycle(batch);
        }

        let Body { batch, .. } = reader.read(&call, &body).unwrap();
        assert_eq!((batch.samples.len(), batch.fingerprints.len()), (1, 0));
        let labels = b"\x0a\x0e\x0a\x08__name__\x12\x02up";
        assert_eq!(batch.labels_of(&batch.samples.as_slice()[0]), labels);
        reader.recycle(batch);
    }

    assert!((10..=14).contains(&attempts), "{attempts}");
}

#[test]
fn unusual_bodies_are_not_tried_each_time() {
    let mut with_metadata = up().message().to_vec();
    m3_formats::proto::put_bytes(&mut with_metadata, 3, b"");

    let unusual = snap::raw::Encoder::new().compress_vec(&with_metadata).unwrap();
    let reader = reader_of_a_node_with_cores();
    let is_read = |body: &[u8]| {
        let batch = reader.read_known(&call(Format::RemoteWrite), body);
        batch.map(|_| reader.note_known(true)).is_some()
    };
    let usual = up().body();
    assert!(is_read(&usual) && !is_read(&unusual));
    assert!(!is_read(&usual) && is_read(&usual));
}

#[test]
fn bad_bodies_say_why() {
    let reader = BodyReader::new(&ApiSettings::default());
    for body in [&b""[..], &up().body()[..20]] {
        let error = reader.read(&call(Format::RemoteWrite), body).unwrap_err();
        assert_eq!((error.kind.status(), error.message.as_str()), (400, "snappy: corrupt input"));
    }
    let error = reader.read(&call(Format::Json), b"zzz").unwrap_err();
    assert_eq!(error.kind.status(), 400);
}

#[test]
fn a_short_body_with_many_labels_gets_memory_step_by_step() {
    let fields = vec!["a=1"; 3000].join(",");
    let body = format!("m,tag={} {fields}", "x".repeat(1000));
    let call = call(Format::Influx(influx::Precision::default()));
    let read = |limit| {
        let budget = Budget::reading(limit, || 0);
        let reader = BodyReader::new(&ApiSettings { budget, ..ApiSettings::default() });
        reader.read(&call, body.as_bytes())
    };
    let Body { batch, outcome, labels_unchecked, .. } = read(0).unwrap();
    assert_eq!((batch.samples.len(), outcome.is_whole(), labels_unchecked), (3000, true, false));
    assert!(batch.buffer.len() > 3_000_000 && body.len() < 20_000);
    assert_eq!(read(1 << 20).unwrap_err().kind.status(), 503, "not more than the node has");
}

#[test]
fn a_client_of_version_2_is_known_too() {
    let reader = reader_of_a_node_with_cores();
    let mut writer = remote_write2::Request2Writer::default();
    writer.push(&[("__name__", "up")], &[(1_700_000_000_000, 1.0)]);

    let call = call(Format::RemoteWrite2);
    let body = writer.body();
    let known = reader.read_known(&call, &body).unwrap();
    assert_eq!((known.samples.len(), known.fingerprints.len()), (1, 1));

    reader.note_known(true);
    let Body { batch, .. } = reader.read(&call, &body).unwrap();
    assert_eq!(batch.buffer, up().message()[2..up().message().len() - 18], "the same labels");
}

#[test]
fn what_a_remote_write_says_about_its_metrics_is_read() {
    let reader = BodyReader::new(&ApiSettings::default());
    // One series, then type 1, the name, the help and the unit of its family.
    let mut message = snap::raw::Decoder::new().decompress_vec(&up().body()).unwrap();
    let metadata = b"\x08\x02\x12\x02up\x22\x0cIs it there?\x2a\x01s";
    message.extend_from_slice(&[0x1a, metadata.len() as u8]);
    message.extend_from_slice(metadata);

    let body = snap::raw::Encoder::new().compress_vec(&message).unwrap();
    let call = call(Format::RemoteWrite);
    for read in [BodyReader::read, BodyReader::read_strictly] {
        let Body { families, .. } = read(&reader, &call, &body).unwrap();
        let [up] = families.as_slice() else { panic!("one family: {families:?}") };
        let kind = up.metric_type.name();
        let help = up.help.as_str();
        let unit = up.unit.as_str();
        assert_eq!((up.family.as_str(), kind, help, unit), ("up", "gauge", "Is it there?", "s"));
    }

    // A header names the type where the body does not.
    let call = WriteCall { metric_type: Some(MetricType::Counter), ..call };
    let Body { families, .. } = reader.read(&call, &up().body()).unwrap();
    assert_eq!(families.as_slice()[0].metric_type, MetricType::Counter);
    assert_eq!(families.as_slice().len(), 1);
}

#[test]
fn a_sample_without_a_time_gets_that_of_arrival() {
    let reader = reader_of_a_node_with_cores();
    let arrival = 1_700_000_000_987_000_000;
    let mut v1 = WriteRequestWriter::default();
    v1.push(&[("__name__", "up")], &[(0, 1.0)]);
    let mut v2 = remote_write2::Request2Writer::default();
    v2.push(&[("__name__", "up")], &[(0, 1.0)]);

    let json = br#"{"tags":{"__name__":"up"},"timestamp":"0","value":1}"#.to_vec();
    let otlp = br#"{"resourceMetrics":[{"scopeMetrics":[{"metrics":[
        {"name":"up","gauge":{"dataPoints":[{"asDouble":1}]}}]}]}]}"#;
    let influx = Format::Influx(influx::Precision::default());

    for (format, body) in [
        (Format::RemoteWrite, v1.body()),
        (Format::RemoteWrite2, v2.body()),
        (Format::Json, json),
        (Format::OtlpJson, otlp.to_vec()),
        (Format::PrometheusText, b"up 1 0".to_vec()),
        (influx, b"up v=1 0".to_vec()),
    ] {
        let call = call(format);
        if let Some(known) = reader.read_known(&call, &body) {
            assert_eq!(known.samples.as_slice()[0].timestamp.0, arrival, "{format:?}");
            reader.note_known(true);
        }

        let Body { batch, .. } = reader.read(&call, &body).unwrap();
        assert_eq!(batch.samples.as_slice()[0].timestamp.0, arrival, "{format:?}");
        if format == Format::RemoteWrite {
            let Body { batch, .. } = reader.read_strictly(&call, &body).unwrap();
            assert_eq!(batch.samples.as_slice()[0].timestamp.0, arrival);
        }
    }
}

#[test]
fn samples_that_overwrite_each_other_are_counted() {
    let reader = BodyReader::new(&ApiSettings::default());
    let influx = Format::Influx(influx::Precision::default());
    for (format, body) in [
        (influx, "m a-b=1 5\nm a_b=2 5\nm a_b=2 5"),
        (Format::PrometheusText, "up 1 5000000000\nup 2 5000000000"),
    ] {
        let Body { outcome, .. } = reader.read(&call(format), body.as_bytes()).unwrap();
        assert_eq!((outcome.overwritten.count, outcome.is_whole()), (1, true), "{format:?}");
        assert!(outcome.overwritten.last.unwrap().contains("1 was overwritten by 2"));
    }
}

/// A user's tenant labels are applied to new series only. Later writes find those series by the
/// labels that were sent.
#[test]
fn series_of_a_tenant_are_looked_up_by_the_labels_sent() {
    let reader = reader_of_a_node_with_cores();
    let of = |team: &str, format| {
        let user = Arc::new(User {
            name: "u".to_owned(),
            permissions: Some(Permissions::ALL),
            tenant: m3_metric::Tenant::from_iter([("team", team)]),
            tenants: None,
        });
        WriteCall { map: TagMap::with_tenant_labels(None, &user), user: Some(user), ..call(format) }
    };

    let body = up().body();
    let mut seen = Vec::new();
    for team in ["a", "b"] {
        let call = of(team, Format::RemoteWrite);
        let read = reader.read(&call, &body).unwrap().batch;
        let labels = Labels::parse(read.labels_of(&read.samples.as_slice()[0])).unwrap();
        assert_eq!(labels.get("team"), Some(team));
        let known = reader.read_known(&call, &body).unwrap();
        assert_eq!(known.fingerprints, read.fingerprints);
        assert!(known.fingerprints.len() == 1 && !seen.contains(&known.fingerprints));
        seen.push(known.fingerprints.clone());
    }

    let plain = reader.read_known(&call(Format::RemoteWrite), &body).unwrap();
    assert!(!seen.contains(&plain.fingerprints));
}

#[test]
fn text_sent_as_remote_write_is_pointed_to_the_text_endpoints() {
    let reader = BodyReader::new(&ApiSettings::default());
    let long = "# HELP up Whether the target is up.\r\nup{room=\"k\u{fc}che\"} 1\r\n".repeat(100);
    let mut errors = Vec::new();
    for format in [Format::RemoteWrite, Format::RemoteWriteZstd, Format::RemoteWrite2] {
        for body in ["up 1\n", &long, "cpu,host=a load=1", r#"{"tags":{"a":"b"},"value":1}"#] {
            let error = reader.read(&call(format), body.as_bytes()).unwrap_err();
            assert!(error.kind.status() == 400 && error.message.contains(": corrupt input"));
            errors.push(error);
        }
    }

    for (name, value) in [
        ("Content-Type", "text/plain; version=0.0.4"),
        ("Content-Type", "application/openmetrics-text"),
        ("Content-Type", "application/json"),
        ("Content-Encoding", "gzip"),
    ] {
        let mut headers = crate::message::Headers::default();
        headers.push(name, value.as_bytes());
        errors.push(crate::ingest::negotiate::remote_write(&headers).unwrap_err());
    }

    for error in errors {
        for path in ["/api/v1/import/prometheus", "/api/v1/influxdb/write", "/api/v1/json/write"] {
            assert!(error.message.contains(path), "{error}");
        }
    }
}

#[test]
fn a_large_body_reserves_little_more_than_it_needs_and_leaves_room() {
    let body = format!("m,tag={} a=1\n", "x".repeat(1000)).repeat(15_000);
    let call = call(Format::Influx(influx::Precision::default()));
    let read = |limit, used| {
        let budget = Budget::reading(limit, used);
        let reader = BodyReader::new(&ApiSettings { budget, ..ApiSettings::default() });
        reader.for_large_body(&call).read(&call, body.as_bytes())
    };

    assert_eq!(read(100 << 20, || 0).unwrap().batch.samples.len(), 15_000);
    assert_eq!(read(1000 << 20, || 850 << 20).unwrap_err().kind.status(), 503);
}

#[test]
fn other_writes_wait_for_the_memory_of_a_large_body() {
    let run = async {
        let budget = Budget::reading(100 << 20, || 0);
        let settings = ApiSettings { budget: budget.clone(), ..ApiSettings::default() };
        let reader = BodyReader::for_core(&settings);
        let batch = WriteBatch::default();
        let until = m3_io::time::now().plus(m3_io::budget::WAIT_MAX);

        let _ordinary = reader.reserve(1 << 20, &batch).unwrap();
        assert!(!budget.delay_write(until).await);
        let _large = reader.for_large_body(&call(Format::Otlp)).reserve(4 << 20, &batch).unwrap();
        assert!(budget.delay_write(until).await);
    };
    m3_io::runtime::run_here(m3_io::driver::Driver::Epoll, run).unwrap();
}

#[test]
fn a_large_compressed_body_needs_memory_for_its_content_too() {
    let budget = Budget::reading(160 << 20, || 0);
    let reader = BodyReader::for_core(&ApiSettings { budget, ..ApiSettings::default() });
    let fits = |encoding| {
        let large = reader.for_large_body(&WriteCall { encoding, ..call(Format::Otlp) });
        large.reserve(64 << 20, &WriteBatch::default()).is_ok()
    };
    assert!(fits(Encoding::Identity) && !fits(Encoding::Gzip));
}
