//! A model of an S3 server, on the machine of the clients. Its requests are slow, fail, are lost,
//! lose their responses, or take effect long after the node has given up.
//!
//! Always holds: an object that a disk or a backup has a stub of exists, and a claim names it.

use super::disks;
use super::request::{Request, Sender};
use super::storage::{Reply, Storage};
use crate::client::read_message;
use crate::cluster::{Event, Simulation};
use m3_io::net::{Options, TcpListener, TcpStream};
use m3_io::sim::HostId;
use m3_io::time::{self, Monotonic};
use m3_io::{Notify, race, spawn};
use m3_shard::block::ObjectId;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

const PORT: u16 = 8333;
/// A late request takes effect within this time, in which garbage is marked and deleted.
const LATE_MS_MAX: u64 = 4000;
const SLOW_MS_MAX: u64 = 1200;
/// Longer than a node waits for any response but that to the completion of an upload.
const SILENCE_MAX: Duration = Duration::from_secs(20);
const HELD_POLL_EVERY: Duration = Duration::from_millis(10);

/// How often requests go wrong, in thousandths.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Faults {
    slow: u32,
    failed: u32,
    lost: u32,
    unanswered: u32,
    late: u32,
}

impl Faults {
    /// Leaves some kinds out, so that the others are met on their own too.
    pub(super) fn choose(sim: &Simulation) -> Self {
        let [slow, failed, lost, unanswered, late] =
            [(); 5].map(|()| *sim.one_of(&[0, 0, 10, 30, 70]));
        Self { slow, failed, lost, unanswered, late }
    }
}

/// Keeps some requests from taking effect, until it is dropped.
pub(super) struct Gate {
    holds: Box<dyn Fn(&Request) -> bool>,
    /// A request passes after this time in any case.
    most: Duration,
    /// Whose request it has held last.
    pub caught: Cell<Option<HostId>>,
}

#[derive(Default)]
pub(in crate::cluster) struct Server {
    pub(super) storage: RefCell<Storage>,
    pub(super) faults: Cell<Faults>,
    pub(super) is_down_until: Cell<Option<Monotonic>>,
    /// The status and the code with which all reads of ranges are rejected, and how many were.
    pub(super) read_error: Cell<Option<(u16, &'static str)>>,
    pub(super) rejected_reads: Cell<u32>,
    /// The machine whose reads of ranges find no object, as behind a broken proxy.
    pub hides_objects_from: Cell<Option<HostId>>,
    /// Whether the run protects each copy of a disk by a claim before it restores that.
    pub(super) are_copies_claimed: Cell<bool>,
    /// The objects of the stubs in each backup, by the key of its claim.
    pub(super) backups: RefCell<BTreeMap<String, BTreeSet<ObjectId>>>,
    /// The number of claims that each machine has written in their order.
    pub(super) claims_written: RefCell<BTreeMap<HostId, u32>>,
    /// The requests that have arrived and not taken effect yet, apart from held ones.
    pub(super) delayed: Cell<u32>,
    /// Notified by a request about an object or a mark: a bad moment for a crash.
    pub(super) busy: Notify,
    /// Closes the connections on which a node waits in vain.
    pub(super) ends_silence: Notify,
    gates: RefCell<Vec<std::rc::Weak<Gate>>>,
    page_len: Cell<usize>,
}

pub(super) fn address() -> SocketAddr {
    SocketAddr::new(HostId::FIRST.ip(), PORT)
}

impl Server {
    pub(super) fn hold(&self, holds: impl Fn(&Request) -> bool + 'static) -> Rc<Gate> {
        self.delay(Duration::MAX, holds)
    }

    pub(super) fn delay(
        &self,
        most: Duration,
        holds: impl Fn(&Request) -> bool + 'static,
    ) -> Rc<Gate> {
        let gate = Rc::new(Gate { holds: Box::new(holds), most, caught: Cell::new(None) });
        self.gates.borrow_mut().push(Rc::downgrade(&gate));
        gate
    }

    /// Returns whether the request was held.
    async fn pass_gates(&self, request: &Request) -> bool {
        let arrived = time::now();
        let is_held = || {
            let gates = self.gates.borrow();
            let mut gates = gates.iter().filter_map(std::rc::Weak::upgrade);
            let waited = time::now().since(arrived);
            let closed = gates.find(|gate| waited < gate.most && (gate.holds)(request));
            closed.map(|gate| gate.caught.set(Some(request.sender.host))).is_some()
        };

        let was_held = is_held();
        while is_held() {
            time::sleep(HELD_POLL_EVERY).await;
        }
        was_held
    }
}

pub(in crate::cluster) async fn listen(sim: Rc<Simulation>) {
    sim.bucket.page_len.set(*sim.one_of(&[1, 3, 1000, 1000, 1000]));
    let listener = TcpListener::bind(address(), Options::default()).expect("the port is free");
    loop {
        let Ok((stream, from)) = listener.accept().await else { continue };
        let nodes = sim.all_nodes();
        let node = nodes.iter().find(|node| node.id.ip() == from.ip()).expect("a node connects");
        let sender = Sender {
            host: node.id,
            starts: node.starts.get(),
            disks_lost: node.disks_lost.get(),
            is_delayed: false,
        };
        spawn(serve(Rc::clone(&sim), stream, sender));
    }
}

async fn serve(sim: Rc<Simulation>, stream: TcpStream, sender: Sender) {
    while let Some((head, body)) = read_message(&stream).await {
        let request = Request::parse(sender, &head, body);
        let is_head = request.method == "HEAD";
        let Some(Reply { status, body }) = handle(&sim, request).await else {
            // Now and then the node has to wait for its timeout.
            if sim.chance(15) {
                let end = race(read_message(&stream), sim.bucket.ends_silence.notified());
                let _ = time::timeout(SILENCE_MAX, end).await;
            }
            return;
        };

        let now = jiff::Timestamp::from_second(time::wall_ns() / 1_000_000_000).expect("a time");
        let date = jiff::fmt::rfc2822::DateTimePrinter::new().timestamp_to_rfc9110_string(&now);
        let head = format!(
            "HTTP/1.1 {status} Done\r\nDate: {}\r\nETag: \"1\"\r\nContent-Length: {}\r\n\r\n",
            date.expect("a date"),
            body.len()
        );
        let body = if is_head { &[][..] } else { &body };
        let _ = stream.write_all([head.as_bytes(), body].concat()).await;
    }
}

/// The reply to a request, or `None` if the node gets none.
async fn handle(sim: &Rc<Simulation>, mut request: Request) -> Option<Reply> {
    let server = &sim.bucket;
    let faults = server.faults.get();
    let happens = |event: Event, per_mille: u32, request: &Request| {
        let happens = per_mille > 0 && sim.chance(per_mille);
        if happens {
            sim.log_fault(event, request);
        }
        happens
    };
    if !request.key.is_empty() && !request.key.contains("/claims/") {
        server.busy.notify_waiters();
    }

    if let Some((status, code)) = server.read_error.get().filter(|_| request.range.is_some()) {
        server.rejected_reads.update(|count| count + 1);
        return Some(Reply::error(status, code));
    }
    if request.range.is_some() && server.hides_objects_from.get() == Some(request.sender.host) {
        return Some(Reply::error(404, "NoSuchKey"));
    }
    if server.is_down_until.get().is_some_and(|until| time::now() < until) {
        let replies = [(503, "SlowDown"), (403, "AccessDenied")];
        return replies
            .get(sim.below(3) as usize)
            .map(|(status, code)| Reply::error(*status, code));
    }
    if happens(Event::FailedRequest, faults.failed, &request) {
        return Some(Reply::error(500, "InternalError"));
    }
    if happens(Event::LostRequest, faults.lost, &request) {
        return None;
    }
    if happens(Event::LateRequest, faults.late, &request) {
        let sim = Rc::clone(sim);
        spawn(async move { drop(apply_within(&sim, LATE_MS_MAX, request).await) });
        return None;
    }

    request.sender.is_delayed = server.pass_gates(&request).await;
    let is_slow = happens(Event::SlowRequest, faults.slow, &request);
    let is_unanswered = happens(Event::LostResponse, faults.unanswered, &request);
    let reply = if is_slow && sim.chance(500) {
        apply_within(sim, SLOW_MS_MAX, request).await
    } else {
        let reply = apply(sim, &request);
        if is_slow {
            sim.pause(1, SLOW_MS_MAX).await;
        }
        reply
    };

    match is_unanswered {
        true => sim.chance(300).then(|| Reply::error(500, "InternalError")),
        false => Some(reply),
    }
}

async fn apply_within(sim: &Simulation, most_ms: u64, mut request: Request) -> Reply {
    sim.bucket.delayed.update(|count| count + 1);
    sim.pause(1, most_ms).await;
    sim.bucket.delayed.update(|count| count - 1);

    request.sender.is_delayed = true;
    apply(sim, &request)
}

fn apply(sim: &Simulation, request: &Request) -> Reply {
    let server = &sim.bucket;
    let mut storage = server.storage.borrow_mut();
    let before = storage.stored.get(&request.key).map(|stored| stored.claimed.clone());
    let reply = storage.apply(request, server.page_len.get());
    tracing::debug!("{request:?}: {}", reply.status);
    sim.count(Event::BucketRequest, 1);

    let object = request.key.parse::<ObjectId>().ok();
    match (before, storage.stored.contains_key(&request.key), object) {
        (None, true, Some(_)) => sim.count(Event::ObjectUploaded, 1),
        (None, true, None) if request.is_on_claim("PUT") && !request.sender.is_delayed => {
            *server.claims_written.borrow_mut().entry(request.sender.host).or_default() += 1;
        }
        (Some(_), false, Some(object)) => {
            sim.count(Event::ObjectCollected, 1);
            check_unused(sim, &[object].into(), &format!("{request:?} deletes"));
        }
        (Some(mut released), false, None) if server.are_copies_claimed.get() => {
            released.retain(|object| !storage.is_claimed(*object));
            check_unused(sim, &released, &format!("{request:?} deletes the last claim of"));
        }
        _ => {}
    }
    reply
}

/// Fails the run if a disk or a backup has a stub of one of `objects`.
pub(super) fn check_unused(sim: &Simulation, objects: &BTreeSet<ObjectId>, what: &str) {
    if objects.is_empty() {
        return;
    }

    for (backup, stubs) in sim.bucket.backups.borrow().iter() {
        assert!(stubs.is_disjoint(objects), "{what} an object of the backup {backup}");
    }
    for node in &sim.machines {
        for (path, stub) in disks::stubs(sim, node) {
            let object = stub.object.id;
            assert!(!objects.contains(&object), "{what} {object}, but {node:?} has {path:?}");
        }
    }
}
