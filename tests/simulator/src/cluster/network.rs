//! Faults around the nodes: of the network between them, of their clocks, and of etcd.
//!
//! They come and go whatever happens to the machines meanwhile ([`super::outages`]). Clients are
//! never cut off, so both sides of a partition get requests.

use super::etcd::Behavior;
use super::machine::Machine;
use super::plan::Moves;
use super::{Event, Simulation};
use m3_io::sim::links::NetworkFaults;
use m3_io::sim::{Crash, HostId, World};
use std::rc::Rc;
use std::time::Duration;

/// How much faster or slower a clock runs, in millionths. In a run that is less than half of the
/// smallest skew; jumps have the other half.
const DRIFT_MAX: u64 = 200;

/// Network paths that are cut until [`Cuts::heal`].
#[derive(Debug, Default)]
#[must_use = "cuts do not end by themselves"]
pub(super) struct Cuts(Vec<(HostId, HostId)>);

impl Cuts {
    pub(super) fn one_way(world: &World, from: &[HostId], to: &[HostId]) -> Self {
        let ways = from.iter().flat_map(|from| to.iter().map(|to| (*from, *to)));
        let ways: Vec<_> = ways.filter(|(from, to)| from != to).collect();
        ways.iter().for_each(|(from, to)| world.cut(*from, *to));
        Self(ways)
    }

    pub(super) fn between(world: &World, one: &[HostId], other: &[HostId]) -> Self {
        Self([Self::one_way(world, one, other).0, Self::one_way(world, other, one).0].concat())
    }

    /// Cuts a node off from the other nodes.
    pub(super) fn from_nodes(sim: &Simulation, node: HostId) -> Self {
        sim.log_fault(Event::Partition, node);
        Self::between(&sim.world, &[node], &Vec::from_iter(sim.plan.node_hosts()))
    }

    /// Leaves a node with the documents that it has.
    pub(super) fn from_etcd(sim: &Simulation, node: HostId) -> Self {
        sim.log_fault(Event::EtcdCutOff, node);
        Self::between(&sim.world, &[node], &Vec::from_iter(sim.plan.etcd_hosts()))
    }

    pub(super) fn heal(self, world: &World) {
        tracing::info!("healed: {self:?}");
        self.0.into_iter().for_each(|(from, to)| world.heal(from, to));
    }
}

/// Gives clocks their drift, and puts some nodes far from each other.
pub(super) fn set_up(sim: &Simulation) {
    let nodes = sim.all_nodes();
    for node in &nodes {
        if sim.plan.skew_ms > 0 {
            node.host().set_drift(sim.below(2 * DRIFT_MAX) as i32 - DRIFT_MAX as i32);
        }
        if !matches!(sim.plan.moves, Moves::Scripted(_)) && sim.chance(400) {
            let least = Duration::from_millis(1 + sim.below(40));
            sim.world.set_latency(node.id, sim.one_of(&nodes).id, least, 2 * least);
        }
    }
}

/// Puts all nodes close to each other.
pub(super) fn end_latency(sim: &Simulation) {
    let least = Duration::from_micros(200);
    for from in sim.plan.node_hosts() {
        sim.plan.node_hosts().for_each(|to| sim.world.set_latency(from, to, least, 2 * least));
    }
}

/// Breaks the network and sets clocks until the faults end.
pub(super) async fn disturb(sim: Rc<Simulation>) {
    let nodes = sim.all_nodes();
    while !sim.is_calm.get() {
        sim.pause(100, 2500).await;
        if sim.plan.skew_ms > 0 {
            jump(&sim, sim.one_of(&nodes).as_ref(), sim.plan.skew_ms / 2);
        }
        match sim.plan.has_bad_network {
            true if sim.chance(300) => break_connections(&sim).await,
            true => partition(&sim).await,
            false => {}
        }
    }

    // A node whose clock is a minute from the median is not ready.
    for node in nodes.iter().filter(|_| sim.plan.skew_ms > 0) {
        jump(&sim, node, sim.plan.skew_ms / 4);
    }
}

/// Sets the clock of one node wrong by hours, and right again, until the faults end.
pub(super) async fn misset_clock(sim: Rc<Simulation>) {
    let node = &Rc::clone(sim.one_of(&sim.all_nodes()));
    while sim.plan.has_wrong_clock && !sim.is_calm.get() {
        sim.pause(0, 2000).await;
        let offset = Duration::from_secs(1200 + sim.below(9000));
        shift_clock(&sim, Event::WrongClock, node, sim.chance(500), offset);
        sim.pause(500, 8000).await;
        node.host().set_clock(Duration::ZERO);
    }
}

/// Runs `action` while the clock of `node` is an hour behind.
pub(super) async fn with_clock_behind<T>(
    sim: &Simulation,
    node: &Machine,
    action: impl Future<Output = T>,
) -> T {
    shift_clock(sim, Event::WrongClock, node, false, Duration::from_secs(3600));
    let result = action.await;
    node.host().set_clock(Duration::ZERO);
    result
}

fn jump(sim: &Simulation, node: &Machine, most_ms: i64) {
    let is_ahead = sim.chance(500);
    let offset = Duration::from_millis(sim.below(most_ms.unsigned_abs()));
    shift_clock(sim, Event::ClockJump, node, is_ahead, offset);
}

pub(super) fn shift_clock(
    sim: &Simulation,
    event: Event,
    node: &Machine,
    is_ahead: bool,
    offset: Duration,
) {
    sim.log_fault(event, (node, if is_ahead { "ahead" } else { "behind" }, offset));
    if is_ahead {
        node.host().set_clock(offset);
    } else {
        node.host().set_clock_behind(offset);
    }
}

async fn break_connections(sim: &Simulation) {
    let [reset, stall] = [(); 2].map(|()| sim.below(60) as u32);
    let trouble =
        NetworkFaults { reset, stall, stall_max: Duration::from_millis(1 + sim.below(4000)) };
    sim.log_fault(Event::Resets, trouble);
    sim.world.set_trouble(trouble);
    sim.pause(200, 3000).await;
    sim.world.set_trouble(NetworkFaults::default());
}

async fn partition(sim: &Simulation) {
    let nodes: Vec<_> = sim.shuffle(sim.all_nodes()).iter().map(|node| node.id).collect();
    let (few, many) = nodes.split_at(1 + sim.below(nodes.len() as u64 / 2) as usize);
    let cuts = match sim.below(4) {
        0 => Cuts::between(&sim.world, few, many),
        1 => Cuts::one_way(&sim.world, few, many),
        2 => Cuts::one_way(&sim.world, many, few),
        // A bridge: one node reaches both sides.
        _ => Cuts::between(&sim.world, few, &many[1..]),
    };
    sim.log_fault(Event::Partition, &cuts);

    // Links time out after three seconds: some outlast the cut, and some do not.
    sim.pause(200, 6000).await;
    cuts.heal(&sim.world);
}

/// Injects one etcd fault after another until the faults end.
pub(super) async fn disturb_etcd(sim: Rc<Simulation>) {
    let members: Vec<_> = sim.plan.etcd_hosts().collect();
    while sim.plan.has_bad_etcd && !sim.is_calm.get() {
        sim.pause(100, 2000).await;
        let member = *sim.one_of(&members);
        match sim.below(5) {
            0 => {
                let cuts = Cuts::from_etcd(&sim, sim.one_of(&sim.all_nodes()).id);
                sim.pause(2000, 8000).await;
                cuts.heal(&sim.world);
            }
            1 => crash_member(&sim, member).await,
            _ => degrade_members(&sim, member).await,
        }
    }
}

async fn crash_member(sim: &Simulation, member: HostId) {
    let _turn = sim.etcd.restarting.acquire(1).await;
    let how = *sim.one_of(&[Crash::Process, Crash::Power]);
    sim.log_fault(Event::EtcdFault, (member, how));
    sim.world.host(member).crash(how);
    sim.pause(100, 4000).await;
    sim.etcd.start_member(&sim.world, member);
}

async fn degrade_members(sim: &Simulation, member: HostId) {
    use Behavior::{Full, Lagging, Leaderless, Losing, Silent};
    let behavior = *sim.one_of(&[Silent, Leaderless, Full, Lagging, Losing { per_mille: 400 }]);
    let only = sim.chance(500).then_some(member);
    sim.log_fault(Event::EtcdFault, (only, behavior));
    match only {
        Some(member) => sim.etcd.set(member, behavior),
        None => sim.etcd.set_all(behavior),
    }

    sim.pause(500, 6000).await;
    if sim.chance(700) {
        sim.etcd.compact();
    }
    sim.etcd.set_all(Behavior::Healthy);
}
