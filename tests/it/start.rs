//! Startup as a user sees it: flags, the banner, and every way in which a start fails.

use crate::harness::{
    Client, Node, STOP_MAX, STOP_TAKES, TempDir, assert_contains, now_ms, signal, spawn, wait_until,
};
use crate::prometheus::free_addr;
use m3_shard::commitlog::segment;
use m3_testing::outside;
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;

fn run(args: &[&str]) -> (std::process::Output, String, String) {
    let dir = TempDir::new("start");
    let output = Command::new(env!("CARGO_BIN_EXE_m3ring"))
        .args(args)
        .current_dir(dir.path())
        .output()
        .expect("the node's program can be run");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let stdout = text(&output.stdout);
    let stderr = text(&output.stderr);
    (output, stdout, stderr)
}

#[test]
fn help_and_version() {
    for flag in ["--help", "-h"] {
        let (output, stdout, _) = run(&[flag]);
        assert!(output.status.success());
        let flags = ["--data-dir", "--http.listen", "--metrics.listen", "--cores", "-f FILE"];
        assert_contains(&stdout, &flags);
        assert_contains(&stdout, &["./m3ring_data", "127.0.0.1:7201", "127.0.0.1:7203"]);

        let (_, flags) = stdout.split_once("\nflags:\n").expect("a list of flags");
        let columns: Vec<_> = flags
            .lines()
            .filter_map(|line| {
                // A description is wrapped, and that of a long flag begins on the next line.
                let (flag, about) = line[2..].split_once("  ").unwrap_or((&line[2..], ""));
                assert!(
                    flag.is_empty() || flag.starts_with('-') && flag.split(' ').count() <= 2,
                    "{line}"
                );
                assert!(line.chars().count() <= 100, "{line}");
                (!about.is_empty()).then(|| line.len() - about.trim_start().len())
            })
            .collect();
        assert!(columns.iter().all(|column| *column == columns[0]), "in line: {flags}");
    }

    let (output, stdout, _) = run(&["--version"]);
    assert!(output.status.success());
    assert_eq!(stdout.trim(), concat!("m3ring ", env!("CARGO_PKG_VERSION")));
}

#[test]
fn bad_arguments_are_named_in_the_error() {
    for (args, parts) in [
        (&["--data-dri", "x"][..], &["--data-dri", "--data-dir"][..]),
        (&["--cores", "none"], &["cores", "none"]),
        (&["--http.listen", "here"], &["http.listen", "here"]),
        (&["--data-dir"], &["--data-dir", "value"]),
        (&["-f", "nosuch.yml"], &["nosuch.yml"]),
        (&["serve"], &["serve"]),
    ] {
        let (output, _, stderr) = run(args);
        assert!(!output.status.success(), "{args:?}");
        for part in parts {
            assert!(stderr.contains(part), "{args:?}: {part} in {stderr}");
        }
        assert!(stderr.lines().count() <= 4, "{args:?}: short enough to read: {stderr}");
        assert!(!stderr.contains("panicked"), "{args:?}: {stderr}");
    }
}

#[test]
fn one_node_per_data_directory() {
    let node = Node::start(&["--cores", "0"]);
    let rejected = Node::try_start_in(node.dir(), &["--cores", "0"]).unwrap_err();
    assert!(!rejected.status.success());
    assert!(rejected.stderr.contains("(waited "), "{}", rejected.stderr);
    let data = node.dir().path().join("data");
    assert!(rejected.stderr.contains(&*data.to_string_lossy()), "{}", rejected.stderr);
    let names_cause = rejected.stderr.contains("lock") || rejected.stderr.contains("another");
    assert!(names_cause, "{}", rejected.stderr);
    node.client().get("/health").expect(200);
}

#[test]
fn a_port_that_is_taken_is_named() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = taken.local_addr().unwrap().to_string();

    // Not even another node shares one, although cores of one node do.
    let node = Node::start(&["--cores", "0"]);
    let api = node.api.to_string();
    let metrics = node.metrics.to_string();
    let cases = [
        ("--http.listen", &addr),
        ("--metrics.listen", &addr),
        ("--http.listen", &api),
        ("--metrics.listen", &metrics),
    ];

    std::thread::scope(|scope| {
        for (flag, addr) in cases {
            scope.spawn(move || {
                let dir = Arc::new(TempDir::new("taken"));
                let rejected = Node::try_start_in(&dir, &["--cores", "0", flag, addr]).unwrap_err();
                assert!(!rejected.status.success());
                assert_contains(&rejected.stderr, &[addr.as_str(), "already in use", "(waited "]);
            });
        }
    });
}

/// The log line of a start that waits for a port or a directory.
const WAITS: &str = "retrying for 5s";

/// The kernel may hold ports and directory for some milliseconds after the process has ended.
#[test]
fn a_start_right_after_a_kill_succeeds() {
    let times = std::env::var("M3RING_RESTARTS").map_or(12, |times| times.parse().unwrap());
    let [api, metrics] = [free_addr(), free_addr()].map(|addr| addr.to_string());
    let args = ["--cores", "0,1", "--http.listen", &api, "--metrics.listen", &metrics];
    let mut node = Node::start(&args);
    let mut waited = 0;

    for time in 0..times {
        // Connections on which the kernel waits for the next request.
        let mut clients = [node.client(), node.client(), Client::new(node.metrics)];
        clients[0].get("/health").expect(200);
        clients[1].get("/health").expect(200);
        clients[2].get("/metrics").expect(200);

        let dir = Arc::clone(node.dir());
        if time % 2 == 0 {
            node.kill();
        } else {
            // The next one begins before the last has quite ended.
            signal(node.pid(), "KILL");
        }

        let next = Node::try_start_in(&dir, &args).unwrap_or_else(|rejected| {
            // On a starved machine the killed process can take longer to end than a start waits.
            let is_held = rejected.stderr.contains(&format!("running process {}", node.pid()));
            assert!(
                time % 2 == 1 && is_held && rejected.stderr.contains("(waited "),
                "{rejected:?}"
            );
            node.kill();
            Node::start_in(&dir, &args)
        });
        node = next;
        waited += usize::from(node.stderr().contains(WAITS));
    }

    println!("{times} starts, {waited} of them had to wait");
}

/// Starts a node on `dir` while something that it needs is held, releases that once the node waits
/// for it, and returns the node's log until it serves.
fn start_while_held(dir: &TempDir, args: &[&str], release: impl FnOnce()) -> String {
    let (mut child, stderr) = spawn(&[], dir, args);
    wait_until("a start that waits", || stderr.text().contains(WAITS));
    release();
    wait_until("a node that serves", || stderr.text().contains("serving"));
    child.kill().unwrap();
    child.wait().unwrap();
    stderr.text()
}

#[test]
fn a_start_waits_for_ports_and_the_lock_and_logs_that_once() {
    let dir = TempDir::new("released");
    for flag in ["--http.listen", "--metrics.listen"] {
        let taken = TcpListener::bind(free_addr()).unwrap();
        let addr = taken.local_addr().unwrap().to_string();
        let stderr = start_while_held(&dir, &[flag, &addr], || drop(taken));
        assert_eq!(stderr.matches(WAITS).count(), 1, "{stderr}");
        assert!(stderr.contains(&format!("address {addr} is already in use")), "{stderr}");
    }

    let api = free_addr().to_string();
    let mut holder = Node::start(&["--cores", "0", "--http.listen", &api]);
    let data = Arc::clone(holder.dir());
    let stderr = start_while_held(&data, &["--http.listen", &api], || holder.kill());
    assert_eq!(stderr.matches(WAITS).count(), 1, "both were held: {stderr}");
    assert!(stderr.contains(&format!("is locked by the running process {}", holder.pid())));
}

/// A crash on some file systems leaves such a segment, or an operator does.
#[test]
fn an_empty_segment_behind_the_last_is_no_corruption() {
    let mut node = Node::start(&["--cores", "0"]);
    let log = node.dir().path().join("data/commitlog");
    let now = now_ms();
    let mut sent = 0;

    for (content, is_killed) in [(0, true), (0, false), (8192, true), (8192, false)] {
        node.client().write("kept", &[(now + sent, 1.0)]).expect(200);
        sent += 1;
        if is_killed {
            node.kill();
        } else {
            node.terminate();
        }

        let names = std::fs::read_dir(&log).unwrap().map(|entry| entry.unwrap().file_name());
        let id = names.filter_map(|name| match segment::parse_name(name.to_str()?) {
            Some(segment::Name::Segment(id)) => Some(id),
            _ => None,
        });
        let mut id = id.max().unwrap();
        id.seq += 1;
        std::fs::write(segment::path(&log, id), vec![0; content]).unwrap();

        for _ in 0..2 {
            node.restart(&["--cores", "0"]);
            let stderr = node.stderr();
            assert!(!stderr.contains("ERROR"), "{stderr}");
            assert_eq!(node.metric("m3ring_commitlog_damage_total"), 0.0);
            let count = node.client().value("count_over_time(kept[1h])", now + sent);
            assert_eq!(count, sent.to_string());
        }
    }
}

#[test]
fn the_banner_fits_on_one_screen() {
    let node = Node::start(&["--cores", "0"]);
    let stderr = node.stderr();
    let banner: Vec<&str> = stderr.lines().collect();
    assert!(banner.len() < 25, "{stderr}");
    let parts = ["API", "metrics", "data", "cores", "I/O", "commitlog", "remote_write", "query="];
    assert_contains(&stderr, &parts);
    assert!(stderr.contains(&*node.dir().path().join("data").to_string_lossy()));
}

#[test]
fn sigterm_stops_the_node_gracefully_and_it_starts_again() {
    let mut node = Node::start(&["--cores", "0,1"]);
    let mut quickest = STOP_MAX;
    for _ in 0..2 {
        node.client().get("/health").expect(200);
        let (status, took) = node.terminate();
        assert!(status.success(), "{status}\n{}", node.stderr());
        assert!(took < STOP_MAX, "{took:?}");
        quickest = quickest.min(took);
        node.restart(&["--cores", "0,1"]);
    }

    assert!(quickest < STOP_TAKES, "{quickest:?}");
}

#[test]
fn json_logs_are_json() {
    let node = Node::start(&["--cores", "0", "--log.format", "json"]);
    let stderr = node.stderr();
    let serving = stderr.lines().find(|line| line.contains("serving")).unwrap();
    let line: serde_json::Value = serde_json::from_str(serving).unwrap();
    assert_eq!(line["level"], "INFO");
}

#[test]
fn a_configuration_is_checked_without_a_node() {
    let (output, stdout, _) = run(&["--check"]);
    assert!(output.status.success());
    assert!(stdout.contains("the configuration is good (the defaults)"), "{stdout}");

    let dir = TempDir::new("check");
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let good = file("good.yml", "db:\n  filesystem:\n    filePathPrefix: /nowhere/at/all\n");
    let (output, stdout, stderr) = run(&["--check", "-f", &good]);
    assert!(output.status.success(), "{stderr}");
    assert!(stdout.contains("good.yml"), "{stdout}");
    assert!(!std::path::Path::new("/nowhere").exists(), "nothing is started or made");

    // The file of a coordinator apart has no section around its keys.
    let text = "listenAddress: 127.0.0.1:7301\nlookbackDuration: 60m\nclusters: []\n";
    let coordinator = file("m3coordinator.yml", text);
    let (output, stdout, stderr) = run(&["--check", "-f", &coordinator, "-f", &good]);
    assert!(output.status.success(), "{stderr}");
    assert!(stdout.contains("does not support these keys: coordinator.clusters\n"));
    let (_, stdout, _) = run(&["config", "-f", &coordinator]);
    assert!(stdout.contains("lookbackDuration: 1h\n") && stdout.contains("127.0.0.1:7301"));

    let bad = file("bad.yml", "db:\n  fileystem:\n    filePathPrefix: /x\n");
    let (output, stdout, stderr) = run(&["-f", &bad, "--check"]);
    assert_eq!(output.status.code(), Some(64), "{stdout}");
    assert!(stderr.contains("bad.yml:2") && stderr.contains("fileystem"), "{stderr}");
}

#[test]
fn a_limit_that_is_too_low_is_named_with_its_remedy() {
    let dir = Arc::new(TempDir::new("nofile"));
    let low = ["sh", "-c", "ulimit -Sn 256; ulimit -Hn 2048; exec \"$@\"", "sh"];
    let mut node = Node::try_start_through(&low, &dir, &["--cores", "0"]).unwrap();
    node.client().get("/health").expect(200);

    // The soft limit was raised to the hard one, which is still too low.
    assert!(node.metrics_text().contains("\nprocess_max_fds 2048\n"), "{}", node.metrics_text());
    node.kill();
    let stderr = node.stderr();
    assert!(stderr.contains("the limit of 2048 open files"), "{stderr}");
    assert!(stderr.contains("LimitNOFILE=") && stderr.contains("--ulimit nofile="), "{stderr}");
}

#[test]
fn the_log_level_is_changed_while_the_node_runs() {
    let mut node = Node::start(&["--cores", "0,1"]);
    let mut client = node.client();
    let path = "/debug/log/level";
    let level = |client: &mut Client| {
        client.get(path).expect(200).json()["data"]["level"].as_str().unwrap().to_owned()
    };
    assert_eq!(level(&mut client), "info");
    // A rejected admin request is a line of the level debug.
    let rejected = |client: &mut Client| {
        client.send("DELETE", "/api/v1/services/m3db/namespace/nosuch", &[], b"").expect(404);
    };
    rejected(&mut client);
    assert!(!node.stderr().contains("DEBUG"), "{}", node.stderr());

    client.send("PUT", "/debug/log/level?level=debug", &[], b"").expect(200);
    assert_eq!(level(&mut client), "debug");
    rejected(&mut client);
    node.wait_for_log("DEBUG");
    client.post_form(path, &[("level", "error")]).expect(200);
    assert_eq!(level(&mut client), "error");

    let wrong = client.post_form(path, &[("level", "loud")]).expect(400);
    assert!(wrong.text().contains("error, warn, info, debug, trace"), "{}", wrong.text());
    client.send("PUT", path, &[], b"").expect(400);
    assert_eq!(level(&mut client), "error");
    node.kill();
}

#[test]
fn an_empty_directory_that_root_made_is_taken_over() {
    let Some(setpriv) = outside::root().then(|| outside::peer("setpriv")).flatten() else { return };
    let dir = Arc::new(TempDir::new("taken"));
    let program = dir.path().join("m3ring");
    // If this process wrote it, a child of another test could inherit it open: "text file busy".
    let copied = Command::new("cp").arg(env!("CARGO_BIN_EXE_m3ring")).arg(&program).status();
    assert!(copied.unwrap().success());
    let nobody = format!(
        "shift; exec {} --reuid 65532 --regid 65532 --clear-groups {} \"$@\"",
        setpriv.display(),
        program.display()
    );
    let through = ["sh", "-c", nobody.as_str(), "sh"];
    let data = dir.path().join("data");
    std::fs::create_dir(&data).unwrap();
    let rejected = Node::try_start_through(&through, &dir, &["--cores", "0"]).err().unwrap();
    assert!(rejected.stderr.contains("give this user permission to write there"), "{rejected:?}");

    let granted = Command::new(&program).arg("grant").output().unwrap();
    assert!(granted.status.success(), "{}", String::from_utf8_lossy(&granted.stderr));
    let node = Node::try_start_through(&through, &dir, &["--cores", "0"]).unwrap();
    node.client().get("/health").expect(200);
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let held =
        status.lines().filter(|line| line.starts_with("CapPrm") || line.starts_with("CapEff"));
    assert!(
        held.clone().count() == 2 && held.clone().all(|line| line.ends_with("\t0000000000000000"))
    );
    drop(node);

    // What is not empty may be somebody's: it stays his.
    let other = Arc::new(TempDir::new("taken"));
    std::fs::create_dir(other.path().join("data")).unwrap();
    std::fs::write(other.path().join("data/theirs"), "").unwrap();
    assert!(Node::try_start_through(&through, &other, &["--cores", "0"]).is_err());
}
