//! Core 0 visits all other nodes every few seconds. It learns who answers and how their clocks
//! stand, and it takes over what senders have told them about metrics.
//!
//! That metadata travels whole, but only after a change. Nobody visits a coordinator, so a
//! coordinator brings its own along.

use super::core::Core;
use crate::cluster::others::{Heard, Others, VISIT};
use crate::cluster::status::CLOCK_OFFSET_S_MAX;
use crate::families::Families;
use crate::telemetry::VisitStats;
use m3_io::{Either, race, time};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const VISIT_EVERY: Duration = Duration::from_secs(2);

/// Which metadata a node has.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Edition {
    life: u64,
    changes: u64,
}

/// What a visitor brings.
#[derive(Serialize, Deserialize)]
pub(super) struct Visit {
    /// What it has of the host's metadata.
    has: Option<Edition>,
    families: Option<String>,
}

/// What it takes home.
#[derive(Serialize, Deserialize)]
pub(super) struct Visited {
    clock_ns: i64,
    edition: Edition,
    families: Option<String>,
}

/// What is known of a node that has answered the last visit.
#[derive(Clone, Copy)]
struct Host {
    clock_offset_s: f64,
    taken: Edition,
    /// What it has of this node's metadata, if that must be brought.
    brought: Option<Edition>,
}

/// The last visit to each node; `None` if there was no answer.
#[derive(Default)]
pub(super) struct Visits(RefCell<BTreeMap<Arc<str>, Option<Host>>>);

impl Visits {
    pub(super) fn stats(&self) -> Vec<VisitStats> {
        let of = |(node, host): (&Arc<str>, &Option<Host>)| VisitStats {
            node: Arc::clone(node),
            clock_offset_s: host.map(|host| host.clock_offset_s),
        };
        self.0.borrow().iter().map(of).collect()
    }

    fn host(&self, node: &str) -> Option<Host> {
        *self.0.borrow().get(node)?
    }
}

impl Core {
    /// Visits the others until the node stops. Returns at once on all cores but the first.
    pub(super) async fn visit_always(self: Rc<Self>) {
        while self.control_plane.is_some()
            && let Either::Right(()) = race(self.stop.closed(), time::sleep(VISIT_EVERY)).await
        {
            if let Some((others, member)) = self.calls.others().zip(self.member.get()) {
                self.visit_all(&others, &member.visits).await;
            }
        }
    }

    async fn visit_all(&self, others: &Others, visits: &Visits) {
        let own = self.edition().filter(|_| !others.view.addresses.contains_key(&others.me));
        let visit = |node: &str| {
            let host = visits.host(node);
            let brings = own != host.and_then(|host| host.brought);
            Visit { has: host.map(|host| host.taken), families: self.families_if(brings) }
        };
        let mut hosts = BTreeMap::new();
        for Heard { node, answer, trip } in others.ask_all(VISIT, visit).await {
            let before = visits.host(&node);
            let host = answer.ok().map(|Visited { clock_ns, edition, families }| {
                self.take_families(families);
                // A node that has started again may have lost what was brought before.
                let is_same = before.is_none_or(|before| before.taken.life == edition.life);
                let brought = own.filter(|_| is_same);
                Host { clock_offset_s: trip.clock_offset_s(clock_ns), taken: edition, brought }
            });
            let is_off = |host: &Host| host.clock_offset_s.abs() > CLOCK_OFFSET_S_MAX;
            if let (Some(host), None) = (host.filter(is_off), before.filter(is_off)) {
                let ahead_s = host.clock_offset_s;
                tracing::warn!(%node, ahead_s, "the clock of another node differs from this one's");
            }
            hosts.insert(node, host);
        }
        visits.0.replace(hosts);
    }

    /// Answers a visit. It comes to core 0, because it is sent from there.
    pub(super) fn receive(&self, visit: Visit) -> Option<Visited> {
        self.take_families(visit.families);
        let edition = self.edition()?;
        let families = self.families_if(visit.has != Some(edition));
        Some(Visited { clock_ns: time::wall_ns(), edition, families })
    }

    fn edition(&self) -> Option<Edition> {
        let changes = self.control_plane.as_ref()?.families.borrow().changes();
        Some(Edition { life: self.shared.life, changes })
    }

    fn families_if(&self, is_wanted: bool) -> Option<String> {
        let control_plane = self.control_plane.as_ref().filter(|_| is_wanted)?;
        String::from_utf8(control_plane.families.borrow().encode()).ok()
    }

    fn take_families(&self, document: Option<String>) {
        if let Some(theirs) = document.and_then(|text| Families::decode(text.as_bytes())) {
            self.keep_families(|own| own.merge(theirs));
        }
    }
}
