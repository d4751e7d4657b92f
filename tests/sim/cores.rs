//! More cores than the machine of the tests has. The simulated world takes one step at a time, so
//! this counts work and says nothing of speed (decision 0057).

use crate::{client, metrics};
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::{spawn_join, time};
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
/// From one request to the next, of any sender.
const REQUEST_EVERY: Duration = Duration::from_micros(200);

/// Sends some rounds, each at its time or as soon as the one before is acknowledged.
async fn send(sender: u32, mut client: Client, rounds: std::ops::Range<u32>) -> Client {
    let (begun, name) = (time::now(), sender.to_string());
    for (turn, round) in (0..).zip(rounds) {
        let due = begun.plus(REQUEST_EVERY * (turn * SENDERS + sender));
        time::sleep(due.since(time::now())).await;
        let (mut body, ms) = (WriteRequestWriter::default(), m3_sim::now_ms());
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
    /// Steps of the scheduler, those of its sender included.
    steps: u64,
    syncs: f64,
    /// The latency of a single sender before the others, and right after them.
    lone: [Duration; 2],
}

fn work_of(cores: usize) -> Work {
    let work = Rc::new(Cell::new(Work::default()));
    Session::with(0, |session| {
        let settings = session.settings_mut();
        (settings.segment_bytes, settings.flush.log_bytes_max) = (1 << 20, 1 << 40);
        (settings.flush.look_every, settings.tick_every) =
            (Duration::from_secs(1), Duration::from_secs(1));
        settings.config.scrub_every = Duration::from_secs(3600);
        let (world, work) = (Rc::clone(session.world()), Rc::clone(&work));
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
fn a_request_takes_a_few_steps_for_each_core_however_many_there_are() {
    for cores in [8, 64] {
        let work @ Work { steps, syncs, lone: [before, after] } = work_of(cores);
        println!("{cores} cores: {work:?}");
        assert!(steps <= 16 + 4 * cores as u64);
        assert!(syncs <= cores as f64 / 16.0);
        assert!(after <= before + Duration::from_millis(2));
    }
}
