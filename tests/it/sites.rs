//! Several data centers: sites that query each other and forward writes to each other.
//!
//! A [`Site`] is a standalone node whose address is known before it starts, so that sites can list
//! each other. A [`Link`] is the network in front of one, and a [`Target`] is a remote write
//! receiver that records what it gets. Configurations are JSON, which is also YAML.

mod clusters;
pub mod compare;
mod forwarding;
mod hostile;
mod layouts;
mod link;
mod m3_scenarios;
mod profile;
mod prometheus;
mod receivers;
mod remotes;
mod same_results;
mod status;
mod target;
mod view;
pub mod workload;

pub use link::{Link, LinkState};
pub use target::Target;

use crate::harness::{Client, Node, TempDir, assert_contains, escape, wait_until};
use crate::prometheus::free_addr;
use serde_json::{Value as Json, json};
use std::net::SocketAddr;
use std::sync::Arc;

/// A standalone node that keeps its address and its directory across restarts.
#[derive(Debug)]
pub struct Site {
    pub addr: SocketAddr,
    /// The node's working directory, for the files that its configuration names.
    pub dir: Arc<TempDir>,
    /// The value of `--cores` at the next start.
    pub cores: &'static str,
    node: Option<Node>,
}

impl Site {
    /// A site that does not run yet.
    pub fn new() -> Self {
        Self { addr: free_addr(), dir: Arc::new(TempDir::new("site")), cores: "0", node: None }
    }

    /// A site that runs with this configuration file.
    pub fn started(config: &Json) -> Self {
        let mut site = Self::new();
        site.start(config);
        site
    }

    /// Starts the node with this configuration file, after `kill -9` if it runs.
    pub fn start(&mut self, config: &Json) {
        self.kill();
        std::fs::write(self.dir.path().join("site.yml"), config.to_string()).unwrap();
        let addr = self.addr.to_string();
        let args = ["--cores", self.cores, "-f", "site.yml", "--http.listen", &addr];
        // These nodes hold little: clearing huge pages would dominate their work.
        let started = Node::try_start_through(&["env", "MIMALLOC_ALLOW_THP=0"], &self.dir, &args);
        self.node = Some(started.unwrap_or_else(|failed| panic!("{}", failed.stderr)));
    }

    /// Ends the node as `kill -9` does.
    pub fn kill(&mut self) {
        self.node = None;
    }

    pub fn node(&self) -> &Node {
        self.node.as_ref().expect("the site runs")
    }

    pub fn client(&self) -> Client {
        Client::new(self.addr)
    }

    /// The `data` of `/api/v1/status/sites`.
    pub fn status(&self) -> Json {
        self.client().get("/api/v1/status/sites").expect(200).json()["data"].take()
    }

    /// Waits until its status has a problem with these words, and checks that the log, the node's
    /// status and the metrics have it too.
    pub fn wait_for_problem(&self, words: &str) {
        wait_until(words, || self.status()["problems"].to_string().contains(words));
        self.node().wait_for_log(words);
        let status = self.client().get("/api/v1/status/node").expect(200).json();
        assert_contains(&status["data"]["problems"].to_string(), &[words]);
        assert!(self.node().metric(r#"m3ring_problems{topic="sites"}"#) > 0.0);
    }

    /// How many samples a selector has at this site alone.
    pub fn count(&self, selector: &str) -> f64 {
        let query = format!("sum(count_over_time({selector}[1d])) or vector(0)");
        let path = format!("/api/v1/query?query={}", escape(&query));
        let result = self.client().send("GET", &path, &compare::NO_FANOUT, b"").expect(200).json();
        result["data"]["result"][0]["value"][1].as_str().unwrap().parse().unwrap()
    }
}

/// An entry of `coordinator.rpc.remotes`, with the keys of `more`.
pub fn remote(name: &str, addr: SocketAddr, more: &Json) -> Json {
    merged(json!({ "name": name, "url": format!("http://{addr}") }), more)
}

/// An entry of `promRemoteWrite.targets`, with the keys of `more`.
pub fn target(name: &str, addr: SocketAddr, more: &Json) -> Json {
    merged(json!({ "name": name, "url": format!("http://{addr}/api/v1/write") }), more)
}

/// A configuration file with these remotes.
pub fn with_remotes(remotes: &[Json]) -> Json {
    json!({ "coordinator": { "rpc": { "remotes": remotes } } })
}

/// A configuration file that forwards to these targets every second.
pub fn with_targets(targets: &[Json]) -> Json {
    let forwarding = json!({ "promRemoteWrite": { "targets": targets, "interval": "1s" } });
    json!({ "coordinator": { "writeForwarding": forwarding } })
}

/// `base` with the keys of `more`, at every depth.
pub fn merged(mut base: Json, more: &Json) -> Json {
    let Some(keys) = more.as_object().filter(|_| base.is_object()) else { return more.clone() };
    for (key, value) in keys {
        base[key] = merged(base[key].take(), value);
    }
    base
}
