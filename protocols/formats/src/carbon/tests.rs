//! Carbon as M3's and Graphite's clients write it.

use super::rules::{AggregationDocument, PolicyDocument, RuleDocument, Rules, Target};
use super::{Carbon, Samples, path, path_of, pickle};
use m3_metric::{Labels, Timestamp, labels};
use m3_testing::Random;

const NOW: Timestamp = Timestamp(1_700_000_000_500_000_000);

/// What `lines` give: path, seconds and value of each sample, and why the first bad line is bad.
fn read(carbon: &mut Carbon, lines: &[u8]) -> (Vec<(String, i64, f64)>, u64, String) {
    let mut out = Samples::default();
    carbon.read_lines(lines, NOW, &mut out);
    let all = samples(&out, 0);
    (all, out.skipped.count, out.skipped.example.unwrap_or_default())
}

fn samples(out: &Samples, target: usize) -> Vec<(String, i64, f64)> {
    let batch = &out.batches[target];
    let sample = |record: &m3_metric::Sample| {
        let block = batch.labels_of(record);
        assert!(labels::is_canonical(block));
        let seconds = record.timestamp.0 / 1_000_000_000;
        assert_eq!(record.timestamp.0 % 1_000_000_000, 0);
        (
            path_of(&Labels::from_canonical(block)).expect("a path"),
            seconds,
            f64::from_bits(record.value_bits),
        )
    };
    batch.samples.as_slice().iter().map(sample).collect()
}

fn carbon() -> Carbon {
    Carbon::new(Rules::default(), false)
}

#[test]
fn a_line_is_a_path_a_value_and_seconds() {
    let lines = b"servers.a.load 0.75 1700000000\nb  -3e2   1700000001 \r\nb 7 1700000002.9\n\
                  trailing.dot. 1 1700000003\nnow 2 -1\nnone 3 0\nnone 4 0.0\n\nlast 5 1700000004";
    let (samples, skipped, _) = read(&mut carbon(), lines);

    let want = [
        ("servers.a.load", 1_700_000_000, 0.75),
        ("b", 1_700_000_001, -300.0),
        ("b", 1_700_000_002, 7.0),
        ("trailing.dot", 1_700_000_003, 1.0),
        ("now", 1_700_000_000, 2.0),
        ("none", 1_700_000_000, 3.0),
        ("none", 1_700_000_000, 4.0),
        ("last", 1_700_000_004, 5.0),
    ];
    assert_eq!(samples, want.map(|(path, seconds, value)| (path.to_owned(), seconds, value)));
    assert_eq!(skipped, 0);

    let mut out = Samples::default();
    carbon().read_lines(b"ms 1 1700000000123\nms 1 1.700000000123e12", NOW, &mut out);
    let times = out.batches[0].samples.as_slice().iter().map(|record| record.timestamp.0);
    assert_eq!(times.collect::<Vec<_>>(), [1_700_000_000_123_000_000; 2]);
    let (samples, _, _) = read(&mut carbon(), b"a nan 1\na -nan 1\na NaN 1");
    assert!(samples.len() == 3 && samples.iter().all(|(_, _, value)| value.is_nan()));
}

/// As Python's `split` divides a line in carbon. Sensu's plugins write tabs.
#[test]
fn any_blanks_separate_the_fields() {
    for line in [
        "a.b\t1.5\t1700000000",
        "  a.b 1.5 1700000000",
        "\ta.b   1.5\t \t1700000000 \t ",
        "a.b 1.5\x0b1700000000\x0c\r",
        " \t a.b\t1.5 1700000000\r",
    ] {
        let (samples, skipped, why) = read(&mut carbon(), line.as_bytes());
        assert_eq!(samples, [("a.b".to_owned(), 1_700_000_000, 1.5)], "{line:?}: {why}");
        assert_eq!(skipped, 0);
    }
}

/// The labels of the only series that all `paths` name.
fn series_of(carbon: &mut Carbon, paths: &[&str]) -> String {
    let lines: String = paths.iter().map(|path| format!("{path} 1 1\n")).collect();
    let mut out = Samples::default();
    carbon.read_lines(lines.as_bytes(), NOW, &mut out);
    assert_eq!((out.skipped.example, out.skipped.count), (None, 0), "{paths:?}");

    let batch = &out.batches[0];
    let id = |record| Labels::from_canonical(batch.labels_of(record)).quoted_id();
    let mut ids: Vec<String> = batch.samples.as_slice().iter().map(id).collect();
    assert_eq!(ids.len(), paths.len());

    ids.dedup();
    let [id] = ids.try_into().expect("one series");
    id
}

#[test]
fn tags_become_labels_in_whatever_order_and_form_they_come() {
    let used = r#"{__g0__="disk",__g1__="used",datacenter="dc1",host="web01.example.org"}"#;
    let paths = [
        "disk.used;datacenter=dc1;host=web01.example.org",
        "disk.used;host=web01.example.org;datacenter=dc1",
        "disk.used;host=old;datacenter=dc1;host=web01.example.org;name=x;rack=;",
        r#"disk.used{host="web01.example.org",datacenter="dc1"}"#,
    ];
    assert_eq!(series_of(&mut carbon(), &paths), used);
    assert_eq!(series_of(&mut Carbon::new(Rules::default(), true), &paths), used);

    let odd = series_of(&mut carbon(), &["a;k8s.pod-name=x=y,{z};b=~c"]);
    assert_eq!(odd, r#"{__g0__="a",b="~c",k8s.pod-name="x=y,{z}"}"#);
    let odd = series_of(&mut carbon(), &[r#"a{b="c;d\"e\\"}"#]);
    assert!(odd.contains("c;d") && odd.contains('e'), "{odd}");
}

#[test]
fn rules_see_tags_after_the_path() {
    let rules = [
        rule("^disk\\.used;dc=a;host=b$", "", false, Some("max"), &["10s:2d"]),
        rule("", "host=c", false, None, &["10s:2d"]),
    ];
    let mut carbon = Carbon::new(Rules::new(&rules).expect("they are good"), false);
    let mut out = Samples::default();
    let lines = b"disk.used;host=b;dc=a 1 1\ndisk.used;host=c 1 1\ndisk.used;host=d 1 1\n";
    carbon.read_lines(lines, NOW, &mut out);
    assert_eq!(samples(&out, 0)[0].0, "disk.used;dc=a;host=b");
    assert_eq!(samples(&out, 1)[0].0, "disk.used;host=c");
    assert_eq!(out.unmatched, 1);
}

#[test]
fn a_path_of_many_parts_has_canonical_labels() {
    let path: Vec<String> = (0..128).map(|part| part.to_string()).collect();
    let (samples, _, _) = read(&mut carbon(), format!("{} 1 1", path.join(".")).as_bytes());
    assert_eq!(samples[0].0, path.join("."));
    let (samples, _, why) = read(&mut carbon(), format!("{}.x 1 1", path.join(".")).as_bytes());
    assert!(samples.is_empty() && why.contains("too many labels"), "{why}");
}

#[test]
fn bad_lines_are_counted_and_the_others_are_accepted() {
    let cases: [(&[u8], &str); 20] = [
        (b"path", "path value seconds"),
        (b"path 1", "path value seconds"),
        (b"path\t1 \t", "path value seconds"),
        (b"path one 1", "not a number"),
        (b"path 1e999 1", "not a number"),
        (b"path 1 soon", "seconds"),
        (b"path 1 99999999999", "seconds"),
        (b"path 1 1 1", "seconds"),
        (b"a..b 1 1", "cleanup"),
        (b".a 1 1", "cleanup"),
        (b"a\xff 1 1", "UTF-8"),
        (b". 1 1", "cleanup"),
        (b"a;host 1 1", "tag=value"),
        (b"a;=b 1 1", "tag=value"),
        (b"a;host=\xff 1 1", "UTF-8"),
        (b"a;__g0__=b 1 1", "name it otherwise"),
        (b"a;__name__=b 1 1", "name it otherwise"),
        (b";host=b 1 1", "cleanup"),
        (b"a{host=\"b\"c=\"d\"} 1 1", "tag=value"),
        (b"a{host=\"b\\\"} 1 1", "tag=value"),
    ];

    for (line, why) in cases {
        let lines = [b"good 1 1\n", line, b"\ngood 2 2\n"].concat();
        let (samples, skipped, example) = read(&mut carbon(), &lines);
        assert_eq!((samples.len(), skipped), (2, 1), "{example}");
        assert!(example.contains(why), "{example}");
    }

    let (_, _, example) = read(&mut carbon(), &[b'x'; 100_000]);
    assert!(example.len() < 300, "{example}");
}

#[test]
fn cleanup_repairs_what_m3_repairs() {
    let mut out = Vec::new();
    for (path, want) in [
        ("foo.bar.baz", "foo.bar.baz"),
        ("foo$$.bar%%.baz@@", "foo_.bar_.baz_"),
        ("foo...bar..baz", "foo.bar.baz"),
        ("..foo.bar.baz..", "foo.bar.baz"),
        ("a b\u{e4}c-d_e:f#g__h", "a_b_c-d_e:f#g__h"),
        (".$.", "_"),
        ("...", ""),
    ] {
        assert_eq!(path::clean(path.as_bytes(), &mut out), want.as_bytes(), "{path}");
    }

    let mut carbon = Carbon::new(Rules::default(), true);
    let (samples, skipped, _) = read(&mut carbon, b"..a\xffb..c. 1 1\n... 1 1\n");
    assert_eq!((samples, skipped), (vec![("a_b.c".to_owned(), 1, 1.0)], 1));
}

fn rule(
    pattern: &str,
    contains: &str,
    goes_on: bool,
    kind: Option<&str>,
    at: &[&str],
) -> RuleDocument {
    let policy = |text: &&str| {
        let (resolution, retention) = text.split_once(':').expect("a policy");
        PolicyDocument { resolution: resolution.to_owned(), retention: retention.to_owned() }
    };
    RuleDocument {
        pattern: pattern.to_owned(),
        contains: contains.to_owned(),
        goes_on,
        aggregation: AggregationDocument {
            enabled: Some(kind.is_some()),
            kind: kind.map(str::to_owned),
        },
        policies: at.iter().map(policy).collect(),
    }
}

#[test]
fn the_first_rule_decides_unless_it_continues() {
    let rules = Rules::new(&[
        rule(r"^servers\.\d+\.", "", true, Some("max"), &["10s:2d"]),
        rule("", ".raw.", false, None, &["10s:2d", "10s:30d"]),
        rule("", "load", true, Some("min"), &["1m:2d"]),
        rule("", "load", false, Some("sum"), &["1h:1y"]),
        rule(".*", "never", false, None, &["1m:60d"]),
    ]);
    assert!(rules.is_err(), "a rule has either a pattern or a text");

    let rules = Rules::new(&[
        rule(r"^servers\.\d+\.", "", true, Some("max"), &["10s:2d"]),
        rule("", ".raw.", false, None, &["10s:2d", "10s:30d"]),
        rule("", "load", true, Some("min"), &["1m:2d"]),
        rule("", "load", false, Some("sum"), &["1h:1y"]),
        rule("", "load", false, Some("last"), &["1h:1y"]),
    ])
    .expect("they are good");

    let kinds = |path| {
        let found = rules.aggregations_of(path).into_iter();
        found.map(|found| format!("{} {}", found.kind, found.policies[0])).collect::<Vec<_>>()
    };
    assert_eq!(kinds("servers.7.raw.load"), ["max 10s:2d"]);
    assert_eq!(kinds("load"), ["min 1m:2d", "sum 1h:1y"]);
    assert_eq!(kinds("x.raw.y"), [""; 0]);
    assert_eq!(rules.targets().len(), 2);
    assert!(matches!(&rules.targets()[1], Target::Namespaces(policies) if policies.len() == 2));

    let mut carbon = Carbon::new(rules, false);
    let mut out = Samples::default();
    for round in 1..3 {
        out.clear();
        let lines = b"servers.7.raw.load 1 1\nx.raw.y 1 1\nload 1 1\nnobody 1 1\n";
        carbon.read_lines(lines, NOW, &mut out);

        let names = |target| {
            let all = samples(&out, target).into_iter();
            all.map(|(path, _, _)| path).collect::<Vec<_>>()
        };
        assert_eq!(names(0), ["servers.7.raw.load", "load"], "round {round}");
        assert_eq!(names(1), ["servers.7.raw.load", "x.raw.y"]);
        assert_eq!(out.unmatched, 1);
    }

    carbon.set_rules(Rules::default());
    let mut out = Samples::default();
    carbon.read_lines(b"nobody 1 1", NOW, &mut out);
    assert_eq!((samples(&out, 0).len(), out.unmatched), (1, 0));
}

#[test]
fn labels_lead_back_to_their_path_and_others_do_not() {
    let path: Vec<String> = (0..128).map(|part| part.to_string()).collect();
    let labels = path::labels(&path.join("."), None).expect("they are few enough");
    assert_eq!(path_of(&labels), Some(path.join(".")));
    let tagged = Labels::from_pairs([("job", "b"), ("__g0__", "a"), ("dc", "c")]).expect("labels");
    assert_eq!(path_of(&tagged).as_deref(), Some("a;dc=c;job=b"));

    for other in [
        &[("__g0__", "a"), ("__name__", "b")][..],
        &[("__g0__", "a"), ("__g2__", "b")],
        &[("job", "b")],
    ] {
        let labels = Labels::from_pairs(other.iter().copied()).expect("they are labels");
        assert_eq!(path_of(&labels), None);
    }
}

#[test]
fn rules_that_m3_rejects_are_rejected_with_the_remedy() {
    for (bad, why) in [
        (rule("a", "b", false, None, &["10s:2d"]), "two rules"),
        (rule("a(", "", false, None, &["10s:2d"]), "regular expression"),
        (rule("a", "", false, None, &[]), "policies"),
        (rule("a", "", false, None, &["10s:2d", "10s:48h"]), "twice"),
        (rule("a", "", false, None, &["10s:2d", "1m:2d"]), "resolution"),
        (rule("a", "", false, None, &["0s:2d"]), "10s and 48h"),
        (rule("a", "", false, None, &["10:2d"]), "10s and 48h"),
    ] {
        let good = rule("a", "", false, Some("sum"), &["10s:2d", "1m:2d"]);
        let error = Rules::new(&[good, bad]).expect_err(why).to_string();
        assert!(error.contains("rule 2") && error.contains(why), "{error}");
    }
}

/// What Python's pickle writes for the same two samples, by protocol. The messages of protocols 0
/// to 2 are Python 2's, where a path is a string of bytes.
const PICKLED: [(&str, &[u8]); 7] = [
    (
        "0",
        b"(lp1\n(S'a.b'\np2\n(I1700000000\nF1.5\ntp3\ntp4\na(S'c'\np5\n(F1700000001.5\nI-2\ntp6\ntp7\na.",
    ),
    (
        "1",
        b"]q\x01((U\x03a.bq\x02(J\x00\xf1SeG?\xf8\0\0\0\0\0\0tq\x03tq\x04(U\x01cq\x05(GA\xd9T\xfc@`\0\0J\xfe\xff\xff\xfftq\x06tq\x07e.",
    ),
    (
        "2",
        b"\x80\x02]q\x00(X\x03\0\0\0a.bq\x01J\x00\xf1SeG?\xf8\0\0\0\0\0\0\x86q\x02\x86q\x03X\x01\0\0\0cq\x04GA\xd9T\xfc@`\0\0J\xfe\xff\xff\xff\x86q\x05\x86q\x06e.",
    ),
    (
        "3, bytes and long integers",
        b"\x80\x03]q\x00(C\x03a.bq\x01\x8a\x05\x00\xf1Se\0G?\xf8\0\0\0\0\0\0\x86q\x02\x86q\x03C\x01cq\x04GA\xd9T\xfc@`\0\0\x8a\x01\xfe\x86q\x05\x86q\x06e.",
    ),
    (
        "4",
        b"\x80\x04\x95\x33\0\0\0\0\0\0\0]\x94(\x8c\x03a.b\x94J\x00\xf1SeG?\xf8\0\0\0\0\0\0\x86\x94\x86\x94\x8c\x01c\x94GA\xd9T\xfc@`\0\0J\xfe\xff\xff\xff\x86\x94\x86\x94e.",
    ),
    (
        "2, lists and texts instead",
        b"\x80\x02]q\x00(]q\x01(U\x03a.b]q\x02(U\x0a1700000000U\x031.5ee]q\x03(U\x01c]q\x04(GA\xd9T\xfc@`\0\0U\x02-2eee.",
    ),
    (
        "2, with a sample from the memo",
        b"\x80\x02]q\x00(U\x03a.bJ\x00\xf1SeG?\xf8\0\0\0\0\0\0\x86\x86U\x01cGA\xd9T\xfc@`\0\0J\xfe\xff\xff\xff\x86\x86q\x07eh\x07a.",
    ),
];

fn message(pickle: &[u8]) -> Vec<u8> {
    let len = u32::try_from(pickle.len()).expect("short");
    [&len.to_be_bytes(), pickle].concat()
}

#[test]
fn pickles_of_every_protocol_say_the_same() {
    let mut carbon = carbon();
    for (name, pickle) in PICKLED {
        let mut out = Samples::default();
        let twice = [message(pickle), message(pickle)].concat();
        carbon.read_pickles(&twice, NOW, &mut out);
        let samples = samples(&out, 0);
        let want = [("a.b".to_owned(), 1_700_000_000, 1.5), ("c".to_owned(), 1_700_000_001, -2.0)];
        assert_eq!(out.skipped.example, None, "protocol {name}");
        assert_eq!(samples[..2], want, "protocol {name}");
        assert_eq!(samples.len(), if name.contains("memo") { 6 } else { 4 });
    }
}

#[test]
fn a_pickle_that_calls_a_function_is_rejected_and_the_next_one_is_read() {
    let evil = b"cos\nsystem\n(S'reboot'\ntR.";
    let stream = [message(evil), message(PICKLED[4].1), message(b"K\x01."), message(b"")].concat();
    let mut out = Samples::default();
    carbon().read_pickles(&stream, NOW, &mut out);
    assert_eq!((samples(&out, 0).len(), out.skipped.count), (2, 3));

    let why = out.skipped.example.expect("the first");
    assert!(
        why.contains("operation 'c'") && why.contains("[(path, (seconds, value)), ...]"),
        "{why}"
    );
}

/// Two bytes repeat a sample with a path of 100 KB.
#[test]
fn a_long_path_cannot_be_repeated_without_end() {
    let path = format!("a.{}", "x".repeat(60_000));
    let mut pickle = b"\x80\x02]q\x00(X".to_vec();
    pickle.extend_from_slice(&60_002_u32.to_le_bytes());
    pickle.extend_from_slice(path.as_bytes());
    pickle.extend_from_slice(b"J\x00\xf1SeK\x01\x86\x86q\x02");
    pickle.extend_from_slice(&b"h\x02".repeat(400_000));
    pickle.extend_from_slice(b"e.");

    let mut out = Samples::default();
    carbon().read_pickles(&[message(&pickle), message(PICKLED[4].1)].concat(), NOW, &mut out);

    let bytes: usize = out.batches.iter().map(|batch| batch.buffer.len()).sum();
    let count = samples(&out, 0).len() as u64;
    assert!((1 << 20..20 << 20).contains(&bytes), "{bytes} bytes");
    assert_eq!(count + out.skipped.count, 400_003, "those of the next message are taken");
    assert!(out.skipped.example.is_some_and(|why| why.contains("so long a path")));
}

/// No sample is invented, and nothing panics.
#[test]
fn corrupt_pickles_are_rejected() {
    let mut random = Random::new("corrupt_pickles_are_rejected");
    let mut reader = pickle::Reader::default();

    for _ in 0..20_000 {
        let (_, pickle) = random.of(&PICKLED);
        let mut corrupt = pickle[..=random.below(pickle.len())].to_vec();
        for _ in 0..random.below(4) {
            let at = random.below(corrupt.len());
            corrupt[at] = random.next() as u8;
        }

        let mut samples = 0;
        let _ = reader.read(&corrupt, |sample| {
            samples += 1;
            assert!(sample.is_none_or(|sample| sample.path.len() <= corrupt.len()));
        });
        assert!(samples <= corrupt.len());
    }
}
