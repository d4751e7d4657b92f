//! A panic in the work of one request: which ones fail only the request, and which crash the node.

use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::End;
use m3_io::time;
use m3_sim::client::{Client, Response};
use m3_sim::session::Session;
use std::rc::Rc;

/// One sample of the series `up{which="..."}`, as a remote write.
fn body(which: &str) -> Vec<u8> {
    let mut writer = WriteRequestWriter::default();
    let now_ms = time::wall_ns() / 1_000_000;
    writer.push(&[("__name__", "up"), ("which", which)], &[(now_ms, 1.0)]);
    writer.body()
}

async fn write(client: &mut Client, which: &str) -> Response {
    client.write(&[], &body(which)).await.expect("the node responds")
}

async fn query(client: &mut Client, query: &str) -> Response {
    let path = format!("/api/v1/query?query={query}");
    client.get(&path).await.expect("the node responds")
}

async fn metric(name: &str) -> f64 {
    let text = crate::metrics().await;
    let line = text.lines().find_map(|line| line.strip_prefix(name)).expect("the metric is there");
    line.trim().parse().expect("a number")
}

#[test]
fn a_query_that_panics_fails_only_itself() {
    for cores in [1, 2, 3] {
        Session::with(7, |session| {
            let world = Rc::clone(session.world());
            session.run(cores, |mut client| async move {
                write(&mut client, "a").await.assert_status(200);
                let before = metric("m3ring_request_panics_total").await;

                for failpoint in ["route", "fetch", "evaluate", "render"] {
                    world.arm(failpoint, b"");
                    let response = query(&mut client, "up").await;
                    world.disarm(failpoint);
                    assert_eq!(response.status, 500, "{failpoint}: {}", response.text());
                    assert!(response.text().contains("caught panic: "), "{}", response.text());
                    let text = query(&mut client, "up").await.text();
                    assert!(text.contains("\"which\":\"a\""), "{failpoint}: {text}");
                }

                assert!(metric("m3ring_request_panics_total").await >= before + 4.0);
                write(&mut client, "b").await.assert_status(200);
            });
        });
    }
}

#[test]
fn a_write_or_admin_request_that_panics_fails_only_itself() {
    Session::with(8, |session| {
        let world = Rc::clone(session.world());
        session.run(2, |mut client| async move {
            world.arm("route", b"");
            write(&mut client, "a").await.assert_status(500);
            world.disarm("route");
            world.arm("admin", b"");

            let create = br#"{"type":"local","namespaceName":"raw","retentionTime":"48h"}"#;
            let path = "/api/v1/database/create";
            client.post(path, create).await.unwrap().assert_status(500);
            world.disarm("admin");
            client.post(path, create).await.unwrap().assert_status(200);
            write(&mut client, "a").await.assert_status(200);
        });
    });
}

/// A body that crashes the node is rejected after the next start, and all samples acknowledged
/// before are there.
#[test]
fn a_body_that_crashed_the_node_does_not_crash_it_again() {
    for (seed, cores) in [(1, 1), (2, 1), (3, 2), (4, 2), (5, 3), (6, 3), (7, 3), (8, 3)] {
        Session::with(seed, |session| {
            let poisoned = body("poison");
            // The failpoint panics for data that contains these bytes, as a bug would.
            session.world().arm("store", b"poison");

            let again = poisoned.clone();
            let end = session.run_node(cores, |mut client| async move {
                write(&mut client, "before").await.assert_status(200);
                assert!(client.write(&[], &again).await.is_err(), "a crash leaves no response");
            });
            let End::Panicked(text) = end else { panic!("seed {seed}: {end:?}") };
            assert!(text.contains("failpoint store"), "{text}");

            session.run(cores, |mut client| async move {
                let response = client.write(&[], &poisoned).await.expect("the node is up");
                response.assert_status(400);
                assert!(response.text().contains("crashed the node"), "{}", response.text());
                write(&mut client, "after").await.assert_status(200);
                let response = query(&mut client, "count(up)").await.text();
                assert!(response.contains("\"2\""), "both samples are there: {response}");
            });
        });
    }
}
