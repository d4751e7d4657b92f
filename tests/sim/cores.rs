//! A node with more cores than the test machine has. The simulator runs one step at a time, so
//! these tests count work and say nothing about speed (decision 0057).

use crate::{client, metrics};
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::{join_all, spawn_join, time};
use m3_sim::client::Client;
use m3_sim::session::Session;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const SENDERS: u32 = 64;
/// Series of a sender, all in one request.
const SERIES: u32 = 2_000;
/// Rounds that are counted. The warm-up rounds before them create the series.
const ROUNDS: u32 = 4;
const WARM_ROUNDS: u32 = 1;
const LONE_ROUNDS: u32 = 8;
/// The time between two requests, counting those of all senders.
const REQUEST_EVERY: Duration = Duration::from_micros(200);

/// Sends one write request with all series of `sender` for each of `rounds`. A request is sent at
/// its scheduled time, or later if the previous request has not been acknowledged by then.
async fn send(sender: u32, mut client: Client, rounds: std::ops::Range<u32>) -> Client {
    let begun = time::now();
    let name = sender.to_string();
    for (turn, round) in (0..).zip(rounds) {
        let due = begun.plus(REQUEST_EVERY * (turn * SENDERS + sender));
        time::sleep(due.since(time::now())).await;

        let mut body = WriteRequestWriter::default();
        let ms = m3_sim::now_ms();
        for series in 0..SERIES {
            let labels = [("__name__", "up"), ("n", &series.to_string()), ("sender", &name)];
            body.push(&labels, &[(ms, f64::from(series * round))]);
        }

        let response = client.post("/api/v1/write", &body.body()).await;
        assert!(response.expect("the node responds").status < 300);
    }

    client
}

async fn send_all(clients: Vec<Client>, rounds: std::ops::Range<u32>) -> Vec<Client> {
    let begin = |(sender, client)| spawn_join(send(sender, client, rounds.clone()));
    let mut clients_back = Vec::new();
    for sending in (0..).zip(clients).map(begin).collect::<Vec<_>>() {
        clients_back.push(sending.await);
    }
    clients_back
}

async fn syncs() -> u64 {
    let page = metrics().await;
    let count = page.lines().find_map(|line| line.strip_prefix("m3ring_commitlog_syncs_total "));
    count.expect("the node reports its syncs").parse().expect("a count")
}

/// How long the requests of a single sender take on average.
async fn lone_latency() -> Duration {
    let mut client = client(7201);
    let mut total = Duration::ZERO;
    for round in 0..LONE_ROUNDS {
        time::sleep(Duration::from_millis(20)).await;
        let begun = time::now();
        client = send(0, client, round..round + 1).await;
        total += time::now().since(begun);
    }
    total / LONE_ROUNDS
}

/// What a request costs while all senders write.
#[derive(Clone, Copy, Debug, Default)]
struct Work {
    /// The steps of the scheduler per request, including the sender's steps.
    steps: u64,
    syncs: f64,
    /// The latency of a single sender, measured before all senders write and right after.
    lone: [Duration; 2],
}

fn work_of(cores: usize) -> Work {
    let work = Rc::new(Cell::new(Work::default()));
    Session::with(0, |session| {
        let settings = session.settings_mut();
        settings.segment_bytes = 1 << 20;
        settings.flush.log_bytes_max = 1 << 40;
        settings.flush.check_every = Duration::from_secs(1);
        settings.tick_every = Duration::from_secs(1);
        settings.config.scrub_every = Duration::from_secs(3600);
        let world = Rc::clone(session.world());
        let work = Rc::clone(&work);
        session.run(cores, |mut reader| async move {
            let clients = (0..SENDERS).map(|_| client(7201)).collect();
            let clients = send_all(clients, 0..WARM_ROUNDS).await;
            let lone_before = lone_latency().await;
            let syncs_before = syncs().await;
            let polls_before = world.polls();
            send_all(clients, WARM_ROUNDS..WARM_ROUNDS + ROUNDS).await;
            let steps = (world.polls() - polls_before) / u64::from(SENDERS * ROUNDS);
            let syncs = (syncs().await - syncs_before) as f64 / f64::from(SENDERS * ROUNDS);
            work.set(Work { steps, syncs, lone: [lone_before, lone_latency().await] });

            let path = "/api/v1/query?query=sum(count_over_time(up{sender=\"7\"}[1h]))";
            let text = reader.get(path).await.expect("a response").text();
            assert!(text.contains(&format!("\"{}\"", SERIES * (WARM_ROUNDS + ROUNDS))), "{text}");
        });
    });
    work.get()
}

#[test]
#[ignore = "system"]
fn a_request_takes_a_few_steps_for_each_core_however_many_there_are() {
    for cores in [8, 64] {
        let work @ Work { steps, syncs, lone: [before, after] } = work_of(cores);
        println!("{cores} cores: {work:?}");
        assert!(steps <= 16 + 4 * cores as u64);
        assert!(syncs <= cores as f64 / 16.0);
        assert!(after <= before + Duration::from_millis(2));
    }
}

/// Sends `count` write requests, with a pause before each. A request has 100 series, which spread
/// over the node's cores. Returns the longest latency.
async fn send_with_pauses(sender: u32, count: u32, pause: Duration) -> Duration {
    time::sleep(Duration::from_millis(30) * sender).await;
    let mut client = client(7201);
    let mut longest = Duration::ZERO;
    for _ in 0..count {
        time::sleep(pause).await;
        let begun = time::now();
        write_pods(&mut client, sender * 100..(sender + 1) * 100, m3_sim::now_ms()).await;
        longest = longest.max(time::now().since(begun));
    }
    longest
}

#[test]
fn idle_senders_share_syncs_and_others_do_not_wait() {
    Session::with(0, |session| {
        let settings = session.settings_mut();
        settings.segment_bytes = 1 << 20;
        settings.flush.log_bytes_max = 1 << 40;
        settings.config.syncs_per_second = 60;

        session.run(8, |mut reader| async move {
            send_with_pauses(0, 1, Duration::ZERO).await;
            let usual = send_with_pauses(0, 30, Duration::from_millis(1)).await;

            let before = syncs().await;
            let pause = Duration::from_millis(900);
            let waits = join_all((0..30).map(|sender| send_with_pauses(sender, 10, pause))).await;
            let per_write = (syncs().await - before) as f64 / 300.0;
            assert!(per_write < 3.0, "{per_write}");
            assert!(waits.iter().all(|wait| *wait < pause / 4 + usual), "{waits:?}");

            for ms in [50, 100, 2000] {
                let lone = send_with_pauses(0, 3, Duration::from_millis(ms)).await;
                assert!(lone <= usual + Duration::from_millis(2), "{lone:?}, {usual:?}");
            }
            assert_eq!(query_pod(&mut reader, 777).await.0, "10");
        });
    });
}

/// Writes a sample of the series `load{pod="POD"}` for each of `pods`.
async fn write_pods(client: &mut Client, pods: std::ops::Range<u32>, ms: i64) {
    let mut body = WriteRequestWriter::default();
    for pod in pods {
        body.push(&[("__name__", "load"), ("pod", &pod.to_string())], &[(ms, 1.0)]);
    }
    client.write(&[], &body.body()).await.expect("a response").assert_status(200);
}

/// Returns the number of samples of one pod in the last hour, and the number of cores that the
/// query read from.
async fn query_pod(client: &mut Client, pod: u32) -> (String, usize) {
    let path = format!("/api/v1/query?trace=1&query=count_over_time(load{{pod=\"{pod}\"}}[1h])");
    let response = client.get(&path).await.expect("a response");
    let count = response.json()["data"]["result"][0]["value"][1].as_str().unwrap_or("0").to_owned();
    (count, response.text().matches("bytes from disk").count())
}

#[test]
fn a_query_skips_the_cores_that_have_none_of_its_series() {
    const PODS: u32 = 1_000;
    const CORES: usize = 64;
    Session::with(0, |session| {
        let flush = &mut session.settings_mut().flush;
        flush.log_bytes_max = 1;
        flush.check_every = Duration::from_millis(500);
        session.run(CORES, |mut client| async move {
            write_pods(&mut client, 0..PODS, m3_sim::now_ms()).await;
            time::sleep(Duration::from_secs(2)).await;
            for pod in 0..20 {
                let (count, cores) = query_pod(&mut client, pod).await;
                assert!(count == "1" && (1..=2).contains(&cores), "pod {pod}: {count}, {cores}");
            }

            assert_eq!(query_pod(&mut client, PODS).await, ("0".to_owned(), 1));
            write_pods(&mut client, PODS..PODS + 1, m3_sim::now_ms()).await;
            assert_eq!(query_pod(&mut client, PODS).await.0, "1");
        });

        // Now only block files have the series.
        session.run(CORES, |mut client| async move {
            assert_eq!(query_pod(&mut client, 0).await, ("1".to_owned(), CORES));

            // The query has opened the block files. The node then adds their series to each core's
            // filter, which lets a query skip the cores that have none of its series.
            time::sleep(Duration::from_secs(10)).await;
            for pod in 0..20 {
                let (count, cores) = query_pod(&mut client, pod).await;
                assert!(count == "1" && (1..=2).contains(&cores), "pod {pod}: {count}, {cores}");
            }
        });
    });
}
