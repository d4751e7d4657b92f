//! Remote write 2.0 as Prometheus sends it, read in both ways, and bad bodies.

use super::*;
use crate::proto::{put_bytes, put_fixed64, put_varint};
use crate::remote_write::tests::{prints, values};
use crate::remote_write2::Request2Writer;
use m3_metric::labels::is_canonical;
use m3_metric::{Extra, Histogram, Labels};

const TS: i64 = 1_700_000_000_123;

fn decoder(limits: DecodeLimits) -> Decoder {
    Decoder::new(limits, Some(Arc::new(FingerprintKey::random())))
}

type Shown = (String, i64, f64);

/// The floats of a batch.
fn samples(batch: &WriteBatch) -> Vec<Shown> {
    let one = |(r, _): (Sample, _)| {
        assert!(is_canonical(batch.labels_of(&r)));
        let id = Labels::from_canonical(batch.labels_of(&r)).quoted_id();
        (id, r.timestamp.to_ms(), f64::from_bits(r.value_bits))
    };
    let is_float = |extra: Option<&Extra>| extra.is_none_or(|extra| extra.histogram.is_none());
    batch.samples.iter().filter(|(_, extra)| is_float(*extra)).map(one).collect()
}

/// Reads a body both ways, if it can be read in both.
fn run(decoder: &mut Decoder, body: &[u8]) -> Result<(Vec<Shown>, Contents, Families), String> {
    let key = decoder.key.clone().unwrap();
    let mut batch = WriteBatch::default();
    let read = decoder.read(body, usize::MAX, &mut batch).map_err(|why| why.to_string());
    for _ in 0..3 {
        let mut known = WriteBatch::default();
        if decoder.read_known(body, &mut known) {
            assert_eq!(prints(&known, &key), prints(&batch, &key));
            assert!(values(&known).eq(values(&batch)));
            assert_eq!(read.as_ref().unwrap().0.outcome().bad.count, 0);
        } else {
            assert!(known.samples.is_empty() && known.fingerprints.is_empty());
        }
    }

    let (contents, families) = read.inspect_err(|_| assert!(batch.samples.is_empty()))?;
    assert_eq!(contents.samples.strict_add(contents.histograms), batch.samples.len() as u64);
    Ok((samples(&batch), contents, families))
}

fn once(body: &[u8]) -> Result<(Vec<Shown>, Contents, Families), String> {
    run(&mut decoder(DecodeLimits::default()), body)
}

fn snappy(message: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(message).unwrap()
}

#[test]
fn the_request_of_the_specification() {
    let mut writer = Request2Writer::default();
    let mut metadata = Vec::new();
    put_varint(&mut metadata, 1, 3);
    put_varint(&mut metadata, 3, writer.symbol("Time of requests."));
    put_varint(&mut metadata, 4, writer.symbol("seconds"));

    let mut created = Vec::new();
    put_fixed64(&mut created, 1, 7.0_f64.to_bits());
    put_varint(&mut created, 2, TS as u64);
    put_varint(&mut created, 3, TS as u64 - 5000);

    let labels = [("__name__", "http_seconds_bucket"), ("job", "a"), ("le", "+Inf")];
    writer.push_with(&labels, &[(TS, 1.5), (TS + 1, 0.0)], &[(5, &metadata), (2, &created)]);
    writer.push(&[("__name__", "up"), ("job", "a")], &[(TS, 1.0)]);

    let (samples, contents, families) = once(&writer.body()).unwrap();
    let bucket = "{__name__=\"http_seconds_bucket\",job=\"a\",le=\"+Inf\"}".to_owned();
    assert_eq!(
        samples,
        [
            (bucket.clone(), TS, 1.5),
            (bucket.clone(), TS + 1, 0.0),
            (bucket, TS, 7.0),
            ("{__name__=\"up\",job=\"a\"}".to_owned(), TS, 1.0),
        ]
    );
    assert!(contents.outcome().is_whole());

    let [family] = families.as_slice() else { panic!("one family") };
    assert_eq!(
        (family.family.as_str(), family.metric_type),
        ("http_seconds", MetricType::Histogram)
    );
    assert_eq!((family.help.as_str(), family.unit.as_str()), ("Time of requests.", "seconds"));
}

#[test]
fn repeated_requests_use_the_cached_fingerprints() {
    let body = |round: i64, first: i64| {
        let mut writer = Request2Writer::default();
        for n in first..first + 500 {
            let name = format!("metric_{}", n / 7);
            let pod = format!("pod-{n:06x}");
            let pairs = [("__name__", name.as_str()), ("job", "a"), ("pod", &pod)];
            writer.push(&pairs, &[(TS + round, n as f64)]);
        }
        writer.body()
    };

    let mut decoder = decoder(DecodeLimits::default());
    let mut batch = WriteBatch::default();
    for round in 0..4 {
        assert!(decoder.read_known(&body(round, 0), &mut batch));
        assert_eq!(decoder.tables.count(), usize::from(round > 0), "remembered the second time");
        assert_eq!(batch.samples.as_slice()[499].timestamp.to_ms(), TS + round);
    }

    // The same texts in the same order, but one series is missing and one has other labels.
    let mut writer = Request2Writer::default();
    writer.push(&[("a", "b"), ("c", "d")], &[(TS, 1.0)]).push(&[("a", "d")], &[(TS, 2.0)]);
    writer.push(&[("c", "b")], &[(TS, 3.0)]);
    (0..3).for_each(|_| drop(run(&mut decoder, &writer.body()).unwrap()));

    let mut writer = Request2Writer::default();
    writer.push(&[("a", "b"), ("c", "d")], &[(TS, 1.0)]).push(&[("c", "b")], &[(TS, 3.0)]);
    writer.push(&[("a", "c")], &[(TS, 3.0)]).push(&[("a", "d")], &[(TS, 3.0)]);
    let ids: Vec<_> =
        run(&mut decoder, &writer.body()).unwrap().0.into_iter().map(|s| s.0).collect();
    assert_eq!(ids, ["{a=\"b\",c=\"d\"}", "{c=\"b\"}", "{a=\"c\"}", "{a=\"d\"}"]);

    // What is remembered is bounded.
    for first in 0..800 {
        let body = body(0, first * 500);
        (0..2).for_each(|_| assert!(decoder.read_known(&body, &mut batch)));
    }

    assert!((10..790).contains(&decoder.tables.count()), "{}", decoder.tables.count());
}

#[test]
fn labels_in_any_order_and_in_pieces() {
    let mut writer = Request2Writer::default();
    writer.push(&[("job", "a"), ("__name__", "up")], &[(TS, 1.0)]);
    assert_eq!(once(&writer.body()).unwrap().0[0].0, "{__name__=\"up\",job=\"a\"}");

    // The same numbers as two packed fields and as single ones, after the sample.
    let mut sample = Vec::new();
    put_varint(&mut sample, 2, TS as u64);

    let mut frame = Vec::new();
    put_bytes(&mut frame, 2, &sample);
    put_bytes(&mut frame, 1, &[3, 4]);
    put_varint(&mut frame, 1, 1);
    put_varint(&mut frame, 1, 2);

    let mut message = Vec::new();
    put_bytes(&mut message, 5, &frame);
    for text in ["", "job", "a", "__name__", "up"] {
        put_bytes(&mut message, 4, text.as_bytes());
    }

    let (samples, ..) = once(&snappy(&message)).unwrap();
    assert_eq!(samples, [("{__name__=\"up\",job=\"a\"}".to_owned(), TS, 0.0)]);
}

#[test]
fn a_bad_series_does_not_affect_the_others() {
    for (labels, wanted) in [
        (&[("", "a")][..], "tag name empty"),
        (&[("a", "b"), ("a", "c")], "tags duplicate: 'a'"),
        (&[], "no tags"),
        (&[("a", "")], "no tags"),
    ] {
        let mut writer = Request2Writer::default();
        writer.push(&[("a", "b")], &[(TS, 1.0)]).push(labels, &[(TS, 1.0), (TS, 2.0)]);
        let (samples, contents, _) = once(&writer.body()).unwrap();
        let bad = contents.outcome().bad;
        assert_eq!((samples.len(), bad.count), (1, 2));
        assert!(bad.last.as_ref().unwrap().contains(wanted), "{bad:?}");
    }

    for (refs, wanted) in [
        (&[1_u8, 2, 1][..], "an odd number"),
        (&[1, 9], "9 in a request with 3 symbols"),
        (&[1, 0xff], "unterminated varint"),
    ] {
        let mut message = Request2Writer::default();
        for text in ["a", "b"] {
            message.symbol(text);
        }

        let mut message = message.message();
        let mut frame = Vec::new();
        put_bytes(&mut frame, 1, refs);
        put_bytes(&mut frame, 2, b"");
        put_bytes(&mut message, 5, &frame);

        let bad = once(&snappy(&message)).unwrap().1.outcome().bad;
        assert!(bad.count == 1 && bad.last.as_ref().unwrap().contains(wanted), "{bad:?}");
    }

    let mut writer = Request2Writer::default();
    writer.push(&[("a", "b")], &[(i64::MAX, 1.0)]);
    let bad = once(&writer.body()).unwrap().1.outcome().bad;
    assert!(bad.last.unwrap().contains("timestamp out of range: id={a=\"b\"}"));
}

#[test]
fn histograms_do_not_keep_a_request_from_being_known() {
    let histogram =
        |count| Histogram { count, positive: vec![(-4, count)], ..Histogram::default() };
    let mut decoder = decoder(DecodeLimits::default());

    for round in 0..4_u8 {
        let mut writer = Request2Writer::default();
        for number in 0..100 {
            let mut message = Vec::new();
            histogram::encode(TS, &histogram(f64::from(round + 1)), &mut message);
            let pod = number.to_string();
            writer.push(&[("a", "float"), ("pod", &pod)], &[(TS, 1.0)]);
            writer.push_with(&[("a", "native"), ("pod", &pod)], &[], &[(3, &message)]);
        }

        let (samples, contents, _) = run(&mut decoder, &writer.body()).unwrap();
        assert_eq!((samples.len(), contents.histograms), (100, 100));
        assert!(decoder.read_known(&writer.body(), &mut WriteBatch::default()));
    }
}

#[test]
fn histograms_and_exemplars_are_counted() {
    let mut writer = Request2Writer::default();
    let mut bad = Vec::new();
    put_varint(&mut bad, 1, 5);
    writer.push_with(&[("a", "b")], &[], &[(3, b""), (3, &bad), (4, b"")]);
    writer.push(&[("a", "c")], &[(TS, 1.0)]);
    let (samples, contents, _) = once(&writer.body()).unwrap();
    assert_eq!((samples.len(), contents.histograms, contents.exemplars), (1, 1, 1));
    let bad = contents.outcome().bad;
    assert!(bad.count == 1 && bad.last.unwrap().contains("the Count field is 5"));
}

#[test]
fn malformed_bodies_are_rejected() {
    let mut v1 = crate::remote_write::WriteRequestWriter::default();
    v1.push(&[("a", "b")], &[(TS, 1.0)]);
    let why = once(&v1.body()).unwrap_err();
    assert!(why.contains("a field of prometheus.WriteRequest"), "{why}");

    for (message, wanted) in [
        (&[0x2a, 0xff, 0xff, 0xff, 0xff, 0x0f][..], "length past the end at byte 0"),
        (&[0x22, 0, 0x28, 1], "wrong wire type at byte 2"),
        (&[0x2a, 2, 0x08 | 1, 0], "field past the end"),
        (&[0x2b], "illegal wire type"),
    ] {
        let why = once(&snappy(message)).unwrap_err();
        assert!(why.contains(wanted), "{why}");
    }

    assert_eq!(once(b"").unwrap_err(), "snappy: corrupt input");
    assert!(once(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0]).unwrap_err().contains("too large"));
}

#[test]
fn few_bytes_cannot_take_much_memory() {
    // Ten thousand series that refer to the same long text.
    let long = "x".repeat(60_000);
    let mut writer = Request2Writer::default();
    for _ in 0..10_000 {
        writer.push(&[("a", &long)], &[(TS, 1.0)]);
    }

    let limits = DecodeLimits { decoded_bytes: 1 << 20, samples: 1 << 20 };
    let mut batch = WriteBatch::default();
    let rejected = decoder(limits).read(&writer.body(), usize::MAX, &mut batch);
    assert!(matches!(rejected, Err(FormatError::ContentTooLarge { .. })));
    assert!(batch.samples.is_empty() && batch.buffer.capacity() <= 2 << 20);

    let limits = DecodeLimits { samples: 9, ..DecodeLimits::default() };
    let mut writer = Request2Writer::default();
    for _ in 0..10 {
        writer.push(&[("a", "b")], &[(TS, 1.0)]);
    }

    let rejected = run(&mut decoder(limits), &writer.body());
    assert_eq!(rejected.unwrap_err(), "too many samples in one request: at most 9");
    let message = [0x22, 0].repeat(symbols::SYMBOLS_MAX + 1);
    assert!(once(&snappy(&message)).unwrap_err().contains("more than a million symbols"));
}
