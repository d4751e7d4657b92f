//! When a core with many series flushes.

use crate::metrics;
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::time;
use m3_sim::session::Session;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const SERIES: i64 = 400;

/// Writes `rounds` scrapes whose timestamps are `every_ms` apart, and returns how often the node
/// has flushed. With `churns`, each scrape has entirely new series.
fn flushes_in(rounds: i64, series_per_log: u64, every_ms: i64, churns: bool) -> u64 {
    let flushes = Rc::new(Cell::new(0));
    Session::with(1, |session| {
        let options = &mut session.settings_mut().flush;
        options.log_bytes_max = 8 << 10;
        options.series_per_log = series_per_log;
        options.check_every = Duration::from_millis(10);

        let flushes = Rc::clone(&flushes);
        session.run(1, |mut client| async move {
            let end_ms = m3_sim::now_ms();
            for round in 0..rounds {
                let mut body = WriteRequestWriter::default();
                let ms = (round - rounds) * every_ms;
                for series in 0..SERIES {
                    let number = (series + if churns { round * SERIES } else { 0 }).to_string();
                    let sample = (end_ms + ms, (series * round) as f64);
                    body.push(&[("__name__", "up"), ("n", &number)], &[sample]);
                }
                client.write(&[], &body.body()).await.expect("a response").assert_status(200);
                time::sleep(Duration::from_millis(500)).await;
            }

            let path = "/api/v1/query?query=sum(count_over_time(up[1d]))";
            let count = client.get(path).await.expect("a response").text();
            assert!(count.contains(&format!("\"{}\"", SERIES * rounds)), "{count}");
            let metrics = metrics().await;
            let line = metrics.lines().find_map(|line| line.strip_prefix("m3ring_flushes_total "));
            flushes.set(line.expect("the metric").parse().expect("a count"));
        });
    });
    flushes.get()
}

#[test]
fn more_active_series_wait_for_a_longer_log() {
    let usual = flushes_in(60, 400, 15_000, false);
    let grown = flushes_in(60, 100, 15_000, false);
    assert!(usual >= 8 && (2..=usual / 3).contains(&grown), "{usual} and {grown}");
}

/// A node with more active series flushes less often. Series that get no more samples must not
/// count as active: only a flush evicts them, so they would fill the memory while they postpone
/// that flush further and further.
#[test]
#[ignore = "system"]
fn series_that_have_ended_defer_no_flush() {
    let usual = flushes_in(60, u64::MAX, 600_000, true);
    let with_limit = flushes_in(60, 400, 600_000, true);
    assert!(with_limit >= usual * 9 / 10 && usual >= 10, "{usual} and {with_limit}");
}

#[test]
fn the_labels_of_many_active_series_start_no_flush() {
    assert!(flushes_in(2, u64::MAX, 15_000, false) > 0, "the labels alone fill the log");
    assert_eq!(flushes_in(2, 400, 15_000, false), 0);
}
