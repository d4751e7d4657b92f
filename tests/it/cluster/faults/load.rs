//! The load of one round: a writer at each node, and a reader that queries what was just written.

use crate::harness::{Client, PATIENCE, Response, SetOnDrop, encode_form, now_ms, write_body};
use crate::ledger::Writer;
use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Between two requests of a client, so that other tests get some of the machine.
const PAUSE: Duration = Duration::from_millis(10);
/// Clients keep that pace while a test waits for their requests, and so much longer: the fault that
/// follows must meet writes on their way.
const HURRY: Duration = Duration::from_millis(150);
/// At other times they make so many pauses, or the load would slow down starts and elections.
const IDLE_PAUSES: usize = 30;

/// The outcome of a write. A rejected write is retried once, at the next node.
#[derive(Clone, Debug)]
pub struct Request {
    pub begun: Instant,
    pub took: Duration,
    pub acked_by: Option<usize>,
    pub rejections: Vec<String>,
}

pub struct Load {
    apis: Vec<SocketAddr>,
    round: u32,
    /// The pauses between two requests while the test does not wait for them.
    pub idle_pauses: usize,
    /// The completed requests.
    requests: Mutex<Vec<Request>>,
    awaited: Mutex<Instant>,
    is_over: AtomicBool,
}

impl Load {
    pub fn new(apis: Vec<SocketAddr>, round: u32) -> Self {
        let awaited = Mutex::new(Instant::now());
        Self {
            apis,
            round,
            idle_pauses: IDLE_PAUSES,
            requests: Mutex::default(),
            awaited,
            is_over: AtomicBool::default(),
        }
    }

    /// Ends the load when the result is dropped.
    pub fn running(&self) -> SetOnDrop<'_> {
        SetOnDrop(&self.is_over)
    }

    pub fn hurry(&self) {
        *self.awaited.lock().unwrap() = Instant::now();
    }

    pub fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// Pauses between two requests, and returns whether the round goes on.
    pub fn goes_on(&self) -> bool {
        for _ in 0..self.idle_pauses {
            sleep(PAUSE);
            if self.awaited.lock().unwrap().elapsed() < HURRY {
                break;
            }
        }
        !self.is_over()
    }

    /// Writes to the node `home` until the round is over.
    pub fn write(&self, home: usize, writer: &mut Writer) {
        let _running = self.running();
        let mut clients = self.clients();
        while self.goes_on() {
            writer.write_by(self.round, |body| self.send(&mut clients, home, body));
        }
    }

    /// A new client of each node that gets the load.
    pub fn clients(&self) -> Vec<Client> {
        self.apis.iter().copied().map(Client::new).collect()
    }

    /// Makes one [`Request`] to the node `home`, and returns whether it was acknowledged.
    pub fn send(&self, clients: &mut [Client], home: usize, body: &[u8]) -> bool {
        let begun = Instant::now();
        let mut rejections = Vec::new();
        let acked_by = [home, (home + 1) % clients.len()].into_iter().find(|at| {
            let response = success(clients[*at].try_remote_write(body));
            response.map_err(|why| rejections.push(why)).is_ok()
        });
        let request = Request { begun, took: begun.elapsed(), acked_by, rejections };
        self.requests.lock().unwrap().push(request);
        acked_by.is_some()
    }

    /// Writes at one node and reads at another until the round is over. A read may be rejected, but
    /// a successful one must have the sample. Returns the number of successful reads.
    pub fn read(&self) -> usize {
        let _running = self.running();
        let mut clients = self.clients();
        let mut succeeded = 0;

        for turn in (0..).take_while(|_| self.goes_on()) {
            let name = format!("probe_{}_{turn}", self.round);
            let now = now_ms();
            let written = turn % 3;
            let queried = (turn + 1 + turn % 2) % 3;
            let body = write_body(&[(&[("__name__", &name)], &[(now, 7.0)])]);
            let found = success(clients[written].try_remote_write(&body)).and_then(|_| {
                success(query_at_level(&mut clients[queried], &name, now, "majority"))
            });
            if let Ok(found) = found {
                let value = &found.json()["data"]["result"][0]["value"][1];
                assert_eq!(value, "7", "{name}, written at {written} and queried at {queried}");
                succeeded += 1;
            }
        }

        succeeded
    }

    /// The requests that began at `begun` or later, and have ended.
    pub fn since(&self, begun: Instant) -> Vec<Request> {
        self.requests.lock().unwrap().iter().filter(|one| one.begun >= begun).cloned().collect()
    }

    /// Waits until `is_enough` holds for the requests from now on, and returns these.
    #[track_caller]
    pub fn wait_until(&self, is_enough: impl Fn(&[Request]) -> bool) -> Vec<Request> {
        let begun = Instant::now();
        loop {
            self.hurry();
            assert!(self.goes_on(), "a client has failed");
            let requests = self.since(begun);
            if is_enough(&requests) {
                return requests;
            }
            let last = &requests[requests.len().saturating_sub(6)..];
            assert!(begun.elapsed() < PATIENCE, "round {} is stuck: {last:#?}", self.round);
        }
    }

    /// Waits until each of `nodes` has acknowledged `count` new requests.
    #[track_caller]
    pub fn wait_for_acks(&self, nodes: &[usize], count: usize) -> Vec<Request> {
        self.wait_until(|requests| nodes.iter().all(|node| acks_of(*node, requests) >= count))
    }
}

pub fn acks_of(node: usize, requests: &[Request]) -> usize {
    requests.iter().filter(|one| one.acked_by == Some(node)).count()
}

#[track_caller]
pub fn assert_all_acked(requests: &[Request]) {
    let failed: Vec<_> = requests.iter().filter(|one| one.acked_by.is_none()).take(3).collect();
    assert!(failed.is_empty(), "rejected by two nodes: {failed:#?}");
}

/// An instant query at a level of consistency.
pub fn query_at_level(
    client: &mut Client,
    query: &str,
    time_ms: i64,
    level: &str,
) -> io::Result<Response> {
    let form = encode_form(&[("query", query), ("time", &(time_ms as f64 / 1e3).to_string())]);
    let path = format!("/api/v1/query?{form}");
    client.try_send("GET", &path, &[("M3-Read-Consistency-Level", level)], b"")
}

/// A successful response, or the error. No fault may cause a 4xx status, since clients drop the
/// samples then.
pub fn success(response: io::Result<Response>) -> Result<Response, String> {
    let response = response.map_err(|error| error.to_string())?;
    match response.status {
        200..300 => Ok(response),
        500.. => Err(format!("{} {}", response.status, response.text())),
        status => panic!("{status} {}", response.text()),
    }
}

/// The median and the 99th percentile, as text.
pub fn spread(times: impl IntoIterator<Item = Duration>) -> String {
    let mut times: Vec<_> = times.into_iter().collect();
    times.sort();
    let [p50, p99] = [50, 99].map(|percent| times[times.len() * percent / 100]);
    format!("p50 {p50:.1?}, p99 {p99:.1?} of {}", times.len())
}

pub fn latencies(requests: &[Request]) -> String {
    spread(requests.iter().map(|one| one.took))
}
