//! Requests that would need endless time or memory are rejected with the name of a limit.

use super::{CARBON, get, lines_of, now_rounded, render, send_lines, targets, try_render};
use crate::harness::{Response, assert_contains};
use crate::limits::start_with;

const DAY_S: i64 = 86_400;
/// The node's `memory.limit`.
const MEMORY_MIB: u64 = 256;

#[track_caller]
fn assert_limited(response: &Response, words: &str) {
    assert!([400, 429].contains(&response.status), "{words}: {}", response.status);
    assert_contains(&response.text(), &[words]);
}

fn nested(open: &str, close: &str, levels: usize) -> String {
    format!("{}few.a{}", open.repeat(levels), close.repeat(levels))
}

#[test]
fn expensive_requests_hit_a_named_limit_in_bounded_memory() {
    let config = format!(
        "{CARBON}  limits: {{perQuery: {{maxFetchedSeries: 1000}}}}\n\
         memory: {{limit: {MEMORY_MIB}MiB}}\n"
    );
    let node = start_with(&config, &["--cores", "0,1"]);
    let now = now_rounded(10);
    let paths = (0..2000).map(|number| format!("many.g{}.n{number}", number % 4));
    let paths = paths.chain(["few.a".to_owned()]);
    send_lines(&node, &paths.map(|path| lines_of(&path, [(now - 60, 1.0)])).collect::<String>());
    let mut client = node.client();
    let hour = (now - 3600, now);
    let year = (now - 365 * DAY_S, now);

    let series_limit = "M3-Limit-Max-Series";
    for (target, range, words) in [
        (nested("abs(", ")", 10_000), hour, "64 levels"),
        (format!("few.a{}", "|abs()".repeat(10_000)), hour, "64 levels"),
        ("{".repeat(10_000), hour, "16 levels"),
        ("{a,b}".repeat(10_000), hour, "1000 wildcards"),
        ("a".repeat(200_000), hour, "131072 bytes"),
        ("**".to_owned(), hour, series_limit),
        ("sumSeries(**)".to_owned(), hour, series_limit),
        ("seriesByTag('name=~.+')".to_owned(), hour, series_limit),
        ("movingAverage(few.a,'10y')".to_owned(), hour, "points per series"),
        ("movingAverage(few.a,1000000000)".to_owned(), hour, "points per series"),
        ("movingAverage(few.a,5)".to_owned(), (0, now), "points per series"),
        ("timeFunction('t',1)".to_owned(), year, "points per series"),
        ("movingAverage(many.g0.*,'1y')".to_owned(), hour, "memory.limit"),
        ("many.g0.*".to_owned(), year, "memory.limit"),
        (
            nested("aliasSub(", r",'(.+)','\1\1\1\1\1\1\1\1')", 20),
            hour,
            "matching a regular expression exceeds the limit",
        ),
    ] {
        assert_limited(&try_render(&mut client, &target, range, &[]), words);
    }
    for endpoint in ["metrics/expand", "metrics/index.json"] {
        assert_limited(&get(&mut client, endpoint, &[("query", "**")]), series_limit);
    }
    let completed = get(&mut client, "tags/autoComplete/values", &[("tag", "name")]).expect(200);
    assert_eq!(completed.json().as_array().unwrap().len(), 100);
    assert_eq!(completed.header("m3-results-limited"), Some("max_fetch_series_limit_applied"));
    let braces = "{a,b}".repeat(10_000);
    assert_limited(&client.post_form("/metrics/find", &[("query", &braces)]), "1000 wildcards");

    // Braces are never multiplied out, so these 2^101 alternatives are one small expression.
    let alternatives = format!("few.{{a,b}}{}", "{,x}".repeat(100));
    assert_eq!(targets(&render(&mut client, &alternatives, hour)), ["few.a"]);
    assert!(node.peak_mib() < MEMORY_MIB, "{} MiB", node.peak_mib());
}
