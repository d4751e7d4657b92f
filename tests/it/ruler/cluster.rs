//! Rules in a cluster: shared files and groups, the status from any node, and failovers.

use super::{
    CONFIG_API, active_second, alerts, config, firing, get, group, groups, post_group, rule_files,
    rules, texts, wait_for_every_turn, wait_for_result, write_rules,
};
use crate::cluster::machines::{IDS, TestCluster, prepare_many};
use crate::harness::{Client, PATIENCE, now_ms, until, wait_until};
use crate::migration;
use serde_json::json;
use std::fs;

const INTERVAL_MS: i64 = 2_000;
const GROUP: &str = "{name: g, interval: 2s, rules: [{record: clock, expr: time()}, \
                     {alert: Fires, expr: clock, for: 2s}]}";

/// Starts the `members`, each with all shards. The other nodes are coordinators that do not run
/// yet. Only the node `with_file` has a rule file.
fn start<const N: usize>(members: usize, with_file: usize) -> Option<TestCluster<N>> {
    let (etcd, mut specs) = prepare_many::<N>()?;
    specs.iter().for_each(|spec| spec.configure(&config(&json!({}))));
    specs[members..].iter_mut().for_each(|spec| spec.role = Some("coordinator"));
    specs[with_file].configure(&config(&rule_files()));
    write_rules(&specs[with_file].dir, "a", &[GROUP.to_owned()]);
    Some(TestCluster::start_some(etcd, specs, members, members as u32, 4))
}

/// The index of the node that leads [`GROUP`].
fn leader(client: &mut Client) -> usize {
    until("the group has a leader", PATIENCE, || {
        let group = groups(client, "rule_group[]=g").pop()?;
        IDS.iter().position(|id| group["leader"] == *id)
    })
}

/// Waits until the stored state has the alert as firing, and returns since when it is active.
fn fires_since(client: &mut Client) -> String {
    wait_for_result(client, "count_over_time(ALERTS{alertstate='firing'}[1h]) > 1");
    active_second(&firing(client, "Fires")).to_owned()
}

#[track_caller]
fn wait_for_rules(client: &mut Client, names: &[&str]) {
    wait_until(&format!("the rules are {names:?}"), || texts(&rules(client, ""), "/name") == names);
}

#[test]
#[ignore = "long"]
fn every_node_and_a_coordinator_answer_for_all_groups() {
    let Some(mut cluster) = start::<4>(3, 1) else { return };
    cluster.revive(3);
    let posted = "{name: posted, interval: 2s, rules: [{alert: Posted, expr: vector(1)}]}";
    let post = || post_group(&mut cluster.client(3), "ns", posted);
    until("etcd responds", PATIENCE, || Some(post()).filter(|one| one.status != 503)).expect(202);

    for mut client in (0..4).map(|at| cluster.client(at)) {
        wait_until("both alerts fire", || texts(&alerts(&mut client), "/state") == ["firing"; 2]);
        assert!(leader(&mut client) < 3, "a coordinator leads no group");
        get(&mut client, &format!("{CONFIG_API}/ns/posted"));
    }
    let led = |at| cluster.node(at).metrics_text().matches("m3ring_rule_group_rules{").count();
    wait_until("each group has one leader", || (0..4).map(led).sum::<usize>() == 2);

    write_rules(&cluster.specs[1].dir, "a", &[group("g", "{record: edited, expr: none}")]);
    (0..4).for_each(|at| wait_for_rules(&mut cluster.client(at), &["Posted", "edited"]));
    fs::remove_file(cluster.specs[1].dir.path().join("a.rules")).unwrap();
    (0..4).for_each(|at| wait_for_rules(&mut cluster.client(at), &["Posted"]));
}

#[test]
#[ignore = "system"]
fn another_node_continues_the_alerts_and_series_of_a_killed_leader_without_etcd() {
    let Some(mut cluster) = start::<3>(3, 0) else { return };
    (0..3).for_each(|at| wait_for_rules(&mut cluster.client(at), &["Fires", "clock"]));
    fires_since(&mut cluster.client(0));
    let killed = leader(&mut cluster.client(0));
    let mut client = cluster.client((killed + 1) % 3);

    cluster.etcd.kill(0);
    cluster.kill(killed);
    let killed_s = now_ms() as f64 / 1e3;

    // Two nodes may have led at the start, so the alert has no single time of activation.
    wait_for_result(&mut client, &format!("timestamp(ALERTS{{alertstate='firing'}}) > {killed_s}"));
    wait_for_result(&mut client, &format!("max_over_time(ALERTS_FOR_STATE[1h]) < {killed_s} - 1"));
    assert_ne!(leader(&mut client), killed);
    wait_for_every_turn(&mut client, "clock", INTERVAL_MS);
}

#[test]
#[ignore = "system"]
fn a_renamed_file_has_its_new_name_and_keeps_its_alerts() {
    let Some(cluster) = start::<1>(1, 0) else { return };
    let mut client = cluster.client(0);
    let since = fires_since(&mut client);

    let dir = cluster.specs[0].dir.path();
    fs::rename(dir.join("a.rules"), dir.join("b.rules")).unwrap();
    wait_until("the group is in the new file", || {
        texts(&groups(&mut client, ""), "/file").concat().ends_with("/b.rules")
    });
    assert_eq!(fires_since(&mut client), since);
}

#[test]
#[ignore = "long"]
fn a_coordinator_without_files_leaves_those_of_another_in_force() {
    let Some(mut cluster) = start::<3>(1, 1) else { return };
    cluster.revive(1);
    wait_for_rules(&mut cluster.client(0), &["Fires", "clock"]);
    let field = |cluster: &TestCluster, name: &str| -> Option<u64> {
        let keys = cluster.etcd.ctl(&["get", "", "--prefix", "--keys-only", "-w", "fields"]);
        let mut fields = keys.lines().skip_while(|line| !line.ends_with("/files\""));
        fields.find(|line| line.contains(name))?.rsplit(' ').next()?.parse().ok()
    };
    let created = field(&cluster, "CreateRevision").expect("etcd has the files");

    cluster.revive(2);
    wait_until("the entry of the coordinators is removed and put back", || {
        assert_eq!(field(&cluster, "CreateRevision"), Some(created), "the files were deleted");
        field(&cluster, "Version") >= Some(3)
    });

    fs::remove_file(cluster.specs[1].dir.path().join("a.rules")).unwrap();
    wait_for_rules(&mut cluster.client(0), &[]);
}

#[test]
#[ignore = "system"]
fn a_node_that_founds_a_cluster_keeps_its_groups_and_alerts() {
    let Some((etcd, [spec])) = prepare_many() else { return };
    spec.use_no_etcd();
    spec.configure(&config(&rule_files()));
    write_rules(&spec.dir, "a", &[group("in_file", "{record: r, expr: none}")]);
    let mut node = spec.start();
    wait_for_rules(&mut node.client(), &["r"]);
    post_group(&mut node.client(), "ns", GROUP).expect(202);
    let since = fires_since(&mut node.client());
    node.kill();

    spec.use_etcd(&etcd.endpoints());
    let found = ["cluster", "found", "-f", "n.yml", "--data-dir", "data"];
    let (code, text) = migration::run(&node, &found);
    assert_eq!(code, Some(0), "{text}");

    let node = spec.start();
    let mut client = node.client();
    wait_for_rules(&mut client, &["Fires", "clock", "r"]);
    assert_eq!(fires_since(&mut client), since);
    assert_eq!(leader(&mut client), 0);
    wait_for_every_turn(&mut client, "clock", INTERVAL_MS);
}
