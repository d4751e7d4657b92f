//! The network between the hosts of a simulated world: latency, partitions, stalls and resets.
//!
//! A link leads from one host to another; the reverse direction is a separate link. While a link is
//! cut, what is sent waits and arrives after it is healed, as with TCP. So bytes of an abandoned
//! connection may arrive after those of a newer one. A host without power does not respond, and its
//! peers learn that their connections are gone only when it is back and they send something. Cuts
//! and stalls never reorder the bytes of one connection.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::time::Duration;

use super::pipe::{Ending, NEVER, Piece, Pipe};
use super::{HostId, World};

/// From one host to another.
type Link = (HostId, HostId);
/// A direction of a connection and the way back.
type Pair = [Rc<RefCell<Pipe>>; 2];

/// Latency in nanoseconds where none is set.
const LATENCY: (u64, u64) = (50_000, 500_000);
/// How long after a cut it takes at most until the sender retries, in nanoseconds.
const RESEND_MAX: u64 = 400_000_000;

/// The probabilities of network faults, in thousandths per send.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetworkFaults {
    /// The connection breaks. Any part of what is on its way still arrives.
    pub reset: u32,
    /// The connection delivers nothing for a while, at most for `stall_max`.
    pub stall: u32,
    pub stall_max: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Links {
    pipes: Vec<[Weak<RefCell<Pipe>>; 2]>,
    cut: BTreeSet<Link>,
    refused: BTreeSet<Link>,
    latency: BTreeMap<Link, (u64, u64)>,
    trouble: NetworkFaults,
}

impl Links {
    /// Adds both directions of a connection.
    pub(super) fn add(&mut self, to: &Rc<RefCell<Pipe>>, back: &Rc<RefCell<Pipe>>) {
        self.pipes.retain(|pair| pair.iter().any(|pipe| pipe.strong_count() > 0));
        let [to, back] = [to, back].map(Rc::downgrade);
        self.pipes.push([to.clone(), back.clone()]);
        self.pipes.push([back, to]);
    }

    pub(super) fn is_cut(&self, from: HostId, to: HostId) -> bool {
        self.cut.contains(&(from, to))
    }

    pub(super) fn is_refused(&self, from: HostId, to: HostId) -> bool {
        self.refused.contains(&(from, to))
    }

    /// The connections' directions on a link; `None` is every link.
    fn on(&self, way: Option<Link>) -> Vec<Pair> {
        let upgrade = |[to, back]: &[Weak<_>; 2]| Some([to.upgrade()?, back.upgrade()?]);
        let pairs = self.pipes.iter().filter_map(upgrade);
        let is_on = |pipe: &Pipe| way.is_none_or(|way| way == (pipe.from, pipe.to));
        pairs.filter(|[to, _]: &Pair| is_on(&to.borrow())).collect()
    }
}

impl World {
    /// Sets how long packets take between two hosts from now on.
    pub fn set_latency(&self, a: HostId, b: HostId, least: Duration, most: Duration) {
        let [least, most] = [least, most].map(|span| span.as_nanos() as u64);
        let latency = &mut self.net().borrow_mut().links.latency;
        latency.extend([((a, b), (least, most)), ((b, a), (least, most))]);
    }

    /// Sets what happens to connections between hosts by chance from now on.
    pub fn set_trouble(&self, trouble: NetworkFaults) {
        self.net().borrow_mut().links.trouble = trouble;
    }

    /// From now on nothing gets from `from` to `to`. The reverse direction is unaffected.
    pub fn cut(&self, from: HostId, to: HostId) {
        self.net().borrow_mut().links.cut.insert((from, to));
        for [pipe, _] in self.pipes_on(Some((from, to))) {
            pipe.borrow_mut().hold(self.now());
        }
    }

    /// Whether nothing gets from `from` to `to`.
    #[must_use]
    pub fn is_cut(&self, from: HostId, to: HostId) -> bool {
        self.net().borrow().links.is_cut(from, to)
    }

    /// Ends a cut: what waited arrives.
    pub fn heal(&self, from: HostId, to: HostId) {
        if self.net().borrow_mut().links.cut.remove(&(from, to)) {
            self.release(Some((from, to)));
        }
    }

    /// Breaks the connections that `from` has opened to `to`, and refuses new ones, as a firewall
    /// does. Those that `to` opens still work in both directions.
    pub fn refuse(&self, from: HostId, to: HostId) {
        self.net().borrow_mut().links.refused.insert((from, to));
        for [pipe, back] in self.pipes_on(Some((from, to))) {
            if pipe.borrow().is_of_client {
                self.break_off(&pipe, &back);
            }
        }
    }

    /// Ends all cuts and refusals.
    pub fn heal_all(&self) {
        self.net().borrow_mut().links.refused.clear();
        let cut = std::mem::take(&mut self.net().borrow_mut().links.cut);
        cut.into_iter().for_each(|way| self.release(Some(way)));
    }

    /// Stalls one connection from `from` to `to`, if there is one, for `span`. Others between these
    /// hosts continue.
    pub fn stall_one(&self, from: HostId, to: HostId, span: Duration) {
        if let Some([pipe, _]) = self.one_on((from, to)) {
            pipe.borrow_mut().stall(self.now().saturating_add(span.as_nanos() as u64));
        }
    }

    fn pipes_on(&self, way: Option<Link>) -> Vec<Pair> {
        self.net().borrow().links.on(way)
    }

    fn one_on(&self, way: Link) -> Option<Pair> {
        let mut pairs = self.pipes_on(Some(way));
        let chosen = self.with_rng(|rng| rng.index(pairs.len()));
        (!pairs.is_empty()).then(|| pairs.swap_remove(chosen))
    }

    /// Delivers what waited, unless its link is still cut.
    pub(super) fn release(&self, way: Option<Link>) {
        for [pipe, back] in self.pipes_on(way) {
            if self.arrival(&pipe.borrow()).is_none_or(|when| when == NEVER) {
                continue;
            }
            let when = self.now() + self.with_rng(|rng| rng.between(1, RESEND_MAX));
            pipe.borrow_mut().release(when);
            if pipe.borrow().is_unread && pipe.borrow().bytes > 0 {
                self.send_reset(&pipe, &back);
            }
        }
    }

    /// Waits as long as a packet takes.
    pub(super) async fn travel(self: &Rc<Self>, from: HostId, to: HostId) {
        let (least, most) = self.latency((from, to));
        self.take(least, most).await;
    }

    fn latency(&self, way: Link) -> (u64, u64) {
        self.net().borrow().links.latency.get(&way).copied().unwrap_or(LATENCY)
    }

    /// When something that is sent now arrives; `None` if its sender has no power.
    pub(super) fn arrival(&self, pipe: &Pipe) -> Option<u64> {
        let (least, most) = self.latency((pipe.from, pipe.to));
        let when = self.now() + self.with_rng(|rng| rng.between(least, most));
        let net = self.net().borrow();
        let is_held = net.is_dark(pipe.to) || net.links.is_cut(pipe.from, pipe.to);
        (!net.is_dark(pipe.from)).then_some(if is_held { NEVER } else { when })
    }

    /// Sends bytes to another host.
    pub(super) fn send(&self, to: &Rc<RefCell<Pipe>>, back: &Rc<RefCell<Pipe>>, bytes: &[u8]) {
        let arrives = self.arrival(&to.borrow()).unwrap_or(NEVER);
        to.borrow_mut().push(arrives, Piece::Bytes(bytes.to_vec()));
        if arrives == NEVER {
            return;
        }
        if to.borrow().is_unread {
            return self.send_reset(to, back);
        }

        let NetworkFaults { reset, stall, stall_max } = self.net().borrow().links.trouble;
        if self.with_rng(|rng| rng.chance(stall)) {
            let span = self.with_rng(|rng| rng.below(stall_max.as_nanos() as u64));
            to.borrow_mut().stall(self.now() + span);
        }
        if self.with_rng(|rng| rng.chance(reset)) {
            self.break_off(to, back);
        }
    }

    /// Breaks a connection at any byte, for both of its ends.
    fn break_off(&self, to: &Rc<RefCell<Pipe>>, back: &Rc<RefCell<Pipe>>) {
        for pipe in [to, back] {
            let arrives = self.arrival(&pipe.borrow()).unwrap_or(NEVER);
            let kept = self.with_rng(|rng| rng.index(pipe.borrow().bytes + 1));
            pipe.borrow_mut().break_after(kept, arrives);
        }
    }

    /// Responds with a reset to bytes that have no reader.
    fn send_reset(&self, to: &Rc<RefCell<Pipe>>, back: &Rc<RefCell<Pipe>>) {
        to.borrow_mut().discard();
        to.borrow_mut().write_end = Some(Ending::Reset);
        let arrives = self.arrival(&back.borrow());
        back.borrow_mut().push(arrives.unwrap_or(NEVER), Piece::Ending(Ending::Reset));
    }
}

#[cfg(test)]
mod tests;
