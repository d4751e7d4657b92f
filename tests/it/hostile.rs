//! Hostile input at a real node: each attack by name, with what the client gets, what happens to
//! the node's memory, and what a healthy client notices.
//!
//! An [`Arena`] is a node under attack, and a [`Healthy`] client beside it that writes and reads
//! back on its own connection all the time. Each case prints a line. It asserts what a user would
//! notice: the responses, the memory that stays, and no error of the healthy client. The client's
//! latencies are printed; they fail the test only if no machine could explain them.
//! `M3RING_HOSTILE_SCALE` multiplies the attackers.

use crate::harness::{
    Client, Node, PATIENCE, TempDir, in_parallel, now_ms, numbered_body, read_response, setting,
    until,
};
use std::io::{BufReader, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

mod bodies;
mod budget;
mod config_and_signals;
mod floods;
mod lines;
mod patterns;
mod queries;
mod shapes;
mod sockets;

/// Memory that may stay after an attack: buffers kept for reuse, and what an allocator does not
/// return at once.
const FLAT_MIB: u64 = 96;
/// The longest wait of a healthy client, without the time that the node itself waits for a CPU.
const SANE: Duration = Duration::from_secs(20);
/// How long the healthy client is watched before an attack.
const BASELINE: Duration = Duration::from_millis(100);
/// Series that the healthy client writes at once.
const HEALTHY_SERIES: usize = 10;

/// The number of attackers: `normal` times the scale, at most `most`.
pub fn scaled(normal: u64, most: u64) -> usize {
    usize::try_from((normal * setting("M3RING_HOSTILE_SCALE", 1)).min(most)).unwrap()
}

/// The number of sockets to use: fewer than wanted, with a message, if the limit on open files
/// is lower.
pub fn sockets(normal: u64, most: u64) -> usize {
    let wanted = scaled(normal, most);
    let can = usize::try_from(m3_io::rlimits::raise().open_files).unwrap_or(usize::MAX);
    let can = can.saturating_sub(400);
    if can < wanted {
        m3_testing::outside::unable(format!("ulimit -n allows only {can} of {wanted} sockets"));
    }
    wanted.min(can)
}

/// The outcome of a request, as its client sees it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// A response: its status, its text, and whether it has `Retry-After`.
    Response(u16, String, bool),
    /// The connection was closed without a response.
    Closed,
}

impl Outcome {
    /// Status and the error's text, short.
    pub fn shown(&self) -> String {
        match self {
            Self::Closed => "closed".to_owned(),
            Self::Response(status, text, _) => {
                let text = text.split_once("\"error\":\"").map_or(text.as_str(), |(_, rest)| rest);
                let text: String =
                    text.trim_end_matches(['}', '\n', '"']).chars().take(90).collect();
                format!("{status} {text}")
            }
        }
    }

    /// Fails unless the status is one of `statuses` and the text has `part`.
    #[track_caller]
    pub fn expect(self, name: &str, statuses: &[u16], part: &str) -> String {
        let Self::Response(status, text, _) = &self else { panic!("{name}: closed, no response") };
        assert!(statuses.contains(status), "{name}: {status} {text:.400}");
        assert!(text.contains(part), "{name}: {part:?} is expected in {status} {text:.400}");
        self.shown()
    }
}

pub fn connect(addr: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect_timeout(&addr, PATIENCE).expect("the node accepts");
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.set_write_timeout(Some(PATIENCE)).unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

/// Reads the next response on `stream`.
pub fn read_outcome(stream: &TcpStream) -> Outcome {
    match read_response(&mut BufReader::new(stream), false) {
        Err(_) => Outcome::Closed,
        Ok(response) => {
            let retry = response.header("retry-after").is_some();
            Outcome::Response(response.status, response.text(), retry)
        }
    }
}

/// Sends `request` as long as the node takes it, reading at the same time.
pub fn shoot(addr: SocketAddr, request: &[u8]) -> Outcome {
    let stream = connect(addr);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let _ = (&stream).write_all(request);
        });
        let got = read_outcome(&stream);
        let _ = stream.shutdown(Shutdown::Both);
        got
    })
}

/// A request with a body.
pub fn post(path: &str, headers: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    let mut out = format!("POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n", body.len());
    for (name, value) in headers {
        out.push_str(&format!("{name}: {value}\r\n"));
    }
    out.push_str("\r\n");
    [out.as_bytes(), body].concat()
}

/// A request without a body.
pub fn get(target: &str) -> Vec<u8> {
    format!("GET {target} HTTP/1.1\r\nHost: x\r\n\r\n").into_bytes()
}

/// A client that does nothing wrong, and what it notices.
struct Healthy {
    stop: Arc<AtomicBool>,
    shared: Arc<Observations>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Observations {
    pause: AtomicBool,
    idle: AtomicBool,
    /// Milliseconds per request since they were last taken.
    took: Mutex<Vec<f64>>,
    errors: Mutex<Vec<String>>,
    rejected: AtomicU64,
}

impl Healthy {
    fn begin(addr: SocketAddr, may_be_rejected: bool) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let shared = Arc::new(Observations::default());
        let stopped = Arc::clone(&stop);
        let noticed = Arc::clone(&shared);

        let thread = std::thread::spawn(move || {
            let mut client = Client::new(addr);
            let mut round = 0;
            while !stopped.load(Ordering::Relaxed) {
                noticed.idle.store(noticed.pause.load(Ordering::Relaxed), Ordering::Relaxed);
                if noticed.idle.load(Ordering::Relaxed) {
                    sleep(Duration::from_millis(1));
                    continue;
                }

                round += 1;
                if let Err(why) = write_and_read(&mut client, round, &noticed, may_be_rejected) {
                    noticed.errors.lock().unwrap().push(why);
                }
                sleep(Duration::from_millis(5));
            }
        });
        Self { stop, shared, thread: Some(thread) }
    }

    fn pause(&self, pause: bool) {
        self.shared.pause.store(pause, Ordering::Relaxed);
        while self.shared.idle.load(Ordering::Relaxed) != pause {
            sleep(Duration::from_millis(1));
        }
    }

    /// The latencies since the last call.
    fn take(&self) -> Latencies {
        let mut took = std::mem::take(&mut *self.shared.took.lock().unwrap());
        took.sort_by(f64::total_cmp);
        Latencies(took)
    }
}

impl Drop for Healthy {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().map(JoinHandle::join);
    }
}

/// One round: a write of known series, and their sum read back at its time.
fn write_and_read(
    client: &mut Client,
    round: u64,
    noticed: &Observations,
    may_be_rejected: bool,
) -> Result<(), String> {
    let now = now_ms();
    let body = numbered_body("healthy", HEALTHY_SERIES, &[(now, round as f64)]);
    let begun = Instant::now();
    let written = client.try_remote_write(&body).map_err(|e| format!("write {round}: {e}"))?;
    note(noticed, begun);
    if may_be_rejected && written.status == 503 {
        noticed.rejected.fetch_add(1, Ordering::Relaxed);
        return Ok(());
    }
    if written.status != 200 {
        return Err(format!("write {round}: {} {}", written.status, written.text()));
    }

    let path = format!("/api/v1/query?query=sum(healthy)&time={}", now as f64 / 1e3);
    let begun = Instant::now();
    let read = client.try_send("GET", &path, &[], b"").map_err(|e| format!("read {round}: {e}"))?;
    note(noticed, begun);
    if may_be_rejected && read.status == 429 {
        noticed.rejected.fetch_add(1, Ordering::Relaxed);
        return Ok(());
    }

    let wanted = format!("\"{}\"", round * HEALTHY_SERIES as u64);
    if read.status != 200 || !read.text().contains(&wanted) {
        return Err(format!("read {round}: {} {}, not {wanted}", read.status, read.text()));
    }
    Ok(())
}

fn note(noticed: &Observations, begun: Instant) {
    noticed.took.lock().unwrap().push(begun.elapsed().as_secs_f64() * 1e3);
}

struct Latencies(Vec<f64>);

impl Latencies {
    fn p99(&self) -> f64 {
        let at = (self.0.len() * 99 / 100).min(self.0.len().saturating_sub(1));
        self.0.get(at).copied().unwrap_or(0.0)
    }
}

/// The memory limits of a case.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// MiB that may stay.
    pub stays_mib: u64,
    /// MiB that may be resident above the start during the attack.
    pub peak_mib: u64,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { stays_mib: FLAT_MIB, peak_mib: 512 }
    }
}

/// A node under attack with a healthy client beside.
pub struct Arena {
    pub node: Node,
    healthy: Healthy,
}

impl Arena {
    /// A node with this configuration on two cores, warmed up.
    pub fn start(config: &str) -> Self {
        Self::start_through(&[], config, false)
    }

    /// [`Self::start`] through another program. If `may_be_rejected`, the healthy client tolerates
    /// 503 for writes and 429 for queries.
    pub fn start_through(through: &[&str], config: &str, may_be_rejected: bool) -> Self {
        // Several arenas run at once, each with hundreds of sockets in this process.
        m3_io::rlimits::raise();
        let dir = Arc::new(TempDir::new("hostile"));
        let file = dir.path().join("m3ring.yml");
        std::fs::write(&file, config).unwrap();

        let args = ["-f", file.to_str().unwrap(), "--cores", "0,1"];
        let node = Node::try_start_through(through, &dir, &args)
            .unwrap_or_else(|rejected| panic!("{}\n{}", rejected.status, rejected.stderr));
        let healthy = Healthy::begin(node.api, may_be_rejected);
        // Its series must exist before an attack fills the namespace or counts series.
        let has_written = || healthy.shared.took.lock().unwrap().first().copied();
        until("the healthy client has written", PATIENCE, has_written);
        sleep(BASELINE);
        Self { node, healthy }
    }

    pub fn addr(&self) -> SocketAddr {
        self.node.api
    }

    /// Writes of the healthy client that were rejected for now.
    pub fn rejected(&self) -> u64 {
        self.healthy.shared.rejected.load(Ordering::Relaxed)
    }

    /// Runs a case: attacks, and checks what is always checked.
    #[track_caller]
    pub fn case(&self, name: &str, bounds: Bounds, attack: impl FnOnce(&Self) -> String) {
        self.healthy.take();
        sleep(BASELINE);
        let before = (self.healthy.take(), self.node.resident_mib());
        self.node.forget_peak();

        let begun = Instant::now();
        let cpu_wait = self.node.cpu_wait();
        let got = attack(self);
        let attacked = begun.elapsed();
        let during = self.healthy.take();
        let peak = self.node.peak_mib();
        let after = self.settled(before.1 + bounds.stays_mib);

        println!(
            "HOSTILE | {name} | {got} | {} -> {after} (peak {peak}) MiB | p99 {:.1} -> {:.1} ms, \
             max {:.1}, {} requests in {:.1} s |",
            before.1,
            before.0.p99(),
            during.p99(),
            during.0.last().copied().unwrap_or(0.0),
            during.0.len(),
            attacked.as_secs_f64(),
        );

        let errors = std::mem::take(&mut *self.healthy.shared.errors.lock().unwrap());
        assert!(errors.is_empty(), "{name}: the healthy client: {errors:?}");
        let slowest = during.0.last().copied().unwrap_or(0.0);
        let sane = SANE + self.node.cpu_wait().saturating_sub(cpu_wait);
        assert!(slowest < sane.as_secs_f64() * 1e3, "{name}: {slowest} ms for a healthy request");

        let stays = before.1 + bounds.stays_mib;
        assert!(after <= stays, "{name}: {after} MiB stay, {} were before", before.1);
        let most = before.1 + bounds.peak_mib;
        assert!(peak <= most, "{name}: {peak} MiB at most, {} were before", before.1);
    }

    /// The resident memory, once it is at most `wanted` or had time to become so.
    fn settled(&self, wanted: u64) -> u64 {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let now = self.node.resident_mib();
            if now <= wanted || Instant::now() > deadline {
                return now;
            }
            sleep(Duration::from_millis(50));
        }
    }

    /// A case of one request, sent `count` times from four clients. Each must get one of `statuses`
    /// and a text with `part`. Its cost for the node is measured without the healthy client.
    #[track_caller]
    pub fn shots(&self, name: &str, count: usize, statuses: &[u16], part: &str, request: &[u8]) {
        let addr = self.addr();
        self.case(name, Bounds::default(), |_| {
            let each = |_| (0..count.div_ceil(4)).map(|_| shoot(addr, request)).collect::<Vec<_>>();
            let got = in_parallel(4, each).concat();
            let shown: Vec<_> =
                got.into_iter().map(|one| one.expect(name, statuses, part)).collect();
            self.healthy.pause(true);

            let cpu = self.node.cpu();
            (0..count).for_each(|_| drop(shoot(addr, request)));
            let cpu = self.node.cpu().saturating_sub(cpu).as_secs_f64() * 1e3 / count as f64;
            self.healthy.pause(false);
            format!("{} | CPU {cpu:.2} ms", shown[0])
        });
    }
}
