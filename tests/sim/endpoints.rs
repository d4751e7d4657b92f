//! Every endpoint gets its largest inputs, while the node's memory and work are counted.
//!
//! An input begins at the size that its limits allow, and is halved until the node accepts it. No
//! core may then work long without yielding. Afterwards a node with too little memory gets the same
//! from several clients at once. It may reject them, but must stay near `memory.limit`.
//!
//! To save time, `http.bodyBytesMax` is 4 MiB, and the bounds are for that. `M3RING_BODY_MIB=32`
//! measures at the default. `--nocapture` shows the counts.
#![allow(clippy::print_stdout, reason = "the counts are for people")]

mod admin;
pub(crate) mod binary;
mod grpc;
mod input;
mod reads;
mod writes;

use crate::meter::{HeapMeter, run_metered};
use input::Input;
use m3_config::Config;
use m3_http::server::ServerLimits;
use m3_http::wire::response::{Progress, ResponseReader};
use m3_io::net::TcpStream;
use m3_io::sim::Meter;
use m3_io::{spawn, spawn_join, time};
use m3_sim::client::Response;
use m3_testing::heap::Measurement;
use serde_json::Value;
use std::time::Duration;

const CORES: usize = 2;
/// Units of work between two yields: about 15 ms.
const WORK_MAX: u64 = 300_000;
const AMPLE_MEMORY: u64 = 8 << 30;
const SCARCE_MEMORY: u64 = 64 << 20;
/// A node may exceed its limit by a tenth, or by this: the commit log's buffers do not shrink.
const EXCESS_BYTES: u64 = 16 << 20;
const CLIENTS: u64 = 4;

/// Inputs that one node gets in order.
type Scenario = Vec<Input>;

fn body_bytes_max() -> usize {
    (m3_testing::setting("M3RING_BODY_MIB", 4) as usize) << 20
}

fn config(memory_limit: u64) -> Config {
    Config {
        memory_limit: memory_limit as usize,
        http: ServerLimits { body_bytes: body_bytes_max(), ..Config::default().http },
        body_decoded_bytes_max: 2 * body_bytes_max(),
        ..Config::default()
    }
}

/// Reads while it writes, since a rejection may come before the end of the request. A response that
/// breaks off has the status 0.
pub(crate) async fn exchange(request: Vec<u8>) -> Response {
    let stream = TcpStream::connect(([127, 0, 0, 1], 7201).into()).await.expect("it listens");
    let writer = stream.clone();
    spawn(async move { drop(writer.write_all(request).await) });

    let mut reader = ResponseReader::default();
    let mut status = None;
    let mut body = Vec::new();
    loop {
        reader.push(&stream.read(Vec::with_capacity(64 << 10)).await.1);
        status = status.or_else(|| Some(reader.head().expect("a response")?.status));
        let Some(status) = status else { continue };
        loop {
            match reader.body(&mut body) {
                Ok(Progress::Piece) => {}
                Ok(Progress::Starved) => break,
                Ok(Progress::Done) => return Response { status, body },
                Err(_) => return Response { status: 0, body },
            }
        }
    }
}

/// What a request has cost.
struct Cost {
    /// What the node held before.
    base_bytes: u64,
    added_bytes: u64,
    longest_poll: u64,
}

impl Cost {
    fn peak_bytes(&self) -> u64 {
        self.base_bytes + self.added_bytes
    }
}

async fn send(
    meter: &HeapMeter,
    input: &Input,
    request: &[u8],
    clients: u64,
) -> (Vec<Response>, Cost) {
    let base_bytes = meter.resident_bytes();
    let heap = Measurement::start();
    meter.take_longest_poll();

    let start = |_| match input.grpc_calls {
        Some(calls) => spawn_join(grpc::exchange(request.to_vec(), calls)),
        None => spawn_join(exchange(request.to_vec())),
    };
    let pending: Vec<_> = (0..clients).map(start).collect();
    let mut responses = Vec::new();
    for response in pending {
        responses.push(response.await);
    }
    // The work that the request has left to background tasks counts too.
    time::sleep(Duration::from_millis(200)).await;

    let added_bytes = heap.usage().peak_bytes;
    (responses, Cost { base_bytes, added_bytes, longest_poll: meter.take_longest_poll() })
}

/// A request that was sent to the node with ample memory.
struct Sent {
    input: Input,
    request: Vec<u8>,
    cost: Cost,
}

/// The name or id of what a request has created.
fn created_by(response: &Response) -> Option<String> {
    let body: Value = serde_json::from_slice(&response.body).ok()?;
    Some(body["id"].as_str().or(body["data"]["name"].as_str())?.to_owned())
}

/// Finds the largest request for each input. Also returns the violations.
async fn send_largest(meter: &HeapMeter, scenario: Scenario) -> (Vec<Sent>, Vec<String>) {
    let mut all = Vec::new();
    let mut violations = Vec::new();
    let mut created = String::new();

    for input in scenario {
        for halvings in 0.. {
            let Some(request) = input.request(halvings, &created) else {
                violations.push(format!("{input}: no size is accepted"));
                break;
            };
            let (responses, cost) = send(meter, &input, &request, 1).await;
            let response = &responses[0];
            let Cost { added_bytes, longest_poll, .. } = cost;
            println!(
                "{input}: {} KiB take {} MiB and {longest_poll} units",
                request.len() >> 10,
                added_bytes >> 20
            );
            if longest_poll > input.work_max {
                violations.push(format!("{input}: {longest_poll} units of work without a yield"));
            }

            // What is too large may be parsed before it is rejected.
            let is_accepted = input.is_expected(response.status);
            if is_accepted || halvings == 0 {
                all.push(Sent { input, request, cost });
            }
            if is_accepted {
                created = input.creates.then(|| created_by(response)).flatten().unwrap_or(created);
                break;
            }
            println!("    {:.200}", response.to_string());
        }
    }
    (all, violations)
}

/// Repeats the requests, the costly ones from several clients. Returns the violations.
async fn send_at_limit(meter: &HeapMeter, all: &[Sent], limit: u64) -> Vec<String> {
    let mut violations = Vec::new();
    for Sent { input, request, cost } in all {
        let is_costly = cost.base_bytes + CLIENTS * cost.added_bytes > limit;
        if !is_costly && input.endpoint.starts_with("GET") {
            continue;
        }

        let (responses, cost) =
            send(meter, input, request, if is_costly { CLIENTS } else { 1 }).await;
        let statuses: Vec<_> = responses.iter().map(|response| response.status).collect();
        let peak_mib = cost.peak_bytes() >> 20;
        let line = format!("{input}: {peak_mib} of {} MiB, {statuses:?}", limit >> 20);
        println!("{line}");
        if cost.peak_bytes() > limit + EXCESS_BYTES.max(limit / 10) + input.unreserved_bytes {
            violations.push(line);
        }
    }
    violations
}

fn walk(scenarios: Vec<Scenario>) {
    let mut violations = Vec::new();
    for scenario in scenarios {
        let script = async |_, meter: &HeapMeter| send_largest(meter, scenario).await;
        let (sent, found) = run_metered(CORES, &config(AMPLE_MEMORY), script);
        violations.extend(found);

        // Just too little, so that an estimate that is too low admits the request.
        let peak_bytes = sent.iter().map(|sent| sent.cost.peak_bytes()).max().unwrap_or(0);
        let limit = SCARCE_MEMORY.max(peak_bytes * 3 / 4);
        if CLIENTS * peak_bytes > limit {
            let script = async move |_, meter: &HeapMeter| send_at_limit(meter, &sent, limit).await;
            violations.extend(run_metered(CORES, &config(limit), script));
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
#[ignore = "long"]
fn the_largest_writes_are_bounded() {
    walk(writes::scenarios());
}

#[test]
#[ignore = "system"]
fn the_largest_grpc_calls_are_bounded() {
    walk(writes::grpc_scenarios());
}

#[test]
#[ignore = "system"]
fn the_largest_reads_are_bounded() {
    walk(reads::scenarios());
}

#[test]
#[ignore = "long"]
fn the_largest_admin_requests_are_bounded() {
    walk(admin::scenarios());
}

/// The `OpenAPI` document is generated from the routing tables. Paths with the same description are
/// aliases, and so are the methods of an endpoint that only reads, or has only POST and PUT.
#[test]
fn every_endpoint_has_an_input() {
    let document = run_metered(1, &config(AMPLE_MEMORY), async |mut client, _| {
        client.get("/api/v1/openapi").await.expect("a response").json()
    });
    let identity = |method: &str, path: &str| {
        let operation = &document["paths"][path][method];
        assert!(operation.is_object(), "{method} {path} is no endpoint");
        let only_reads = operation["security"][0]["password"][0] == "read";
        let methods = document["paths"][path].as_object().expect("operations");
        let has_one_action = methods.keys().all(|method| method == "post" || method == "put");
        (operation, (!only_reads && !has_one_action).then(|| method.to_owned()))
    };

    let inputs = [writes::scenarios(), reads::scenarios(), admin::scenarios()].concat().concat();
    let endpoints = inputs.iter().map(Input::method_and_path);
    let covered: Vec<_> =
        endpoints.map(|(method, path)| identity(&method.to_lowercase(), path)).collect();

    let mut missing = Vec::new();
    for (path, operations) in document["paths"].as_object().expect("paths") {
        let methods = operations.as_object().expect("operations").keys();
        let uncovered = methods.filter(|method| !covered.contains(&identity(method, path)));
        missing.extend(uncovered.map(|method| format!("{method} {path}")));
    }
    assert!(missing.is_empty(), "add the largest inputs to tests/sim/endpoints: {missing:#?}");
}
