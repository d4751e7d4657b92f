//! A disk that is full for a while: writes are rejected, everything else goes on.

use crate::metrics;
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::time;
use m3_sim::client::{Client, Response};
use m3_sim::session::Session;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Series in each request.
const SERIES: u64 = 20;

/// Writes one sample of each series, a millisecond later than the one before.
async fn write(client: &mut Client, number: u64) -> Response {
    let mut body = WriteRequestWriter::default();
    let ms = m3_sim::now_ms() - 600_000 + number as i64;
    for series in 0..SERIES {
        let series = format!("{series} of a name that takes some space in the log");
        body.push(&[("__name__", "up"), ("series", &series)], &[(ms, number as f64 / 7.0)]);
    }

    let begun = time::now();
    let response = client.write(&[], &body.body()).await;
    let took = time::now().since(begun);
    assert!(took < Duration::from_secs(1), "write {number} took {took:?}");
    response.expect("the node responds")
}

async fn count(client: &mut Client) -> u64 {
    let path = "/api/v1/query?query=sum(count_over_time(up[1h]))";
    let response = client.get(path).await.expect("the node responds");
    response.assert_status(200);
    let text = response.text();
    let value = text.split("\"value\":[").nth(1).and_then(|value| value.split('"').nth(1));
    value.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("{text}"))
}

#[test]
#[ignore = "system"]
fn a_full_disk_rejects_writes_and_nothing_else_until_there_is_space() {
    for seed in 0..6 {
        Session::with(seed, |session| {
            let cores = 1 + seed as usize % 3;
            // Samples must not become free space by a flush, so that it is known what happens.
            session.settings_mut().flush.log_bytes_max = 1 << 40;

            let world = Rc::clone(session.world());
            let sent = Rc::new(Cell::new(0));
            let disk = Rc::clone(&world);
            let last = Rc::clone(&sent);

            session.run(cores, |mut client| async move {
                assert_eq!(write(&mut client, 0).await.status, 200);
                disk.fill_disk(Some(100));

                let mut number = 1;
                let rejected = loop {
                    let response = write(&mut client, number).await;
                    number += 1;
                    if response.status != 200 {
                        break response;
                    }
                    assert!(number < 10_000, "seed {seed}: the disk is never full");
                };
                let text = rejected.text();
                assert_eq!(rejected.status, 500, "{text}");
                assert!(text.contains("the disk is full") && text.contains("/data"), "{text}");

                let stored = count(&mut client).await;
                assert!(stored >= (number - 1) * SERIES, "{stored} after {number} writes");
                let text = metrics().await;
                assert!(!text.contains("\nm3ring_disk_full_refused_total 0\n"), "{text}");
                assert!(text.contains("\nm3ring_disk_free_bytes "), "{text}");

                disk.fill_disk(None);
                time::sleep(Duration::from_secs(2)).await;
                for _ in 0..100 {
                    assert_eq!(write(&mut client, number).await.status, 200);
                    number += 1;
                }

                last.set(number);
            });
            start_on_a_full_disk(session, sent.get());
        });
    }
}

fn start_on_a_full_disk(session: &mut Session, sent: u64) {
    let world = Rc::clone(session.world());
    world.fill_disk(Some(0));

    for cores in [1, 2] {
        session.run(cores, |mut client| async move {
            let stored = count(&mut client).await;
            assert!(stored >= (sent - 1) * SERIES, "{stored} after {sent} writes");
            // There may be files of the commit log that can be used again.
            let status = write(&mut client, sent).await.status;
            assert!(status == 200 || status == 500, "{status}");
        });
    }

    world.fill_disk(None);
    session.run(1, |mut client| async move {
        assert_eq!(write(&mut client, sent).await.status, 200);
    });
}
