//! The server log of a real node, whose standard error is stuck, closed or on a full disk.

use crate::harness::{
    Client, Node, Output, PATIENCE, TempDir, now_ms, parse_exposition, program, signal, until,
    wait_until,
};
use serde_json::Value as Json;
use std::fs::File;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;

const DROPPED: &str = "m3ring_log_lines_dropped_total";

/// Creates a directory with the configuration file `m3ring.yml`, which makes the node log every
/// query.
fn dir_with_config() -> Arc<TempDir> {
    let dir = TempDir::new("log");
    let config = "coordinator: {middleware: {logging: {threshold: 1ns}}}";
    std::fs::write(dir.path().join("m3ring.yml"), config).unwrap();
    Arc::new(dir)
}

/// A node whose output the harness does not read.
struct UnreadNode {
    child: Child,
    api: SocketAddr,
    _dir: Arc<TempDir>,
}

impl UnreadNode {
    /// Runs the shell commands `before`, and then a node with `output` as its standard output and
    /// standard error.
    fn spawn(before: &str, output: impl Into<OwnedFd>, args: &[&str]) -> Self {
        let dir = dir_with_config();
        let api = SocketAddr::from(([127, 0, 0, 1], m3_testing::own_port()));
        let output = output.into();

        let mut command = Command::new("sh");
        command.args(["-c", &format!("{before} exec \"$0\" \"$@\""), &program()]);
        command.args(["--http.listen", &api.to_string(), "--metrics.listen", "127.0.0.1:0"]);
        command.args(["--cores", &m3_io::runtime::affinity()[0].to_string()]);
        command.args(["-f", "m3ring.yml"]).args(args).current_dir(dir.path());
        command.stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output);
        Self { child: command.spawn().unwrap(), api, _dir: dir }
    }

    /// Waits until the node serves, and checks that writes, queries and the health check work.
    fn expect_service(&mut self) -> Client {
        wait_until("the node listens", || {
            assert_eq!(self.child.try_wait().unwrap(), None);
            TcpStream::connect(self.api).is_ok()
        });

        let mut client = Client::new(self.api);
        let now = now_ms();
        client.write("alive", &[(now, 7.0)]).expect(200);
        assert_eq!(client.value("alive", now), "7");
        client.get("/-/healthy").expect(200);
        client
    }

    fn wait(&mut self) -> ExitStatus {
        until("the node exits", PATIENCE, || self.child.try_wait().unwrap())
    }

    fn terminate(&mut self) -> ExitStatus {
        signal(self.child.id(), "TERM");
        self.wait()
    }
}

impl Drop for UnreadNode {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The reading and the writing end of a socket whose buffer is full. It is a socket because that is
/// what journald gives a service as its output.
fn full_stream(is_blocking: bool) -> (UnixStream, UnixStream) {
    let (reader, mut writer) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(&[b'\n'; 1024]).is_ok() {}
    writer.set_nonblocking(!is_blocking).unwrap();
    (reader, writer)
}

fn dropped(client: &mut Client) -> u64 {
    parse_exposition(&client.get("/metrics").expect(200).text())[DROPPED] as u64
}

fn problems(client: &mut Client) -> String {
    client.get("/api/v1/status/node").expect(200).json()["data"]["problems"].to_string()
}

#[test]
fn a_node_serves_with_a_stuck_log_and_accounts_for_every_line() {
    for is_blocking in [true, false] {
        let (reader, writer) = full_stream(is_blocking);
        let mut node = UnreadNode::spawn("", writer, &["--log.format", "json"]);
        let mut client = node.expect_service();

        let padding = "x".repeat(15_000);
        let mut queries = 0;
        while dropped(&mut client) < 20 {
            for _ in 0..10 {
                let query = format!("numbered{{n=\"{queries}\",padding=\"{padding}\"}}");
                client.post_form("/api/v1/query", &[("query", &query)]).expect(200);
                queries += 1;
            }
        }
        node.expect_service();
        assert!(problems(&mut client).contains("standard error is not read"));
        let dropped = dropped(&mut client);

        let output = Output::collect(reader);
        wait_until("the queue is read", || output.text().contains(r#""query":"alive""#));
        assert!(node.terminate().success());

        let text = output.text();
        let lines = text.lines().filter(|line| line.starts_with('{'));
        let events: Vec<Json> = lines.map(|line| serde_json::from_str(line).unwrap()).collect();
        let is_notice = |event: &&Json| {
            event["message"].as_str().unwrap().starts_with("log lines were dropped")
        };
        let reported =
            events.iter().filter(is_notice).map(|event| event["lines"].as_u64().unwrap());
        assert_eq!(reported.sum::<u64>(), dropped);

        let number = |event: &Json| event["query"].as_str()?.split('"').nth(1)?.parse().ok();
        let numbers: Vec<u64> = events.iter().filter_map(number).collect();
        assert_eq!(numbers, Vec::from_iter(numbers[0]..queries));
        assert_eq!(events.last().unwrap()["message"], "closed");
    }
}

#[test]
fn a_node_serves_and_stops_when_its_log_cannot_be_written() {
    let closed_pipe = OwnedFd::from(std::io::pipe().unwrap().1);
    let full_disk = OwnedFd::from(File::options().write(true).open("/dev/full").unwrap());

    // A file that already exceeds the `ulimit -f` below, which means 1 or 2 GiB depending on the
    // shell.
    let dir = TempDir::new("log");
    let too_large = File::options().create(true).append(true).open(dir.path().join("log")).unwrap();
    too_large.set_len(4 << 30).unwrap();

    for (before, output, cause) in [
        ("", closed_pipe, "broken pipe"),
        ("", full_disk, "no storage space"),
        ("ulimit -f 2097152;", too_large.into(), "file too large"),
    ] {
        let mut node = UnreadNode::spawn(before, output, &[]);
        let mut client = node.expect_service();

        wait_until("lines are dropped", || dropped(&mut client) > 0);
        let problems = problems(&mut client);
        assert!(problems.contains(cause), "{problems}");
        assert!(node.terminate().success(), "{cause}");
    }
}

#[test]
#[ignore = "system"]
fn a_node_exits_although_its_log_is_never_read() {
    let (_reader, writer) = full_stream(true);
    let failing = [["-f", "missing.yml"], ["--no-such", "flag"]]
        .map(|args| UnreadNode::spawn("", writer.try_clone().unwrap(), &args));
    let mut serving = UnreadNode::spawn("", writer, &[]);
    serving.expect_service();

    assert_eq!(serving.terminate().code(), Some(0));
    assert_eq!(failing.map(|mut node| node.wait().code()), [Some(64); 2]);
}

#[test]
fn the_text_of_a_client_or_a_file_name_makes_no_line_of_its_own() {
    let args = ["--cores", "0", "-f", "m3ring.yml", "--data-dir", "a\nforged"];
    let node = Node::start_in(&dir_with_config(), &args);
    let query = "up # \x1b[2J\r\n+ forged";
    node.client().post_form("/api/v1/query", &[("query", query)]).expect(200);

    node.wait_for_log("slow query");
    let log = node.stderr();
    assert!(log.contains(r#"query="up # \u{1b}[2J\r\n+ forged""#), "{log}");
    assert!(log.contains(r"a\nforged") && !log.contains("\nforged"), "{log}");
}
