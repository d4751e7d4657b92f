//! StatsD as its clients write it.

use super::mapping::{DefaultsDocument, MappingDocument, Mappings, MappingsDocument};
use super::{Counts, Sink, Statsd};
use m3_metric::{Labels, Timestamp, labels};

/// Records every call.
#[derive(Default)]
struct Calls(Vec<String>);

impl Calls {
    fn add(&mut self, id: &[u8], what: &str) {
        assert!(labels::is_canonical(id));
        let id = Labels::from_canonical(id).quoted_id();
        self.0.push(format!("{} {what}", id.replace("__name__=", "")));
    }
}

impl Sink for Calls {
    fn counter(&mut self, id: &[u8], value: f64) {
        self.add(id, &format!("+{value}"));
    }

    fn counter_at(&mut self, id: &[u8], time: Timestamp, value: f64) {
        self.add(id, &format!("+{value} at {}", time.0 / 1_000_000));
    }

    fn gauge_at(&mut self, id: &[u8], time: Timestamp, value: f64) {
        self.add(id, &format!("was {value} at {}", time.0 / 1_000_000));
    }

    fn gauge(&mut self, id: &[u8], value: f64, is_delta: bool) {
        self.add(id, &format!("{} {value}", if is_delta { "by" } else { "is" }));
    }

    fn timer(&mut self, id: &[u8], values: &[f64], weight: f64) {
        values.iter().for_each(|value| self.add(id, &format!("took {value} x{weight}")));
    }

    fn set(&mut self, id: &[u8], member: &[u8]) {
        self.add(id, &format!("has {}", String::from_utf8_lossy(member)));
    }
}

fn read(statsd: &mut Statsd, lines: &str) -> (Vec<String>, Counts) {
    let mut calls = Calls::default();
    let mut counts = Counts::default();
    statsd.read_lines(lines.as_bytes(), &mut calls, &mut counts);
    (calls.0, counts)
}

fn plain() -> Statsd {
    Statsd::new(Mappings::default())
}

#[test]
fn every_type_reaches_the_sink() {
    let lines = "jobs:3|c\njobs:3|c|@0.1\njobs:-1|c\ndepth:7|g\ndepth:-2|g\ndepth:+2.5|g\n\
                 took:12|ms|@0.5\ntook:12|h\ntook:12|d\nusers:ann:b|s\njobs:4|m\n";
    let (calls, counts) = read(&mut plain(), lines);

    let want = [
        r#"{"jobs"} +3"#,
        r#"{"jobs"} +30"#,
        r#"{"jobs"} +-1"#,
        r#"{"depth"} is 7"#,
        r#"{"depth"} by -2"#,
        r#"{"depth"} by 2.5"#,
        r#"{"took"} took 12 x2"#,
        r#"{"took"} took 12 x1"#,
        r#"{"took"} took 12 x1"#,
        r#"{"users"} has ann:b"#,
        r#"{"jobs"} +4"#,
    ];

    assert_eq!(calls, want);
    assert_eq!(counts, Counts { values: 11, ..Counts::default() });
}

#[test]
fn extensions_of_dogstatsd_are_read() {
    let lines = "app.took:1:2:3|ms|@0.25|#env:prod,canary,zone:eu:1|c:83c0a99c0a54|T1656581400\n\
                 a:1|c:2|ms|@0.5:3|g\n\
                 a:1|c|e:it-false,cn-x|card:low\n\
                 _e{5,4}:title|text|p:low\n_sc|agent.up|0\n";
    let (calls, counts) = read(&mut plain(), lines);
    let tagged = r#"{"app_took",canary="true",env="prod",zone="eu:1"} took"#;
    assert_eq!(calls[..3], [1, 2, 3].map(|value| format!("{tagged} {value} x4")));
    assert_eq!(calls[3..], [r#"{"a"} +1"#, r#"{"a"} took 2 x2"#, r#"{"a"} is 3"#, r#"{"a"} +1"#]);
    assert_eq!((counts.values, counts.events, counts.skipped.count), (7, 2, 0));
}

/// A field that is new, empty or odd costs no value.
#[test]
fn unknown_fields_are_skipped_and_the_line_is_accepted() {
    for field in
        ["0.1", "", "x:y", "Tsoon", "T", "T-5", "T99999999999999999999", "c:", "new:1|#a:b", " "]
    {
        let (calls, counts) =
            read(&mut plain(), &format!("jobs:5|c|{field}\njobs:7|c|@0.5|{field}"));
        assert_eq!((calls.len(), counts.skipped.count), (2, 0), "{field:?}");
        assert!(calls[0].ends_with("+5") && calls[1].ends_with("+14"), "{field:?}: {calls:?}");
    }
}

/// DogStatsD clients never send changes, and StatsD clients never send negative values.
#[test]
fn a_signed_gauge_of_dogstatsd_is_a_value() {
    for field in ["#room:cellar", "c:83c0a99c", "e:it-false", "card:low", "x|c:ci-1", "T1656581400"]
    {
        let (calls, _) = read(&mut plain(), &format!("cold:-5|g|{field}\ncold:+5|g|{field}"));
        let was = if field.starts_with('T') { ("was -5", "was 5") } else { ("is -5", "is 5") };
        assert!(calls[0].contains(was.0) && calls[1].contains(was.1), "{field}: {calls:?}");
    }
    let (calls, _) = read(&mut plain(), "cold:-5|g\ncold:-5|g|@1\ncold,room=cellar:-5|g|new");
    assert!(calls.iter().all(|call| call.ends_with("by -5")), "{calls:?}");
}

#[test]
fn counters_and_gauges_may_have_timestamps() {
    let lines = "views:15|c|#env:dev|T1656581400\nviews:1:2|c|@0.5|T1656581400123\n\
                 load:1:3|g|T1656581400|c:x\ntook:5|ms|T1656581400\nusers:ann|s|T1656581400";
    let want = [
        r#"{"views",env="dev"} +15 at 1656581400000"#,
        r#"{"views"} +6 at 1656581400123"#,
        r#"{"load"} was 3 at 1656581400000"#,
        r#"{"took"} took 5 x1"#,
        r#"{"users"} has ann"#,
    ];
    assert_eq!(read(&mut plain(), lines).0, want);
}

#[test]
fn tags_may_be_part_of_the_name() {
    for (line, want) in [
        ("a.b#env=prod,zone=eu:1|c", r#"{"a_b",env="prod",zone="eu"} +1"#),
        ("a.b,env=prod,zone=eu:1|c", r#"{"a_b",env="prod",zone="eu"} +1"#),
        ("a.b[env=prod,zone=eu]:1|c", r#"{"a_b",env="prod",zone="eu"} +1"#),
        ("a[env=prod].b:1|c", r#"{"a_b",env="prod"} +1"#),
        ("a[host=b:80,zone=eu]:1|c", r#"{"a",host="b:80",zone="eu"} +1"#),
        ("a,k-8=x=y,none=,,=z,odd:1|c", r#"{"a",k_8="x=y"} +1"#),
        ("a,env=old:1|c|#env:new", r#"{"a",env="new"} +1"#),
        // These are names.
        ("a,b:1|c", r#"{"a_b"} +1"#),
        ("a#b:1|c", r#"{"a_b"} +1"#),
        ("a[0]:1|c", r#"{"a_0_"} +1"#),
        ("a[b:1|c|#x:[y]:z", r#"{"a_b",x="[y]:z"} +1"#),
        (",b=c:1|c", r#"{"_b_c"} +1"#),
    ] {
        assert_eq!(read(&mut plain(), line).0, [want], "{line}");
    }

    let mut statsd = mapped(vec![mapping("app.*", "jobs", &[("app", "$1"), ("env", "none")])]);
    let want = r#"{"jobs",app="web",env="none",zone="eu"} +1"#;
    assert_eq!(read(&mut statsd, "app.web,env=prod,zone=eu:1|c").0, [want]);
}

#[test]
fn packed_values_come_together() {
    let lines = "a:1:2:-4|c|@0.5\nb:1:+2:-4|g\nb:+1:+2|g\nb:+1:7:-2|g\na:1e308:1e308|c\n";
    let (calls, counts) = read(&mut plain(), lines);
    assert_eq!(calls, [r#"{"a"} +-2"#, r#"{"b"} is -1"#, r#"{"b"} by 3"#, r#"{"b"} is 5"#]);
    assert_eq!((counts.values, counts.skipped.count), (11, 1));
}

#[test]
fn a_long_name_is_not_looked_up_for_each_of_thousands_of_values() {
    let name = "n".repeat(32 << 10);
    let (calls, counts) = read(&mut plain(), &format!("{name}:1{}|c", ":1".repeat(15_999)));
    assert_eq!((calls.len(), counts.values), (1, 16_000));
    let (calls, counts) = read(&mut plain(), &format!("{name}:1|c{}", ":1|c".repeat(7999)));
    assert_eq!((calls.len(), counts.skipped.count), (8, 1));
    assert!(counts.skipped.example.is_some_and(|why| why.contains("too long for so many")));
    let (calls, _) = read(&mut plain(), &format!("{}:1|c{}", "n".repeat(100), ":1|c".repeat(1999)));
    assert_eq!(calls.len(), 2000);
}

#[test]
fn bad_lines_are_counted_and_the_others_are_accepted() {
    for (line, why) in [
        ("jobs", "name:value|type"),
        (":1|c", "name:value|type"),
        ("jobs:1", "name:value|type"),
        ("jobs:1|x", "type is none of"),
        ("jobs:|c", "finite"),
        ("jobs:1:two|c", "finite"),
        ("jobs:nan|c", "finite"),
        ("jobs:1e999|g", "finite"),
        ("users:|s", "finite"),
        ("jobs:1|c|@0", "rate"),
        ("jobs:1|c|@2", "rate"),
        ("jobs:1|c|@", "rate"),
        ("jobs:1|c|#env:\u{1}", ""),
    ] {
        let (calls, counts) = read(&mut plain(), &format!("good:1|c\n{line}\ngood:2|c"));
        if why.is_empty() {
            assert_eq!(calls.len(), 3, "{line}");
            continue;
        }
        assert_eq!((calls.len(), counts.skipped.count), (2, 1), "{line}");
        let example = counts.skipped.example.expect("the line");
        assert!(example.contains(why), "{example}");
    }

    let mut counts = Counts::default();
    plain().read_lines(b"a\xff:1|c", &mut Calls::default(), &mut counts);
    assert!(counts.skipped.example.is_some_and(|why| why.contains("UTF-8")));
}

#[test]
fn names_are_escaped_as_statsd_exporter_does() {
    for (name, want) in
        [("a.b-c", "a_b_c"), ("a--b", "a_b"), ("7up", "_7up"), ("\u{e4}/", "__"), ("a.-b", "a__b")]
    {
        assert_eq!(read(&mut plain(), &format!("{name}:1|c")).0, [format!("{{\"{want}\"}} +1")]);
    }
}

fn mapping(pattern: &str, name: &str, labels: &[(&str, &str)]) -> MappingDocument {
    let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    MappingDocument {
        pattern: pattern.to_owned(),
        name: name.to_owned(),
        labels: labels.collect(),
        ..MappingDocument::default()
    }
}

fn mapped(mappings: Vec<MappingDocument>) -> Statsd {
    let document = MappingsDocument { mappings, ..MappingsDocument::default() };
    Statsd::new(Mappings::new(&document).expect("they are good"))
}

#[test]
fn mappings_make_labels_of_names() {
    let drop = MappingDocument { action: Some("drop".to_owned()), ..mapping("noise.*", "", &[]) };
    let regex = MappingDocument {
        match_type: Some("regex".to_owned()),
        scale: Some(0.001),
        ..mapping(r"^web\.(\w+)--(?P<code>\d+)$", "web_$1", &[("code", "$2")])
    };

    let timers = MappingDocument {
        match_metric_type: Some("timer".to_owned()),
        honor_labels: true,
        ..mapping("only.*", "timers", &[("env", "$1"), ("cost", "5$")])
    };

    let mut statsd = mapped(vec![
        regex,
        mapping("test.*.*.counter", "${2}_total", &[("provider", "$1"), ("job", "${1}_server")]),
        drop,
        timers,
        mapping("test.a.b.*", "later", &[]),
    ]);

    for _ in 0..2 {
        let lines = "test.a.b.counter:1|c|#provider:sent,x:y\ntest.a.b.gauge:1|g\ntest.a.counter:1|c\n\
                     noise.x:1|c\nweb.get--200:5|ms\nonly.x:1|c\nonly.x:1|ms|#env:sent\n";
        let (calls, counts) = read(&mut statsd, lines);

        let want = [
            r#"{"b_total",job="a_server",provider="a",x="y"} +1"#,
            r#"{"later"} is 1"#,
            r#"{"test_a_counter"} +1"#,
            r#"{"web_get",code="200"} took 0.005 x1"#,
            r#"{"only_x"} +1"#,
            r#"{"timers",cost="5$",env="sent"} took 0.001 x1"#,
        ];
        assert_eq!(calls, want);
        assert_eq!((counts.values, counts.dropped), (6, 1));
    }
}

/// As statsd_exporter has them, whose mappings these are.
#[test]
fn milliseconds_are_seconds_where_there_are_mappings() {
    let own = MappingDocument { scale: Some(1.0), ..mapping("own", "own", &[]) };
    let mut statsd = mapped(vec![mapping("a.*", "a", &[]), own]);
    let (calls, _) = read(&mut statsd, "a.b:35|ms\na.b:35|h\na.b:35|d\nother:250|ms\nown:35|ms");

    let want = [
        r#"{"a"} took 0.035 x1"#,
        r#"{"a"} took 35 x1"#,
        r#"{"a"} took 35 x1"#,
        r#"{"other"} took 0.25 x1"#,
        r#"{"own"} took 35 x1"#,
    ];
    assert_eq!(calls, want);
    assert_eq!(read(&mut plain(), "a.b:35|ms").0, [r#"{"a_b"} took 35 x1"#]);
}

#[test]
fn defaults_hold_for_mappings_that_do_not_say_otherwise() {
    let glob = MappingDocument { match_type: Some("glob".to_owned()), ..mapping("b.*", "b", &[]) };
    let mappings = vec![mapping("^a(.+)", "a", &[("rest", "$1"), ("all", "$0")]), glob];
    let match_type = Some("regex".to_owned());
    let defaults = DefaultsDocument { match_type, ..DefaultsDocument::default() };
    let document = MappingsDocument { defaults, mappings };
    let mut statsd = Statsd::new(Mappings::new(&document).expect("they are good"));
    let want = [r#"{"a",all="ab.c",rest="b.c"} +1"#, r#"{"b"} +1"#];
    assert_eq!(read(&mut statsd, "ab.c:1|c\nb.c:1|c").0, want);

    for (glob_disable_ordering, want) in [(false, "first"), (true, "second")] {
        let defaults = DefaultsDocument { glob_disable_ordering, ..DefaultsDocument::default() };
        let mappings = vec![mapping("a.*.*", "first", &[]), mapping("a.b.*", "second", &[])];
        let mappings = Mappings::new(&MappingsDocument { defaults, mappings }).expect("good");
        let (calls, _) = read(&mut Statsd::new(mappings), "a.b.c:1|c");
        assert_eq!(calls, [format!("{{\"{want}\"}} +1")]);
    }
}

#[test]
fn mappings_that_cannot_work_are_rejected() {
    let with = |change: fn(&mut MappingDocument)| {
        let mut bad = mapping("a.*", "a", &[]);
        change(&mut bad);
        bad
    };
    for (bad, why) in [
        (mapping("a.*b", "a", &[]), "match_type: regex"),
        (mapping("a..b", "a", &[]), "empty part"),
        (mapping("a.*", "", &[]), "no name"),
        (mapping("a.*", "a_$2", &[]), "does not capture"),
        (mapping("a.*", "a", &[("b-c", "d")]), "letters, digits"),
        (with(|bad| bad.match_type = Some("fuzzy".to_owned())), "glob nor regex"),
        (with(|bad| bad.action = Some("keep".to_owned())), "map nor drop"),
        (with(|bad| bad.match_metric_type = Some("count".to_owned())), "counter, gauge"),
        (with(|bad| bad.scale = Some(f64::NAN)), "scale"),
    ] {
        let mappings = vec![mapping("x", "x", &[]), bad];
        let document = MappingsDocument { mappings, ..MappingsDocument::default() };
        let error = Mappings::new(&document).expect_err(why).to_string();
        assert!(error.contains("mapping 2") && error.contains(why), "{error}");
    }
}
