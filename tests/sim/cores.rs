//! More cores than the machine of the tests has, at ten million samples a second. Simulated cores
//! take no time, so this counts work and says nothing of speed (decision 0035).

use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::End;
use m3_io::{spawn_join, time};
use m3_sim::client::Client;
use m3_sim::session::Session;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const SENDERS: u32 = 64;
/// Series of a sender, all in one request.
const SERIES: u32 = 2_000;
/// Rounds that are counted. Those before them make the series known.
const ROUNDS: u32 = 4;
const WARM_ROUNDS: u32 = 1;
/// From one request to the next, of any sender.
const REQUEST_EVERY: Duration = Duration::from_micros(200);

/// What the rounds took.
#[derive(Clone, Copy, Debug, Default)]
struct Work {
    /// Steps of the scheduler, those of the senders included.
    steps: u64,
    frames: u64,
    log_bytes: u64,
    time: Duration,
}

fn client(port: u16) -> Client {
    Client::new(([127, 0, 0, 1], port).into())
}

/// Sends some rounds, each at its time or as soon as the one before is answered.
async fn send(sender: u32, mut client: Client, rounds: std::ops::Range<u32>) -> Client {
    let (begun, name) = (time::now(), sender.to_string());
    for (turn, round) in (0..).zip(rounds) {
        let due = begun.plus(REQUEST_EVERY * (turn * SENDERS + sender));
        time::sleep(due.since(time::now())).await;
        let (mut body, ms) = (WriteRequestWriter::default(), time::wall_ns() / 1_000_000);
        for series in 0..SERIES {
            let labels = [("__name__", "up"), ("n", &series.to_string()), ("sender", &name)];
            body.push(&labels, &[(ms, f64::from(series * round))]);
        }
        let answer = client.send("POST", "/api/v1/write", &[], &body.body()).await;
        assert!(answer.expect("the node answers").status < 300);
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

/// Frames and bytes of all logs.
async fn logged() -> [u64; 2] {
    let text = client(7203).send("GET", "/metrics", &[], b"").await.expect("an answer").text();
    ["m3ring_commitlog_frames_total ", "m3ring_commitlog_bytes_total "].map(|name| {
        let value = text.lines().find_map(|line| line.strip_prefix(name));
        value.and_then(|value| value.parse().ok()).expect("a counter")
    })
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
        let end = session.life(cores, |mut asker| async move {
            let clients = (0..SENDERS).map(|_| client(7201)).collect();
            let clients = send_all(clients, 0..WARM_ROUNDS).await;
            let ([frames, log_bytes], steps, begun) = (logged().await, world.polls(), time::now());
            send_all(clients, WARM_ROUNDS..WARM_ROUNDS + ROUNDS).await;
            let (steps, time) = (world.polls() - steps, time::now().since(begun));
            let after = logged().await;
            work.set(Work {
                steps,
                frames: after[0] - frames,
                log_bytes: after[1] - log_bytes,
                time,
            });
            let path = "/api/v1/query?query=sum(count_over_time(up{sender=\"7\"}[1h]))";
            let text = asker.send("GET", path, &[], b"").await.expect("an answer").text();
            assert!(text.contains(&format!("\"{}\"", SERIES * (WARM_ROUNDS + ROUNDS))), "{text}");
        });
        assert_eq!(end, End::Returned);
    });
    work.get()
}

#[test]
fn many_cores_do_not_sync_more_often_than_a_disk_can() {
    for cores in [8, 64] {
        let Work { steps, frames, log_bytes, time } = work_of(cores);
        let requests = u64::from(SENDERS * ROUNDS);
        let per_second = |count: u64| count as f64 / time.as_secs_f64();
        println!(
            "{cores} cores: {:.1} M samples/s, {} steps a request, {:.0} frames/s of {} bytes",
            per_second(requests * u64::from(SERIES)) / 1e6,
            steps / requests,
            per_second(frames),
            log_bytes / frames
        );
        assert!(frames <= time.as_micros() as u64 / 50 + cores as u64, "{frames} in {time:?}");
    }
}
