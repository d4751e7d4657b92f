//! Influx lines as Telegraf and others write them, and invalid lines.

use super::*;
use m3_metric::Labels;
use m3_metric::WriteBatch;

const NOW: Timestamp = Timestamp(1_700_000_000_987_654_321);

type Sample = (String, i64, f64);

fn run_as(body: &[u8], precision: &str) -> (Vec<Sample>, Contents) {
    let mut batch = WriteBatch::default();
    let precision = Precision::parse(precision).unwrap();
    let contents = decode(body, precision, NOW, DecodeLimits::default(), &mut batch).unwrap();
    let one = |r: &m3_metric::Sample| {
        let id = Labels::from_canonical(batch.labels_of(r)).quoted_id();
        (id, r.timestamp.0, f64::from_bits(r.value_bits))
    };
    let samples: Vec<_> = batch.samples.as_slice().iter().map(one).collect();
    assert_eq!(samples.len() as u64, contents.samples);
    (samples, contents)
}

fn run(body: &str) -> (Vec<Sample>, Contents) {
    run_as(body.as_bytes(), "")
}

/// What is wrong with the first bad line.
fn error_of(contents: &Contents) -> String {
    contents.rejected.last.clone().unwrap_or_default()
}

/// The only sample of a body.
fn one(body: &str) -> Sample {
    let (mut samples, contents) = run(body);
    assert_eq!((samples.len(), contents.rejected.count), (1, 0), "{body}");
    samples.remove(0)
}

/// What is wrong with a body of one line.
fn why(body: &str) -> String {
    let (samples, contents) = run(body);
    assert!(samples.is_empty(), "{body}: {samples:?}");
    assert_eq!(contents.rejected.count, 1, "{body}");
    error_of(&contents)
}

#[test]
fn each_field_is_a_series() {
    let body = "weather,location=us-midwest temperature=82,humidity=71i,ok=true,sky=\"clear\" 1700";
    let (samples, contents) = run_as(body.as_bytes(), "s");
    let wanted = [("temperature", 82.0), ("humidity", 71.0), ("ok", 1.0)].map(|(field, value)| {
        let id = format!("{{__name__=\"weather_{field}\",location=\"us-midwest\"}}");
        (id, 1_700_000_000_000, value)
    });
    assert_eq!(samples, wanted);
    assert_eq!((contents.texts, contents.rejected.count), (1, 0));
}

#[test]
fn names_become_those_of_prometheus_as_m3_makes_them() {
    let body = "?measure:!,?tag1:!=tval1,?tag2:!=tval2 ?key1:!=3,?key2:!=2i 1574838670386469800\n\
                ?measure:!,?tag1:!=tval1,?tag2:!=tval2 ?key3:!=\"string\",?key4:!=T 1574838670386469801\n";
    let (samples, _) = run(body);
    let labels = "_tag1__=\"tval1\",_tag2__=\"tval2\"";
    let wanted = [("key1", 3.0, 800), ("key2", 2.0, 800), ("key4", 1.0, 801)];
    assert_eq!(
        samples,
        wanted.map(|(key, value, ns)| {
            let id = format!("{{__name__=\"_measure:___{key}:_\",{labels}}}");
            (id, 1_574_838_670_386_469_000 + ns, value)
        })
    );

    assert_eq!(one("1m,2t=x 3f=1 1").0, "{__name__=\"_m_3f\",_t=\"x\"}");
    assert_eq!(one("k\u{fc}che,\u{fc}=\u{fc} t=1 1").0, "{__=\"\u{fc}\",__name__=\"k__che_t\"}");
}

#[test]
fn escapes_and_quotes() {
    let id = one(r"my\ m,a\=b=c\ d\,e\=f v\ w=1 1").0;
    assert_eq!(id, r#"{__name__="my_m_v_w",a_b="c d,e=f"}"#);
    assert_eq!(one(r"m,path=C:\dir\\x v=1 1").0, r#"{__name__="m_v",path="C:\dir\\x"}"#);

    // Text may hold everything, also the end of a line.
    let (samples, contents) = run("m s=\"a, b=\\\"c\\\"\nd\",v=2 7\nm v=3 8\nbad\n");
    assert_eq!(samples.iter().map(|s| (s.1, s.2)).collect::<Vec<_>>(), [(7, 2.0), (8, 3.0)]);
    assert!(error_of(&contents).contains("(line 4)"), "{contents:?}");

    // A quote that is never closed costs its own line only.
    let (samples, contents) = run("m s=\"open,v=2 7\nm v=3 8\n");
    assert_eq!((samples.len(), contents.rejected.count), (1, 1));
}

#[test]
fn times_have_the_request_s_precision() {
    for (precision, ns) in [
        ("", 1),
        ("ns", 1),
        ("u", 1_000),
        ("us", 1_000),
        ("ms", 1_000_000),
        ("s", 1_000_000_000),
        ("m", 60_000_000_000),
        ("h", 3_600_000_000_000),
    ] {
        let (samples, _) = run_as(b"m v=1 -5\nm v=1 12\nm v=1\n", precision);
        let times: Vec<i64> = samples.iter().map(|sample| sample.1).collect();
        assert_eq!(times, [-5 * ns, 12 * ns, NOW.0 / ns * ns], "{precision}");
    }

    assert!(Precision::parse("d").unwrap_err().to_string().contains("use n, ns, u"));
    let (_, contents) = run_as(b"m v=1 9223372036854775807", "s");
    assert!(error_of(&contents).contains("time outside range"));
}

#[test]
fn numbers() {
    for (text, value) in [
        ("1", 1.0),
        ("-1.5e-3", -1.5e-3),
        (".5", 0.5),
        ("-9223372036854775808i", i64::MIN as f64),
        ("18446744073709551615u", u64::MAX as f64),
        ("F", 0.0),
        ("TRUE", 1.0),
    ] {
        assert_eq!(one(&format!("m v={text} 1")).2, value, "{text}");
    }
    for text in ["nan", "inf", "NaN", "1e999", "1.5i", "-1u", "9223372036854775808i", "0x10", "1,"]
    {
        assert!(why(&format!("m v={text} 1")).starts_with("unable to parse 'm v="), "{text}");
    }
}

#[test]
fn valid_lines_are_kept_and_bad_ones_reported_as_influx_does() {
    for (line, wanted) in [
        ("this is not a line", "invalid field format"),
        ("m", "missing fields"),
        (",a=b v=1", "missing measurement"),
        ("m, v=1", "missing tag key"),
        ("m,a v=1", "missing tag value"),
        ("m,a= v=1", "missing tag value"),
        ("m =1", "missing field key"),
        ("m v=", "missing field value"),
        ("m v=1 soon", "bad timestamp"),
        ("m v=1 1 2", "bad timestamp"),
        ("m v=truth", "invalid boolean"),
        ("m v=\"a", "unbalanced quotes"),
        ("m v=\"a\"b", "invalid field format"),
        ("m,lab!=2,lab?=3 key=2i", "tags duplicate: 'lab_'"),
        ("m,__name__=x key=2i", "reserved"),
    ] {
        let error = why(line);
        let start = format!("unable to parse '{line}': ");
        assert!(error.starts_with(&start) && error.contains(wanted), "{error}");
        let (samples, contents) = run(&format!("# comment\n\nm v=1 1\r\n{line}\nm v=2 2"));
        let error = error_of(&contents);
        assert_eq!(samples.len(), 2, "{line}");
        assert!(error.starts_with("unable to parse"), "{error}");
        assert!(error.ends_with("(line 4)"), "{error}");
    }

    let (samples, contents) = run_as(b"m v=1 1\nm,a=\xff v=1 1\n\n", "");
    assert_eq!((samples.len(), contents.rejected.count), (1, 1));
    // The first field of a rejected line is not stored either.
    let (samples, _) = run(&format!("m v=1,{}=2 1", "x".repeat(70_000)));
    assert!(samples.is_empty());
}

#[test]
fn a_short_line_cannot_take_much_memory() {
    let tags = "x".repeat(60_000);
    let fields = vec!["a=1"; 100_000].join(",");
    let limits = DecodeLimits { decoded_bytes: 1 << 20, samples: 1 << 20 };
    let mut batch = WriteBatch::default();
    let body = format!("m,t={tags} {fields}");
    let rejected = decode(body.as_bytes(), Precision::default(), NOW, limits, &mut batch);
    assert!(matches!(
        rejected,
        Err(FormatError::BodyTooLarge { .. } | FormatError::LabelsTooLarge { .. })
    ));
    assert!(batch.samples.is_empty() && batch.buffer.capacity() <= 2 << 20);
}

#[test]
fn times_without_a_precision_are_recognized_by_their_size() {
    const NS: i64 = 1_700_000_000_123_456_789;
    for unit in [1, 1_000, 1_000_000, 1_000_000_000] {
        let time = NS / unit;
        assert_eq!(one(&format!("m v=1 {time}")).1, time * unit);
        assert_eq!(one(&format!("m v=1 {}", -time)).1, -time * unit);
        // An explicit precision wins.
        let (samples, _) = run_as(format!("m v=1 {time}").as_bytes(), "ns");
        assert_eq!(samples[0].1, time);
    }
}

#[test]
fn a_backslash_at_the_end_of_a_tag_does_not_swallow_the_next() {
    let id = |drive: &str| format!("{{__name__=\"disk_free\",drive=\"{drive}\",host=\"a\"}}");
    for (tags, drive) in [
        (r"drive=C:\\,host=a", r"C:\"),
        (r"host=a,drive=C:\\", r"C:\"),
        (r"drive=\\srv\\x\\,host=a", r"\\srv\\x\"),
        (r"drive=C:\\\\,host=a", r"C:\\"),
        (r"drive=My\ Disk\\,host=a", r"My Disk\"),
        // What Influx accepts is parsed the same way.
        (r"drive=a\\\,b,host=a", r"a\\,b"),
        (r"drive=a\,b\=c,host=a", "a,b=c"),
        ("drive=x?a=b,host=a", "x?a=b"),
        (r"drive=a\ b=c,host=a", "a b=c"),
    ] {
        assert_eq!(one(&format!("disk,{tags} free=1 1")).0, id(drive), "{tags}");
    }

    assert!(why(r"disk,drive=D:\,host=a free=1 1").ends_with("invalid tag format (line 1)"));
    assert!(why(r"disk,host=a,drive=D:\ free=1 1").contains("line 1"));
}

#[test]
fn names_outside_of_ascii_stay_apart() {
    let names = |body: &str| {
        let (samples, contents) = run(body);
        assert_eq!(contents.rejected.count, 0, "{body}");
        let name = |id: &str| id.split('"').nth(1).unwrap().to_owned();
        samples.iter().map(|sample| name(&sample.0)).collect::<Vec<_>>()
    };

    // Nothing of these would be left.
    assert_eq!(
        names("\u{5ba4} \u{6e29}=1 1\n\u{5916} \u{6e7f}=2 1"),
        ["\u{5ba4}_\u{6e29}", "\u{5916}_\u{6e7f}"]
    );

    // These would be equal.
    assert_eq!(names("m \u{6e29}1=1,\u{6e7f}1=2,t=\"\" 1"), ["m_\u{6e29}1", "m_\u{6e7f}1"]);
    assert_eq!(names("m a-b=1,a_b=2,c-d=3 1"), ["m_a-b", "m_a_b", "m_c_d"]);
    assert_eq!(
        one("m,\u{6e29}=a,\u{6e7f}=b v=1 1").0,
        "{__name__=\"m_v\",\u{6e29}=\"a\",\u{6e7f}=\"b\"}"
    );
}

/// Lines that differ a little from the one before them, valid or not, give the same names, times
/// and values without labels as with them.
#[test]
fn known_series_are_read_alike_without_their_labels() {
    use crate::naming::Naming;
    let mut random = m3_testing::Random::new("known_series_are_read_alike");
    let key = m3_metric::FingerprintKey::random();
    let series = ["cpu", "cpu,h=a", "cpu,h=b", "cpv,h=a", "c-u,h=a", "1cpu", "cpu,h=a\\ b", " cpu"];
    let long = ["usage_guest_nice_of_all_cores", "usage_guest_mice_of_all_cores"];
    let keys = ["a", "ab", "idle", "idly", "usage_user", "usage_usex", "a-b", "a_b", "", "a\\=b"];
    let values = "0 7 58i 3u 1.5 1. .5 -0 -0i -2.25 1e3 1.5e-3 007i t FALSE \"x\" 1.5i 1ii 1x i \
        999999999999999i 9007199254740993i 99999999999999999999i 0.1234567890123456789 1e999";
    let values: Vec<&str> = values.split(' ').collect();
    let endings = ["", " ", " 1700", " 17000", " -5", " 1700 ", "  1700", " 1700\r", "\r", " x"];

    for _ in 0..2_000 {
        let mut body = String::new();
        for _ in 0..4 {
            // Mostly the first few of each, which are plain.
            let spread = random.of(&[3, 6, 100]);
            body += random.of(&series[..spread.min(series.len())]);

            for at in 0..=random.below(3_usize) {
                let whole = random.below(100_000_u64);
                let places = random.below(14_usize);
                let fraction = random.next() % 10_u64.pow(places as u32);
                let decimal = format!("{whole}.{fraction:0places$}");
                let usual = random.of(&keys[..spread.min(keys.len())]);
                let key = if random.below(5_u32) == 0 { random.of(&long) } else { usual };
                let value = if random.below(2_u32) == 0 { random.of(&values) } else { &decimal };
                body += &format!("{}{key}={value}", if at == 0 { ' ' } else { ',' });
            }

            body += random.of(&endings[..spread.min(endings.len())]);
            body.push('\n');
        }

        let [with_labels, without] = [Naming::Both(&key), Naming::Names(&key)].map(|naming| {
            let mut batch = WriteBatch::default();
            let limits = DecodeLimits::default();
            let to = Output { batch: &mut batch, naming };
            let contents = decode(body.as_bytes(), Precision::default(), NOW, limits, to).unwrap();
            let samples = batch.samples.as_slice().iter();
            let samples: Vec<_> = samples.map(|one| (one.timestamp, one.value_bits)).collect();
            (contents, samples, batch.fingerprints)
        });
        assert_eq!(with_labels, without, "{body}");
    }
}
