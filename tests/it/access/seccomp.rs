//! The shipped seccomp profile allows every system call that the node and its commands make.

use crate::blocks::{FLUSH, write_until_flushed};
use crate::harness::{Node, PATIENCE, SignalOnDrop, peer, program, until};
use m3_testing::TempDir;
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::sync::Arc;

const PROFILE: &str = include_str!("../../../deploy/docker/seccomp.json");

#[test]
#[ignore = "system"]
fn the_profile_allows_what_the_program_calls() {
    let Some(strace) = peer("strace") else { return };
    let dir = Arc::new(TempDir::new("seccomp"));
    let trace = [strace.to_str().unwrap(), "-f", "-qq", "-A", "-o", "trace"];
    let command = |words: &str| {
        let mut command = Command::new(trace[0]);
        // A file of their own: the lines of two tracers would be mixed.
        command.args(["-f", "-qq", "-A", "-o", "commands"]).arg(program()).args(words.split(' '));
        let done = command.env_clear().current_dir(dir.path()).output().unwrap();
        assert!(done.status.success(), "{words}: {done:?}");
    };

    // io_uring does much without a system call.
    for driver in ["auto", "epoll"] {
        let args = [&["--cores", "0", "--io.driver", driver][..], &FLUSH].concat();
        let mut node = Node::try_start_through(&trace, &dir, &args).unwrap();
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", node.pid()));
        // The traced node would outlive a killed strace.
        let traced = SignalOnDrop(children.unwrap().trim().parse().unwrap(), "TERM");
        write_until_flushed(&node, &[0], 1.0);

        let mut client = node.client();
        client.get("/api/v1/labels").expect(200);
        client.get("/debug/pprof/profile?seconds=1").expect(200);
        node.metrics_text();
        command(&format!("health --http.listen {}", node.api));
        command(&format!("backup backups --data-dir data --http.listen {}", node.api));
        drop(traced);
        until("the node stops", PATIENCE, || node.ended());
    }

    for words in [
        "backup verify backups",
        "backup prune backups --backup.keep 1 --backup.keepFor 0s",
        "restore backups --data-dir restored",
        "inspect verify --data-dir restored",
        "token user",
    ] {
        command(words);
    }

    let profile: Json = serde_json::from_str(PROFILE).unwrap();
    let groups = profile["syscalls"].as_array().unwrap().iter();
    let names = groups.flat_map(|group| group["names"].as_array().unwrap());
    let allowed: BTreeSet<_> = names.filter_map(Json::as_str).collect();
    let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
    let trace = read("trace") + &read("commands");
    let calls = trace.lines().filter_map(|line| line.split_whitespace().nth(1)?.split_once('('));
    let called: BTreeSet<_> = calls.map(|(name, _)| name).collect();
    assert!(called.contains("linkat"), "{called:?}");

    let missing: Vec<_> = called.difference(&allowed).collect();
    assert!(missing.is_empty(), "deploy/docker/seccomp.json lacks {missing:?}");
}
