//! Shutdown by a signal or a failing disk, and the next start with a long or corrupt commit log.

use crate::crash::core_lists;
use crate::harness::{
    Node, PATIENCE, Random, STOP_MAX, STOP_TAKES, TempDir, now_ms, numbered_body, parse_exposition,
    peer, until, varied_body, wait_until, write_body,
};
use crate::ledger::{LastResponse, Ledger, Writer, under_load};
use crate::limits::start_with;
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The files of the commit log, in order.
pub fn segments(node_dir: &TempDir) -> Vec<PathBuf> {
    let dir = node_dir.path().join("data/commitlog");
    let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let is_segment = |path: &PathBuf| {
        path.file_name().unwrap().to_str().unwrap().starts_with(|c: char| c.is_ascii_digit())
    };
    let mut paths: Vec<PathBuf> = paths.filter(is_segment).collect();
    paths.sort();
    paths
}

/// Whether the file ends with a seal: a frame of kind 2 without payload (shard/FORMAT.md).
fn is_sealed(path: &Path) -> bool {
    let bytes = std::fs::read(path).unwrap();
    let last = &bytes[bytes.len() - 32..];
    last[..8] == *b"M3RF\0\0\0\0" && last[12] == 2
}

#[test]
fn a_stop_loses_nothing_and_is_quick() {
    let mut random = Random::new("a_stop_loses_nothing");
    let (one, two) = core_lists();
    let mut quickest = STOP_MAX;

    for (name, cores, driver) in [
        ("TERM", &one, "auto"),
        ("TERM", &two, "auto"),
        ("TERM", &one, "epoll"),
        ("INT", &two, "epoll"),
    ] {
        let what = format!("{name}, cores {cores}, driver {driver}");
        let args = ["--cores", cores.as_str(), "--io.driver", driver];
        // A node with a series limit keeps its log. Others flush it, unless it is short.
        let keeps_log = (driver == "auto") == (*cores == one);
        let mut node = match keeps_log {
            true => start_with("limits: {seriesPerNamespaceMax: 10000000}\n", &args),
            false => Node::start(&args),
        };

        // A silent connection, one in the middle of a request, and one that idles after a response.
        let idle = TcpStream::connect(node.api).unwrap();
        let mut slow = TcpStream::connect(node.api).unwrap();
        slow.write_all(b"POST /api/v1/prom/remote/write HTTP/1.1\r\nContent-Le").unwrap();

        let mut kept = node.client();
        kept.get("/health").expect(200);

        let mut writers: Vec<Writer> = (0..4).map(|id| Writer::new(id, &mut random)).collect();
        let (responses, ()) = under_load(&mut writers, node.api, 0, |progress| {
            progress.run_for(Duration::from_millis(400));
            let (status, took) = node.stop(name);
            assert_eq!(status.code(), Some(0), "{what}:\n{}", node.stderr());
            assert!(took < STOP_MAX, "{what}: {took:?}");
            quickest = quickest.min(took);
        });

        let mut ledger = Ledger::default();
        ledger.add(&mut writers);
        for response in responses {
            let is_clear = matches!(response, LastResponse::Closed | LastResponse::Rejected(503));
            assert!(is_clear, "{what}: {response:?}");
        }

        for mut connection in [idle, slow] {
            connection.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
            let mut rest = Vec::new();
            let _ = connection.read_to_end(&mut rest);
        }

        let paths = segments(node.dir());
        assert!(!keeps_log || !paths.is_empty(), "{what}");
        for path in &paths {
            assert!(is_sealed(path), "{what}: {} is not sealed", path.display());
        }

        assert!(ledger.acked() > 100, "{what}: {}", ledger.acked());
        node.restart(&args);
        ledger.check(&mut node.client(), &BTreeSet::from([0]), &what);
        ledger.check_found(&mut node.client(), 1, &what);

        let metrics = parse_exposition(&node.metrics_text());
        assert_eq!(metrics["m3ring_commitlog_cut_bytes_total"], 0.0, "{what}");
        assert_eq!(metrics["m3ring_commitlog_damage_total"], 0.0, "{what}");
    }

    assert!(quickest < STOP_TAKES, "{quickest:?}");
}

#[test]
fn a_stop_leaves_nothing_to_replay_of_this_run_or_of_one_that_crashed() {
    let now = now_ms();
    let write = |node: &Node, ms| {
        node.client().remote_write(&numbered_body("up", 10_000, &[(ms, 1.0)])).expect(200)
    };
    let mut node = Node::start(&["--io.workers", "3"]);
    write(&node, now - 1);
    node.kill();

    node.restart(&["--io.workers", "8"]);
    write(&node, now);
    assert_eq!(node.client().number("count(up)", now), 10_000.0);
    assert_eq!(node.terminate().0.code(), Some(0));

    node.restart(&["--io.workers", "2"]);
    assert_eq!(node.client().number("sum(count_over_time(up[1h]))", now), 20_000.0);
    assert_eq!(node.metric("m3ring_replay_samples_total"), 0.0);
}

#[test]
fn series_stay_admitted_across_a_stop() {
    let write = |node: &Node, name| {
        node.client().remote_write(&numbered_body(name, 10_000, &[(now_ms(), 1.0)]))
    };
    let mut node = start_with("limits: {seriesPerNamespaceMax: 11000}\n", &[]);
    write(&node, "known").expect(200);
    node.terminate();

    let config = node.dir().path().join("m3ring.yml");
    node.restart(&["-f", config.to_str().unwrap()]);
    write(&node, "new").expect(429);
    write(&node, "known").expect(200);
}

#[test]
fn a_stop_spares_the_next_start_a_long_log() {
    let args = ["--cores", "0", "--commitlog.flushBytes", "256KiB"];
    let mut node = Node::start(&args);
    // The labels of these alone are a long log, and each generation has them again.
    let now = now_ms();
    let write = |node: &Node, ms: i64| {
        let ids = (0..1000).map(|number| format!("{number:0>900}"));
        let body = varied_body(&[("__name__", "wide")], "id", ids, &[(ms, 1.0)]);
        node.client().remote_write(&body).expect(200);
    };
    let restart = |node: &mut Node, rounds: usize| {
        node.restart(&args);
        let count = node.client().value("sum(count_over_time(wide[1h]))", now + 1000);
        assert_eq!(count, (rounds * 1000).to_string());
        node.metric("m3ring_replay_samples_total")
    };
    write(&node, now - 3000);
    wait_until("a flush", || node.metric("m3ring_flushes_total") > 0.0);
    write(&node, now - 2000);
    assert_eq!(node.terminate().0.code(), Some(0));
    assert_eq!(restart(&mut node, 2), 0.0);

    // The same for a log that an earlier run has left.
    // This run does not flush, however late the kill comes.
    node.restart(&["--cores", "0"]);
    write(&node, now - 1000);
    node.kill();
    let old = segments(node.dir());
    assert_eq!(restart(&mut node, 3), 1000.0);
    wait_until("it is released", || old.iter().all(|path| !path.exists()));
    write(&node, now);
    assert_eq!(node.terminate().0.code(), Some(0));
    assert_eq!(restart(&mut node, 4), 0.0);
}

#[test]
fn a_corrupt_byte_in_the_commit_log_is_reported_and_the_rest_is_served() {
    let mut node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let base = now_ms() - 3_600_000;
    for k in 0..20 {
        let name = format!("decay_{k}");
        let body = write_body(&[
            (&[("__name__", "steady")], &[(base + k * 1000, k as f64)]),
            (&[("__name__", &name)], &[(base, 7.5)]),
        ]);
        client.remote_write(&body).expect(200);
    }

    node.kill();
    let path = segments(node.dir()).pop().unwrap();
    let mut bytes = std::fs::read(&path).unwrap();
    // The tenth frame. Each begins with its magic at a multiple of eight.
    let starts = (64..bytes.len()).step_by(8).filter(|at| bytes[*at..].starts_with(b"M3RF"));
    let at = starts.collect::<Vec<_>>()[9];
    bytes[at + 40] ^= 0x10;
    std::fs::write(&path, &bytes).unwrap();

    let file = path.file_name().unwrap().to_str().unwrap();
    for start in 0..2 {
        node.kill();
        // After a flush the file is kept under another name, and not read again.
        let is_read = path.exists();
        node.restart(&["--cores", "0"]);

        let stderr = node.stderr();
        if is_read {
            assert!(stderr.contains(file), "{stderr}");
            assert!(stderr.contains(&format!("at offset {at}")), "{at}:\n{stderr}");
            let metrics = parse_exposition(&node.metrics_text());
            assert_eq!(metrics["m3ring_commitlog_damage_total"], 1.0, "{stderr}");
        }

        let mut client = node.client();
        let mut count = |query: &str| client.number(query, base + 60_000);
        assert_eq!(count("count_over_time(steady[10m])"), 19.0);
        assert_eq!(count("count({__name__=~\"decay_.+\"})"), 19.0);
        assert_eq!(count("count(decay_9)"), 0.0);
        assert_eq!(count("decay_10"), 7.5);

        // It goes on: what is written now is kept, here and at the next start.
        node.client().write("fresh", &[(base + 50_000 + start, 1.0)]).expect(200);
        let kept = node.client().value("count_over_time(fresh[10m])", base + 60_000);
        assert_eq!(kept, (start + 1).to_string());

        let renamed = path.with_file_name(format!("damaged-{file}"));
        let kept = std::fs::read(&path).or_else(|_| std::fs::read(renamed));
        assert_eq!(kept.unwrap(), bytes, "the file is left as it is");
    }
}

#[test]
fn a_node_that_cannot_write_acknowledges_nothing_and_exits() {
    for driver in ["auto", "epoll"] {
        // Files of this process are limited to a size that no segment fits into. The signal that
        // would kill it is ignored, so the write itself fails.
        let limit = "trap '' XFSZ; ulimit -f 2000; exec \"$0\" \"$@\"";
        let dir = Arc::new(TempDir::new("full"));
        let args = ["--cores", "0", "--io.driver", driver];
        let mut node = Node::try_start_through(&["sh", "-c", limit], &dir, &args).unwrap();
        let body = write_body(&[(&[("__name__", "lost")], &[(now_ms(), 1.0)])]);
        let mut client = node.client();
        for _ in 0..3 {
            if let Ok(response) = client.try_remote_write(&body) {
                assert!(response.status >= 500, "{} {}", response.status, response.text());
            }
        }

        let status = until("the node exits", PATIENCE, || node.ended());
        assert!(!status.success(), "{status}");
        let stderr = node.stderr();
        assert!(stderr.contains("commit log failed"), "{stderr}");

        // With enough space it starts again, and accepts what it rejected before.
        node.restart(&args);
        node.client().remote_write(&body).expect(200);
    }
}

/// A signal is handled in whatever thread takes it, and only the main one does nothing else.
#[test]
fn signals_are_left_to_the_main_thread() {
    let node = Node::start(&["--cores", "0,1"]);
    // Has the node start threads for work that blocks.
    node.client().get("/api/v1/status/tsdb/blocks").expect(200);

    let term = 1_u64 << (15 - 1);
    let tasks = std::fs::read_dir(format!("/proc/{}/task", node.pid())).unwrap();
    let mut takers = Vec::new();
    for task in tasks {
        let task = task.unwrap();
        // A thread may have ended.
        let status = std::fs::read_to_string(task.path().join("status")).unwrap_or_default();
        let blocked = status.lines().find_map(|line| line.strip_prefix("SigBlk:"));
        if blocked.is_some_and(|mask| u64::from_str_radix(mask.trim(), 16).unwrap() & term == 0) {
            takers.push(task.file_name().to_string_lossy().into_owned());
        }
    }

    assert_eq!(takers, [node.pid().to_string()]);
}

#[test]
fn a_stop_waits_for_a_request_as_long_as_it_is_told_to() {
    let node = start_with("http: {drainTimeout: 1m}", &[]);
    let mut stream = TcpStream::connect(node.api).unwrap();
    let head = "POST /api/v1/import/prometheus HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\n";
    write!(stream, "{head}Content-Length: 4\r\n\r\n").unwrap();
    stream.read_exact(&mut [0; 1]).unwrap();

    crate::harness::signal(node.pid(), "TERM");
    std::thread::sleep(STOP_TAKES);
    stream.write_all(b"a 1\n").unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.contains("HTTP/1.1 204"), "{response}");
}

/// Each change of a signal's handler is delayed, as if its thread had to wait for a CPU.
#[test]
fn a_node_that_has_just_begun_to_serve_stops_in_order() {
    let Some(strace) = peer("strace") else { return };
    let delay = "--inject=rt_sigaction:delay_enter=200ms";
    // With `-D` the node remains the child of this process.
    let through = [strace.to_str().unwrap(), "-D", "-f", "-o", "/dev/null", delay];
    let dir = Arc::new(TempDir::new("early-signal"));
    let mut node = Node::try_start_through(&through, &dir, &["--cores", "0,1"]).unwrap();

    assert!(node.terminate().0.success());
    assert!(node.stderr().contains("stopping"), "{}", node.stderr());
}
