//! Expositions as the formats' documentation shows them, and invalid ones.

use super::*;
use m3_metric::Labels;
use m3_metric::WriteBatch;

const NOW: Timestamp = Timestamp(1_700_000_000_987_654_321);

type Sample = (String, i64, f64);

fn run(body: &str) -> Result<(Vec<Sample>, Contents, Families), String> {
    let mut batch = WriteBatch::default();
    let read = decode(body.as_bytes(), NOW, DecodeLimits::default(), &mut batch);
    let one = |r: &m3_metric::Sample| {
        let id = Labels::from_canonical(batch.labels_of(r)).quoted_id();
        (id, r.timestamp.0, f64::from_bits(r.value_bits))
    };
    let samples: Vec<_> = batch.samples.as_slice().iter().map(one).collect();
    match read {
        Ok((contents, families)) => Ok((samples, contents, families)),
        Err(why) => {
            assert!(samples.is_empty(), "nothing of it is kept");
            Err(why.to_string())
        }
    }
}

#[test]
fn the_example_of_the_documentation() {
    let page = r#"# HELP http_requests_total The total number of HTTP requests.
# TYPE http_requests_total counter
http_requests_total{method="post",code="200"} 1027 1395066363000
http_requests_total{method="post",code="400"}    3 1395066363000

# Escaping in label values:
msdos_file_access_time_seconds{path="C:\\DIR\\FILE.TXT",error="Cannot find file:\n\"FILE.TXT\""} 1.458255915e9

# Minimalistic line:
metric_without_timestamp_and_labels 12.47

# A weird metric from before the epoch:
something_weird{problem="division by zero"} +Inf -3982045000

# TYPE http_request_duration_seconds histogram
http_request_duration_seconds_bucket{le="+Inf",} 144320
rpc_duration_seconds{ quantile = "0.5" } NaN
"#;
    let (samples, contents, families) = run(page).unwrap();
    let at = 1_395_066_363_000_000_000;
    let wanted = [
        (r#"{__name__="http_requests_total",code="200",method="post"}"#, at, 1027.0),
        (r#"{__name__="http_requests_total",code="400",method="post"}"#, at, 3.0),
        (
            r#"{__name__="msdos_file_access_time_seconds",error="Cannot find file:\n\"FILE.TXT\"",path="C:\DIR\FILE.TXT"}"#,
            NOW.0,
            1.458_255_915e9,
        ),
        (r#"{__name__="metric_without_timestamp_and_labels"}"#, NOW.0, 12.47),
        (
            r#"{__name__="something_weird",problem="division by zero"}"#,
            -3_982_045_000_000_000,
            f64::INFINITY,
        ),
        (r#"{__name__="http_request_duration_seconds_bucket",le="+Inf"}"#, NOW.0, 144_320.0),
    ];
    for (sample, (id, at, value)) in samples.iter().zip(wanted) {
        assert_eq!(sample, &(id.to_owned(), at, value));
    }
    assert_eq!(samples[6].2.to_bits(), NAN_BITS);
    assert_eq!((contents.samples, contents.outcome().bad.count), (7, 0));
    let first = &families.as_slice()[0];
    assert_eq!(first.family, "http_requests_total");
    assert_eq!(first.help, "The total number of HTTP requests.");
    assert_eq!(first.metric_type, MetricType::Counter);
    assert_eq!(families.as_slice()[1].metric_type, MetricType::Histogram);
}

#[test]
fn open_metrics_has_seconds_exemplars_and_an_end() {
    let page = "# TYPE foo_seconds histogram\n# UNIT foo_seconds seconds\n\
        foo_seconds_bucket{le=\"0.1\"} 8 1520879607.789 # {trace_id=\"x\"} 0.054 1520879607.7\n\
        foo_seconds_count 17 1520879607 # {} 0.67\n\
        foo_seconds_sum 324789.3 # {a=\"b\"} 1\n# EOF\nnot read any more {";
    let (samples, contents, families) = run(page).unwrap();
    let times: Vec<i64> = samples.iter().map(|sample| sample.1).collect();
    assert_eq!(times, [1_520_879_607_789_000_000, 1_520_879_607_000_000_000, NOW.0]);
    assert_eq!(contents.exemplars, 3);
    assert_eq!(families.as_slice()[0].unit, "seconds");
}

#[test]
fn names_may_be_quoted() {
    let (samples, ..) = run("{\"my.metric\",\"a b\"=\"c\"} 1\n{__name__=\"plain\"} 2").unwrap();
    assert_eq!(samples[0].0, r#"{__name__="my.metric",a b="c"}"#);
    assert_eq!(samples[1].0, r#"{__name__="plain"}"#);
}

#[test]
fn a_bad_line_rejects_the_body_and_is_named() {
    for (line, wanted) in [
        ("up", "expected a number as value, found the end of the line"),
        ("up one", "expected a number as value, found \"one\""),
        ("up 1 soon", "expected a time, found \"soon\""),
        ("up 1 inf", "expected a time"),
        ("up 1 9223372036854775807", "expected a time"),
        ("up 1 2 3", "expected the end of the line, found \"3\""),
        ("{} 1", "expected the name of a metric"),
        ("1up 1", "expected the name of a metric"),
        ("up{a} 1", "expected = after the name of a label, found \"} 1\""),
        ("up{a=b} 1", "expected a value in quotes, found \"b} 1\""),
        ("up{a=\"b} 1", "expected a closing quote"),
        ("up{a=\"b\" c=\"d\"} 1", "expected , or } after a label"),
        ("up{a=\"b\",,} 1", "expected the name of a label or }"),
        ("up{a=\"b\"", "expected , or } after a label, found the end of the line"),
        ("# TYPE up thing", "expected a type, found \"thing\""),
        ("<html>", "expected the name of a metric"),
    ] {
        let why = run(&format!("ok 1\n{line}\nok 2")).unwrap_err();
        assert!(why.starts_with("line 2: ") && why.contains(wanted), "{line}: {why}");
    }
}

#[test]
fn a_series_that_breaks_a_rule_is_counted() {
    let (samples, contents, _) = run("up{a=\"1\",a=\"2\"} 1\nup{a=\"\"} 2").unwrap();
    assert_eq!(samples, [("{__name__=\"up\"}".to_owned(), NOW.0, 2.0)]);
    let outcome = contents.outcome();
    assert_eq!(outcome.bad.count, 1);
    assert!(outcome.bad.last.unwrap().contains("tags duplicate: 'a'"));
}

#[test]
fn metadata_is_bounded() {
    let page: String = (0..20_000).map(|n| format!("# HELP m{n} {}\n", "x".repeat(50))).collect();
    assert_eq!(run(&page).unwrap().2.as_slice().len(), 10_000);
    let (.., families) = run(&format!("# HELP m {}", "\u{fc}".repeat(9000))).unwrap();
    assert!(families.as_slice()[0].help.len() <= 4096);
}

#[test]
fn expositions_may_be_concatenated() {
    let page =
        "# TYPE a counter\na_total 1\n# EOF\n\n# one more\n# TYPE b counter\nb_total 2\n# EOF\n";
    let (samples, _, families) = run(&page.repeat(2)).unwrap();
    assert_eq!(samples.iter().map(|sample| sample.2).collect::<Vec<_>>(), [1.0, 2.0, 1.0, 2.0]);
    assert_eq!(families.as_slice().len(), 4);
    // In the second exposition an invalid line is an error again.
    let why = run("a 1\n# EOF\nb 1\nbad{\n").unwrap_err();
    assert!(why.starts_with("line 4: "), "{why}");
}
