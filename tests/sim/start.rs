//! The start of a node: requests that arrive while some of its cores do not serve yet, or while it
//! replays its commit log.

use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::Crash;
use m3_metric::Histogram;
use m3_sim::client::Client;
use m3_sim::session::Session;
use std::cell::Cell;
use std::rc::Rc;

const SERIES: u64 = 40;
/// Samples of each series before the first restart: several segments.
const ROUNDS: i64 = 30;

/// The first core that listens may get a request, and need the others' data, before they learn that
/// the node serves.
#[test]
#[ignore = "system"]
fn a_request_to_the_first_core_that_listens_is_served_by_all() {
    for seed in 0..m3_testing::setting("M3RING_START_SEEDS", 300) {
        Session::with(seed, |session| {
            session.run(3, |mut client| async move {
                for path in ["query?query=up", "labels", "series?match[]=up"] {
                    let path = format!("/api/v1/{path}");
                    let response = client.get(&path).await;
                    let response = response.unwrap_or_else(|_| panic!("seed {seed}: {path}"));
                    assert_eq!(response.status, 200, "seed {seed}: {}", response.text());
                }
            });
        });
    }
}

/// Writes a sample of each series of `up`, and a histogram with `value` as its sum.
async fn write(client: &mut Client, ms: i64, value: f64) {
    let mut body = WriteRequestWriter::default();
    for series in 0..SERIES {
        body.push(&[("__name__", "up"), ("series", &series.to_string())], &[(ms, value)]);
        // New series make the log long.
        let id = format!("{ms} {series} of a name that takes some space in the log");
        body.push(&[("__name__", "filler"), ("id", &id)], &[(ms, 1.0)]);
    }

    let histogram = Histogram { sum: value, count: 1.0, zero_count: 1.0, ..Default::default() };
    body.push_histograms(&[("__name__", "sizes")], &[(ms, histogram)]);
    client.write(&[], &body.body()).await.expect("the node responds").assert_status(200);
}

/// The result of `query` at `ms`, which is one number.
async fn number(client: &mut Client, query: &str, ms: i64) -> f64 {
    let path = format!("/api/v1/query?query={query}&time={}.{:03}", ms / 1000, ms % 1000);
    let response = client.get(&path).await.expect("the node responds");
    response.assert_status(200);
    let value = response.json()["data"]["result"][0]["value"][1].as_str().map(str::parse);
    value.and_then(Result::ok).unwrap_or_else(|| panic!("{query}: {response}"))
}

/// Checks the samples of [`writes_during_the_replay_win_and_survive_a_second_end`].
async fn check(client: &mut Client, first_ms: i64, seed: u64) {
    let last_ms = first_ms + ROUNDS * 1000;
    let count = number(client, "sum(count_over_time(up[1h]))", last_ms).await;
    assert_eq!(count, (SERIES as i64 * (ROUNDS + 1)) as f64, "seed {seed}");
    for (round, value) in [(0, 3.0), (1, 1.0), (2, 2.0), (ROUNDS - 1, 2.0), (ROUNDS, 2.0)] {
        let ms = first_ms + round * 1000;
        assert_eq!(number(client, "avg(up)", ms).await, value, "seed {seed}, round {round}");
        let sum = number(client, "histogram_sum(sizes)", ms).await;
        assert_eq!(sum, value, "seed {seed}, round {round}");
    }
}

/// The writes replace replayed samples and each other, and fill a gap that a deletion has left.
#[test]
#[ignore = "system"]
fn writes_during_the_replay_win_and_survive_a_second_end() {
    for seed in 0..m3_testing::setting("M3RING_START_SEEDS", 16) {
        Session::with(seed, |session| {
            let cores = |run: u64| 1 + ((seed / 4) >> run) as usize % 2;
            session.settings_mut().segment_bytes = 16 << 10;
            session.settings_mut().flush.log_bytes_max = 1 << 40;

            let first_ms = Rc::new(Cell::new(0));
            let first = Rc::clone(&first_ms);
            let world = Rc::clone(session.world());
            session.run_node(cores(0), |mut client| async move {
                first.set((m3_sim::now_ms() / 1000 - 600) * 1000);
                for round in 0..ROUNDS {
                    write(&mut client, first.get() + round * 1000, 1.0).await;
                }
                let at = first.get() / 1000 + 2;
                let path =
                    format!("/api/v1/admin/tsdb/delete_series?match[]=up&start={at}&end={at}");
                client.post(&path, b"").await.expect("the node responds").assert_status(204);
                world.crash(Crash::Process);
            });

            let first_ms = first_ms.get();
            let world = Rc::clone(session.world());
            // The replay waits where it seals the first of the old logs.
            world.stall_syncs(|path| path.to_string_lossy().contains("/00000001-"));

            session.run_from("/health", cores(1), |mut client| async move {
                for (round, value) in
                    [(0, 2.0), (2, 2.0), (ROUNDS - 1, 2.0), (ROUNDS, 2.0), (0, 3.0)]
                {
                    write(&mut client, first_ms + round * 1000, value).await;
                }

                let ready = client.get("/ready").await.expect("the node responds");
                assert_eq!(ready.status, 503, "seed {seed}: the replay has ended");

                client.get("/ready?reads=false").await.expect("it responds").assert_status(200);
                match seed % 4 {
                    0 => world.crash(Crash::Process),
                    1 => world.crash(Crash::Power),
                    2 => world.terminate(),
                    _ => {
                        world.stall_syncs(|_| false);
                        check(&mut client, first_ms, seed).await;
                        world.crash(Crash::Power);
                    }
                }
            });

            session.world().stall_syncs(|_| false);
            session.run_from("/health", cores(2), |mut client| async move {
                check(&mut client, first_ms, seed).await;
            });
        });
    }
}
