//! Applies `limits.seriesPerNamespaceMax` before a write is replicated (decision 0034).
//!
//! If each replica decided for itself, equal batch ids would no longer prove equal samples. So the
//! coordinator asks the owners about the series that it does not know, and sends each series to all
//! replicas or to none. A series passes if a replica has it, or if most have room for it. Replicas
//! that do not respond have no vote.

use super::Writer;
use super::router::Split;
use crate::cluster::Cluster;
use crate::cluster::layout::{Layout, Member, Slot};
use crate::message::Message;
use crate::message::replica::ReplicaMessage;
use crate::rpc::{self, AdmitSeries};
use m3_io::{Notify, spawn, time};
use m3_metric::{Labels, NamespaceId};
use m3_shard::{Admission, SERIES_LIMIT_REACHED};
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;

/// Admission takes at most 1/N of the write timeout.
const TIMEOUT_PART: u32 = 4;

/// What the replicas have said about one series.
#[derive(Clone, Copy, Default)]
struct Votes {
    pending: u16,
    room: u16,
    full: u16,
    is_known: bool,
}

impl Votes {
    fn add(&mut self, admission: Option<Admission>) {
        debug_assert!(self.pending > 0, "only a replica that was asked votes, and only once");
        self.pending -= 1;
        match admission {
            Some(Admission::Known) => self.is_known = true,
            Some(Admission::Reserved) => self.room += 1,
            Some(Admission::Full) => self.full += 1,
            None => {}
        }
    }

    const fn is_decided(&self) -> bool {
        self.is_known || self.pending == 0 || self.room.abs_diff(self.full) > self.pending
    }

    const fn is_rejected(&self) -> bool {
        !self.is_known && self.full > 0 && self.full >= self.room
    }
}

/// The votes on the new series of one write.
#[derive(Default)]
struct Poll {
    by_series: RefCell<Vec<Votes>>,
    responded: Notify,
}

impl Writer {
    /// Whether a replica that may have a limit gets a new series.
    pub(super) fn needs_admission(&self, split: &Split) -> bool {
        split.shares.iter().zip(&split.layout.slots).any(|(share, slot)| {
            share.new_samples().next().is_some()
                && !self.is_unlimited(&split.layout.members[usize::from(slot.node)])
        })
    }

    fn is_unlimited(&self, member: &Member) -> bool {
        self.unlimited.borrow().get(&member.id) == Some(&member.incarnation)
    }

    /// Removes the samples of series beyond the limit from all shares, and counts them as rejected.
    pub(super) async fn admit_series(
        self: &Rc<Self>,
        cluster: &Rc<Cluster>,
        namespace: NamespaceId,
        split: &mut Split,
        buffer: &[u8],
    ) {
        let poll = Rc::new(Poll::default());
        // For each new series: its number in the poll, and the first slot that has it.
        let mut numbers: HashMap<&[u8], (usize, usize)> = HashMap::new();
        for (slot, share) in split.shares.iter().enumerate() {
            let mut series = BTreeMap::new();
            for labels in share.new_samples().map(|sample| sample.series.labels_in(buffer)) {
                let next = (numbers.len(), slot);
                series.insert(numbers.entry(labels).or_insert(next).0, labels);
            }
            poll.by_series.borrow_mut().resize(numbers.len(), Votes::default());
            if !series.is_empty() {
                self.request_votes((cluster, &split.layout), (namespace, slot), series, &poll);
            }
        }

        let decided = async {
            while !poll.by_series.borrow().iter().all(Votes::is_decided) {
                poll.responded.notified().await;
            }
        };
        let _ = time::timeout(cluster.levels().write_timeout / TIMEOUT_PART, decided).await;
        let votes = poll.by_series.borrow();
        if !votes.iter().any(Votes::is_rejected) {
            return;
        }

        let mut count = 0;
        for (slot, share) in split.shares.iter_mut().enumerate() {
            let rejected = share.reject(|sample, extra| {
                let (number, first_slot) = numbers[sample.series.labels_in(buffer)];
                let is_rejected = votes[number].is_rejected();
                if is_rejected && slot == first_slot {
                    count += 1;
                    split.histograms -= u64::from(extra.is_some_and(|of| of.histogram.is_some()));
                }
                is_rejected
            });
            // A router starts over when most of its entries are of rejected series.
            if let Some(router) = self.routers.borrow_mut().get_mut(&(namespace, split.layout.side))
            {
                router.learn(&split.layout, (slot as u16, share.round), &rejected, &[]);
            }
        }
        split.drop_untouched_groups();
        split.accepted -= count;
        debug_assert!(
            split.histograms <= split.accepted,
            "histograms are among the accepted samples"
        );
        split.rejected.exhausted.add(count, SERIES_LIMIT_REACHED);
        self.node.note_exhausted(namespace, count);
    }

    /// Asks a slot about `series`, which has their labels by their numbers. Does not wait.
    fn request_votes(
        self: &Rc<Self>,
        (cluster, layout): (&Rc<Cluster>, &Layout),
        (namespace, slot): (NamespaceId, usize),
        series: BTreeMap<usize, &[u8]>,
        poll: &Rc<Poll>,
    ) {
        let Slot { node, core } = layout.slots[slot];
        let member = layout.members[usize::from(node)].clone();
        if self.is_unlimited(&member) {
            series.keys().for_each(|number| poll.by_series.borrow_mut()[*number].room += 1);
            return;
        }
        series.keys().for_each(|number| poll.by_series.borrow_mut()[*number].pending += 1);

        // The router has validated the labels.
        let parse = |labels: &&[u8]| Labels::parse(labels).unwrap_or_default();
        let request = AdmitSeries {
            namespace,
            series: series.values().map(parse).collect(),
            core: Some(core.0.into()),
        };
        let numbers: Vec<usize> = series.into_keys().collect();
        let writer = Rc::clone(self);
        let cluster = Rc::clone(cluster);
        let poll = Rc::clone(poll);
        spawn(async move {
            let response = if member.is_local {
                let message = |reply| Message::Replica(ReplicaMessage::Admit(request, reply));
                writer.port.call(core, message).await.ok()
            } else {
                let peer = cluster.write_link(&member);
                rpc::call(&cluster.links, peer, request, cluster.levels().write_timeout).await.ok()
            };
            let admissions = match response.map(|response| response.admissions) {
                Some(None) => {
                    writer
                        .unlimited
                        .borrow_mut()
                        .insert(Arc::clone(&member.id), member.incarnation);
                    vec![Admission::Reserved; numbers.len()]
                }
                admissions => admissions.flatten().unwrap_or_default(),
            };
            for (at, number) in numbers.into_iter().enumerate() {
                poll.by_series.borrow_mut()[number].add(admissions.get(at).copied());
            }
            poll.responded.notify_waiters();
        });
    }
}
