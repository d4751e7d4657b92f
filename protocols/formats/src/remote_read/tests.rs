//! Requests and responses round-trip, and invalid bytes are rejected.

use super::*;
use m3_metric::{Histogram, Labels};

fn queries() -> Vec<Query> {
    let matchers = vec![
        Matcher::new(MatchOp::Equal, "__name__", "up"),
        Matcher::new(MatchOp::NotEqual, "a", ""),
        Matcher::new(MatchOp::Regex, "b", "x|y"),
        Matcher::new(MatchOp::NotRegex, "c", ".*"),
    ];
    vec![
        Query { start_ms: -5, end_ms: 1_700_000_000_000, matchers },
        Query { start_ms: 0, end_ms: 0, matchers: vec![] },
    ]
}

#[test]
fn read_requests_round_trip() {
    let body = encode_request(&queries());
    let request = |is_streamed| Ok(ReadRequest { queries: queries(), is_streamed });
    assert_eq!(decode_request(&body, 1000), request(false));
    assert_eq!(decode_request(&encode_streamed_request(&queries()), 1000), request(true));
    assert_eq!(decode_request(b"", 1000), Err(snappy::CORRUPT));
    assert!(matches!(decode_request(&body, 10), Err(FormatError::ContentTooLarge { .. })));
}

/// The first accepted type that exists here decides, however the list is written.
#[test]
fn the_client_chooses_between_samples_and_chunks() {
    let wants_stream = |message: &[u8]| {
        let body = snap::raw::Encoder::new().compress_vec(message).unwrap();
        decode_request(&body, 1000).map(|request| request.is_streamed)
    };
    assert_eq!(wants_stream(&[]), Ok(false));

    for (packed, is_streamed) in
        [(&[1][..], true), (&[1, 0], true), (&[0, 1], false), (&[7, 1], true), (&[], false)]
    {
        let mut message = Vec::new();
        put_bytes(&mut message, 2, packed);
        assert_eq!(wants_stream(&message), Ok(is_streamed), "{packed:?}");
        let one_by_one: Vec<u8> = packed.iter().flat_map(|code| [0x10, *code]).collect();
        assert_eq!(wants_stream(&one_by_one), Ok(is_streamed), "{packed:?}");
    }

    for bad in [&[0x10, 7][..], &[0x12, 1, 0x80], &[0x15, 0, 0, 0, 0]] {
        assert!(matches!(wants_stream(bad), Err(FormatError::Message { .. })), "{bad:?}");
    }
}

#[test]
fn read_responses_round_trip_bit_for_bit() {
    let histogram =
        Histogram { count: 2.0, sum: 0.5, positive: vec![(-4, 2.0)], ..Histogram::default() };
    let series = vec![
        Series {
            labels: Labels::from_pairs([("__name__", "up"), ("z", "1")]).unwrap(),
            points: vec![(-1, f64::NEG_INFINITY), (0, -0.0), (1_700_000_000_000, 1.5)],
            histograms: vec![(5, Histogram::default()), (6, histogram)],
        },
        Series::default(),
    ];
    let body = encode_response([series.as_slice(), &[]]);
    assert_eq!(decode_response(&body, 1000), Ok(vec![series, vec![]]));
}

#[test]
fn corrupt_messages_never_panic() {
    let message = snap::raw::Decoder::new().decompress_vec(&encode_request(&queries())).unwrap();
    for at in 0..message.len() {
        for byte in 0..=255 {
            let mut corrupt = message.clone();
            corrupt[at] = byte;
            let body = snap::raw::Encoder::new().compress_vec(&corrupt).unwrap();
            let _ = decode_request(&body, 1000);
            let _ = decode_response(&body, 1000);
        }
    }

    let many = snap::raw::Encoder::new().compress_vec(&b"\x0a\x00".repeat(1001)).unwrap();
    assert!(matches!(decode_request(&many, 10_000), Err(FormatError::TooMany { .. })));
}
