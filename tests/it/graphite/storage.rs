//! How Graphite queries read the store: steps, pushdown, `**`, namespaces, restrictions and limits.

use super::{CARBON, GRAPHITE, find, now_rounded, render, start, targets, try_render, values};
use crate::harness::{Client, Random, Response, assert_contains, encode_form, write_body};
use crate::limits::start_with;
use crate::resolutions::add_namespace_of;
use m3_graphite::Glob;
use m3_metric::sample::STALE_NAN_BITS;
use serde_json::{Value as Json, json};

const HOUR_S: i64 = 3600;
const STEPS: i64 = 20;

/// A name such as `a.b;tag=value`, and its samples in milliseconds.
pub type Stored = (String, Vec<(i64, f64)>);

/// Selections of [`random_tree`]. Those below `odd` have NaNs and stale markers.
const SELECTIONS: [&str; 6] = [
    "top.*.*.*",
    "top.odd.*.*",
    "top.{a,b}.h[0-3].*",
    "top.**",
    "**.m1",
    "seriesByTag('dc=~eu|us')",
];
const AGGREGATIONS: [&str; 10] = [
    "sumSeries(@)",
    "averageSeries(@)",
    "minSeries(@)",
    "maxSeries(@)",
    "countSeries(@)",
    "groupByNode(@,2,'sum')",
    "groupByNode(@,1,'count')",
    "groupByNodes(@,'max',1,3)",
    "groupByTags(@,'average','dc')",
    "sumSeriesWithWildcards(@,2)",
];

/// Series with gaps and several samples in a step, and the range of [`STEPS`] steps that ends a
/// minute ago. Some have samples only at its very end, outside of it.
pub fn random_tree(random: &mut Random) -> (Vec<Stored>, (i64, i64)) {
    let until = now_rounded(10) - 60;
    let from = until - 10 * STEPS;

    let series = (0..48).map(|number| {
        let branch = ["a", "b", "odd"][number % 3];
        let host = number / 3 % 8;
        let deeper = if number % 7 == 0 { ".x" } else { "" };
        let dc = ["eu", "us"][host % 2];
        let mut samples = Vec::new();
        let mut ms = from * 1000 + i64::from(random.below(20_000_u32));

        while ms < until * 1000 && number % 11 != 0 {
            let value = match random.below(8) {
                0 if branch == "odd" => f64::NAN,
                1 if branch == "odd" => f64::from_bits(STALE_NAN_BITS),
                _ => f64::from(random.below(2000_u32)) / 8.0 - 100.0,
            };
            samples.push((ms, value));
            ms += random.of(&[1, 4_999, 10_000, 10_000, 35_000]);
        }

        samples.push((until * 1000, 1e6));
        (format!("top.{branch}.h{host}{deeper}.m{};dc={dc}", number / 24), samples)
    });
    (series.collect(), (from, until))
}

/// A remote write body with the labels that carbon gives. A name may have tags only.
pub fn body_of(series: &[Stored]) -> Vec<u8> {
    let nodes: Vec<String> = (0..9).map(|index| format!("__g{index}__")).collect();
    let labels = series.iter().map(|(name, _)| {
        let mut parts = name.split(';');
        let path = parts.next().unwrap().split_terminator('.');
        let tags = parts.map(|tag| tag.split_once('=').unwrap());
        nodes.iter().map(String::as_str).zip(path).chain(tags).collect::<Vec<_>>()
    });
    let labels: Vec<_> = labels.collect();
    let series = labels.iter().zip(series).map(|(labels, one)| (&labels[..], &one.1[..]));
    write_body(&series.collect::<Vec<_>>())
}

/// Stores points in Unix seconds, in the namespace of `policy` if there is one.
pub fn store(client: &mut Client, policy: Option<&str>, name: &str, points: &[(i64, f64)]) {
    let samples = points.iter().map(|(seconds, value)| (seconds * 1000, *value)).collect();
    let headers = policy.map(|is| [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", is)]);
    let headers = headers.as_slice().concat();
    let body = body_of(&[(name.to_owned(), samples)]);
    client.send("POST", "/api/v1/prom/remote/write", &headers, &body).expect(200);
}

/// Every selection of [`random_tree`], alone and within every aggregation.
pub fn all_targets() -> impl Iterator<Item = String> {
    let calls = ["@"].into_iter().chain(AGGREGATIONS);
    calls.flat_map(|call| SELECTIONS.map(|selection| call.replace('@', selection)))
}

/// Asserts that two responses of `render` are equal, their values to 1e-9.
#[track_caller]
pub fn assert_same(found: &Json, wanted: &Json, target: &str) {
    assert_eq!(targets(found), targets(wanted), "{target}");
    assert!(!targets(found).is_empty(), "{target}");

    for (found, wanted) in found.as_array().unwrap().iter().zip(wanted.as_array().unwrap()) {
        let is_close = |(a, b): (Option<f64>, Option<f64>)| match a.zip(b) {
            Some((a, b)) => (a - b).abs() <= 1e-9 * b.abs().max(1.0),
            None => a == b,
        };
        let own = values(found);
        let other = values(wanted);
        let is_same = own.len() == other.len() && own.into_iter().zip(other).all(is_close);
        assert!(is_same && found["tags"] == wanted["tags"], "{target}:\n{found}\n{wanted}");
    }
}

/// Renders at the root, where values are not rounded and series of nulls keep their points.
#[track_caller]
pub fn render_exactly(client: &mut Client, target: &str, range: (i64, i64)) -> Json {
    render_with(client, target, range, &[]).expect(200).json()
}

pub fn render_with(
    client: &mut Client,
    target: &str,
    (from, until): (i64, i64),
    headers: &[(&str, &str)],
) -> Response {
    let from = from.to_string();
    let until = until.to_string();
    let form = [("target", target), ("from", &from), ("until", &until), ("format", "json")];
    client.send("GET", &format!("/render?{}", encode_form(&form)), headers, b"")
}

#[test]
fn a_step_has_its_last_sample_and_pushdown_changes_no_result() {
    let node = start();
    let mut random = Random::new("a_step_has_its_last_sample");
    let client = &mut node.client();
    let (mut series, range) = random_tree(&mut random);
    client.remote_write(&body_of(&series)).expect(200);
    series.sort_by(|a, b| a.0.cmp(&b.0));

    let rendered = render_exactly(client, "top.**", range);
    assert_eq!(targets(&rendered), Vec::from_iter(series.iter().map(|(name, _)| name)));
    for ((name, samples), rendered) in series.iter().zip(rendered.as_array().unwrap()) {
        let last = |step: i64| {
            let within = samples.iter().rfind(|(ms, _)| (ms / 1000 - range.0) / 10 == step);
            within.map(|(_, value)| *value).filter(|value| !value.is_nan())
        };
        assert_eq!(values(rendered), Vec::from_iter((0..STEPS).map(last)), "{name}");
    }

    for (call, selection) in AGGREGATIONS.iter().flat_map(|call| SELECTIONS.map(|one| (call, one)))
    {
        let pushed = render_exactly(client, &call.replace('@', selection), range);
        let at_root = call.replace('@', &format!("exclude({selection},'^$')"));
        assert_same(&pushed, &render_exactly(client, &at_root, range), &at_root);
    }

    for text in ["**", "**.m1", "top.a**", "top.**.x.*", "**h3.m?", "*.**.h[12].**", "t**.b.**m0"] {
        let regex = Glob::parse(text).unwrap().regex().unwrap();
        let names = series.iter().map(|(name, _)| name);
        let wanted = names.filter(|name| regex.is_match_unlimited(name.split(';').next().unwrap()));
        assert_eq!(targets(&render(client, text, range)), Vec::from_iter(wanted), "{text}");
    }
}

/// The name, the step in seconds and the values that are not null, of each series.
fn summary(response: Response) -> String {
    let line = |series: &Json| {
        let step_s = series["step_size_ms"].as_i64().unwrap() / 1000;
        let values = Vec::from_iter(values(series).into_iter().flatten());
        format!("{} {step_s}s {values:?}", series["target"].as_str().unwrap())
    };
    Vec::from_iter(response.expect(200).json().as_array().unwrap().iter().map(line)).join(", ")
}

#[test]
fn each_series_comes_from_the_namespace_that_suits_the_range() {
    for all_data in [false, true] {
        let config = format!("coordinator: {{carbon: {{aggregateNamespacesAllData: {all_data}}}}}");
        let node = start_with(&config, &["--cores", "0,1"]);
        let client = &mut node.client();
        let until = now_rounded(HOUR_S) - HOUR_S;
        add_namespace_of(client, "raw", (12, "2h"), None);
        let namespaces = [("20s", 24), ("1m", 240), ("10m", 2400)];
        for (value, (resolution, hours)) in (1..).zip(namespaces) {
            add_namespace_of(client, resolution, (hours, "2h"), Some((resolution, true)));
            let policy = format!("{resolution}:{hours}h");
            let point = [(until - 600, value.into())];
            store(client, Some(&policy), "a.all", &point);
            store(client, Some(&policy), ";__name__=up", &point);
        }
        store(client, Some("1m:240h"), "a.minute", &[(until - 600, 5.0)]);
        store(client, None, "a.raw", &[(until - 600, 6.0)]);
        store(client, None, ";__name__=up", &[(until - 600, 7.0)]);
        let mut since = |target: &str, hours: i64, headers: &[(&str, &str)]| {
            summary(render_with(client, target, (until - hours * HOUR_S, until), headers))
        };

        // Without the setting M3 reads all namespaces, and prefers the longest if one is too short.
        let (recent, old) = match all_data {
            false => {
                ("a.all 20s [1.0], a.minute 60s [5.0]", "a.all 600s [3.0], a.minute 60s [5.0]")
            }
            true => ("a.all 20s [1.0]", "a.all 60s [2.0], a.minute 60s [5.0]"),
        };
        assert_eq!(since("a.*", 1, &[]), format!("{recent}, a.raw 10s [6.0]"));
        assert_eq!(since("a.*", 48, &[]), format!("{old}, a.raw 10s [6.0]"));
        assert_eq!(since("a.all", 480, &[]), "a.all 600s [3.0]");
        assert_eq!(since("sumSeries(a.{all,raw})", 1, &[]), "sumSeries(a.{all,raw}) 20s [7.0]");
        let named = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1m:240h")];
        assert_eq!(since("a.*", 1, &named), "a.all 60s [2.0], a.minute 60s [5.0]");
        assert_eq!(since("seriesByTag('name=up')", 1, &[]), "up 10s [7.0]");
        assert!(since("seriesByTag('name=up')", 48, &[]).starts_with("up 60s ["));

        // The path was stored before there was an aggregated namespace for it.
        store(client, None, "b", &[(until - 1200, 8.0), (until - 600, 0.0)]);
        store(client, Some("20s:24h"), "b", &[(until - 600, 9.0)]);
        let sum = summary(render_with(client, "sumSeries(b)", (until - HOUR_S, until), &[]));
        assert_eq!(sum, "sumSeries(b) 20s [8.0, 9.0]");
        assert!(find(client, "a.*").contains(&("a.raw".to_owned(), true)));
    }
}

#[test]
fn a_restriction_applies_to_every_fetch_and_search() {
    let node = start();
    let client = &mut node.client();
    let until = now_rounded(10) - 60;
    let range = (until - 20, until);
    store(client, None, "a.x;team=red", &[(range.0, 1.0)]);
    store(client, None, "a.x;team=green", &[(range.0, 2.0), (range.0 + 10, 3.0)]);
    store(client, None, "a.secret.y;team=blue", &[(range.0, 100.0)]);

    let restrict = |kind: &str, value: &str| {
        let matcher = json!({ "name": "team", "type": kind, "value": value });
        json!({ "match": [matcher], "strip": ["team"] }).to_string()
    };
    let red = restrict("EQUAL", "red");
    let two = restrict("NOTEQUAL", "blue");

    for (restriction, wanted) in [(&red, "10s [1.0]"), (&two, "10s [")] {
        let headers = [("M3-Restrict-By-Tags-JSON", restriction.as_str())];
        let series = summary(render_with(client, "**", range, &headers));
        assert!(
            series.starts_with(&format!("a.x {wanted}")) && !series.contains(", a"),
            "{series}"
        );

        let sum = summary(render_with(client, "sumSeries(**)", range, &headers));
        assert!(
            sum.starts_with(&format!("sumSeries(**) {wanted}")) && !sum.contains("100"),
            "{sum}"
        );

        for search in ["find?query=a.*", "find?query=a.**", "expand?query=*.*", "index.json"] {
            let path = format!("{GRAPHITE}/metrics/{search}");
            let found = client.send("GET", &path, &headers, b"").expect(200).text();
            assert!(found.contains("a.x") && !found.contains("secret"), "{search}: {found}");
        }
    }
}

#[test]
fn limits_cover_a_whole_request() {
    let limits = "  limits: {perQuery: {maxMemoryBytes: 4000000, maxFetchedSeries: 500}}\n";
    let node = start_with(&format!("{CARBON}{limits}"), &["--cores", "0,1"]);
    let client = &mut node.client();
    let until = now_rounded(10) - 60;
    let series = (0..600).map(|n| (format!("a.g{}.m{n}", n % 2), vec![((until - 10) * 1000, 1.0)]));
    client.remote_write(&body_of(&series.collect::<Vec<_>>())).expect(200);
    let minute = (until - 60, until);
    let day = (until - 24 * HOUR_S, until);

    // The cores compute the sum, so its series need no memory.
    let sum = summary(try_render(client, "sumSeries(a.g0.*)", day, &[]));
    assert_eq!(sum, "sumSeries(a.g0.*) 10s [300.0]");
    assert_contains(&try_render(client, "a.g0.*", day, &[]).text(), &["maxMemoryBytes"]);
    // Each of these fits alone.
    assert_eq!(targets(&render(client, "a.g0.m1?", day)).len(), 5);
    let many = Vec::from_iter((10..30).map(|n| format!("a.*.m{n}?"))).join(",");
    let rejected = try_render(client, &format!("group({many})"), day, &[]);
    assert_contains(&rejected.text(), &["maxMemoryBytes"]);

    for target in ["**", "a.*.*", "sumSeries(a.**)"] {
        let rejected = try_render(client, target, minute, &[]).expect(400);
        assert_contains(&rejected.text(), &["query exceeded limit", "500"]);
    }
    client.get("/metrics/index.json").expect(400);
    // Neither reads the paths that do not match.
    assert_eq!(targets(&render(client, "**.m599", minute)), ["a.g1.m599"]);
    assert_eq!(client.get("/metrics/expand?query=*.*").json()["results"], json!(["a.g0", "a.g1"]));

    let cut = [("M3-Limit-Max-Series", "100"), ("M3-Limit-Require-Exhaustive", "false")];
    let sum = render_with(client, "sumSeries(a.**)", minute, &cut);
    assert_eq!(sum.header("m3-results-limited"), Some("max_fetch_series_limit_applied"));
    assert_eq!(summary(sum), "sumSeries(a.**) 10s [100.0]");
    let found = client.send("GET", "/metrics/find?query=a.*.*", &cut, b"").expect(200);
    assert_eq!(found.header("m3-results-limited"), Some("max_fetch_series_limit_applied"));
    assert_eq!(found.json().as_array().unwrap().len(), 100);
}
