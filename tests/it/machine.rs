//! The machine around the node: few descriptors, ports that others want, a quota of cpu time, the
//! first process of a container.

use crate::harness::{
    Client, DAY_MS, Node, TempDir, now_ms, parse_exposition, signal, spawn, varied_body,
    wait_until, write_body,
};
use crate::prometheus::free_addr;
use m3_testing::outside;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;

/// Samples of many series, so that every core has some.
pub fn small_write(client: &mut Client) -> u16 {
    let names = (0..40).map(|number| format!("small_{number}"));
    client.remote_write(&varied_body(&[], "__name__", names, &[(now_ms(), 1.0)])).status
}

/// A node that may have `files` open.
fn with_files(dir: &Arc<TempDir>, files: usize, args: &[&str]) -> Node {
    let limit = format!("ulimit -n {files}; exec \"$@\"");
    Node::try_start_through(&["sh", "-c", &limit, "sh"], dir, args).unwrap()
}

#[test]
fn idle_connections_leave_descriptors_to_storage_and_make_room_for_others() {
    for args in [&["--cores", "0,1"][..], &["--cores", "0", "--io.driver", "epoll"]] {
        let dir = Arc::new(TempDir::new("idle"));
        let mut node = with_files(&dir, 150, args);
        let connect = |addr: SocketAddr| TcpStream::connect(addr).unwrap();
        let mut idle: Vec<_> = (0..200).map(|_| connect(node.api)).collect();
        idle.extend((0..50).map(|_| connect(node.metrics)));
        for _ in 0..3 {
            assert_eq!(small_write(&mut node.client()), 200, "{args:?}");
            assert_eq!(node.client().value("count({__name__=~\"small_.+\"})", now_ms()), "40");
            idle.extend((0..50).map(|_| connect(node.api)));
        }

        let metrics = parse_exposition(&node.metrics_text());
        assert!(metrics["process_open_fds"] < 145.0, "{}", metrics["process_open_fds"]);
        assert!(node.ended().is_none(), "{}", node.stderr());
        assert!(node.stderr().contains("the limit of 150 open files"), "{}", node.stderr());
    }
}

#[test]
#[ignore = "system"]
fn a_query_reads_more_block_files_than_may_be_open() {
    const DAYS: i64 = 300;
    let dir = Arc::new(TempDir::new("files"));

    for (args, round) in [(["--cores", "0"], 0), (["--cores", "0,1"], 1)] {
        let args = [&args[..], &["--commitlog.flushBytes", "64KiB"]].concat();
        let mut node = with_files(&dir, 150, &args);
        let now = now_ms();

        if round == 0 {
            let day = |day: i64| (now - (DAYS - day) * DAY_MS, day as f64);
            let samples: Vec<_> = (0..DAYS).map(day).collect();

            // Long labels fill the commit log, so that the samples go to block files.
            let long = "x".repeat(4000);
            for number in 0..20 {
                let number = number.to_string();
                let labels = [("__name__", "old"), ("long", long.as_str()), ("n", &number)];
                let body = write_body(&[(&labels, &samples)]);
                assert_eq!(node.client().remote_write(&body).status, 200);
            }

            wait_until("all days are in block files", || {
                let metrics = node.metrics_text();
                let files = metrics.lines().filter(|line| line.starts_with("m3ring_block_files{"));
                let count = files.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
                count.sum::<f64>() >= DAYS as f64
            });
            node.restart(&args);
            node.terminate();
            node = with_files(&dir, 150, &args);
        }

        for _ in 0..2 {
            let query = format!("sum(count_over_time(old[{}d]))", DAYS + 1);
            assert_eq!(node.client().value(&query, now), (DAYS * 20).to_string());
            assert_eq!(small_write(&mut node.client()), 200);
        }

        assert!(!node.stderr().contains("ERROR"), "{}", node.stderr());
        assert!(node.terminate().0.success(), "{}", node.stderr());
    }
}

/// A directory whose log takes a while to read. An empty node is faster than a signal.
fn with_long_log() -> Arc<TempDir> {
    let dir = Arc::new(TempDir::new("first"));
    let node = Node::try_start_in(&dir, &["--cores", "0"]).unwrap();
    let sample = [(now_ms(), 1.0)];
    for first in (0..100_000).step_by(10_000) {
        let body = varied_body(&[("__name__", "up")], "n", first..first + 10_000, &sample);
        node.client().remote_write(&body).expect(200);
    }
    dir
}

/// The first node is stopped after it has its ports and before it listens, while it reads its log.
#[test]
#[ignore = "long"]
fn a_port_is_taken_from_the_first_moment_of_a_start() {
    let dir = with_long_log();
    let free = free_addr().to_string();
    let mut tries = 0;

    let (mut first, stderr) = loop {
        let (mut child, stderr) = spawn(&[], &dir, &["--http.listen", &free]);
        wait_until("the node has its ports", || stderr.text().contains("API"));
        signal(child.id(), "STOP");
        if TcpStream::connect(&free).is_err() {
            break (child, stderr);
        }

        child.kill().unwrap();
        child.wait().unwrap();
        tries += 1;
        assert!(tries < 100, "it always serves at once");
    };

    let second = Arc::new(TempDir::new("second"));
    let rejected = Node::try_start_in(&second, &["--cores", "0", "--http.listen", &free]);
    signal(first.id(), "CONT");

    let rejected = rejected.expect_err("two nodes on one port").stderr;
    assert!(rejected.contains("already in use"), "{rejected}");
    wait_until("the first one serves", || stderr.text().contains("serving"));
    first.kill().unwrap();
    first.wait().unwrap();
}

/// The kernel ignores signals of a container's first process that it does not handle.
#[test]
fn the_first_process_of_a_container_can_be_stopped_while_it_starts() {
    let Some(unshare) = outside::peer("unshare") else { return };
    let namespace = [unshare.to_str().unwrap(), "--pid", "--fork", "--kill-child"];
    let probe = Command::new(&unshare).args(&namespace[1..]).arg("true").output().unwrap();
    if !probe.status.success() {
        return outside::unable("no permission to create a PID namespace");
    }

    for name in ["TERM", "INT"] {
        let dir = TempDir::new("first");
        // It waits five seconds for this port, and would fail then.
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = taken.local_addr().unwrap().to_string();
        let (mut unshare, stderr) = spawn(&namespace, &dir, &["--http.listen", &addr]);
        wait_until("a start that waits", || stderr.text().contains("retrying for"));

        let children = format!("/proc/{0}/task/{0}/children", unshare.id());
        let children = std::fs::read_to_string(children).unwrap();
        signal(children.trim().parse().unwrap(), name);
        let status = unshare.wait().unwrap();
        assert!(status.success(), "SIG{name}: {status}\n{}", stderr.text());
        drop(taken);
    }
}

/// A control group for a test, removed when it is dropped.
struct Group(String);

impl Group {
    /// A group with half the time of two cpus, in whichever version this machine has.
    fn new() -> Option<Self> {
        let name = format!("m3ring-test-{}", std::process::id());
        let files = [
            ("/sys/fs/cgroup/cpu", "cpu.cfs_quota_us", "100000"),
            ("/sys/fs/cgroup", "cpu.max", "100000 100000"),
        ];
        files.into_iter().find_map(|(root, file, quota)| {
            let group = Self(format!("{root}/{name}"));
            std::fs::create_dir(&group.0).ok()?;
            let path = format!("{}/{file}", group.0);
            // Without its controller a group has no such file.
            let is_set = std::fs::exists(&path).is_ok_and(|exists| exists);
            (is_set && std::fs::write(path, quota).is_ok()).then_some(group)
        })
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir(&self.0);
    }
}

#[test]
fn a_quota_of_cpu_time_bounds_the_cores() {
    let (Some(group), 2..) = (Group::new(), m3_io::runtime::affinity().len()) else {
        return outside::unable("no writable CPU cgroup, or only one CPU");
    };

    let enter = format!("echo $$ > {}/cgroup.procs && exec \"$@\"", group.0);
    let dir = Arc::new(TempDir::new("quota"));
    let mut node = Node::try_start_through(&["sh", "-c", &enter, "sh"], &dir, &[]).unwrap();
    assert!(node.stderr().contains("cores      1 (cpus ["), "{}", node.stderr());
    assert!(node.stderr().contains("CPU quota"), "{}", node.stderr());
    assert_eq!(small_write(&mut node.client()), 200);
    node.kill();
}
