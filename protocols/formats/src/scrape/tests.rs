//! What a response means in each syntax.

use super::{Options, Parser, Piece, Syntax};
use crate::proto::{put_bytes, put_fixed64, put_varint, zigzag};
use crate::{DecodeLimits, FormatError};
use m3_metric::labels::write_varint;

const PLAIN: Options = Options {
    honors_timestamps: true,
    reads_native_histograms: false,
    keeps_classic_histograms: false,
    converts_classic_histograms: false,
};

/// A line for each sample.
fn read(
    body: impl AsRef<[u8]>,
    syntax: Syntax,
    options: Options,
) -> Result<Vec<String>, FormatError> {
    let mut parser = Parser::new(body.as_ref(), syntax, options, DecodeLimits::default());
    let mut all = Vec::new();
    loop {
        let mut piece = Piece::default();
        let has_more = parser.read(&mut piece)?;

        let first = all.len();
        for (key, value) in piece.keys.pack().unpack().iter().zip(&piece.values.floats) {
            let values = Vec::from_iter(key.labels()?.into_iter().map(|(_, value)| value));
            all.push(format!("{} {value}", values.join("|")));
        }
        for (row, time) in piece.values.times {
            all[first + row] += &format!(" @{}", time.to_ms());
        }
        for (row, histogram) in piece.values.histograms {
            all[first + row] += &format!(" {:?} {:?}", histogram.positive, histogram.bounds);
        }
        for (row, exemplar) in piece.exemplars {
            all[first + row] += &format!(" #{}", exemplar.value());
        }

        if !has_more {
            return parser.metadata.decode().map(|_| all);
        }
    }
}

#[test]
fn the_text_format_allows_blanks_and_has_milliseconds() {
    let body = "# note\n\n a { k = \"}\" l=\"\", }\t1 5\n{\"b.c\",k=\"x\ny\"} -Inf\n# TYPE s summary\ns{quantile=\"1\"} 2";
    assert_eq!(read(body, Syntax::Text, PLAIN).unwrap(), ["a|}| 1 @5", "b.c|x\ny -inf", "s|1.0 2"]);
    assert_eq!(read("a 1 5", Syntax::Text, Options::default()).unwrap(), ["a 1"]);

    for wrong in [
        "a",
        "a 1\r\n",
        "a 1 1.5",
        "a{k=\"1\",k=\"2\"} 1",
        "<html> 1",
        "# TYPE a info",
        "a 1 # {} 1",
    ] {
        assert!(read(wrong, Syntax::Text, PLAIN).is_err(), "{wrong}");
    }
}

#[test]
fn openmetrics_is_strict_and_has_seconds_and_exemplars() {
    let body = "a{k=\" # {\"} 1 1.5 # {id=\"}\"} 7\nb 2 # {} 8 9\n# EOF";
    assert_eq!(read(body, Syntax::OpenMetrics, PLAIN).unwrap(), ["a| # { 1 @1500 #7", "b 2 #8"]);

    assert!(read("a 1\n", Syntax::OpenMetrics, PLAIN).is_err());
    assert!(read("a 1 # {id=\"\0\"} 1\n# EOF\n", Syntax::OpenMetrics, PLAIN).is_err());
    for wrong in
        ["", "# note", "a  1", "a{k=\"1\", l=\"2\"} 1", "a 1 # {", "# UNIT a bytes", "# EOF"]
    {
        assert!(read(format!("{wrong}\n# EOF\n"), Syntax::OpenMetrics, PLAIN).is_err(), "{wrong}");
    }
}

#[test]
fn classic_histograms_are_converted_also_across_pieces() {
    let one = |n| format!("h_bucket{{n=\"{n}\",le=\"1\"}} 2\nh_count{{n=\"{n}\"}} 5\n");
    let body = format!("# TYPE h histogram\n{}", String::from_iter((0..9000).map(one)));
    let all = read(body, Syntax::Text, Options { converts_classic_histograms: true, ..PLAIN });
    let expected = (0..9000).map(|n| format!("h|{n} 0 [(0, 2.0), (1, 3.0)] [1.0]"));
    assert_eq!(all.unwrap(), Vec::from_iter(expected));
}

#[test]
fn a_histogram_in_protobuf_is_native_only_on_request() {
    let [mut bucket, mut histogram, mut metric, mut family, mut body] = [const { Vec::new() }; 5];
    put_varint(&mut bucket, 1, 2);
    put_fixed64(&mut bucket, 2, 1f64.to_bits());
    put_varint(&mut histogram, 1, 3);
    put_bytes(&mut histogram, 3, &bucket);
    put_bytes(&mut histogram, 12, b"\x10\x01");
    put_varint(&mut histogram, 13, zigzag(3));
    put_bytes(&mut metric, 1, b"\x0a\x01k\x12\x02\"\\");
    put_bytes(&mut metric, 7, &histogram);
    put_bytes(&mut family, 1, b"h");
    put_varint(&mut family, 3, 4);
    put_bytes(&mut family, 4, &metric);
    write_varint(&mut body, family.len() as u64);
    body.extend(family);

    let classic =
        [r#"h_count|"\ 3"#, r#"h_sum|"\ 0"#, r#"h_bucket|"\|1.0 2"#, r#"h_bucket|"\|+Inf 3"#];
    assert_eq!(read(&body, Syntax::Protobuf, PLAIN).unwrap(), classic);
    let native = Options { reads_native_histograms: true, ..PLAIN };
    assert_eq!(read(&body, Syntax::Protobuf, native).unwrap(), [r#"h|"\ 0 [(0, 3.0)] []"#]);
    assert!(read(&body[..body.len() - 1], Syntax::Protobuf, native).is_err());
}
