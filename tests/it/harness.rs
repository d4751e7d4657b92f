//! Shared by all tests of a real node: a node as a child process, an HTTP client, request bodies.
//!
//! [`Node`] owns the process and its directory; both are removed when it is dropped. Everything
//! here blocks, has a deadline, and panics with the node's own output if something is wrong.

mod client;

pub use client::{Client, Response, encode_form, escape, read_response};
use m3_formats::remote_write::WriteRequestWriter;
pub use m3_testing::outside::{path_with, python_of_graphite};
pub use m3_testing::{Random, TempDir, peer, setting};
use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Longest time from a node's start to `serving`, and from a request to its response. Far more than
/// either takes; it only ends tests that hang.
pub const PATIENCE: Duration = Duration::from_secs(180);
/// How long a stopping node may sleep (see [`Node::terminate`]). It waits up to 1.2 s for requests
/// in flight.
pub const STOP_TAKES: Duration = Duration::from_secs(2);
/// How long the slowest stop may wait, in a test that stops a node several times.
pub const STOP_MAX: Duration = Duration::from_secs(10);
/// How often an expected state is checked.
pub const POLL: Duration = Duration::from_millis(20);

pub const MINUTE_MS: i64 = 60_000;
pub const HOUR_MS: i64 = 60 * MINUTE_MS;
pub const DAY_MS: i64 = 24 * HOUR_MS;

/// The endpoint of namespaces.
pub const NAMESPACE: &str = "/api/v1/services/m3db/namespace";
/// The headers of remote write 1.0.
pub const REMOTE_WRITE: [(&str, &str); 3] = [
    ("Content-Type", "application/x-protobuf"),
    ("Content-Encoding", "snappy"),
    ("X-Prometheus-Remote-Write-Version", "0.1.0"),
];

/// What a program writes to a pipe.
#[derive(Debug)]
pub struct Output(Arc<Mutex<(File, Vec<u8>)>>);

impl Output {
    /// Collects `from` until its end. A thread keeps the pipe from filling up.
    pub fn collect(from: impl Into<OwnedFd>) -> Self {
        // The conversion is only for `set_nonblocking`. std has it only for sockets, but it works
        // on any descriptor.
        let from = UnixStream::from(from.into());
        from.set_nonblocking(true).unwrap();

        let shared = Arc::new(Mutex::new((File::from(OwnedFd::from(from)), Vec::new())));
        let background = Self(Arc::clone(&shared));
        std::thread::spawn(move || {
            while !background.drain() {
                sleep(POLL);
            }
        });
        Self(shared)
    }

    /// Takes what the pipe holds; returns whether it has ended.
    fn drain(&self) -> bool {
        let (pipe, bytes) = &mut *self.0.lock().unwrap();
        pipe.read_to_end(bytes).is_ok()
    }

    /// Every line that the program has written before this call.
    pub fn text(&self) -> String {
        let has_ended = self.drain();
        let text = String::from_utf8_lossy(&self.0.lock().unwrap().1).into_owned();
        text.split_inclusive('\n').filter(|line| has_ended || line.ends_with('\n')).collect()
    }
}

/// A node that did not start: how it ended, and its output.
#[derive(Debug)]
pub struct FailedStart {
    pub status: ExitStatus,
    pub stderr: String,
}

/// A running node on a directory of its own.
#[derive(Debug)]
pub struct Node {
    child: Child,
    stderr: Output,
    dir: Arc<TempDir>,
    pub api: SocketAddr,
    pub metrics: SocketAddr,
}

impl Node {
    /// Starts a node on a new directory. `args` follow the harness' own arguments and override
    /// them. `--cores` takes indexes into the list of CPUs that this process may use, wrapping
    /// around at its end, so `0,1` means two cores on any machine.
    pub fn start(args: &[&str]) -> Self {
        Self::start_in(&Arc::new(TempDir::new("node")), args)
    }

    pub fn start_in(dir: &Arc<TempDir>, args: &[&str]) -> Self {
        Self::try_start_in(dir, args).unwrap_or_else(|rejected| {
            panic!("the node did not start: {}\n{}", rejected.status, rejected.stderr)
        })
    }

    /// Starts a node that may fail to start.
    pub fn try_start_in(dir: &Arc<TempDir>, args: &[&str]) -> Result<Self, FailedStart> {
        Self::try_start_through(&[], dir, args)
    }

    /// Starts a node through the wrapper command `through`, to which the node's command line is
    /// appended. Waits until the node serves, and fails if the process exits first.
    pub fn try_start_through(
        through: &[&str],
        dir: &Arc<TempDir>,
        args: &[&str],
    ) -> Result<Self, FailedStart> {
        let (mut child, stderr) = spawn(through, dir, &on_this_machine(args));
        let deadline = Instant::now() + PATIENCE;

        loop {
            let text = stderr.text();
            if let Some((api, metrics)) = serving(&text) {
                return Ok(Self { child, stderr, dir: Arc::clone(dir), api, metrics });
            }
            if let Some(status) = child.try_wait().unwrap() {
                return Err(FailedStart { status, stderr: stderr.text() });
            }

            if Instant::now() > deadline {
                let _ = child.kill();
                panic!("the node does not serve after {PATIENCE:?}:\n{text}");
            }
            sleep(Duration::from_millis(5));
        }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The directory that holds the node's data directory (`data`).
    pub fn dir(&self) -> &Arc<TempDir> {
        &self.dir
    }

    /// What the node has logged since its last start.
    pub fn stderr(&self) -> String {
        // The response to a request can arrive before its log line is written. So this waits until
        // the node's log thread sleeps, which it does when its queue is empty.
        let is_writing = |stat: &String| stat.contains("(log) R ") || stat.contains("(log) D ");
        while self.of_threads("stat").iter().any(is_writing) {
            sleep(Duration::from_millis(1));
        }
        self.stderr.text()
    }

    /// Waits until the node has logged `words`.
    #[track_caller]
    pub fn wait_for_log(&self, words: &str) {
        wait_until(&format!("the log has {words:?}"), || self.stderr().contains(words));
    }

    /// Ends the process at once, as `kill -9` does.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        self.child.wait().expect("a child can be waited for");
    }

    /// Sends SIGTERM; returns the exit status and how long the process slept meanwhile. Time spent
    /// on or waiting for a CPU or the disk is left out, since it depends on the machine.
    pub fn terminate(&mut self) -> (ExitStatus, Duration) {
        self.stop("TERM")
    }

    /// Like [`Self::terminate`], with any signal, named without `SIG`. The signal is sent only
    /// once, because a second signal makes the node exit at once.
    pub fn stop(&mut self, name: &str) -> (ExitStatus, Duration) {
        signal(self.pid(), name);
        const STEP: Duration = Duration::from_millis(10);

        let begun = Instant::now();
        let mut slept = Duration::ZERO;
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return (status, slept);
            }
            assert!(begun.elapsed() < PATIENCE, "SIG{name} is not obeyed:\n{}", self.stderr());
            let is_asleep = |stat: &String| stat.contains(") S ");
            if self.of_threads("stat").iter().all(is_asleep) {
                slept += STEP;
            }
            sleep(STEP);
        }
    }

    /// The contents of `/proc/PID/task/TID/{name}` for each thread of the node.
    fn of_threads(&self, name: &str) -> Vec<String> {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.pid())).into_iter().flatten();
        let read = |thread: std::fs::DirEntry| std::fs::read_to_string(thread.path().join(name));
        threads.flatten().flat_map(read).collect()
    }

    /// The longest total time that one of its threads has waited for a CPU.
    pub fn cpu_wait(&self) -> Duration {
        let waited = |stat: &String| stat.split(' ').nth(1)?.parse().ok();
        Duration::from_nanos(
            self.of_threads("schedstat").iter().filter_map(waited).max().unwrap_or(0),
        )
    }

    /// The exit status, if the process has exited.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().unwrap()
    }

    /// Starts again on the same directory (ports change), after `kill -9` if it still runs.
    pub fn restart(&mut self, args: &[&str]) {
        self.kill();
        let next = Self::start_in(&Arc::clone(&self.dir), args);
        *self = next;
    }

    /// A client of the API, connected at its first request.
    pub fn client(&self) -> Client {
        Client::new(self.api)
    }

    /// The highest resident memory so far, in MiB.
    pub fn peak_mib(&self) -> u64 {
        self.status_mib("VmHWM:")
    }

    /// The resident memory now, in MiB.
    pub fn resident_mib(&self) -> u64 {
        self.status_mib("VmRSS:")
    }

    /// Resets the recorded peak of the node's resident memory ([`Node::peak_mib`]), if the kernel
    /// allows it.
    pub fn forget_peak(&self) {
        let _ = std::fs::write(format!("/proc/{}/clear_refs", self.pid()), "5");
    }

    fn status_mib(&self, key: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix(key)).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() >> 10
    }

    /// The CPU time that the process has used.
    pub fn cpu(&self) -> Duration {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid())).unwrap();
        let (_, after_name) = stat.rsplit_once(')').unwrap();
        let fields: Vec<&str> = after_name.split_whitespace().collect();
        let ticks = |at: usize| fields[at].parse::<u64>().unwrap();
        // Fields 14 and 15 of proc(5), in hundredths of a second on every Linux.
        Duration::from_millis((ticks(11) + ticks(12)) * 10)
    }

    pub fn metrics_text(&self) -> String {
        Client::new(self.metrics).get("/metrics").text()
    }

    /// One value of `/metrics`, by its name and labels as they are written there.
    #[track_caller]
    pub fn metric(&self, name: &str) -> f64 {
        *parse_exposition(&self.metrics_text()).get(name).unwrap_or_else(|| panic!("no {name}"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- the node's log ---\n{}", self.stderr());
        }
    }
}

/// Spawns a node without waiting until it serves. Also returns its standard error.
pub fn spawn(through: &[&str], dir: &TempDir, args: &[impl AsRef<OsStr>]) -> (Child, Output) {
    let program = program();
    let line = [through, &[program.as_str()]].concat();
    let mut command = Command::new(line[0]);
    command.args(&line[1..]).arg("--data-dir").arg(dir.path().join("data"));

    // Clients go on writing to a node that was killed, so no other test's node may get its port.
    let api = format!("127.0.0.1:{}", m3_testing::own_port());
    command.args(["--http.listen", &api, "--metrics.listen", "127.0.0.1:0"]).args(args);
    spawn_in(dir.path(), &mut command)
}

fn spawn_in(dir: &Path, command: &mut Command) -> (Child, Output) {
    command.current_dir(dir).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let stderr = Output::collect(child.stderr.take().unwrap());
    (child, stderr)
}

/// The node's program: the one built with these tests, or the one in `M3RING_BIN`.
pub fn program() -> String {
    std::env::var("M3RING_BIN").unwrap_or_else(|_| env!("CARGO_BIN_EXE_m3ring").to_owned())
}

/// Replaces each number after `--cores`, an index into the CPUs that this process may use, by that
/// CPU's id. Each call and each process counts from a different CPU, since otherwise the nodes of
/// all tests would be pinned to the first CPU.
fn on_this_machine(args: &[&str]) -> Vec<String> {
    static STARTS: AtomicUsize = AtomicUsize::new(0);
    let mut cpus = m3_io::runtime::affinity();
    let start = STARTS.fetch_add(1, Ordering::Relaxed) + std::process::id() as usize;
    let first = start % cpus.len();
    cpus.rotate_left(first);

    let cpu = |ordinal: &str| {
        let ordinal: usize = ordinal.parse().unwrap();
        if ordinal > 0 && cpus.len() == 1 {
            m3_testing::outside::unable("only one CPU: nodes with several cores share it");
        }
        cpus[ordinal % cpus.len()].to_string()
    };

    let mut is_list = false;
    let place = |arg: &&str| {
        let arg = if is_list {
            arg.split(',').map(cpu).collect::<Vec<_>>().join(",")
        } else {
            (*arg).to_owned()
        };
        is_list = arg == "--cores";
        arg
    };
    args.iter().map(place).collect()
}

/// The API address and the metrics address from the node's startup message in `stderr`. Returns
/// `None` until the node has logged that it serves.
fn serving(stderr: &str) -> Option<(SocketAddr, SocketAddr)> {
    let lines: Vec<&str> = stderr.lines().collect();
    let address = |name: &str| {
        let line = lines.iter().find_map(|line| line.trim_start().strip_prefix(name))?;
        let (_, rest) = line.trim_start().split_once("://")?;
        rest.split(['/', ' ']).next()?.parse().ok()
    };
    let addresses = (address("API ")?, address("metrics ")?);
    lines.iter().any(|line| !line.starts_with(' ') && line.contains("serving")).then_some(addresses)
}

/// Sends a signal, by its name without `SIG`, to a process that this test started.
pub fn signal(pid: u32, name: &str) {
    // Uses the shell's `kill`, which every machine has, because std can send only SIGKILL.
    let status = Command::new("sh").args(["-c", &format!("kill -{name} {pid}")]).status();
    assert!(status.expect("sh can be run").success(), "signal {name} to {pid}");
}

/// A series to write: labels in the given order, samples of (milliseconds, value).
pub type WriteSeries<'a> = (&'a [(&'a str, &'a str)], &'a [(i64, f64)]);

/// A remote write body, compressed.
pub fn write_body(series: &[WriteSeries<'_>]) -> Vec<u8> {
    let mut writer = WriteRequestWriter::default();
    for (labels, samples) in series {
        writer.push(labels, samples);
    }
    writer.body()
}

/// A remote write body that gives the same samples to the series `name{n="0"}`, `name{n="1"}` and
/// so on.
pub fn numbered_body(name: &str, count: usize, samples: &[(i64, f64)]) -> Vec<u8> {
    let mut writer = WriteRequestWriter::default();
    for number in 0..count {
        writer.push(&[("__name__", name), ("n", &number.to_string())], samples);
    }
    writer.body()
}

/// A remote write body that gives the same samples to a series for each of the `values` of `label`.
pub fn varied_body(
    common: &[(&str, &str)],
    label: &str,
    values: impl Iterator<Item = impl ToString>,
    samples: &[(i64, f64)],
) -> Vec<u8> {
    let mut writer = WriteRequestWriter::default();
    for value in values.map(|value| value.to_string()) {
        let mut labels = [common, &[(label, value.as_str())]].concat();
        labels.sort_unstable();
        writer.push(&labels, samples);
    }
    writer.body()
}

pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

pub fn gunzip(bytes: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    flate2::read::GzDecoder::new(bytes).read_to_end(&mut plain).unwrap();
    plain
}

#[track_caller]
pub fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in {text}");
    }
}

/// Milliseconds since 1970.
pub fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is after 1970");
    i64::try_from(since.as_millis()).unwrap()
}

/// Waits until `done` returns `Some`. Panics with the text `what` if that takes longer than
/// `within`.
#[track_caller]
pub fn until<T>(what: &str, within: Duration, mut done: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + within;
    loop {
        if let Some(value) = done() {
            return value;
        }
        assert!(Instant::now() < deadline, "{what}: not within {within:?}");
        sleep(POLL);
    }
}

/// Waits for at most [`PATIENCE`] until `is_done`.
#[track_caller]
pub fn wait_until(what: &str, mut is_done: impl FnMut() -> bool) {
    until(what, PATIENCE, || is_done().then_some(()));
}

/// Runs `work` for each number below `count`, each on its own thread.
pub fn in_parallel<T: Send>(count: usize, work: impl Fn(usize) -> T + Sync) -> Vec<T> {
    std::thread::scope(|scope| {
        let work = &work;
        let threads: Vec<_> = (0..count).map(|at| scope.spawn(move || work(at))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// Sends a [`signal`] to a process when it is dropped.
pub struct SignalOnDrop(pub u32, pub &'static str);

impl Drop for SignalOnDrop {
    fn drop(&mut self) {
        signal(self.0, self.1);
    }
}

/// Sets a flag when it is dropped, so that a failed assertion also stops the threads of a load.
pub struct SetOnDrop<'a>(pub &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Another program that a test runs beside the node. It is ended when dropped.
#[derive(Debug)]
pub struct Program {
    child: Child,
    pub stderr: Output,
    name: String,
}

impl Program {
    pub fn run(program: &Path, args: &[String], dir: &Path) -> Self {
        let (child, stderr) = spawn_in(dir, Command::new(program).args(args));
        Self { child, stderr, name: program.display().to_string() }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            let text = self.stderr.text();
            let lines: Vec<&str> = text.lines().collect();
            let last = &lines[lines.len().saturating_sub(30)..];
            eprintln!("--- the end of the log of {} ---\n{}", self.name, last.join("\n"));
        }
    }
}

/// Samples of a Prometheus text exposition by name and labels as written; a malformed line panics.
pub fn parse_exposition(text: &str) -> HashMap<String, f64> {
    let mut samples = HashMap::new();
    for line in text.lines() {
        if line.is_empty() || line.starts_with("# HELP ") || line.starts_with("# TYPE ") {
            continue;
        }

        assert!(!line.starts_with('#'), "a comment that is none of ours: {line}");
        let (key, value) = line.rsplit_once(' ').unwrap_or_else(|| panic!("no value: {line}"));
        let value = match value {
            "+Inf" => f64::INFINITY,
            "-Inf" => f64::NEG_INFINITY,
            text => text.parse().unwrap_or_else(|_| panic!("no number: {line}")),
        };

        let name = key.split('{').next().unwrap();
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
        assert!(!name.is_empty() && name.chars().all(is_name), "no metric name: {line}");
        assert!(samples.insert(key.to_owned(), value).is_none(), "twice: {key}");
    }

    samples
}
