//! `retentionSize` deletes history only as a last resort, never because of a wrong clock, and not
//! if deleting frees no space.

use m3_config::SizeLimit;
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::{EPOCH_NS, Rng};
use m3_io::time;
use m3_shard::block::BlockName;
use m3_sim::client::Client;
use m3_sim::session::Session;
use serde_json::{Value, json};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

const DAY_MS: i64 = 86_400_000;
const TODAY: i64 = EPOCH_NS / 1_000_000 / DAY_MS;
/// The samples per series and day, which take about 8 kB.
const SAMPLES: i64 = 1000;
const MINUTE: Duration = Duration::from_secs(60);
const THREE_DAYS: Duration = Duration::from_secs(3 * 86_400);
const CORES: usize = 2;

/// Runs `inside` on a node whose timers fire rarely, so that simulating hours is fast.
fn with_session(seed: u64, inside: impl FnOnce(&mut Session)) {
    Session::with(seed, |session| {
        let settings = session.settings_mut();
        settings.segment_bytes = 16 << 10;
        settings.flush.log_bytes_max = 1;
        settings.flush.check_every = Duration::from_secs(1);
        settings.flush.files_per_block_max = 8;
        settings.flush.tombstones_max = 32;
        settings.config.scrub_every = Duration::ZERO;
        settings.tick_every = Duration::from_secs(10);
        inside(session);
    });
}

fn set_limit(session: &mut Session, kb: u64) {
    session.settings_mut().config.retention_size = Some(SizeLimit::Bytes(kb * 1000));
}

/// Writes values that do not compress, a millisecond apart, and waits for their flush.
async fn write(client: &mut Client, (name, series): (&str, usize), times_ms: Range<i64>) {
    let mut rng = Rng::new(time::now().0);
    for number in 0..series {
        let mut body = WriteRequestWriter::default();
        let samples = times_ms.clone().map(|ms| (ms, f64::from_bits(rng.next_u64() >> 2)));
        body.push(&[("__name__", name), ("n", &number.to_string())], &Vec::from_iter(samples));
        client.write(&[], &body.body()).await.expect("the node responds").assert_status(200);
    }
    time::sleep(Duration::from_secs(6)).await;
}

/// Writes [`SAMPLES`] samples per series for each of the days that are `ages` days ago, the oldest
/// first.
async fn write_days(client: &mut Client, series: (&str, usize), ages: Range<i64>) {
    for age in ages.rev() {
        let first_ms = (TODAY - age) * DAY_MS + 1000;
        write(client, series, first_ms..first_ms + SAMPLES).await;
    }
}

/// Sends a request, and returns the `data` field of the response. Uses a new connection, since the
/// node closes idle ones.
async fn data(method: &str, path: &str) -> Value {
    let response = crate::client(7201).send(method, path, &[], b"").await.expect("a response");
    assert!(response.status < 300, "{path}: {}", response.text());
    if response.status == 204 { Value::Null } else { response.json()["data"].clone() }
}

/// The number of days that are stored of the first series of a metric: its samples before the start
/// of the simulation, divided by [`SAMPLES`].
async fn days(name: &str) -> i64 {
    let query = format!("count_over_time({name}%7Bn=%220%22%7D[99d])");
    let path = format!("/api/v1/query?query={query}&time={}", EPOCH_NS / 1_000_000_000);
    let found = data("GET", &path).await;
    found["result"][0]["value"][1].as_str().map_or(0, |count| count.parse().expect("a count"))
        / SAMPLES
}

async fn problems() -> String {
    data("GET", "/api/v1/status/node").await["problems"].to_string()
}

async fn assert_problem(part: &str) {
    let problems = problems().await;
    assert!(problems.contains(part), "no {part:?} in {problems}");
}

async fn size(key: &str) -> u64 {
    data("POST", "/api/v1/retention/dry-run").await["size"][key].as_u64().expect("a size")
}

async fn assert_within_limit() {
    let [used, limit] = [size("usedBytes").await, size("limitBytes").await];
    assert!(used <= limit, "{used} bytes of {limit}");
}

/// Stores 20 days of the metric `slo`, and five times as much of the metric `junk`: about a
/// megabyte in all. Then deletes `junk` if `deletes_junk` is set.
fn store_slo_and_junk(session: &mut Session, cores: usize, deletes_junk: bool) {
    session.run(cores, |mut client| async move {
        write_days(&mut client, ("slo", 1), 1..21).await;
        write_days(&mut client, ("junk", 5), 1..21).await;
        if deletes_junk {
            data("POST", "/api/v1/admin/tsdb/delete_series?match[]=junk").await;
        }
    });
}

#[test]
fn hidden_and_deleted_series_go_before_history() {
    for is_deleted in [false, true] {
        with_session(1, |session| {
            store_slo_and_junk(session, CORES, is_deleted);
            if !is_deleted {
                let rules = json!([{"selector": "junk", "keep": "3d", "force": true}]);
                session.settings_mut().config.retention_rules =
                    Some(serde_json::from_value(rules).unwrap());
            }

            // Removing the samples of `junk` from disk is enough to meet this size limit. The node
            // need not delete old days, and so does not ask the operator to confirm the limit.
            set_limit(session, 550);
            session.run(CORES, |_| async move {
                time::sleep(MINUTE).await;
                assert_eq!(days("slo").await, 20, "deleted: {is_deleted}");
                assert_within_limit().await;
            });
        });
    }
}

#[test]
fn duplicates_are_compacted_before_history_goes() {
    with_session(2, |session| {
        set_limit(session, 2760);
        session.run(1, |mut client| async move {
            write_days(&mut client, ("m", 10), 1..31).await;
            let free_bytes = size("limitBytes").await - size("usedBytes").await;
            assert!((100_000..300_000).contains(&free_bytes), "{free_bytes}");

            // These duplicates are too few to trigger an ordinary compaction, but they take the
            // data over the size limit.
            write_days(&mut client, ("m", 1), 1..31).await;
            time::sleep(MINUTE).await;
            assert_eq!(days("m").await, 30);
            assert_eq!(size("deletedBytes").await, 0);
        });
    });
}

fn is_new_block_file(path: &Path) -> bool {
    BlockName::parse_unfinished(&path.file_name().unwrap_or_default().to_string_lossy()).is_some()
}

#[test]
fn a_commit_log_that_waits_for_a_slow_flush_costs_no_history() {
    with_session(9, |session| {
        set_limit(session, 1000);
        let world = session.world().clone();
        session.run(CORES, |mut client| async move {
            write_days(&mut client, ("m", 6), 1..12).await;
            world.stall_syncs(is_new_block_file);
            for writes in 0.. {
                assert!(writes < 100, "the log does not grow: {}", size("usedBytes").await);
                if size("usedBytes").await > size("limitBytes").await {
                    break;
                }
                write_days(&mut client, ("m", 2), 5..6).await;
            }

            time::sleep(MINUTE).await;
            world.stall_syncs(|_| false);
            time::sleep(MINUTE).await;
            assert_eq!(days("m").await, 11);
            assert_within_limit().await;
        });
    });
}

#[test]
#[ignore = "system"]
fn the_limit_holds_after_an_hour_if_a_rewrite_hangs() {
    with_session(3, |session| {
        // With one core, every file has both metrics, so the space of the deleted metric `junk` can
        // be freed only by rewriting the files.
        store_slo_and_junk(session, 1, true);
        set_limit(session, 900);

        let world = session.world().clone();
        session.run(1, |_| async move {
            world.stall_syncs(is_new_block_file);
            time::sleep(59 * MINUTE).await;
            assert_eq!(days("slo").await, 20);

            time::sleep(2 * MINUTE).await;
            let kept = days("slo").await;
            assert!((10..20).contains(&kept), "{kept}");
            assert_within_limit().await;
            world.stall_syncs(|_| false);
        });
    });
}

/// Writes a sample whose timestamp is the current wall-clock time, as a scrape does.
async fn scrape() {
    let now_ms = time::wall_ns() / 1_000_000;
    write(&mut crate::client(7201), ("up", 1), now_ms..now_ms + 1).await;
}

/// Fills a node beyond its size limit with samples that are too new to be deleted.
fn exceed_with_newest(session: &mut Session) {
    set_limit(session, 150);
    session.run(CORES, |mut client| async move {
        let now_ms = EPOCH_NS / 1_000_000;
        write(&mut client, ("m", 20), now_ms - SAMPLES..now_ms).await;
        time::sleep(MINUTE).await;
        assert_problem("retentionSize lacks").await;
    });
}

#[test]
fn a_clock_that_jumps_deletes_nothing_also_across_restarts() {
    with_session(4, |session| {
        exceed_with_newest(session);

        for _ in 0..3 {
            let world = session.world().clone();
            session.run(CORES, |_| async move {
                world.set_clock(THREE_DAYS);
                scrape().await;
                time::sleep(MINUTE).await;
                assert_eq!(days("m").await, 1);
                assert_problem("The clock has jumped").await;
            });
        }

        let world = session.world().clone();
        session.run(CORES, |_| async move {
            world.set_clock_behind(THREE_DAYS);
            time::sleep(MINUTE).await;
            assert_problem("ahead of the clock").await;

            world.set_clock(Duration::ZERO);
            time::sleep(MINUTE).await;
            scrape().await;
            assert_eq!(days("m").await, 1);
        });
    });
}

#[test]
#[ignore = "system"]
fn a_jump_that_lasts_is_accepted_although_the_node_restarts() {
    with_session(5, |session| {
        exceed_with_newest(session);
        session.world().set_clock(THREE_DAYS);

        for days_left in [1, 1, 0] {
            session.run(CORES, |_| async move {
                scrape().await;
                time::sleep(46 * MINUTE).await;
                assert_eq!(days("m").await, days_left);
            });
        }
    });
}

#[test]
fn a_file_system_that_shrinks_with_each_deletion_costs_one_deletion() {
    with_session(6, |session| {
        session.settings_mut().config.retention_size = Some(SizeLimit::Percent(80.0));
        session.run(CORES, |mut client| async move {
            write_days(&mut client, ("m", 6), 1..31).await;
        });

        let kept = std::rc::Rc::new(std::cell::Cell::new(None));
        for is_last in [false, true] {
            let world = session.world().clone();
            let kept = kept.clone();
            session.run(CORES, |_| async move {
                // Keeps the free space constant, so that the file system shrinks when files are
                // deleted. ZFS behaves like this while snapshots keep the files.
                let shrink_for = async |seconds| {
                    for _ in 0..seconds {
                        world.fill_disk(Some(150_000));
                        time::sleep(Duration::from_secs(1)).await;
                    }
                };
                shrink_for(120).await;

                let first = kept.get().unwrap_or(days("m").await);
                kept.set(Some(first));
                assert!((20..30).contains(&first), "{first}");
                assert_eq!(days("m").await, first);
                assert_problem("has freed nothing").await;

                if is_last {
                    data("POST", "/api/v1/retention/force").await;
                    assert!(days("m").await < first);
                } else {
                    assert_problem("the free disk space has not grown").await;
                }
            });
        }
    });
}

#[test]
fn blocks_that_a_snapshot_links_stay_until_it_is_removed() {
    with_session(7, |session| {
        set_limit(session, 1000);
        session.run(CORES, |mut client| async move {
            write_days(&mut client, ("m", 6), 13..25).await;
            let snapshot = data("POST", "/api/v1/admin/tsdb/snapshot").await;
            write_days(&mut client, ("m", 6), 1..13).await;
            assert_eq!(days("m").await, 24);
            assert_problem("would free nothing").await;

            let name = snapshot["name"].as_str().unwrap();
            data("DELETE", &format!("/api/v1/admin/tsdb/snapshot/{name}")).await;
            time::sleep(MINUTE).await;
            assert_within_limit().await;
            assert!(!problems().await.contains("would free nothing"));
        });
    });
}

#[test]
fn deleting_a_backfill_is_a_problem_and_deleting_history_is_none() {
    with_session(8, |session| {
        set_limit(session, 1000);
        session.run(CORES, |mut client| async move {
            write_days(&mut client, ("m", 6), 1..25).await;
            assert_problem("imported or backfilled").await;
        });

        set_limit(session, 700);
        session.run(CORES, |_| async move {
            let before = days("m").await;
            time::sleep(MINUTE).await;
            assert!(days("m").await < before);
            assert_eq!(problems().await, "[]");
        });
    });
}
