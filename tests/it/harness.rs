//! Shared by all tests of a real node: a node as a child process, an HTTP client, request bodies.
//!
//! [`Node`] owns the process and its directory; both are removed when it is dropped. Everything
//! here blocks, has a deadline, and panics with the node's own output if something is wrong.

use m3_formats::remote_write::WriteRequestWriter;
pub use m3_testing::outside::{path_with, python_of_graphite};
pub use m3_testing::{Random, TempDir, peer, setting};
use serde_json::Value as Json;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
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
/// How long a stopping node waits (see [`Node::terminate`]): up to 1.2 s for requests in flight.
pub const STOP_TAKES: Duration = Duration::from_secs(2);
/// Longest time that one of several stops may wait.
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
        // Only sockets have this method in std, but it works on any descriptor.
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
    /// them. `--cores` takes ordinals of the cpus that this process may use, wrapping around at
    /// their end, so `0,1` means two cores on any machine.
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

    /// Starts a node through another program, which gets the node's program and its arguments.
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

    /// What the node wrote to standard error since its last start.
    pub fn stderr(&self) -> String {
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

    /// [`Self::terminate`] with any signal, named without `SIG`. It is sent only once, because a
    /// second one kills.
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

    /// The file `name` in `/proc` of each thread.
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

    /// Resets [`Node::peak_mib`], if the kernel allows it.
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
    command.args(["--http.listen", "127.0.0.1:0", "--metrics.listen", "127.0.0.1:0"]).args(args);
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

/// Replaces the ordinals after `--cores` by cpus of this process. Each start counts from another
/// cpu; otherwise the nodes of all tests would be pinned to the first.
fn on_this_machine(args: &[&str]) -> Vec<String> {
    static STARTS: AtomicUsize = AtomicUsize::new(0);
    let mut cpus = m3_io::runtime::affinity();
    let first = STARTS.fetch_add(1, Ordering::Relaxed) % cpus.len();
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

/// The addresses in the banner, once the node logs that it serves.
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
    // Every machine has the shell's kill; std can only kill.
    let status = Command::new("sh").args(["-c", &format!("kill -{name} {pid}")]).status();
    assert!(status.expect("sh can be run").success(), "signal {name} to {pid}");
}

#[derive(Clone, Debug)]
pub struct Response {
    pub status: u16,
    /// Headers in order, names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body, chunks joined, still compressed if it was sent so.
    pub body: Vec<u8>,
}

impl Response {
    /// A header by its name in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn json(&self) -> Json {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("{} {}: {error}", self.status, self.text()))
    }

    /// Returns itself if the status is `status`, otherwise panics.
    #[track_caller]
    pub fn expect(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{}", self.text());
        self
    }
}

/// A blocking HTTP/1.1 client on one kept connection.
#[derive(Debug)]
pub struct Client {
    addr: SocketAddr,
    /// The `Authorization` header of each request.
    proof: Option<String>,
    connection: Option<BufReader<TcpStream>>,
}

impl Client {
    /// A client of `addr`; it connects at the first request.
    pub fn new(addr: SocketAddr) -> Self {
        Self { addr, proof: None, connection: None }
    }

    /// Sends this `Authorization` header with each request.
    pub fn authorized(mut self, proof: &str) -> Self {
        self.proof = Some(proof.to_owned());
        self
    }

    #[track_caller]
    pub fn get(&mut self, path: &str) -> Response {
        self.send("GET", path, &[], b"")
    }

    #[track_caller]
    pub fn post_form(&mut self, path: &str, form: &[(&str, &str)]) -> Response {
        let headers = [("Content-Type", "application/x-www-form-urlencoded")];
        self.send("POST", path, &headers, encode_form(form).as_bytes())
    }

    #[track_caller]
    pub fn post_json(&mut self, path: &str, body: &str) -> Response {
        self.send("POST", path, &[("Content-Type", "application/json")], body.as_bytes())
    }

    /// Posts a [`Self::change`].
    #[track_caller]
    pub fn post_change(&mut self, path: &str, body: &str) {
        self.change("POST", path, body);
    }

    /// Sends a change of namespaces, rules or a placement that must succeed. On a busy machine a
    /// node may respond before it has adopted the change, or before a namespace is ready.
    #[track_caller]
    pub fn change(&mut self, method: &str, path: &str, body: &str) {
        let json = [("Content-Type", "application/json")];
        let response = until(path, PATIENCE, || {
            let response = self.send(method, path, &json, body.as_bytes());
            (!response.text().contains("not yet ready")).then_some(response)
        });
        let is_stored = response.status < 300 || response.text().contains("is stored in etcd");
        assert!(is_stored, "{method} {path}: {} {}", response.status, response.text());
    }

    /// Remote write of a compressed body, as [`write_body`] makes it.
    #[track_caller]
    pub fn remote_write(&mut self, body: &[u8]) -> Response {
        self.try_remote_write(body).unwrap_or_else(|error| panic!("remote write: {error}"))
    }

    /// Remote write 2.0 of a compressed body.
    #[track_caller]
    pub fn remote_write2(&mut self, body: &[u8]) -> Response {
        let kind = "application/x-protobuf;proto=io.prometheus.write.v2.Request";
        self.send("POST", "/api/v1/write", &[("Content-Type", kind)], body)
    }

    /// Remote write to a node that may be down.
    pub fn try_remote_write(&mut self, body: &[u8]) -> io::Result<Response> {
        self.try_send("POST", "/api/v1/prom/remote/write", &REMOTE_WRITE, body)
    }

    /// An instant query at a time in seconds.
    #[track_caller]
    pub fn query(&mut self, query: &str, time: f64) -> Response {
        self.post_form("/api/v1/query", &[("query", query), ("time", &time.to_string())])
    }

    /// The response to an instant query that must succeed, at a time in milliseconds.
    #[track_caller]
    pub fn instant(&mut self, query: &str, ms: i64) -> Json {
        self.query(query, ms as f64 / 1e3).expect(200).json()
    }

    /// The value of the first series of [`Self::instant`]; null if there is none.
    #[track_caller]
    pub fn value(&mut self, query: &str, ms: i64) -> Json {
        self.instant(query, ms)["data"]["result"][0]["value"][1].clone()
    }

    /// [`Self::value`] as a number; 0 if there is none.
    #[track_caller]
    pub fn number(&mut self, query: &str, ms: i64) -> f64 {
        self.value(query, ms).as_str().map_or(0.0, |text| text.parse().unwrap())
    }

    /// Remote write of the series that has only this name.
    #[track_caller]
    pub fn write(&mut self, name: &str, samples: &[(i64, f64)]) -> Response {
        self.remote_write(&write_body(&[(&[("__name__", name)], samples)]))
    }

    #[track_caller]
    pub fn send(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Response {
        self.try_send(method, path, headers, body)
            .unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// A request and its response, or why there is none. A failed connection is not used again.
    pub fn try_send(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> io::Result<Response> {
        let mut head = format!("{method} {path} HTTP/1.1\r\nHost: {}\r\n", self.addr);
        if let Some(proof) = &self.proof {
            head.push_str(&format!("Authorization: {proof}\r\n"));
        }
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        if !body.is_empty() || method == "POST" || method == "PUT" {
            head.push_str(&format!("Content-Length: {}\r\n", body.len()));
        }
        head.push_str("\r\n");
        self.write_raw(&[head.as_bytes(), body].concat())?;
        self.read_response(method == "HEAD")
    }

    pub fn write_raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        let sent = self.connected()?.get_mut().write_all(bytes);
        if sent.is_err() {
            self.connection = None;
        }
        sent
    }

    /// Reads one response; `is_head` means that it has no body, whatever its headers say.
    pub fn read_response(&mut self, is_head: bool) -> io::Result<Response> {
        let read = read_response(self.connected()?, is_head);
        let close = |response: &Response| response.header("connection") == Some("close");
        if read.as_ref().map_or(true, close) {
            self.connection = None;
        }
        read
    }

    fn connected(&mut self) -> io::Result<&mut BufReader<TcpStream>> {
        if self.connection.is_none() {
            let stream = TcpStream::connect_timeout(&self.addr, PATIENCE)?;
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(PATIENCE))?;
            stream.set_write_timeout(Some(PATIENCE))?;
            self.connection = Some(BufReader::with_capacity(64 << 10, stream));
        }
        Ok(self.connection.as_mut().unwrap())
    }
}

/// Reads one response; `is_head` means that it has no body, whatever its headers say.
pub fn read_response(from: &mut impl BufRead, is_head: bool) -> io::Result<Response> {
    let malformed = |text: &str| io::Error::new(io::ErrorKind::InvalidData, text.to_owned());
    let first = read_line(from)?;
    let status = first.split(' ').nth(1).and_then(|code| code.parse().ok());
    let status = status.ok_or_else(|| malformed(&first))?;
    let mut headers = Vec::new();
    loop {
        let line = read_line(from)?;
        if line.is_empty() {
            break;
        }
        let (name, value) = line.split_once(':').ok_or_else(|| malformed(&line))?;
        headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }
    let mut response = Response { status, headers, body: Vec::new() };
    if is_head || status == 204 || status == 304 || status < 200 {
        return Ok(response);
    }
    if response.header("transfer-encoding").is_some_and(|value| value.contains("chunked")) {
        loop {
            let line = read_line(from)?;
            let len = usize::from_str_radix(line.split(';').next().unwrap_or("").trim(), 16);
            let len = len.map_err(|_| malformed(&line))?;
            let start = response.body.len();
            response.body.resize(start + len, 0);
            from.read_exact(&mut response.body[start..])?;
            let end = read_line(from)?;
            if !end.is_empty() {
                return Err(malformed("a chunk does not end with CRLF"));
            }
            if len == 0 {
                return Ok(response);
            }
        }
    }
    match response.header("content-length") {
        Some(len) => {
            let len = len.parse().map_err(|_| malformed(len))?;
            response.body.resize(len, 0);
            from.read_exact(&mut response.body)?;
        }
        None => {
            from.read_to_end(&mut response.body)?;
        }
    }
    Ok(response)
}

fn read_line(from: &mut impl BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    from.read_until(b'\n', &mut line)?;
    if line.pop() != Some(b'\n') {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if line.last() == Some(&b'\r') {
        line.pop();
    }
    String::from_utf8(line).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// A form, or a query string.
pub fn encode_form(fields: &[(&str, &str)]) -> String {
    let fields = fields.iter().map(|(name, value)| format!("{}={}", escape(name), escape(value)));
    fields.collect::<Vec<_>>().join("&")
}

/// Percent-encodes everything but letters, digits and `-_.~`.
pub fn escape(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => {
                out.push(char::from(byte));
            }
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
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

/// Waits until `done` returns something; if it never does, names what was waited for.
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

/// A program beside the node, ended when dropped.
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
