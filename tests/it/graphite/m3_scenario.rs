//! What M3's integration test of carbon checks: the rules of the ingester, globs, consolidation,
//! find, the cleanup of paths, and the limits of find.

use super::{find, get, lines_of, now_rounded, render, send_lines, try_render, values};
use crate::harness::{Client, Node, now_ms, wait_until};
use crate::limits::start_with;
use crate::resolutions::add_namespace_of;

const CONFIG: &str = "
coordinator:
  carbon:
    findResultsIncludeBothExpandableAndLeaf: true
    limitsFind: {perQuery: {maxFetchedDocs: 100, requireExhaustive: false}}
    ingester:
      listenAddress: 127.0.0.1:0
      rewrite: {cleanup: true}
      rules:
        - contains: lowest
          aggregation: {type: min}
          policies: [{resolution: 5s, retention: 10h}]
        - contains: asis
          aggregation: {enabled: false}
          policies: [{resolution: 5s, retention: 10h}]
        - pattern: .*
          policies: [{resolution: 5s, retention: 10h}]
";

/// The last value of a target that is not null, within the last 1,000 seconds.
fn latest(client: &mut Client, target: &str) -> Option<f64> {
    let now = now_ms() / 1000;
    let rendered = render(client, target, (now - 1000, now));
    values(rendered.get(0)?).into_iter().flatten().next_back()
}

fn send(node: &Node, time: i64, samples: &[(&str, f64)]) {
    let lines = samples.iter().map(|(path, value)| lines_of(path, [(time, *value)]));
    send_lines(node, &lines.collect::<String>());
}

/// A slash marks a branch.
fn finds(client: &mut Client) {
    for (query, expected) in [
        ("t*", "top top/"),
        ("top.l*", "top.leaf top.limb top.limb/ top.log top.log/"),
        ("top.l[eo]*", "top.leaf top.log top.log/"),
        ("top.l*.b*", "top.l*.bark top.l*.bough/"),
        ("top.l*.bough.*", "top.l*.bough.twig"),
        ("nothing", ""),
        ("top.x", ""),
        ("*.*.*.*.*", ""),
        ("p:*", "p:q/"),
        ("p:q.*", "p:q.r:s"),
        ("dots.a.*", "dots.a.after dots.a.before dots.a.inside"),
        ("signs.*", "signs.a_b"),
        ("top.**.*", "top.**.bark/ top.**.bough/ top.**.twig/"),
        ("grid**.*", "grid**.c0/ grid**.c1/ grid**.row-a/ grid**.row-b/ grid**.row-c/"),
    ] {
        let marked = |(id, is_leaf): (String, bool)| if is_leaf { id } else { id + "/" };
        let found: Vec<_> = find(client, query).into_iter().map(marked).collect();
        assert_eq!(found.join(" "), expected, "{query}");
    }
}

#[test]
fn carbon_lines_are_aggregated_rendered_and_found_as_in_m3() {
    let node = start_with(CONFIG, &["--cores", "0,1"]);
    let mut client = node.client();
    add_namespace_of(&mut client, "raw", (10, "1h"), None);
    add_namespace_of(&mut client, "aggregated", (10, "1h"), Some(("5s", true)));
    // A window that has ended is computed sooner than the current one.
    let time = now_rounded(5) - 60;
    send(&node, time, &[("x.lowest", 41.0), ("x.mean", 10.0), ("x.asis", 42.0)]);
    // Two samples of the same time would replace each other before they are aggregated.
    send(&node, time + 1, &[("x.lowest", 42.0), ("x.mean", 20.0)]);
    send(&node, time, &[("x.asis", 43.0), ("single", 5.0), ("p:q.r:s", 6.0)]);
    let mut paths: Vec<String> = (0..200).map(|number| format!("many.n{number}")).collect();
    for row in ["a", "b", "c"] {
        paths.extend([format!("grid.row-{row}.c0"), format!("grid.row-{row}.c1")]);
    }
    let tree = "top top.leaf top.limb top.limb.bough.twig top.log top.log.bark";
    let unclean = "dots..a...inside ..dots.a.before dots.a.after.. signs.a@@b";
    paths.extend(tree.split(' ').chain(unclean.split(' ')).map(str::to_owned));
    send(&node, time, &paths.iter().map(|path| (path.as_str(), 1.0)).collect::<Vec<_>>());

    for (target, value) in [
        ("x.asis", 43.0),
        ("x.lowest", 41.0),
        ("x.mean", 15.0),
        ("single", 5.0),
        ("p:*.*", 6.0),
        ("sum(grid**)", 6.0),
        ("sum(grid.row-a**)", 2.0),
        ("sum(**row-a**)", 2.0),
        ("sum(**c1**)", 3.0),
        ("sum(**c1)", 3.0),
        ("sumSeries(many.*)", 200.0),
        ("sumSeries(top**, dots**, signs.*)", 10.0),
    ] {
        wait_until(&format!("{target} is {value}"), || latest(&mut client, target) == Some(value));
    }
    finds(&mut client);

    let limited = get(&mut client, "metrics/find", &[("query", "many.*")]).expect(200);
    assert!((90..=110).contains(&limited.json().as_array().unwrap().len()), "{}", limited.text());
    assert!(limited.header("m3-results-limited").is_some(), "{:?}", limited.headers);

    let start = now_rounded(20) - 40;
    send_lines(&node, &lines_of("steady.asis", (0..4).map(|step| (start + 5 * step, 42.0))));
    for (target, value) in [("steady.asis", 42.0), ("consolidateBy(steady.asis,'sum')", 84.0)] {
        let two = try_render(&mut client, target, (start, start + 20), &[("maxDataPoints", "2")]);
        assert_eq!(values(&two.expect(200).json()[0]), [Some(value); 2], "{target}");
    }
}
