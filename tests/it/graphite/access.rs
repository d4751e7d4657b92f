//! Who may call Graphite's endpoints, and which series they see. The tests in `access` also call
//! every endpoint with each permission, and as a tenant with generated parameters.

use super::{find, now_rounded, render, targets, try_render, values};
use crate::access::{section, start, user};
use crate::harness::write_body;
use serde_json::json;

#[test]
fn a_tenant_sees_only_its_own_paths_and_tags() {
    let rights = "rights: [read, write]";
    let [a, b] = ["a", "b"].map(|team| user(team, &format!("{rights}, labels: {{team: {team}}}")));
    let node = start(&section(&[&a, &b]), &["--cores", "0,1"]);
    let time = now_rounded(10) - 60;
    let range = (time, time + 10);
    let [mut ours, mut theirs] = [&a, &b].map(|user| node.client().authorized(&user.proof));
    for (client, host, value) in [(&mut ours, "mine", 1.0), (&mut theirs, "secret", 100.0)] {
        let labels = [("__g0__", "hosts"), ("__g1__", host), ("rack", host)];
        client.remote_write(&write_body(&[(&labels, &[(time * 1000, value)])])).expect(200);
    }
    assert_eq!(targets(&render(&mut ours, "aliasByNode(**,1)", range)), ["mine"]);
    assert_eq!(values(&render(&mut ours, "sumSeries(hosts.*)", range)[0]), [Some(1.0)]);
    assert_eq!(render(&mut ours, "seriesByTag('team=b')", range), json!([]));
    assert_eq!(find(&mut ours, "hosts.*"), [("hosts.mine".to_owned(), true)]);
    for path in [
        "/metrics/index.json",
        "/metrics/expand?query=*.*",
        "/tags/rack",
        "/tags/findSeries?expr=rack=~.",
        "/tags/autoComplete/values?tag=name",
    ] {
        let text = ours.get(path).expect(200).text();
        assert!(text.contains("mine") && !text.contains("secret"), "{path}: {text}");
    }

    try_render(&mut node.client(), "**", range, &[]).expect(401);
    try_render(&mut ours, "**", range, &[("jsonp", "draw")]).expect(200);
}

/// A browser would add the password to a script request of any site.
#[test]
fn jsonp_is_rejected_with_a_password() {
    let hash = m3_access::secrets::hash_password("b").unwrap();
    let node = start(&format!("basic_auth_users:\n  a: {hash}\n"), &["--cores", "0"]);
    // a:b
    let mut client = node.client().authorized("Basic YTpi");
    client.get("/metrics/find?query=*").expect(200);
    for path in ["/metrics/find?query=*", "/render?target=*", "/metrics/index.json?"] {
        let rejected = client.get(&format!("{path}&jsonp=steal")).expect(403).text();
        assert!(rejected.contains("use a token"), "{rejected}");
    }
}
