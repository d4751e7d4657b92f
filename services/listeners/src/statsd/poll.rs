//! Asks the other owners of some partitions what they have of an interval.

use super::choice::Report;
use super::owners::{Owners, Slot};
use m3_coordinator::rpc::{self, GetStatsdStatus, StatsdStream};
use m3_io::spawn_join;
use m3_io::time::{self, Monotonic};
use m3_metric::Span;
use m3_peer::To;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Less than the shortest interval, so that a stalled owner does not make the others fall behind.
const RESPONSE_WITHIN: Duration = Duration::from_millis(700);
/// An owner takes part in the intervals that begin this long after it lost a partition, since
/// nodes adopt a placement at different times.
pub(super) const HANDOVER: Span = Span::from_s(10);

/// The other owners of each partition, and what they report.
pub(super) type Reports = BTreeMap<usize, Vec<(Arc<str>, Report)>>;

/// Polls for the intervals of one stream.
pub(super) struct Poller {
    owners: Rc<Owners>,
    stream: StatsdStream,
    /// Since when some owners have not responded.
    silent: BTreeMap<Arc<str>, Monotonic>,
}

impl Poller {
    pub(super) const fn new(owners: Rc<Owners>, stream: StatsdStream) -> Self {
        Self { owners, stream, silent: BTreeMap::new() }
    }

    pub(super) async fn poll(
        &mut self,
        partitions: impl Iterator<Item = usize>,
        interval: &Range<i64>,
    ) -> Reports {
        let mut reports = Reports::new();
        let mut asked = BTreeMap::<Slot, Vec<u8>>::new();
        let mut down = BTreeSet::new();
        for partition in partitions {
            let mut nodes = self.owners.nodes(partition, interval.start - HANDOVER.0);
            nodes.retain(|node| *node != self.owners.me);
            for slot in nodes.iter().filter_map(|node| self.owners.slot(node, partition)) {
                asked.entry(slot).or_default().extend(u8::try_from(partition));
            }
            down.extend(nodes.iter().filter(|node| !self.owners.is_up(node)).cloned());
            let unknown = Report::Silent { since: Duration::ZERO, is_up: false, is_reached: false };
            reports.insert(partition, nodes.into_iter().map(|node| (node, unknown)).collect());
        }

        let begun = time::now();
        let calls = asked.into_iter().map(|(slot, partitions)| {
            let owners = Rc::clone(&self.owners);
            let request = GetStatsdStatus {
                stream: self.stream,
                end_ns: interval.end,
                partitions: partitions.clone(),
                down: down.iter().map(ToString::to_string).collect(),
                core: Some(slot.core.into()),
            };
            spawn_join(async move {
                // The link to a core has one lane, which writes fill if the owner's disk is slow.
                // The main link has a lane for polls.
                let to = To { core: None, ..owners.address(&slot)? };
                let status = rpc::call(&owners.links, to, request, RESPONSE_WITHIN).await.ok()?;
                Some((slot.node, partitions, status))
            })
        });

        let mut reached = BTreeSet::new();
        for call in calls.collect::<Vec<_>>() {
            let Some((node, partitions, response)) = call.await else { continue };
            for (partition, status) in partitions.into_iter().zip(response.partitions) {
                let others = reports.get_mut(&usize::from(partition)).into_iter().flatten();
                for (_, report) in others.filter(|(other, _)| *other == node) {
                    *report = Report::Status { status, is_behind: response.is_behind };
                }
            }
            reached.extend(response.reached);
        }
        self.describe_silence(&mut reports, &reached, begun);
        reports
    }

    /// Fills in what is known of the owners that did not respond to the poll at `begun`.
    fn describe_silence(
        &mut self,
        reports: &mut Reports,
        reached: &BTreeSet<String>,
        begun: Monotonic,
    ) {
        let mut is_silent = BTreeMap::new();
        for (node, report) in reports.values_mut().flatten() {
            let has_failed = is_silent.entry(Arc::clone(node)).or_insert(false);
            if let Report::Silent { since, is_up, is_reached } = report {
                *has_failed = true;
                *since = begun.since(*self.silent.entry(Arc::clone(node)).or_insert(begun));
                *is_up = self.owners.is_up(node);
                *is_reached = reached.contains(&**node);
            }
        }

        self.silent.retain(|node, _| is_silent.get(node) != Some(&false));
    }
}
