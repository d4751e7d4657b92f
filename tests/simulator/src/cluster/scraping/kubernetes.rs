//! Pods that are replaced while their API server is slow, silent, restarted, restored from a
//! backup, or reachable from only some nodes.
//!
//! Always holds: no pod is ever reported as down, the pod that is never replaced is scraped
//! throughout, and after each fault `up` has a series for exactly the pods that exist.

use super::{INTERVAL_MS, query, wait_intervals};
use crate::client::read_message;
use crate::cluster::deltas::any_member;
use crate::cluster::readers::list;
use crate::cluster::{Event, Simulation, now_ms};
use m3_io::net::{Options, TcpListener, TcpStream};
use m3_io::sim::HostId;
use m3_io::{spawn, time};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

const STEPS: usize = 4;
/// The number of pods at the start. Pod 0 stays, and each step replaces the oldest other pod.
const PODS: u64 = 6;
/// The number of objects on each page of a list response, whatever limit the client asks for.
const PAGE_OBJECTS: usize = 4;
const POLL_EVERY: Duration = Duration::from_millis(500);

/// The API server and the pods. One port on the machine of the clients serves both.
#[derive(Default)]
pub(super) struct Cluster {
    /// The pods that the API server lists. `running` has the pods that respond to scrapes.
    listed: RefCell<BTreeSet<u64>>,
    running: RefCell<BTreeSet<u64>>,
    version: Cell<u64>,
    /// The events after `oldest_version`, each with its version.
    events: RefCell<Vec<(u64, Value)>>,
    oldest_version: Cell<u64>,
    /// The nodes whose connections the API server closes. The nodes in `silenced` keep their
    /// connections, but get no data.
    rejected: RefCell<BTreeSet<IpAddr>>,
    silenced: RefCell<BTreeSet<IpAddr>>,
    delay: Cell<Duration>,
}

fn address() -> SocketAddr {
    SocketAddr::new(HostId::FIRST.ip(), 6443)
}

pub(super) fn job() -> Value {
    let discovery = json!({ "role": "pod", "api_server": format!("http://{}", address()) });
    let copy = |to| json!({ "source_labels": ["__meta_kubernetes_pod_name"], "target_label": to });
    json!({
        "job_name": "pods",
        "kubernetes_sd_configs": [discovery],
        "relabel_configs": [copy("instance"), copy("__param_pod")],
    })
}

fn pod(number: u64, version: u64) -> Value {
    json!({
        "metadata": {
            "name": number.to_string(), "namespace": "shop", "resourceVersion": version.to_string()
        },
        "spec": { "containers": [{ "ports": [{ "containerPort": address().port() }] }] },
        "status": { "podIP": address().ip().to_string() },
    })
}

async fn respond(stream: &TcpStream, content_type: &str, body: &str) {
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: {content_type}\r\nContent-Length: {}",
        body.len()
    );
    let _ = stream.write_all(format!("{head}\r\n\r\n{body}").into_bytes()).await;
}

impl Cluster {
    pub(super) fn start() -> Rc<Self> {
        let cluster = Rc::new(Self { version: Cell::new(1000), ..Self::default() });
        (0..PODS).for_each(|number| cluster.add(number));

        let this = Rc::clone(&cluster);
        spawn(async move {
            let listener = TcpListener::bind(address(), Options::default()).expect("it is free");
            loop {
                let Ok((stream, client)) = listener.accept().await else { continue };
                spawn(Rc::clone(&this).serve(stream, client.ip()));
            }
        });
        cluster
    }

    fn add(&self, number: u64) {
        self.running.borrow_mut().insert(number);
        self.listed.borrow_mut().insert(number);
        self.record("ADDED", number);
    }

    fn record(&self, kind: &str, number: u64) {
        self.version.update(|version| version + 1);
        let event = json!({ "type": kind, "object": pod(number, self.version.get()) });
        self.events.borrow_mut().push((self.version.get(), event));
    }

    async fn serve(self: Rc<Self>, stream: TcpStream, client: IpAddr) {
        while let Some((head, _)) = read_message(&stream).await {
            let target = head.split(' ').nth(1).unwrap_or_default();
            let number = |key: &str| {
                target
                    .split(['?', '&'])
                    .find_map(|part| part.strip_prefix(key)?.parse::<u64>().ok())
            };

            if let Some(pod) = number("pod=") {
                if !self.running.borrow().contains(&pod) {
                    return;
                }
                respond(&stream, "text/plain", "alive 1\n").await;
            } else if !self.is_passable(client).await {
                return;
            } else if let Some(version) = number("resourceVersion=") {
                let seconds = number("timeoutSeconds=").expect("a watch has a timeout");
                return self.watch(&stream, client, version, Duration::from_secs(seconds)).await;
            } else {
                let page = self.page(number("continue=").unwrap_or(0));
                respond(&stream, "application/json", &page.to_string()).await;
            }
        }
    }

    /// Delays a response to `client` as the current fault requires. Returns false if the connection
    /// must be closed.
    async fn is_passable(&self, client: IpAddr) -> bool {
        time::sleep(self.delay.get()).await;
        let is_silenced = || self.silenced.borrow().contains(&client);
        let is_passable = !is_silenced() && !self.rejected.borrow().contains(&client);
        while is_silenced() {
            time::sleep(POLL_EVERY).await;
        }
        is_passable
    }

    /// One page of the list of pods. The `continue` token is 0 for the first page, and otherwise
    /// `version * 1000 + pod`: the resource version of the first page, and the first pod of this
    /// page.
    fn page(&self, token: u64) -> Value {
        let version = if token == 0 { self.version.get() } else { token / 1000 };
        let listed = self.listed.borrow();
        let mut numbers = listed.range(token % 1000..);
        let items = numbers.by_ref().take(PAGE_OBJECTS).map(|number| pod(*number, version));
        let items = Value::from_iter(items);

        let next = numbers.next().map(|number| (version * 1000 + number).to_string());
        let metadata =
            json!({ "resourceVersion": version.to_string(), "continue": next.unwrap_or_default() });
        json!({ "metadata": metadata, "items": items })
    }

    /// Streams the events after `version` for `span`. Like the real API server, it sends no error
    /// if `version` is in the future, as it may be after a restore.
    async fn watch(&self, stream: &TcpStream, client: IpAddr, mut version: u64, span: Duration) {
        let until = time::now().plus(span);
        let mut text = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n".to_owned();
        if version < self.oldest_version.get() {
            text += &json!({ "type": "ERROR", "object": { "code": 410 } }).to_string();
            let _ = stream.write_all(text.into_bytes()).await;
            return;
        }

        loop {
            for (own, event) in self.events.borrow().iter() {
                if *own > version {
                    version = *own;
                    text += &format!("{event}\n");
                }
            }
            if !text.is_empty() {
                let _ = stream.write_all(std::mem::take(&mut text).into_bytes()).await;
            }

            time::sleep(POLL_EVERY).await;
            if !self.is_passable(client).await || time::now() >= until {
                return;
            }
        }
    }

    pub(super) async fn play(&self, sim: &Simulation, begun_ms: i64) {
        for step in 0..STEPS as u64 {
            self.replace_under_fault(sim, 1 + step, PODS + step).await;
            wait_intervals(5).await;

            let name = |series: &Value| series["metric"]["instance"].as_str()?.parse().ok();
            let scraped = BTreeSet::from_iter(query(sim, "up{job='pods'}").await.iter().map(name));
            let listed = BTreeSet::from_iter(self.listed.borrow().iter().copied().map(Some));
            assert_eq!(scraped, listed, "these pods are scraped, and those exist");
            self.running.borrow_mut().clone_from(&self.listed.borrow());
        }

        let range = format!("{}s", (now_ms() - begun_ms) / 1000);
        let down = query(sim, &format!("min_over_time(up{{job='pods'}}[{range}])==0")).await;
        assert!(down.is_empty(), "these pods were reported as down: {down:?}");

        let steady = query(sim, &format!("alive{{instance='0'}}[{range}]")).await;
        let ms = |sample: &Value| (sample[0].as_f64().expect("a time") * 1000.0) as i64;
        let times = list(&steady[0]["values"]).map(ms);
        let times = Vec::from_iter([begun_ms].into_iter().chain(times).chain([now_ms()]));
        let gap = times.windows(2).find(|pair| pair[1] - pair[0] >= 3 * INTERVAL_MS);
        assert_eq!(gap, None, "the pod that stays is not scraped between these times");
    }

    async fn replace_under_fault(&self, sim: &Simulation, old: u64, new: u64) {
        let some_nodes = BTreeSet::from([any_member(sim).id.ip(), any_member(sim).id.ip()]);
        let all_nodes = BTreeSet::from_iter(sim.machines.iter().map(|node| node.id.ip()));
        let fault = sim.below(5);
        sim.log_fault(Event::Partition, ("of the API server", fault, &some_nodes));
        match fault {
            0 => drop(self.rejected.replace(some_nodes)),
            1 => drop(self.silenced.replace(some_nodes)),
            2 => self.delay.set(Duration::from_millis(sim.below(3000))),
            _ => drop(self.rejected.replace(all_nodes)),
        }
        sim.pause(1000, 20_000).await;

        self.add(new);
        self.listed.borrow_mut().remove(&old);
        self.record("DELETED", old);
        sim.pause(8000, 12_000).await;

        if fault < 3 {
            // The old pod may now stop responding, since at least one node has had time to see its
            // deletion.
            self.running.borrow_mut().remove(&old);
        } else {
            // The API server restarts and forgets its events. Fault 4 is a restore from a backup,
            // which also lowers the resource version.
            self.version.update(|version| if fault == 4 { version - 100 } else { version });
            self.oldest_version.set(self.version.get());
            self.events.borrow_mut().clear();
        }
        sim.pause(10_000, 130_000).await;

        self.rejected.take();
        self.silenced.take();
        self.delay.take();
    }
}
