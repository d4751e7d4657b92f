//! Decoding a payload returns what was encoded.

use super::*;

#[test]
fn samples_and_series_round_trip() {
    let values = [
        0.0,
        -0.0,
        1.0,
        -1.0,
        127.0,
        128.0,
        40_000.0,
        1e9,
        3e9,
        1e14,
        1e15,
        1e300,
        0.5,
        0.1,
        f64::NAN,
        f64::INFINITY,
        f64::from_bits(0x7ff0_0000_0000_0002),
        5e-324,
        0.1,
    ];

    let times = [0, 1, 1_000_000, 1_700_000_000_000_000_000, i64::MIN, i64::MAX, -5];
    let mut wanted = Vec::new();
    let mut payload = Payload::default();
    payload.series(NamespaceId(3), 7, 21, ValueKind::Float, b"labels");

    let mut series = 5u32;
    for (i, value) in values.iter().enumerate() {
        for (j, ts_ns) in times.iter().enumerate() {
            series = if (i + j) % 3 == 0 {
                series.wrapping_mul(2654435761)
            } else {
                series.wrapping_add(1)
            };

            let sample = SeriesSample { series, ts_ns: *ts_ns, bits: value.to_bits() };
            payload.sample(sample);
            payload.sample(SeriesSample { series: series ^ 1, ..sample });
            wanted.push(sample);
            wanted.push(SeriesSample { series: series ^ 1, ..sample });
        }
    }

    payload.end_section(NamespaceId(3));
    payload.sample(SeriesSample { series: 0, ts_ns: 9, bits: 9 });
    payload.end_section(NamespaceId(4));
    payload.histogram(NamespaceId(5), 7, -5_000_000, b"content");
    payload.deletion(NamespaceId(4), (-5, i64::MAX), &[7, 8, 1_000_000]);

    let up = Labels::from_pairs([("__name__", "up")]).unwrap();
    let exemplar = Exemplar::new([("trace_id", "1f")], Timestamp(-7), -0.0).unwrap();
    payload.exemplar(NamespaceId(6), up.as_bytes(), &exemplar);
    let plain = Exemplar::new([], Timestamp(i64::MAX), f64::NAN).unwrap();
    payload.exemplar(NamespaceId(6), up.as_bytes(), &plain);

    let bytes = payload.take(Vec::new()).split_off(FRAME_HEADER_BYTES);
    let entries: Vec<_> = Entries(&bytes).map(Result::unwrap).collect();
    assert!(matches!(
        &entries[0],
        Entry::Series { namespace: NamespaceId(3), series: 7, shard: 21, labels: b"labels", .. }
    ));

    let mut entries = entries.into_iter().skip(1);
    let Some(Entry::Samples { namespace: NamespaceId(3), samples }) = entries.next() else {
        panic!()
    };

    assert_eq!(samples.map(Result::unwrap).collect::<Vec<_>>(), wanted);
    let Some(Entry::Samples { namespace: NamespaceId(4), samples }) = entries.next() else {
        panic!()
    };

    let last = samples.map(Result::unwrap).collect::<Vec<_>>();
    assert_eq!(last, [SeriesSample { series: 0, ts_ns: 9, bits: 9 }]);

    assert!(matches!(
        entries.next(),
        Some(Entry::Histogram {
            namespace: NamespaceId(5),
            series: 7,
            ts_ns: -5_000_000,
            content: b"content"
        })
    ));

    let Some(Entry::Deletion { namespace: NamespaceId(4), range_ns, series }) = entries.next()
    else {
        panic!()
    };

    assert_eq!((range_ns, &series[..]), ((-5, i64::MAX), &[7, 8, 1_000_000][..]));
    for wanted in [exemplar, plain] {
        let Some(Entry::Exemplar { namespace: NamespaceId(6), exemplar }) = entries.next() else {
            panic!()
        };
        assert_eq!(exemplar, SeriesExemplar { series: up.clone(), exemplar: wanted });
    }

    assert!(entries.next().is_none());
}

#[test]
fn every_cut_and_flip_ends_in_an_error_or_other_samples_never_in_a_panic() {
    let mut payload = Payload::default();
    payload.series(NamespaceId(0), 0, 0, ValueKind::Float, &[0x0a; 40]);
    for i in 0..20 {
        payload.sample(SeriesSample {
            series: i,
            ts_ns: 1_000_000 * i64::from(i),
            bits: (0.1 * f64::from(i)).to_bits(),
        });
    }

    payload.end_section(NamespaceId(0));
    let bytes = payload.take(Vec::new()).split_off(FRAME_HEADER_BYTES);
    let walk = |bytes: &[u8]| {
        let mut ok = true;
        for entry in Entries(bytes) {
            match entry {
                Ok(Entry::Samples { samples, .. }) => samples.for_each(|s| ok &= s.is_ok()),
                Ok(_) => {}
                Err(_) => ok = false,
            }
        }
        ok
    };
    assert!(walk(&bytes));

    let series_only = 46;
    for cut in 1..bytes.len() {
        assert_eq!(walk(&bytes[..cut]), cut == series_only, "cut at {cut}");
    }

    for at in 0..bytes.len() {
        for bit in 0..8 {
            let mut bad = bytes.clone();
            bad[at] ^= 1 << bit;
            walk(&bad);
        }
    }
}

#[test]
fn details_round_trip() {
    let start = |series, ts_ns, start_ms| {
        let details = Details::with_start(start_ms);
        SeriesDetails { series, ts_ns, details }
    };
    let wanted = [
        start(7, 1_700_000_000_000_000_000, 1_600_000_000_000),
        start(8, 1_700_000_000_000_000_000, 1_600_000_000_000),
        start(0, i64::MIN, i64::MAX),
        start(u32::MAX, i64::MAX, i64::MIN),
    ];

    let mut payload = Payload::default();
    payload.details(NamespaceId(3), &[]);
    assert!(payload.is_empty());

    payload.details(NamespaceId(3), &wanted);
    assert!(payload.len() as u64 <= Payload::added_bytes_max(0, wanted.len(), 0));
    let bytes = payload.take(Vec::new()).split_off(FRAME_HEADER_BYTES);
    let entries: Vec<_> = Entries(&bytes).map(Result::unwrap).collect();
    let [Entry::Details { namespace: NamespaceId(3), all }] = entries.as_slice() else { panic!() };
    assert_eq!(*all, wanted);

    for cut in 1..bytes.len() {
        assert!(Entries(&bytes[..cut]).any(|entry| entry.is_err()), "cut at {cut}");
    }

    for at in 0..bytes.len() * 8 {
        let mut bad = bytes.clone();
        bad[at / 8] ^= 1 << (at % 8);
        Entries(&bad).for_each(drop);
    }
}

#[test]
fn a_stamp_stands_before_its_section() {
    let mut payload = Payload::default();
    let namespace = NamespaceId(3);
    for (series, stamp_ms) in [(0, 9), (1, 9), (0, 0)] {
        payload.set_stamp(namespace, stamp_ms);
        payload.sample(SeriesSample { series, ts_ns: 0, bits: 0 });
    }
    payload.end_section(namespace);
    let bytes = payload.take(Vec::new());
    assert_eq!(bytes[FRAME_HEADER_BYTES..], [7, 3, 18, 2, 3, 2, 2, 24, 24, 2, 3, 1, 1, 24]);
}
