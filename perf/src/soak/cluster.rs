//! The soak test of a cluster: three healthy nodes with every feature on, in real time.
//!
//! Their configuration is in `perf/soak`. Senders compare what they read with what they wrote,
//! dashboards refresh, and a Prometheus writes to the nodes and monitors them. After 55% of the
//! time the nodes are restarted one by one. Anything that a healthy cluster would not do is a
//! failure. Failures are collected, so that one run shows all of them.

mod alerts;
mod dashboards;
mod ledger;
mod levels;
mod recorded;
mod targets;

use super::node::{self, Namespace, Node};
use super::{listener, now_s, scrape, sum, verdict};
use crate::client::Target;
use crate::options::Options;
use alerts::Notifications;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The share of the run after which the nodes are restarted.
const RESTART_AFTER: f64 = 0.55;
const RESTART_PAUSE: Duration = Duration::from_secs(10);
/// How long after the restart the nodes may still report problems.
const PROBLEMS_SETTLE_S: f64 = 40.0;
/// How long the nodes may still log warnings after the cluster is created, and after the restart.
const LOG_SETTLES_S: f64 = 10.0;
/// The most failures of one kind that are printed.
const SHOWN_MAX: usize = 10;
const SHOWN_CHARS_MAX: usize = 500;

const USERS: [&str; 4] = ["admin", "grafana", TENANTS[0], TENANTS[1]];
const TENANTS: [&str; 2] = ["north", "south"];
/// Blocks and retentions are short, so that flushes, uploads and expiry happen many times.
const RAW_SAMPLES: Namespace = Namespace {
    name: "default",
    retention: "20m",
    block: "2m",
    buffer: "1m",
    resolution: None,
    takes_all: false,
};
const NAMESPACES: [Namespace; 3] = [
    RAW_SAMPLES,
    Namespace {
        name: "minutes",
        retention: "30m",
        resolution: Some("1m"),
        takes_all: true,
        ..RAW_SAMPLES
    },
    Namespace {
        name: "days",
        retention: "48h",
        block: "4m",
        resolution: Some("2m"),
        ..RAW_SAMPLES
    },
];

struct Cluster<'a> {
    options: &'a Options,
    dir: &'a Path,
    nodes: Vec<Node>,
    prometheus: Node,
    /// The header with the credentials of each user.
    logins: BTreeMap<&'static str, String>,
    /// The Unix times at which the load begins and ends.
    run_s: Range<f64>,
    restart: Mutex<Restart>,
    /// The number of requests so far. It chooses the node for the next request, round-robin.
    requests: AtomicUsize,
    /// How often each kind of failure has occurred.
    failures: Mutex<BTreeMap<&'static str, usize>>,
}

#[derive(Clone, Default)]
struct Restart {
    /// The node that is down or not ready yet.
    node: Option<usize>,
    /// The Unix times of the whole rolling restart, once it has begun.
    during_s: Option<Range<f64>>,
}

pub(crate) fn run(options: &Options) -> Result<(), String> {
    let dir = options.data_dir.as_deref().ok_or("soak-cluster wants --data-dir")?;
    let etcd = Target::parse(&options.other_url)?;
    let dashboards = dashboards::read(&dir.join("dashboards"))?;
    let notifications = Arc::new(Notifications::default());
    let webhook = Arc::clone(&notifications);
    listener::serve(&options.listen, move |request| match &*request.method {
        "POST" => webhook.receive(&request.body),
        _ => targets::exposition(),
    })?;

    let cluster = &Cluster::start(options, dir)?;
    let levels = std::thread::scope(|scope| {
        for number in 0..ledger::SENDERS {
            scope.spawn(move || ledger::send_and_check(cluster, number));
        }
        scope.spawn(|| targets::replace_pods(cluster));
        scope.spawn(|| dashboards::refresh(cluster, &dashboards));
        scope.spawn(|| recorded::check(cluster));
        scope.spawn(|| cluster.restart_nodes());
        levels::watch(cluster, &etcd)
    });

    levels.check(cluster);
    for why in notifications.mistakes(options.seconds) {
        cluster.fail("notifications", &why);
    }
    cluster.note("warnings in a log", cluster.check_logs());
    cluster.note("Prometheus dropped samples", cluster.check_remote_write());
    for node in &cluster.nodes {
        cluster.note("a stop failed", node.stop());
    }

    let failures = cluster.failures.lock().expect("no thread panicked");
    verdict(&Vec::from_iter(failures.iter().map(|(kind, count)| format!("{kind} ({count})"))))
}

impl<'a> Cluster<'a> {
    /// Starts the servers, of which the last is Prometheus, and creates the cluster.
    fn start(options: &'a Options, dir: &'a Path) -> Result<Self, String> {
        let mut nodes = Node::all(options, dir)?;
        let prometheus = nodes.pop().filter(|_| nodes.len() >= 3);
        let prometheus = prometheus.ok_or("soak-cluster wants three nodes and a Prometheus")?;
        let login = |user| {
            let path = dir.join(format!("{user}.login"));
            let text = std::fs::read_to_string(&path);
            let text = text.map_err(|e| format!("{}: {e}", path.display()))?;
            Ok((user, format!("Authorization: {}\r\n", text.trim())))
        };
        let logins = USERS.into_iter().map(login).collect::<Result<BTreeMap<_, _>, String>>()?;

        targets::write_pods(dir, &options.listen)?;
        nodes.iter().try_for_each(|node| node.start("/health"))?;
        create(&nodes, &logins)?;
        prometheus.start("/-/ready")?;

        let start_s = now_s();
        Ok(Self {
            options,
            dir,
            nodes,
            prometheus,
            logins,
            run_s: start_s..start_s + options.seconds as f64,
            restart: Mutex::default(),
            requests: AtomicUsize::new(0),
            failures: Mutex::default(),
        })
    }

    fn fail(&self, kind: &'static str, why: &str) {
        let mut failures = self.failures.lock().expect("no thread panicked");
        let count = failures.entry(kind).or_default();
        *count += 1;
        if *count <= SHOWN_MAX {
            let minute = (now_s() - self.run_s.start) / 60.0;
            eprintln!("minute {minute:.1}: {kind}: {why:.SHOWN_CHARS_MAX$}");
        }
    }

    /// Counts an error as a failure of this kind.
    fn note<T>(&self, kind: &'static str, result: Result<T, String>) -> Option<T> {
        result.inspect_err(|why| self.fail(kind, why)).ok()
    }

    /// Calls `work` with 0, 1, 2 and so on, every `period_s` from `delay_s` after the start of the
    /// run until its end. Calls that are missed because `work` was slow are not made up for.
    fn repeat(&self, delay_s: f64, period_s: f64, mut work: impl FnMut(usize)) {
        let mut due_s = self.run_s.start + delay_s;
        let mut turn = 0;
        while due_s < self.run_s.end {
            sleep_until(due_s);
            work(turn);
            due_s = (due_s + period_s).max(now_s());
            turn += 1;
        }
    }

    fn restart(&self) -> Restart {
        self.restart.lock().expect("no thread panicked").clone()
    }

    /// Whether a time is in the rolling restart, or at most `after_s` later.
    fn is_near_restart(&self, time_s: f64, after_s: f64) -> bool {
        let during_s = self.restart().during_s;
        during_s.is_some_and(|during_s| (during_s.start..during_s.end + after_s).contains(&time_s))
    }

    /// The node `wanted`, or the next node while `wanted` is being restarted, as a load balancer
    /// would choose.
    fn serving(&self, wanted: usize) -> usize {
        let wanted = wanted % self.nodes.len();
        let is_down = self.restart().node == Some(wanted);
        (wanted + usize::from(is_down)) % self.nodes.len()
    }

    /// Sends a request to any node. It is a failure if the response is an error or has a warning,
    /// unless that node is being restarted.
    fn get(&self, user: &str, path: &str, headers: &str) -> Option<Value> {
        let headers = format!("{}{headers}", self.logins[user]);
        let response = loop {
            let at = self.serving(self.requests.fetch_add(1, Ordering::Relaxed));
            match self.nodes[at].get(path, &headers) {
                Err(_) if self.restart().node == Some(at) => {}
                response => break self.note("a read failed", response)?,
            }
        };

        // Ignores the warning that a range is shorter than the resolution of downsampled data,
        // which the dashboards' queries cause.
        let warnings = node::items(&response["warnings"]).iter().map(Value::to_string);
        for warning in warnings.filter(|text| !text.contains("resolution larger")) {
            self.fail("a read has a warning", &format!("{warning}: {path}"));
        }
        Some(response)
    }

    fn restart_nodes(&self) {
        let set = |node, during_s| {
            let during_s = Some(during_s);
            *self.restart.lock().expect("no thread panicked") = Restart { node, during_s };
        };
        sleep_until(self.run_s.start + self.options.seconds as f64 * RESTART_AFTER);

        let start_s = now_s();
        for (at, node) in self.nodes.iter().enumerate() {
            set(Some(at), start_s..f64::INFINITY);
            self.note("a stop failed", node.stop());
            self.note("a start failed", node.start("/ready"));
            set(None, start_s..f64::INFINITY);
            std::thread::sleep(RESTART_PAUSE);
        }
        set(None, start_s..now_s());
    }

    fn check_logs(&self) -> Result<(), String> {
        let is_excused = |time_s| {
            time_s < self.run_s.start + LOG_SETTLES_S || self.is_near_restart(time_s, LOG_SETTLES_S)
        };
        for node in &self.nodes {
            for (time_s, line) in node.warnings()? {
                if !time_s.is_some_and(is_excused) {
                    self.fail("warnings in a log", &format!("{}: {line}", node.name));
                }
            }
        }
        Ok(())
    }

    fn check_remote_write(&self) -> Result<(), String> {
        let metrics = Target { path: "/metrics".to_owned(), ..self.prometheus.api.clone() };
        let failed = sum(&scrape(&metrics, "")?, "prometheus_remote_storage_samples_failed_total")?;
        if failed > 0.0 { Err(format!("{failed} samples")) } else { Ok(()) }
    }
}

/// Creates the placement, the namespaces, and the rules of a tenant.
fn create(nodes: &[Node], logins: &BTreeMap<&str, String>) -> Result<(), String> {
    let instance = |node: &Node| {
        let peer = node.address(2);
        json!({
            "id": node.name, "isolationGroup": node.name, "zone": "embedded", "weight": 1,
            "endpoint": peer.to_string(), "hostname": peer.ip().to_string(), "port": peer.port(),
        })
    };
    let instances = Vec::from_iter(nodes.iter().map(instance));
    let placement = json!({ "numShards": 1023, "replicationFactor": 3, "instances": instances });
    nodes[0].post("/api/v1/services/m3db/placement/init", &logins["admin"], &placement)?;

    nodes.iter().try_for_each(|node| node.wait_for("/ready"))?;
    NAMESPACES.iter().try_for_each(|namespace| nodes[0].create(namespace, &logins["admin"]))?;

    let group = json!({ "name": "senders", "interval": "15s", "rules": [
        { "record": "tenant:senders", "expr": "count(sum by (sender) (count_over_time(ledger[1m])))" },
        { "alert": "TenantAlwaysFiring", "expr": "tenant:senders > 0" },
    ]});
    nodes[1].post("/config/v1/rules/soak", &logins[TENANTS[0]], &group).map(drop)
}

fn sleep_until(time_s: f64) {
    std::thread::sleep(Duration::from_secs_f64((time_s - now_s()).max(0.0)));
}
