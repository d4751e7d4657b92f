//! Kubernetes service discovery, against a mock API server.

use super::{
    Exporter, Request, config, data, problems, start, targets, wait_for, wait_for_problem, write,
};
use crate::harness::{Client, assert_contains, wait_until};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[derive(Default)]
struct State {
    /// Each event with its kind of resource, such as `pods`. An event's resource version is its
    /// position in this list, counted from 1.
    events: Vec<(&'static str, Json)>,
    /// Handlers that replace the normal response, each for the paths that end in its key.
    faults: BTreeMap<&'static str, fn(&mut Request)>,
}

/// Serves the API, and metrics at all other paths.
struct ApiServer {
    exporter: Exporter,
    state: Arc<Mutex<State>>,
}

impl ApiServer {
    fn start() -> Self {
        let state = Arc::new(Mutex::new(State::default()));
        let shared = Arc::clone(&state);
        Self { exporter: Exporter::start(move |request| serve(&shared, request)), state }
    }

    fn discovery(&self, role: &str) -> Json {
        json!({ "role": role, "api_server": format!("http://{}", self.exporter.addr) })
    }

    fn record(&self, kind: &str, resource: &'static str, mut object: Json) {
        let events = &mut self.state.lock().unwrap().events;
        object["metadata"]["resourceVersion"] = (events.len() + 1).to_string().into();
        events.push((resource, json!({ "type": kind, "object": object })));
    }

    fn pod(&self, name: &str, app: &str) -> Json {
        json!({
            "metadata": { "name": name, "namespace": "shop", "labels": { "app": app } },
            "spec": { "containers": [{ "ports": [{ "containerPort": self.exporter.addr.port() }] }] },
            "status": { "podIP": "127.0.0.1" },
        })
    }

    fn set_fault(&self, resource: &'static str, fault: Option<fn(&mut Request)>) {
        let faults = &mut self.state.lock().unwrap().faults;
        faults.remove(resource);
        faults.extend(fault.map(|fault| (resource, fault)));
    }

    fn count_requests(&self, beginning: &str) -> usize {
        let all = self.exporter.requests.lock().unwrap();
        all.iter().filter(|head| head.starts_with(beginning)).count()
    }
}

fn serve(state: &Mutex<State>, request: &mut Request) {
    if !request.path.starts_with("/api") {
        return request.send_text("a 1\n");
    }
    let resource = request.path.rsplit('/').next().unwrap().to_owned();
    let fault = || state.lock().unwrap().faults.get(&*resource).copied();
    if let Some(fault) = fault() {
        return fault(request);
    }

    let events_after = |version: usize| {
        let all = &state.lock().unwrap().events;
        let own = all[version..].iter().filter(|(of, _)| *of == resource);
        (Vec::from_iter(own.map(|(_, event)| event.clone())), all.len())
    };
    let mut parts = request.head.split(['&', ' ']);
    let Some(mut version) =
        parts.find_map(|one| one.strip_prefix("resourceVersion=")?.parse().ok())
    else {
        let (events, version) = events_after(0);
        let by_name = events.iter().map(|one| (one["object"]["metadata"]["name"].to_string(), one));
        let existing = BTreeMap::from_iter(by_name).into_values();
        let items = existing.filter(|one| one["type"] != "DELETED").map(|one| &one["object"]);
        let metadata = json!({ "resourceVersion": version.to_string() });
        let list = json!({ "metadata": metadata, "items": Vec::from_iter(items) });
        return request.send("200 OK", &list.to_string());
    };

    // Keeps sending spaces between events, so that a write fails when the client has disconnected.
    let mut text = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n".to_owned();
    while request.stream.write_all(text.as_bytes()).is_ok() && fault().is_none() {
        std::thread::sleep(Duration::from_millis(100));
        let events;
        (events, version) = events_after(version);
        text = events.iter().map(|event| format!("{event}\n")).collect::<String>() + " ";
    }
}

/// A job that keeps the pods of one application.
fn job(name: &str, discovery: &Json, app: &str) -> Json {
    let rules = json!([
        { "source_labels": ["__meta_kubernetes_pod_name"], "target_label": "pod" },
        { "source_labels": ["__meta_kubernetes_pod_label_app"], "regex": app, "action": "keep" },
    ]);
    json!({ "job_name": name, "kubernetes_sd_configs": [discovery], "relabel_configs": rules })
}

fn dropped(client: &mut Client, job: &str) -> Json {
    data(client, &format!("/api/v1/targets?scrapePool={job}"))["droppedTargets"].take()
}

#[test]
fn jobs_share_one_watch_and_follow_their_pods() {
    let server = ApiServer::start();
    server.record("ADDED", "pods", server.pod("web-1", "web"));
    let slice = json!({
        "metadata": { "name": "db", "namespace": "shop" },
        "ports": [{ "port": server.exporter.addr.port() }],
        "endpoints": [{
            "addresses": ["127.0.0.1"],
            "targetRef": { "kind": "Pod", "namespace": "shop", "name": "db-1" },
        }],
    });
    server.record("ADDED", "endpointslices", slice);

    let node = start(&config(&[
        job("web", &server.discovery("pod"), "web"),
        job("db", &server.discovery("pod"), "db"),
        job("slices", &server.discovery("endpointslice"), "db"),
    ]));
    let client = &mut node.client();
    wait_for(client, "a{job='web', pod='web-1'}");
    let of_db = dropped(client, "db");
    assert_eq!(of_db[0]["discoveredLabels"]["__meta_kubernetes_pod_name"], "web-1");
    assert_eq!(of_db[0]["droppedByRule"], 2);

    // The pod arrives after the endpoints that name it.
    server.record("ADDED", "pods", server.pod("db-1", "db"));
    wait_for(client, "count(a{job=~'db|slices', pod='db-1'}) == 2");
    server.record("MODIFIED", "pods", server.pod("web-1", "db"));
    server.record("DELETED", "pods", server.pod("db-1", "db"));
    wait_for(client, "a{job='db', pod='web-1'} and on () count(a) == 1");
    // The endpoints of the deleted pod keep its labels for a while, to give their controller time
    // to catch up.
    wait_for(client, "count_over_time(a{job='slices'}[1h]) >= 5");

    let counts = data(client, "/api/v1/targets")["droppedTargetCounts"].take();
    assert_eq!(counts, json!({ "web": 1, "db": 0, "slices": 1 }));
    assert_eq!(server.count_requests("GET /api/v1/pods?limit=500"), 1);
    assert_eq!(problems(client), [""; 0]);

    let memory = "m3ring_memory_share_used_bytes{purpose=\"kubernetes_objects\"}";
    assert!(node.metric(memory) > 0.0);
    write(node.dir(), "prometheus.yml", &config(&[]).to_string());
    wait_until("the watches end with their last job", || node.metric(memory) == 0.0);
}

#[test]
fn a_missing_permission_is_named_and_stops_no_other_job() {
    let server = ApiServer::start();
    server.record("ADDED", "pods", server.pod("web-1", "web"));
    server.set_fault("ingresses", Some(|request| request.send("403 Forbidden", "")));
    let mut ingresses = server.discovery("ingress");
    ingresses["namespaces"] = json!({ "names": ["shop"] });
    ingresses["selectors"] = json!([{ "role": "ingress", "label": "a in (b)" }]);

    let pods = job("web", &server.discovery("pod"), "web");
    let node = start(&config(&[pods, job("ingresses", &ingresses, "")]));
    let client = &mut node.client();
    wait_for(client, "a");
    wait_for_problem(client, "lacks the permission to list ingresses");
    assert_contains(&problems(client)[0], &["networking.k8s.io", "in the namespace shop"]);
    assert!(server.exporter.has_seen("/namespaces/shop/ingresses?labelSelector=a%20in%20%28b%29&"));
}

/// Sends `beginning`, and then `piece` for as long as the client reads.
fn send_endlessly(request: &mut Request, beginning: &str, piece: &str) {
    let head = format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{beginning}");
    let mut sent = request.stream.write_all(head.as_bytes());
    while sent.is_ok() {
        sent = request.stream.write_all(piece.repeat(1000).as_bytes());
    }
}

#[test]
fn a_bad_response_keeps_the_targets_and_is_a_problem() {
    type Fault = fn(&mut Request);
    let faults: [(Fault, &str); 4] = [
        (|request| request.send("200 OK", "{}"), "malformed"),
        (|request| request.send("200 OK", "<html>"), "malformed"),
        (|request| send_endlessly(request, "{\"items\":[{\"a\":\"", "x"), "more than 4 MiB"),
        (|request| send_endlessly(request, "{\"metadata\":\"", "x"), "expected a list with items"),
    ];
    let servers = faults.map(|_| ApiServer::start());
    let jobs = servers.iter().zip(1..).map(|(server, number)| {
        server.record("ADDED", "pods", server.pod("web-1", "web"));
        job(&format!("j{number}"), &server.discovery("pod"), "web")
    });
    let node = start(&config(&Vec::from_iter(jobs)));
    let client = &mut node.client();
    wait_for(client, "count(a) == 4");

    servers
        .iter()
        .zip(faults)
        .for_each(|(server, (fault, _))| server.set_fault("pods", Some(fault)));
    for (server, (_, words)) in servers.iter().zip(faults) {
        wait_until(words, || {
            let address = server.exporter.addr.to_string();
            let all = problems(client).concat();
            all.split("; ").any(|part| part.contains(&address) && part.contains(words))
        });
    }
    assert_eq!(targets(client, "").len(), 4);
}

#[test]
fn an_expired_version_leads_to_a_new_list() {
    let server = ApiServer::start();
    server.record("ADDED", "pods", server.pod("web-1", "web"));
    let node = start(&config(&[job("web", &server.discovery("pod"), "web")]));
    let client = &mut node.client();
    wait_for(client, "a");

    let lists = || server.count_requests("GET /api/v1/pods?limit=500");
    let expire = |request: &mut Request| match request.head.contains("watch=true") {
        true => request.send("200 OK", r#"{"type":"ERROR","object":{"code":410}}"#),
        false => request.send("200 OK", r#"{"metadata":{"resourceVersion":"1"},"items":[]}"#),
    };
    server.set_fault("pods", Some(expire));
    wait_until("the pod is gone", || targets(client, "").is_empty());
    assert!(lists() > 1);

    server.set_fault("pods", None);
    server.record("ADDED", "pods", server.pod("web-2", "web"));
    wait_for(client, "a{pod='web-2'}");
}

#[test]
fn a_kubeconfig_names_the_server_and_a_missing_one_is_a_problem() {
    let server = ApiServer::start();
    server.record("ADDED", "pods", server.pod("web-1", "web"));
    let node = start(&config(&[]));
    let client = &mut node.client();

    let cluster = json!({ "server": format!("http://{}", server.exporter.addr) });
    let kubeconfig = json!({
        "current-context": "c",
        "contexts": [{ "name": "c", "context": { "cluster": "k" } }],
        "clusters": [{ "name": "other" }, { "name": "k", "cluster": cluster }],
    });
    write(node.dir(), "kubeconfig", &kubeconfig.to_string());
    let of_file = |name| job(name, &json!({ "role": "pod", "kubeconfig_file": name }), "web");
    let jobs = config(&[of_file("kubeconfig"), of_file("missing")]);
    write(node.dir(), "prometheus.yml", &jobs.to_string());

    wait_for(client, "a{job='kubeconfig'}");
    wait_for_problem(client, "missing");
}
