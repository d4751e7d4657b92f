//! Snapshots under load: a client takes them while others write. Later, in whatever state the node
//! left the directory, each is opened as a node of its own, and the ledger validates its data:
//! everything that was acknowledged before the snapshot was requested, and nothing that was sent
//! after the response.

use super::{Actor, Namespace, read_namespace};
use crate::client::{Client, Response};
use crate::ledger::{AckedBefore, Ledger};
use m3_io::time;
use std::net::SocketAddr;
use std::time::Duration;

/// The endpoint that creates snapshots and, with a name, removes one.
const ROUTE: &str = "/api/v1/admin/tsdb/snapshot";
/// Longest time between two snapshots, in milliseconds.
const EVERY_MAX_MS: u64 = 3000;

/// What a namespace must have: what was acknowledged before, and what was sent until the response.
#[derive(Clone, Debug)]
struct Expected {
    namespace: Namespace,
    before: AckedBefore,
    until: Ledger,
    generation: u32,
}

/// A snapshot that the node has acknowledged.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    pub(crate) name: String,
    due: Vec<Expected>,
}

/// Takes snapshots until the last incarnation, and removes one now and then.
pub(crate) async fn take(mut actor: Actor) {
    while !actor.is_last() {
        actor.pause(EVERY_MAX_MS).await;
        if actor.rng.chance(100) {
            remove(&mut actor).await;
            continue;
        }

        let mut namespaces = vec![Namespace::Raw];
        // Nobody deletes the namespace before the response.
        namespaces.extend(actor.enter_agg().then_some(Namespace::Agg));

        let before: Vec<_> = namespaces
            .iter()
            .map(|namespace| (*namespace, actor.state.borrow_mut().ledger(*namespace).before()))
            .collect();
        let response = actor.client.post(ROUTE, b"").await;

        if let Ok(Response { status: 200, body }) = &response {
            let text = String::from_utf8_lossy(body);
            let name = text.split('"').nth(9).unwrap_or_else(|| panic!("no name: {text}"));
            let mut state = actor.state.borrow_mut();
            let generation = state.generation;
            let due = before.into_iter().map(|(namespace, before)| {
                let until = state.ledger(namespace).clone();
                Expected { namespace, before, until, generation }
            });
            let taken = Snapshot { name: name.to_owned(), due: due.collect() };
            state.snapshots.push(taken);
        } else if let Ok(response) = &response {
            assert!(response.status >= 500 || response.status == 409, "{}", response.text());
        }

        for namespace in namespaces {
            actor.leave(namespace);
        }
    }
}

/// Removes a snapshot that nobody has opened.
async fn remove(actor: &mut Actor) {
    let Some(taken) = actor.state.borrow_mut().snapshots.pop() else { return };
    let path = format!("{ROUTE}/{}", taken.name);
    if let Ok(response) = actor.client.send("DELETE", &path, &[], b"").await {
        let is_good = response.status == 204 || response.status >= 500;
        assert!(is_good, "remove a snapshot: {response}");
    }
}

/// Validates the data of the node at `addr`, which was started on the snapshot.
pub(crate) async fn validate(taken: Snapshot, addr: SocketAddr) {
    let mut client = Client::new(addr);
    for Expected { namespace, before, until, generation } in taken.due {
        let found = loop {
            match read_namespace(&mut client, namespace, None, generation).await {
                Some(found) => break found,
                None => time::sleep(Duration::from_millis(20)).await,
            }
        };
        if let Err(text) = until.validate(before, &found, None) {
            panic!("snapshot {}, {namespace:?}: {text}", taken.name);
        }
    }
}
