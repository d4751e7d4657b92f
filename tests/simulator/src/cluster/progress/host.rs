//! Faults that hit the hosts of all nodes: the name server fails, or the mount with the token file
//! and the target files hangs. The nodes must serve and scrape as before, report the fault, and
//! notice its end.

use super::half_broken::{check_problem, use_all};
use super::load::{Load, SECOND};
use crate::client::read_message;
use crate::cluster::machine::{Machine, name_of};
use crate::cluster::{Event, Simulation, until, within};
use m3_io::net::dns::Record;
use m3_io::net::{Options, TcpListener};
use m3_io::sim::{Crash, HostId, NameServer, NameServerReply};
use m3_io::{blocking, file, oneshot, spawn, time};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::rc::Rc;

/// The number of scrape jobs. Each job has a file with one target, given by host name. There are
/// more jobs than a core has threads for blocking calls, so hanging reads could occupy them all.
const JOBS: usize = 9;
const TARGET_PORT: u16 = 9100;
const MOUNT: &str = "/mnt";
const TOKEN_FILE: &str = "/mnt/token";

pub(in crate::cluster) fn configure(file: &mut Value) {
    let job = |number| {
        json!({ "job_name": format!("job{number}"), "authorization": { "credentials_file": TOKEN_FILE },
            "file_sd_configs": [{ "files": [targets_file(number)] }] })
    };
    file["scrape_configs"] = (0..JOBS).map(job).collect();
    file["global"] = json!({ "scrape_interval": "4s" });
}

fn targets_file(job: usize) -> String {
    format!("{MOUNT}/targets{job}.json")
}

fn targets(hosts: &[&str]) -> String {
    let addresses = Vec::from_iter(hosts.iter().map(|host| format!("{host}:{TARGET_PORT}")));
    json!([{ "targets": addresses }]).to_string()
}

/// Starts the name server and the scrape targets. Gives each machine a host name, a `resolv.conf`,
/// a token file, and the files that list the targets.
pub(in crate::cluster) async fn install(sim: &Simulation) {
    let server = sim.name_server.get_or_init(|| NameServer::start(&sim.world, HostId::FIRST));
    serve_names(sim, server);
    spawn(serve_targets());

    let resolv_conf = format!("nameserver {}\nsearch corp.test\n", HostId::FIRST.ip());
    for node in &sim.machines {
        node.has_host_name.set(true);
        put(sim, node, "/etc/resolv.conf".to_owned(), resolv_conf.clone()).await;
        put(sim, node, TOKEN_FILE.to_owned(), "secret".to_owned()).await;
        for job in 0..JOBS {
            put(sim, node, targets_file(job), targets(&[&format!("target{job}")])).await;
        }
    }
}

async fn put(sim: &Simulation, node: &Machine, path: String, text: String) {
    let (done, written) = oneshot();
    sim.world.spawn_on(node.id, async move {
        blocking::create_dir_all("/etc").and(blocking::create_dir_all(MOUNT)).expect("a good disk");
        done.send(file::replace_file(path, text.into_bytes()).await);
    });
    written.await.expect("the machine runs").expect("the disk works");
}

/// Makes the name server resolve each node's name to that node, and every other name in `corp.test`
/// to the machine of the scrape targets.
fn serve_names(sim: &Simulation, server: &NameServer) {
    let nodes = Vec::from_iter(sim.machines.iter().map(|node| node.id));
    server.set_zone(move |name, _| {
        let Some(name) = name.strip_suffix(".corp.test") else {
            return NameServerReply::NoSuchName;
        };
        let host = nodes.iter().copied().find(|host| name_of(*host) == name);
        NameServerReply::Records(vec![Record::Address(host.unwrap_or(HostId::FIRST).ip())])
    });
}

/// Serves the scrape targets. It closes the connection after each response, so that every scrape
/// has to resolve the target's name.
async fn serve_targets() {
    let address = SocketAddr::new(HostId::FIRST.ip(), TARGET_PORT);
    let listener = TcpListener::bind(address, Options::default()).expect("the port is free");
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        spawn(async move {
            if read_message(&stream).await.is_some_and(|(head, _)| head.contains("Bearer secret")) {
                let response = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\n\
                                Connection: close\r\nContent-Length: 6\r\n\r\none 1\n";
                let _ = stream.write_all(response.into()).await;
            }
        });
    }
}

/// Succeeds if `count` targets are still scraped, and have not failed in the last `seconds`.
async fn check_targets(node: &Machine, count: usize, seconds: u32) -> Result<(), String> {
    let query = format!("sum(min_over_time(up[{seconds}s])*(count_over_time(up[12s])>bool+1))");
    let response = node.get(&format!("/api/v1/query?query={query}")).await?;

    let healthy = response["data"]["result"][0]["value"][1].as_str().unwrap_or("0");
    if healthy.parse() == Ok(count) { Ok(()) } else { Err(format!("{healthy} targets are up")) }
}

/// Calls `inject` to start a fault, and then writes and reads through `nodes` for `seconds`.
/// Queries may take at most twice as long as before, and scrapes, rules and snapshots must still
/// work.
async fn expect_unharmed(load: &Load, nodes: &[Rc<Machine>], seconds: u32, inject: impl FnOnce()) {
    let before = use_all(load, nodes, 4).await;
    inject();
    let during = use_all(load, nodes, seconds).await;
    assert!(during <= 2 * before, "queries take {during:?}, and took {before:?}");

    assert_eq!(check_targets(&nodes[0], JOBS, seconds).await, Ok(()));
    load.check_rules(&nodes[0]).await;

    // A snapshot lists and creates directories, so it fails if any core has no thread left for
    // blocking calls.
    let snapshot = nodes[0].send("POST", "/api/v1/admin/tsdb/snapshot", &[], b"");
    let snapshot = time::timeout(5 * SECOND, snapshot).await;
    assert!(matches!(snapshot, Ok(Ok(_))), "no snapshot is taken: {:?}", snapshot.map(Result::err));
}

pub(super) async fn failing_name_server(load: &Load) {
    let sim = &load.sim;
    let server = sim.name_server.get().expect("the script has a name server");
    let mut healthy = sim.shuffled();
    let restarted = healthy.remove(0);

    let all_are_up = async || check_targets(&healthy[0], JOBS, 12).await;
    until("targets are down", &all_are_up).await;

    // While the name server is silent, a node crashes. The other nodes take over targets that they
    // have never scraped, and keep trying to reconnect to the crashed node.
    server.set_zone(|_, _| NameServerReply::Silence);
    sim.end(&restarted, Some(Crash::Process)).await;
    time::sleep(12 * SECOND).await;
    until("targets that have moved are down", &all_are_up).await;
    serve_names(sim, server);

    let reply = sim.one_of(&[NameServerReply::Silence, NameServerReply::ServerFailure]).clone();
    sim.log_fault(Event::HalfBrokenNode, ("the name server", &reply));
    expect_unharmed(load, &healthy, 24, || server.set_zone(move |_, _| reply.clone())).await;

    let problem = "Connections use the last known addresses";
    let is_reported = async |wanted| check_problem(&healthy[0], "cluster", problem, wanted).await;
    assert_eq!(is_reported(true).await, Ok(()));

    serve_names(sim, server);
    sim.start(&restarted);
    within(20 * SECOND, "the problem stays", async || is_reported(false).await).await;
    remove_targets(sim).await;
}

pub(super) async fn hanging_mount(load: &Load) {
    let sim = &load.sim;
    let nodes = sim.shuffled();
    until("targets are down", async || check_targets(&nodes[0], JOBS, 12).await).await;

    sim.log_fault(Event::HalfBrokenNode, "the mount hangs");
    let hang = || nodes.iter().for_each(|of| of.host().hang_reads(|path| path.starts_with(MOUNT)));
    expect_unharmed(load, &nodes, 24, hang).await;

    let problem = "reading /mnt/targets0.json has not finished";
    let is_reported = async |wanted| check_problem(&nodes[0], "cluster", problem, wanted).await;
    assert_eq!(is_reported(true).await, Ok(()));

    for node in &nodes {
        node.host().hang_reads(|_| false);
        put(sim, node, targets_file(0), targets(&["target0", "added"])).await;
    }
    within(20 * SECOND, "the problem stays", async || is_reported(false).await).await;
    until("the file is not read again", async || check_targets(&nodes[0], JOBS + 1, 12).await)
        .await;
    remove_targets(sim).await;
}

/// Removes the scrape targets and deletes their series. The checks at the end of a run count all
/// stored samples, and expect only those that the clients wrote.
async fn remove_targets(sim: &Simulation) {
    for node in &sim.machines {
        for job in 0..JOBS {
            put(sim, node, targets_file(job), targets(&[])).await;
        }
    }

    // Stale markers follow two intervals after the last scrape.
    time::sleep(20 * SECOND).await;
    let path = "/api/v1/admin/tsdb/delete_series?match[]={job=~'job.%2B'}";
    until("nothing is deleted", async || sim.any_node().send("POST", path, &[], b"").await).await;
}
