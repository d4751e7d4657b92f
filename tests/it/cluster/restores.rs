//! An etcd that is restored from a snapshot or emptied, and a cluster restored from backups.

use super::conflicts::{mean, write};
use super::machines::{NodeSpec, TestCluster};
use super::mistakes::{init_placement, set_retention, until_unready, with_cold_writes};
use super::security::command;
use crate::harness::{TempDir, now_ms, wait_until};

fn problems(three: &TestCluster, at: usize) -> String {
    three.client(at).get("/api/v1/status/cluster").expect(200).json()["data"]["problems"]
        .to_string()
}

fn succeed(spec: &NodeSpec, words: &[&str]) -> String {
    let output = command(spec, words);
    assert!(output.status.success(), "{words:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn empty_etcd(three: &mut TestCluster) {
    three.etcd.kill(0);
    three.etcd.wipe(0);
    three.etcd.restart(0);
}

#[test]
#[ignore = "long"]
fn nodes_keep_their_documents_when_etcd_is_rolled_back_and_one_command_repairs_it() {
    let Some(mut three) = with_cold_writes() else { return };
    three.etcd.snapshot();

    // This node has only what the snapshot has.
    three.kill(2);
    wait_until("etcd is back", || set_retention(&three, 0, "720h").status == 200);
    let then = now_ms() - 20 * 86_400_000;
    write(&three, 0, "old", then, 7.0);
    three.etcd.roll_back();

    // Other users of etcd take its revision beyond all that the nodes have seen.
    (0..20).for_each(|_| drop(three.etcd.ctl(&["put", "other", "x"])));
    three.kill(0);
    three.revive(0);
    three.revive(2);
    wait_until("all nodes report it", || {
        let text = problems(&three, 1);
        ["a", "b", "c"].iter().all(|id| text.contains(&format!("that node {id} has")))
    });

    for at in 0..3 {
        assert_eq!(mean(&three, at, "majority", "old", then), 7.0, "queried {at}");
        let rejected = set_retention(&three, at, "1000h").expect(503).text();
        assert!(rejected.contains("m3ring kv restore"), "{rejected}");
        let listed = three.client(at).get("/api/v1/services/m3db/namespace?debug=true");
        assert!(listed.expect(200).text().contains("720h"));
    }

    succeed(&three.specs[0], &["kv", "restore"]);
    wait_until("nothing is wrong", || problems(&three, 1) == "[]");
    set_retention(&three, 2, "1000h").expect(200);
    assert_eq!(mean(&three, 2, "majority", "old", then), 7.0);
}

#[test]
#[ignore = "system"]
fn a_new_coordinator_founds_no_cluster_in_an_emptied_etcd() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let now = now_ms();
    write(&three, 0, "kept", now, 7.0);
    empty_etcd(&mut three);
    let spec = NodeSpec::new("k", &three.etcd);
    spec.configure("role: coordinator");

    let coordinator = spec.start();
    coordinator.wait_for_log("founds none");
    until_unready(&spec, "has no cluster");
    assert_eq!(three.etcd.ctl(&["get", "--prefix", "--keys-only", "m3ring/"]).trim(), "");

    succeed(&three.specs[1], &["kv", "restore"]);
    wait_until("it joins", || coordinator.client().get("/ready").status == 200);
    assert_eq!(super::value(&mut coordinator.client(), "avg(kept)", now), Some(7.0));
}

/// Types the commands of the manual. `then` changes the restored directories.
fn restore_from_backups(then: impl Fn(&NodeSpec)) -> Option<(TestCluster, i64, String)> {
    let mut three = TestCluster::start(3)?;
    let backups = TempDir::new("backups");
    let now = now_ms();
    write(&three, 0, "kept", now, 7.0);

    let [.., procedure] = super::blocks("bash")[..] else { panic!("the page has no commands") };
    let [backup, restore, kv_restore] = procedure.lines().collect::<Vec<_>>()[..] else {
        panic!("the procedure has other steps: {procedure}")
    };

    let typed = |line: &str, spec: &NodeSpec| {
        let (line, _) = line.split_once(" -f n.yml").unwrap();
        let line = line.replace("/backups/a", &format!("{}/{}", backups.path().display(), spec.id));
        succeed(spec, &line.split(' ').skip(1).collect::<Vec<_>>())
    };
    three.specs.iter().for_each(|spec| drop(typed(backup, spec)));
    (0..3).for_each(|at| three.kill(at));
    empty_etcd(&mut three);

    for spec in &three.specs {
        std::fs::remove_dir_all(spec.dir.path().join("data")).unwrap();
        typed(restore, spec);
        spec.configure("db: {client: {writeTimeout: 1s}}");
        then(spec);
    }

    let output = typed(kv_restore, &three.specs[0]);
    (0..3).for_each(|at| three.revive(at));
    Some((three, now, output))
}

#[test]
#[ignore = "system"]
fn a_cluster_that_lost_all_disks_and_etcd_comes_back_from_backups() {
    let Some((three, now, _)) = restore_from_backups(|_| ()) else { return };
    (0..3).for_each(|at| three.wait_until_ready(at));
    assert_eq!(mean(&three, 1, "all", "kept", now), 7.0);
    set_retention(&three, 2, "720h").expect(200);
}

/// Backups of the first release have no copy of etcd.
#[test]
#[ignore = "long"]
fn backups_without_the_placement_bring_back_the_rest() {
    let forget =
        |spec: &NodeSpec| std::fs::remove_file(spec.dir.path().join("data/kv/cache.kv")).unwrap();
    let Some((three, now, output)) = restore_from_backups(forget) else { return };
    assert!(output.contains("placement/init"), "{output}");
    init_placement(&three, ["a", "b", "c"], 3).expect(200);
    (0..3).for_each(|at| three.wait_until_ready(at));
    assert_eq!(mean(&three, 1, "all", "kept", now), 7.0);
}
