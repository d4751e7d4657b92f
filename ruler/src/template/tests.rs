//! What templates expand to, what is rejected, and that no text exceeds the limits.

use super::*;

/// 2024-02-29T15:04:05.250Z
const NOW_MS: i64 = 1_709_219_045_250;

fn element(host: &str, value: f64) -> Element {
    let labels = Labels::from_pairs([("host", host)]).unwrap();
    Element { labels, time_ms: NOW_MS, value, histogram: None }
}

fn run_query(query: &str) -> Result<Vec<Element>, String> {
    let histogram = Histogram { count: 3.0, sum: 4.5, positive: vec![(1, 3.0)], ..<_>::default() };
    match query {
        "load" => Ok(vec![element("b", 2.0), element("a", 0.5)]),
        "many" => Ok((0..2_000).map(|n| element(&format!("h{n}"), 1.0)).collect()),
        "latency" => Ok(vec![Element { histogram: Some(histogram.into()), ..element("a", 0.0) }]),
        "broken" => Err("no quorum".to_owned()),
        _ => Ok(Vec::new()),
    }
}

/// The outcome, and the queries that it took.
fn expand_with_queries(text: &str) -> (Result<String, TemplateError>, Vec<String>) {
    let mut queries = QueryResults::new();
    let result = Template::parse("t", text).and_then(|template| {
        loop {
            let context = Context {
                labels: &Labels::from_pairs([("job", "api"), ("instance", "db1.eu:9100")]).unwrap(),
                value: 1_234_567.5,
                histogram: None,
                external_labels: &Labels::from_pairs([("site", "eu")]).unwrap(),
                external_url: "https://m3.example/ui",
                time_ms: NOW_MS,
                queries: &queries,
            };
            match template.expand(&context)? {
                Expansion::Text(text) => return Ok(text),
                Expansion::NeedsQuery(query) => {
                    assert!(queries.insert(query.clone(), run_query(&query)).is_none());
                }
            }
        }
    });
    (result, queries.into_keys().collect())
}

fn problem(text: &str) -> Problem {
    match expand_with_queries(text).0.expect_err(text).problem {
        Problem::Call(_, inner) => *inner,
        other => other,
    }
}

/// Each line is `template => text`.
fn assert_expansions(table: &str) {
    for line in table.trim().lines() {
        let (template, expected) = line.trim().split_once(" => ").unwrap();
        assert_eq!(expand_with_queries(template).0.as_deref(), Ok(expected), "{template}");
    }
}

#[test]
fn variables_and_control_flow() {
    assert_expansions(
        r#"
        {{$labels.job}} <{{$labels.none}}> <{{index .Labels "a.b"}}> => api <> <>
        {{$labels}} {{len $labels}} {{$.Value}} => map[instance:db1.eu:9100 job:api] 2 1.2345675e+06
        {{$externalLabels.site}} {{$externalURL}} {{pathPrefix}} => eu https://m3.example/ui /ui
        {{range $k, $v := $labels}}{{$k}}={{$v}};{{end}} => instance=db1.eu:9100;job=api;
        {{if eq $labels.none ""}}a{{end}}{{if lt $value 1.0}}b{{else if 1}}c{{end}} => ac
        {{with $labels.none}}a{{else with $x := 2}}{{.}}{{$x}}{{end}}{{print ""}} => 22
        {{range 9}}{{if eq . 1 2}}{{continue}}{{end}}{{if gt . 3}}{{break}}{{end}}{{.}}{{end}} => 03
        {{$x := "a"}}{{if 1}}{{$x = "b"}}{{$x := "c"}}{{end}}{{$x}} => b
        {{or $labels.none "none"}} {{and 0 (first 1)}} {{3 | or 0}} {{3 | or 2}} {{not 0}} => none 0 3 2 true
        a {{- /* "note" */ -}} b {{slice "hello" 1 3}} {{print 1 2 "x" 3}} => ab el 1 2x3
        {{define "p"}}{{.arg1}}{{.arg7}}{{end}}{{template "p" args 1 2}} => 2<no value>
        {{html "<a>"}} {{js "'"}} {{urlquery "a b&"}} => &lt;a&gt; \' a+b%26
        "#,
    );
}

#[test]
fn numbers_are_formatted_as_in_go() {
    assert_expansions(
        r#"
        {{100000.0}} {{1e6}} {{0.0001}} {{0.00001}} {{print -2.50 ""}} => 100000 1e+06 0.0001 1e-05 -2.5
        {{printf "%.2f|%8.1e|%-6.3g|%+05d|%#x" 2.345 1234.5 0.5 42 255}} => 2.35| 1.2e+03|0.5   |+0042|0xff
        {{printf "%d %.1f %s" 1.5 "abc"}} => %!d(float64=1.5) %!f(string=a) %!s(MISSING)
        {{printf "%q %5.2s %t%%" "a" "éàü" true 7}} => "a"    éà true%%!(EXTRA int=7)
        {{printf "%[2]v %[1]*[2]v %" 3 1.0}} => 1   1 %!(NOVERB)
        {{humanize $value}} {{humanize "0.00025"}} {{humanize 0}} {{humanize 1e30}} => 1.235M 250u 0 1e+06Y
        {{humanize1024 3072}} {{humanize1024 0.5}} {{humanize "-Inf"}} => 3ki 0.5 -Inf
        {{humanizePercentage 0.99999}} {{humanizePercentage 99.999}} {{humanizePercentage "NaN"}} => 100% 1e+04% NaN%
        {{humanizeDuration 90061}}, {{humanizeDuration -61.9}}, {{humanizeDuration "0.02"}} => 1d 1h 1m 1s, -1m 1s, 20ms
        "#,
    );
}

#[test]
fn times_and_durations_have_methods() {
    assert_expansions(
        r#"
        {{humanizeTimestamp "86400.5"}} => 1970-01-02 00:00:00.5 +0000 UTC
        {{(toTime now).Format "Monday Jan _2 06, 3:04PM Z07:00 002 Month"}} => Thursday Feb 29 24, 3:04PM Z 060 Month
        {{(toTime 0.5).Format "2006-01-02T03:04:05.000pm -07:00 _2"}} => 1970-01-01T12:00:00.500am +00:00  1
        {{$t := toTime now}}{{($t.Add (parseDuration "-1d" | toDuration)).Unix}} {{$t.Month}} => 1709132645 February
        {{((toTime now).AddDate 1 0 0).Truncate (toDuration "3600")}} => 2025-03-01 15:00:00 +0000 UTC
        {{$d := (toTime "5400").Sub (toTime 0)}}{{$d}} {{$d.Hours}} {{$d.Round 36e11}} => 1h30m0s 1.5 2h0m0s
        "#,
    );
}

#[test]
fn strings_and_addresses() {
    assert_expansions(
        r#"
        {{title "it's a-b c_d e.f GO 1st"}} {{toUpper "straße"}} => It's A-B C_d E.f GO 1St STRAßE
        {{stripPort $labels.instance}} {{stripPort "[::2]:80"}} {{stripPort "::2"}} => db1.eu ::2 ::2
        {{stripDomain $labels.instance}} {{stripDomain "10.0.0.1:80"}} => db1:9100 10.0.0.1:80
        {{reReplaceAll `(\d)\.` "<$1>" "a1.b2."}} {{reReplaceAll "x*" "-" "éxü"}} => a<1>b<2> -é-ü-
        {{match "p" $labels.job}} {{match "^p" $labels.job}} => true false
        {{tableLink "a > 1"}} => /graph?g0.expr=a+%3E+1&g0.tab=1
        "#,
    );
}

#[test]
fn queries_are_requested_once_and_only_if_reached() {
    assert_expansions(
        r#"
        {{range query "load" | sortByLabel "host"}}{{.Labels.host}}={{value .}};{{end}} => a=0.5;b=2;
        {{range query "none"}}a{{else}}b{{end}} {{(index (query "load") 1).Value}} => b 0.5
        {{with query "latency" | first | value}}{{.}} {{.Sum}}{{end}} => {count:3, sum:4.5, (1,2]:3} 4.5
        "#,
    );

    let nested = r#"{{range query "load"}}{{label "host" . | query}}{{else}}{{query "c"}}{{end}}"#;
    assert_eq!(expand_with_queries(nested).1, ["a", "b", "load"]);
    assert_eq!(problem(r#"{{query "broken"}}"#), Problem::Query("no quorum".to_owned()));

    let endless = "{{range 999}}{{print . | query}}{{end}}";
    assert_eq!(expand_with_queries(endless).1.len(), QUERIES_MAX);
    assert_eq!(problem(endless), Problem::TooManyQueries);
}

#[test]
fn mistakes_are_found_when_parsing() {
    let unknown = |name: &str| Problem::UnknownVariable(name.to_owned());
    let cases = [
        ("{{if 1}}a", Problem::Unbalanced),
        ("{{.}}{{end}}", Problem::Unbalanced),
        ("{{else}}", Problem::Unbalanced),
        ("{{define `a`}}", Problem::Unbalanced),
        ("{{if 0}}{{humanise 1}}{{end}}", Problem::UnknownFunction("humanise".to_owned())),
        ("{{$label.job}}", unknown("$label")),
        ("{{if $x := 1}}{{end}}{{$x}}", unknown("$x")),
        ("{{define `a`}}{{$value}}{{end}}", unknown("$value")),
        ("{{range 1}}{{else}}{{break}}{{end}}", Problem::OutsideRange),
        ("{{1 | 2}}", Problem::NotCallable),
        ("{{define `a`}}1{{end}}{{define `a`}}2{{end}}", Problem::DefinedTwice("a".to_owned())),
        ("{{$value", Problem::Syntax("unclosed action".to_owned())),
    ];
    for (text, expected) in cases {
        assert_eq!(Template::parse("t", text).expect_err(text).problem, expected, "{text}");
    }
    assert!(is_constant("{a} }}"));
}

#[test]
fn an_error_names_line_and_function() {
    let error = expand_with_queries("a\n{{gt $value 1}}").0.unwrap_err().to_string();
    assert!(error.starts_with("template: t:2: error calling gt: cannot compare float64 with int"));
    assert_eq!(problem("{{query `none` | first}}"), Problem::EmptyVector);
    assert_eq!(problem("{{title}}"), Problem::ArgumentCount { expected: 1, got: 0 });
}

#[test]
fn limits_stop_runaway_templates() {
    let doubling = "{{define `a`}}{{with .}}{{template `a` slice . 1}}{{template `a` slice . 1}}\
        {{end}}{{end}}{{template `a` printf `%40s` ``}}";
    let cases = [
        ("{{range 99999}}0123456789{{end}}", Problem::TooLong),
        ("{{$x := `a`}}{{range 99}}{{$x = print $x $x}}{{end}}", Problem::TooLong),
        ("{{$x := `'`}}{{range 99}}{{$x = js $x}}{{end}}", Problem::TooLong),
        ("{{$x := 1}}{{range 99}}{{$x = args $x $x}}{{end}}{{$x}}", Problem::TooLong),
        ("{{$x := printf `%999s` ``}}{{reReplaceAll `` $x (slice $x 900)}}", Problem::TooLong),
        ("{{$x := 1}}{{range 9999}}{{$x = args $x}}{{end}}", Problem::TooDeep),
        ("{{define `a`}}{{template `a`}}{{end}}{{template `a`}}", Problem::TooDeep),
        ("{{range 9223372036854775807}}{{end}}", Problem::TooExpensive),
        ("{{range 999}}{{$x := query `many` | sortByLabel `host`}}{{end}}", Problem::TooExpensive),
        ("{{match `\\pL{100}` ``}}", Problem::TooExpensive),
        (doubling, Problem::TooExpensive),
        ("{{printf `%.99999999999999999999f` 1.0}}", Problem::TooWide),
        (&"a".repeat(TEXT_BYTES_MAX + 1), Problem::TooLong),
        (&["{{if 0}}", &"{{else if 0}}".repeat(4_000), "{{end}}"].concat(), Problem::TooManyElses),
    ];
    for (text, expected) in cases {
        assert_eq!(problem(text), expected, "{text:.80}");
    }

    let large =
        "{{range query `many` | sortByLabel `host`}}{{.Labels.host}} {{humanize .Value}}{{end}}";
    assert!(expand_with_queries(large).0.unwrap().ends_with("h999 1"));
}

/// The thread of a test has a quarter of the stack of a core.
#[test]
fn the_deepest_templates_fit_the_stack() {
    let blocks = ["{{if 1}}".repeat(97), "{{end}}".repeat(98)];
    let deepest = [&blocks[0], "{{if 0}}", &"{{else if 0}}".repeat(ELSES_MAX), &blocks[1]].concat();
    assert_eq!(problem(&deepest), Problem::TooDeep);

    let parentheses = |count| ["{{", &"(".repeat(count), "1", &")".repeat(count), "}}"].concat();
    assert_eq!(expand_with_queries(&parentheses(99)).0.unwrap(), "1");
    assert!(matches!(problem(&parentheses(30_000)), Problem::Syntax(_)));
}

#[test]
fn no_call_panics_on_extreme_arguments() {
    let values = "nil,-1,0,9223372036854775807,-1e308,5e-324,`é%[9]*.é.0`,`%.999g%c`,`NaN`,.,\
        $labels,(query `load`),(toTime -9223372036),(toDuration -1e30)";
    let methods = ["Add", "Sub", "Round", "Truncate", "Format", "Abs", "AddDate 2147483647"];
    let receivers = ["(toTime 9223372036)", "(toDuration -1e30)"];
    let methods = receivers.map(|receiver| methods.map(|name| format!("{receiver}.{name}")));

    let mut expanded = 0;
    for callee in functions::all().map(|one| one.name.to_owned()).chain(methods.concat()) {
        for first in values.split(',').chain([""]) {
            for second in values.split(',').chain([""]) {
                let text = format!("{{{{{callee} {first} {second}}}}}");
                expanded += usize::from(expand_with_queries(&text).0.is_ok());
            }
        }
    }
    assert!(expanded > 1_000, "{expanded}");
}

#[test]
fn no_corruption_of_a_template_panics() {
    let text = r#"é{{- define "é\x41\u00e9"}}{{'é'}}{{.5}}{{-0x1.8p1}}{{0b1}}{{end -}} {{/*é*/}}
        {{range $i, $é := (args 017).arg0 | or}}{{block `b` .}}{{end}}{{else if .é}}{{end}}"#;
    assert!(expand_with_queries(text).0.is_ok());

    for (start, _) in text.char_indices() {
        for end in (start..=text.len()).filter(|end| text.is_char_boundary(*end)) {
            let (result, _) = expand_with_queries(&[&text[..start], &text[end..]].concat());
            assert!(result.err().is_none_or(|error| (1..=2).contains(&error.line)));
        }
    }
}

#[test]
fn rare_verbs_and_flags_are_those_of_go() {
    assert_expansions(
        r#"
        {{printf "%q %.1s %#v" $externalLabels $externalLabels $externalLabels}} => map["site":"eu"] map[s:e] map[string]string{"site":"eu"}
        {{printf "%#q %+q % #x %.1X" "a" "é" "hi" "é"}} => `a` "\u00e9" 0x68 0x69 C3
        {{printf "[%06.3d] %#06x [%.0d] %O %#o" 7 10 0 9 0}} => [   007] 0x00000a [] 0o11 0
        {{printf "%x %.0x %b %#g %#.0f" 1.5 1.5 1.0 2.5 3.0}} => 0x1.8p+00 0x1p+01 4503599627370496p-52 2.50000 3.
        {{query "load" | first | printf "%+v"}} => &{Labels:map[host:b] Value:2}
        {{humanize "2_500"}} {{humanize "-0x1.8p1"}} {{not (toDuration 0)}} => 2.5k -3 false
        {{((toTime 1.5).In (toTime 0).Location).MarshalText | printf "%s"}} => 1970-01-01T00:00:01.5Z
        "#,
    );
}

#[test]
fn long_texts_can_be_shortened_and_each_series_can_have_a_query() {
    assert_expansions(
        r#"
        {{printf "%1000s%1000s%1000s" "" "" "é" | reReplaceAll "(?s)^(.{0,1000}).*" "$1" | len}} => 1000
        {{printf "%1000s%1000s" "" "" | reReplaceAll "^(.{700}).+$" "$1..." | len}} => 703
        {{range 50}}{{range printf "x%d" . | query}}{{end}}{{end}}done => done
        "#,
    );
}
