//! The cost of a request between two nodes, for both ends together: samples and their
//! acknowledgment, over loopback.
//!
//! Both ends run on one thread, which never waits for anything else. So the time is CPU time, that
//! of the kernel included. Each driver of `m3_io` is taken in turn.

use criterion::{Criterion, Throughput};
use m3_io::net::{Options as Socket, TcpListener};
use m3_io::runtime::run_here;
use m3_io::{Gate, spawn, spawn_join, time};
use m3_peer::{IncomingRequest, Links, NodeIdentity, Options, PeerListener, To};
use std::rc::Rc;
use std::time::Duration;

/// The samples of one request of Prometheus, as a log has them.
const BODY_BYTES: usize = 36 << 10;
const KIND: u8 = 16;
const TIME_LEFT: Duration = Duration::from_secs(10);

pub(crate) fn run(criterion: &mut Criterion) {
    for driver in crate::drivers(1).map(|report| report.driver) {
        let mut group = criterion.benchmark_group(format!("{driver}, between two nodes"));
        for (bytes, at_once) in [(0, 1), (BODY_BYTES, 1), (BODY_BYTES, 16), (2 * BODY_BYTES, 16)] {
            group.throughput(Throughput::Elements(1));
            let name = format!("{} KiB and an ack, {at_once} at once", bytes >> 10);
            group.bench_function(name, |bencher| {
                bencher.iter_custom(|rounds| {
                    let took = run_here(driver, send_requests(rounds, bytes, at_once));
                    took.expect("the runtime can be built")
                });
            });
        }

        group.finish();
    }
}

fn me(node: &str, incarnation: u64) -> NodeIdentity {
    NodeIdentity { cluster: "bench".into(), node: node.into(), incarnation, cores: 1 }
}

/// Sends `rounds` requests, `at_once` of them at a time. Returns how long they took.
async fn send_requests(rounds: u64, bytes: usize, at_once: u64) -> Duration {
    let respond = |request: IncomingRequest| request.respond(Vec::new());
    let peer_listener = PeerListener::new(me("b", 2), Options::default(), respond, |_, _| {});
    let any = "127.0.0.1:0".parse().expect("an address");
    let listener = TcpListener::bind(any, Socket::default()).expect("there is a port");
    let links = Links::new(me("a", 1), Options::default());
    links.set_nodes([("b".into(), listener.local_addr().to_string())].into());

    let serving = Rc::clone(&peer_listener);
    let stop = Gate::new();
    let stopping = stop.clone();
    let served = spawn_join(async move {
        let served = serving.listen(listener, Duration::from_secs(1), stopping).await;
        served.expect("the listener works");
    });
    let to = To::core("b", 0, 2);
    links.call(to, KIND, Vec::new, TIME_LEFT).await.expect("a response");

    let done = Gate::new();
    let begun = time::now();

    for first in 0..at_once {
        let links = Rc::clone(&links);
        let pass = done.enter();
        spawn(async move {
            for _ in (first..rounds).step_by(at_once as usize) {
                let response = links.call(to, KIND, || vec![7; bytes], TIME_LEFT).await;
                response.expect("a response");
            }
            drop(pass);
        });
    }

    done.close();
    done.drained().await;

    let took = time::now().since(begun);
    drop(links);
    stop.close();
    served.await;
    took
}
