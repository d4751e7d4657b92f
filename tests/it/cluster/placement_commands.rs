//! `m3ring placement`, as an operator runs it: its output, its exit codes and likely mistakes.

use super::machines::{NodeSpec, TestCluster, prepare_many, start_together};
use crate::harness::{Node, Output, assert_contains, now_ms, numbered_body, program, wait_until};
use std::process::{Child, Command, Stdio};

/// A command with the configuration of a node. Dropping it kills it.
pub struct Running {
    child: Child,
    stdout: Output,
    stderr: Output,
}

impl Running {
    pub fn start(spec: &NodeSpec, line: &str) -> Self {
        let mut command = Command::new(program());
        command.args(["-f", "n.yml", "-f", "more.yml", "--data-dir", "data", "--http.listen"]);
        command.arg(spec.api().to_string()).args(line.split(' '));
        command.env_clear().current_dir(spec.dir.path());
        command.envs(spec.variables.iter().filter_map(|variable| variable.split_once('=')));
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let stdout = Output::collect(child.stdout.take().unwrap());
        let stderr = Output::collect(child.stderr.take().unwrap());
        Self { child, stdout, stderr }
    }

    pub fn stdout(&self) -> String {
        self.stdout.text()
    }

    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Waits for the exit `code`. Returns the standard output and the standard error.
    #[track_caller]
    fn end(mut self, code: i32) -> (String, String) {
        wait_until("the command has ended", || self.has_ended());
        let stdout = self.stdout();
        let stderr = self.stderr.text();
        println!("{stdout}{stderr}");
        assert_eq!(self.child.wait().unwrap().code(), Some(code));
        (stdout, stderr)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a command that prints all of `words`.
#[track_caller]
pub fn succeeds(spec: &NodeSpec, line: &str, words: &[&str]) {
    println!("$ m3ring {line}");
    assert_contains(&Running::start(spec, line).end(0).0, words);
}

/// Runs a command whose error has all of `words`.
#[track_caller]
pub fn fails(spec: &NodeSpec, line: &str, code: i32, words: &[&str]) {
    println!("$ m3ring {line}");
    assert_contains(&Running::start(spec, line).end(code).1, words);
}

/// The node as an argument.
pub fn named(spec: &NodeSpec) -> String {
    format!("{}={}", spec.id, spec.peer_addr())
}

/// Starts five nodes, of which `placement init` makes the first three a cluster.
fn start() -> Option<TestCluster<5>> {
    let (etcd, specs) = prepare_many::<5>()?;
    let members: Vec<_> = specs[..3].iter().map(named).collect();
    let line = format!("placement init {} --shards 64 --retention 2d", members.join(" "));
    let early = Running::start(&specs[0], &line);
    wait_until("the command has tried", || early.stdout().contains("retrying"));

    let nodes = start_together(&specs);
    assert_contains(&early.end(0).0, &["with 64 shards", "retention of 2d", "is ready"]);

    succeeds(&specs[1], &line, &["placement, which is kept", "namespaces, which are kept"]);
    succeeds(&specs[1], "placement init a=127.0.0.1:1", &["placement update a --endpoint"]);
    let other = format!("placement init {}", named(&specs[3]));
    succeeds(&specs[1], &other, &["warning: the placement does not have", "placement add"]);
    fails(&specs[1], "placement show --service m3aggregator", 1, &["no aggregator tier", "init"]);

    let cluster = TestCluster { etcd, specs, nodes };
    cluster.wait_until_linked();
    Some(cluster)
}

#[test]
#[ignore = "system"]
fn nodes_are_added_updated_replaced_and_removed() {
    let Some(mut cluster) = start() else { return };
    let now = now_ms();
    cluster.client(0).remote_write(&numbered_body("kept", 500, &[(now, 1.0)])).expect(200);
    let [a, _, _, d, e] = &cluster.specs;
    let before = cluster.placement(0);
    let add = format!("placement add {} --group rack4", named(d));
    succeeds(a, &format!("{add} --dry-run"), &["FROM  TO  SHARDS  SIZE", "48 shards would move"]);
    let json = |line: &str| -> serde_json::Value {
        serde_json::from_str(&Running::start(a, &format!("{line} --json")).end(0).0).unwrap()
    };
    assert_eq!(json(&format!("{add} --dry-run"))["started"][0]["to"], "d");
    assert_eq!(json("placement")["instances"][2]["available"], 64);
    assert_eq!(cluster.placement(0), before);
    succeeds(a, &add, &["48 shards are moving", "Ctrl-C does not", "all moves have finished"]);
    wait_until("a counts only the series that it has kept", || {
        let counted = cluster.client(0).get("/api/v1/status/tsdb").expect(200).json();
        (300..450).contains(&counted["data"]["totalSeries"].as_u64().unwrap())
    });
    // As on a single node, a range excludes its left edge.
    assert_eq!(cluster.client(0).value("absent_over_time(kept[1s])", now + 1000), "1");

    succeeds(a, "placement update d --weight 2", &["weight 2", "all moves have finished"]);
    let replace = format!("placement replace d {}", named(e));
    succeeds(a, &replace, &["d is no longer in the placement and can be stopped"]);
    let heir = cluster.placement(0).instances["e"].clone();
    assert_eq!((&*heir.isolation_group, heir.weight), ("rack4", 2));
    succeeds(a, "placement remove a", &["a is no longer in the placement and can be stopped"]);
    succeeds(e, "placement", &["64 shards, replication factor 3", "no shards are moving"]);
    cluster.kill(0);
    cluster.kill(3);
    assert_eq!(cluster.client(4).number("count(kept)", now), 500.0);

    // The move waits while an owner that stays is down.
    cluster.revive(3);
    cluster.kill(1);
    let replace = format!("placement replace c {}", named(&cluster.specs[3]));
    succeeds(&cluster.specs[4], &format!("{replace} --no-wait"), &["64 shards are moving"]);
    let watching = Running::start(&cluster.specs[4], "placement show --watch");
    wait_until("the progress is shown", || watching.stdout().contains("d: 64 shards from c"));
    let status = Running::start(&cluster.specs[4], "cluster status").end(1).0;
    assert_contains(&status, &["moves:", "d: 64 shards from c"]);
    fails(&cluster.specs[4], "placement update e --weight 1", 1, &["64 shards are still moving"]);
    cluster.kill(4);
    wait_until("the command retries", || watching.stdout().contains("retrying"));
    cluster.revive(4);
    succeeds(&cluster.specs[2], "placement cancel d --dry-run", &["would cancel the move of 64"]);
    succeeds(&cluster.specs[2], "placement cancel", &["canceled the move of 64", "d is no longer"]);
    assert_contains(&watching.end(2).1, &["the moves of 64 shards were canceled"]);
}

#[test]
#[ignore = "long"]
fn several_nodes_are_added_and_removed_by_one_command() {
    let Some(cluster) = start() else { return };
    let [a, _, _, d, e] = &cluster.specs;
    succeeds(a, &format!("placement add {} {}", named(d), named(e)), &["have finished"]);
    let placement = cluster.placement(0);
    let counts: Vec<_> = placement.instances.values().map(|one| one.shards.len()).collect();
    assert!(counts.iter().all(|count| (38..=39).contains(count)), "{counts:?}");
    succeeds(a, "placement remove b c --dry-run", &["would move", "then c would be removed"]);
    succeeds(a, "placement remove b c", &["b is no longer", "c is no longer"]);
    assert!(cluster.placement(0).instances.keys().eq(["a", "d", "e"]));
}

#[test]
#[ignore = "long"]
fn mistakes_are_explained_and_change_nothing() {
    let Some(mut cluster) = start() else { return };
    cluster.kill(4);
    let [a, b, _, d, e] = &cluster.specs;
    let before = cluster.placement(0);
    let d_at = named(d);
    let e_at = named(e);
    for (line, code, words) in [
        ("add".to_owned(), 64, "give ID=HOST:PORT"),
        ("add d".to_owned(), 64, "expected ID=HOST:PORT"),
        ("add d=db4".to_owned(), 64, "expected HOST:PORT"),
        (format!("add d=http://{}", d.api()), 64, "db.listenAddress"),
        (format!("add {d_at} --weight x"), 64, "--weight is \"x\""),
        (format!("add {d_at} --dryrun"), 64, "did you mean --dry-run?"),
        (format!("add {d_at} {e_at} --replicas 5 --no-wait"), 64, "one step"),
        ("remove a --replicas 2".to_owned(), 64, "--replicas is for m3ring placement"),
        ("update a".to_owned(), 64, "give --weight"),
        ("replace a".to_owned(), 64, "usage: m3ring placement replace OLD NEW=HOST:PORT"),
        ("remove x".to_owned(), 1, "no instance x; it has a, b, c"),
        (format!("replace {d_at} {e_at}"), 1, "no instance d="),
        ("remove a".to_owned(), 1, "isolation group"),
        (format!("add {}", named(b)), 1, "already"),
        (format!("add {e_at}"), 1, &e.peer_addr().to_string()),
        (format!("add {d_at} {e_at} --replicas 5"), 1, &e.peer_addr().to_string()),
        (format!("add d={}", d.api()), 1, &d.api().to_string()),
        (format!("add {d_at} --replicas 2"), 1, "cannot be lowered"),
        (format!("add {d_at}@a --replicas 4"), 1, "there would be 3"),
    ] {
        fails(a, &format!("placement {line}"), code, &[words]);
    }
    succeeds(a, "placement cancel", &["no shards are moving"]);
    assert_eq!(cluster.placement(0), before);

    succeeds(a, "health --ready", &["is healthy"]);
    succeeds(d, "health", &["is healthy"]);
    fails(d, "health --ready", 1, &["/ready responded", "503"]);
    fails(e, "placement show", 1, &["cannot get the cluster's status"]);
    let standalone = Node::start(&["--cores", "0"]);
    for line in ["show".to_owned(), format!("add {d_at}"), format!("init {d_at}")] {
        let line = format!("placement {line} --http.listen {}", standalone.api);
        fails(e, &line, 1, &["standalone", "m3ring cluster found"]);
    }
}
