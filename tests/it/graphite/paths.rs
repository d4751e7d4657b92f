//! Series that graphite-web has, and that a store by time and a parser of names easily miss.

use crate::harness::{DAY_MS, Node, now_ms, write_body};
use serde_json::{Value as Json, json};

#[test]
fn graphite_has_paths_with_parentheses_and_series_without_recent_samples() {
    let node = Node::start(&["--cores", "0"]);
    let end_s = now_ms() / 10_000 * 10 - 600;
    let path = |disk| [("__g0__", "win"), ("__g1__", disk), ("__g2__", "free")];
    let recent = [(1000 * (end_s - 10), 5.0)];
    let old = [(1000 * end_s - 3 * DAY_MS, 1.0)];
    let body = write_body(&[
        (&path("Disk(C)"), &recent),
        (&path("Disk(D)"), &recent),
        (&[("__g0__", "errors")], &old),
    ]);
    node.client().remote_write(&body).expect(200);

    let render = |target: &str| {
        let range = [end_s - 10, end_s].map(|time| time.to_string());
        let form =
            [("target", target), ("from", &range[0]), ("until", &range[1]), ("format", "json")];
        let found = node.client().post_form("/render", &form).expect(200).json();
        let each = found.as_array().unwrap().iter();
        Json::from_iter(each.map(|one| json!([one["target"], one["datapoints"][0][0].as_f64()])))
    };
    assert_eq!(
        render("groupByNode(win.*.free,1,'sum')"),
        json!([["Disk(C)", 5.0], ["Disk(D)", 5.0]])
    );
    assert_eq!(
        render("aliasByNode(scale(win.*.free,2),2)"),
        json!([["free", 10.0], ["free", 10.0]])
    );
    assert_eq!(render("alias(transformNull(errors,0),'e')"), json!([["e", 0.0]]));
}
