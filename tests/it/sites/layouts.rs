//! Sites that forward in chains and to each other, and mistakes in such layouts.

use super::forwarding::{number, site_with, wait_for_all, write_one};
use super::{Link, LinkState, Site, Target, merged, remote, target, with_remotes, with_targets};
use crate::harness::{HOUR_MS, REMOTE_WRITE, now_ms, wait_until, write_body};
use serde_json::json;
use std::net::SocketAddr;

/// Starts a site that forwards all series to these addresses.
fn forward(site: &mut Site, to: &[SocketAddr]) {
    let named = |addr: &SocketAddr| target(&addr.to_string(), *addr, &json!({}));
    site.start(&with_targets(&Vec::from_iter(to.iter().map(named))));
}

#[test]
fn late_samples_follow_a_chain_into_two_sites_that_forward_to_each_other() {
    let [mut edge, mut eu, mut us] = [(); 3].map(|()| Site::new());
    forward(&mut us, &[eu.addr]);
    forward(&mut eu, &[us.addr]);
    forward(&mut edge, &[eu.addr]);

    write_one(&edge, "m", now_ms() - HOUR_MS);
    wait_until("the sample is at the end of the chain", || us.count("m") == 1.0);

    for site in [&us, &eu, &us] {
        wait_for_all(site, 0);
        assert_eq!(site.status()["problems"], json!([]));
    }
    // A site that is slow to respond gets a sample back once, but none goes on circling.
    let sent = || [&eu, &us].map(|site| number(site, 0, "samples"));
    let before = sent();
    [&us, &eu].into_iter().for_each(|site| wait_for_all(site, 0));
    assert_eq!(sent(), before);
}

#[test]
fn a_ring_and_a_target_that_is_the_site_itself_are_problems() {
    let mut sites = [(); 3].map(|()| Site::new());
    let addrs = [1, 2, 0].map(|at| sites[at].addr);
    sites.iter_mut().zip(addrs).for_each(|(site, next)| forward(site, &[next]));
    let has_ring = |site: &Site| site.status()["problems"].to_string().contains("forms a ring");
    write_one(&sites[0], "m", now_ms() - HOUR_MS);
    wait_until("a site notices the ring", || sites.iter().any(has_ring));

    let own = sites[0].addr;
    forward(&mut sites[0], &[own]);
    write_one(&sites[0], "m", now_ms());
    sites[0].wait_for_problem("target is this site itself");
}

#[test]
fn the_backlog_of_another_site_does_not_undo_a_deletion() {
    let mut center = Site::started(&json!({}));
    let link = Link::to(center.addr);
    let (edge, _) = site_with(&[target("center", link.addr, &json!({}))]);
    write_one(&edge, "first", now_ms() + 500);
    wait_until("the first sample arrives", || center.count("first") == 1.0);

    link.set(LinkState::Cut);
    wait_until("forwarding is stuck", || {
        write_one(&edge, "first", now_ms());
        edge.status()["targets"][0]["lastError"].is_string()
    });
    let written_ms = now_ms() + 500;
    write_one(&edge, "secret", written_ms);
    write_one(&edge, "kept", written_ms);
    wait_until("the samples are in the past", || now_ms() > written_ms);
    center
        .client()
        .post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", "secret")])
        .expect(204);
    center.start(&json!({}));

    link.set(LinkState::Open);
    wait_for_all(&edge, 0);
    assert_eq!([center.count("secret"), center.count("kept")], [0.0, 1.0]);
    assert_eq!(number(&edge, 0, "rejectedSamples"), 1.0);

    write_one(&edge, "secret", written_ms);
    wait_until("what is written again arrives", || center.count("secret") == 1.0);
}

#[test]
fn a_writer_fails_over_in_the_active_active_layout() {
    let [mut eu, mut us] = [(); 2].map(|()| Site::new());
    let config = |name: &str, other: SocketAddr, more| {
        let owner =
            remote(name, other, &json!({ "errorBehavior": "warn", "owns": { "dc": [name] } }));
        merged(with_remotes(&[owner]), &with_targets(&[target(name, other, &more)]))
    };
    us.start(&config("eu", eu.addr, json!({})));
    let body = write_body(&[(&[("__name__", "m"), ("dc", "eu")], &[(now_ms(), 1.0)])]);
    us.client().remote_write(&body).expect(200);

    eu.start(&config("us", us.addr, json!({})));
    wait_for_all(&us, 0);
    for site in [&eu, &us] {
        assert_eq!(site.client().value("count_over_time(m[1h])", now_ms()), "1");
    }

    us.start(&config("eu", eu.addr, json!({ "selector": r#"{dc="us"}"# })));
    us.wait_for_problem("the selector of the target eu leaves these series out");
}

#[test]
#[ignore = "system"]
fn a_target_without_a_name_keeps_its_backlog_when_it_is_moved_or_corrected() {
    let [failing, corrected] = [(); 2].map(|()| Target::start());
    failing.respond_with(404);
    let of = |addr: SocketAddr, name: &str| json!({ "url": format!("http://{addr}/api/v1/write"), "selector": name });
    let (mut site, _) = site_with(&[of(failing.addr, "a"), of(failing.addr, "b")]);
    let written = [now_ms() - HOUR_MS, now_ms()].map(|ms| write_one(&site, "b", ms));
    wait_for_all(&site, 0);

    site.start(&with_targets(&[of(failing.addr, "b"), of(failing.addr, "a")]));
    wait_for_all(&site, 1);
    site.start(&with_targets(&[of(corrected.addr, "b")]));
    wait_for_all(&site, 0);
    assert_eq!(corrected.samples("__name__", "b"), written);
}

#[test]
fn a_renamed_target_is_a_problem() {
    let receiver = Target::start();
    let (mut site, _) = site_with(&[target("old", receiver.addr, &json!({}))]);
    site.start(&with_targets(&[target("new", receiver.addr, &json!({}))]));
    site.wait_for_problem("the forwarding target new is new and starts at the present");
}

#[test]
fn samples_that_may_undo_a_deletion_are_a_problem() {
    let mut center = Site::started(&json!({}));
    let body = write_body(&[(&[("__name__", "secret")], &[(now_ms() - HOUR_MS, 1.0)])]);
    let window = (now_ms() - HOUR_MS).to_string();
    let in_window = [("M3-Forwarded", "true"), ("M3-Forwarded-Window", &window)];

    // The first deletion is before any forwarded sample, and the second one before a late sample.
    for more in [&in_window[..], &in_window[..1]] {
        center.start(&json!({}));
        let mut client = center.client();
        client.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", "secret")]).expect(204);
        let headers = [&REMOTE_WRITE[..], more].concat();
        client.send("POST", "/api/v1/write", &headers, &body).expect(200);
        center.wait_for_problem("repeat the deletion");
        assert_eq!(center.count("secret"), 1.0);
    }
}
