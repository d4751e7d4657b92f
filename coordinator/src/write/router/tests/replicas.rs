//! Every replica gets the samples of its series, and an ordinal only if it is that of the sample's
//! series.

use super::super::*;
use crate::cluster::layout::Member;
use m3_cluster::placement::{Instance, Placement, PlacementKind};
use m3_cluster::topology::Topology;
use m3_io::CoreId;
use m3_metric::{Span, Timestamp};
use m3_shard::commitlog::Payload;
use m3_shard::{NamespaceStore, ReadBuffer, ShardMap, StoreOptions};
use m3_testing::Random;
use std::collections::{BTreeMap, BTreeSet};

const NOW_NS: i64 = 1_760_000_000_000_000_000;
const SECOND_NS: i64 = 1_000_000_000;
const NAMES: [&str; 4] = ["a", "b", "c", "d"];

type Held = BTreeMap<Vec<u8>, Vec<(i64, u64)>>;

fn shards() -> ShardMap {
    ShardMap { num_shards: 1024, core_count: 1, hash_seed: 0 }
}

fn topology(nodes: usize, replicas: i64) -> Topology {
    let instance =
        |id: &&str| Instance { isolation_group: id.to_string(), ..Instance::local(id, 9000) };
    let instances = NAMES[..nodes].iter().map(instance).collect();
    let mut placement = Placement::init(PlacementKind::Sharded, instances, 48, replicas).unwrap();
    NAMES[..nodes].iter().for_each(|id| placement.mark_available(id));
    Topology::new(&placement).unwrap()
}

/// A node with the stores of its cores.
struct Node {
    member: Member,
    is_up: bool,
    stores: Vec<NamespaceStore>,
    /// By core.
    rounds: Vec<u64>,
    /// What it should have.
    expected: Held,
}

impl Node {
    fn start(id: &str, incarnation: u64, cores: u16) -> Self {
        let options = StoreOptions {
            retention: Span::from_s(86_400),
            block: Span::from_s(7200),
            window: None,
        };

        let map = ShardMap { core_count: cores, ..shards() };
        let store = |core| NamespaceStore::new(NamespaceId(0), options, map, CoreId(core));
        Self {
            member: Member { id: id.into(), incarnation, cores, is_local: false },
            is_up: true,
            stores: (0..cores).map(store).collect(),
            rounds: vec![1; usize::from(cores)],
            expected: Held::new(),
        }
    }

    /// Every series' samples, by its labels.
    fn held(&self) -> Held {
        let mut held = Held::new();
        let mut samples = ReadBuffer::default();
        for store in &self.stores {
            for series in store.ordinals().map(m3_metric::SeriesOrdinal) {
                store.read(series, i64::MIN, i64::MAX, &mut samples).unwrap();
                let values = samples.values.iter().map(|value| value.to_bits());
                let points = samples.times_ms.iter().copied().zip(values).collect();
                let is_new = held.insert(store.labels(series).to_vec(), points).is_none();
                assert!(is_new, "a series is on two cores");
            }
        }

        held.retain(|_, points: &mut Vec<_>| !points.is_empty());
        held
    }
}

/// The nodes of a cluster, and the routers of two cores of its coordinator.
struct Nodes {
    topology: Topology,
    nodes: Vec<Node>,
    /// The one that gets the next request.
    router: Router,
    other: Router,
}

impl Nodes {
    fn new(nodes: usize, replicas: i64) -> Self {
        let topology = topology(nodes, replicas);
        let nodes: Vec<_> =
            (0..nodes).map(|at| Node::start(NAMES[at], at as u64, 1 + at as u16 % 3)).collect();
        let layout = Rc::new(lay_out(&topology, &nodes));
        let router =
            Router::new(NamespaceId(0), layout, LabelLimits::default(), Arc::new(Routes::new(2)));
        Self { topology, nodes, other: router.sibling(), router }
    }

    /// As when the coordinator sees that nodes or the placement have changed.
    fn look(&mut self) {
        self.router.adopt(&Rc::new(lay_out(&self.topology, &self.nodes)));
    }

    /// Writes a request as the coordinator does. Returns the numbers of samples that went to
    /// replicas by ordinal and by labels.
    fn write(&mut self, batch: &WriteBatch) -> (usize, usize) {
        let is_up: Vec<bool> = self.nodes.iter().map(|node| node.is_up).collect();
        let samples = batch.samples.as_slice().iter();
        let fingerprints =
            samples.map(|one| self.router.routes.key.fingerprint(batch.labels_of(one)));
        let packed = fingerprints.collect::<Option<_>>().map(|fingerprints| WriteBatch {
            fingerprints,
            samples: batch.samples.clone(),
            ..WriteBatch::default()
        });
        let had_round = Vec::from_iter(self.router.slots.iter().map(|state| state.round > 0));
        let known = packed.and_then(|batch| self.router.split_known(&batch, is_up.clone()));
        let split = known.unwrap_or_else(|| self.router.split(batch, is_up));
        assert_eq!(split.accepted as usize, batch.samples.len());
        let mut by_ordinal = 0;
        let mut by_labels = 0;
        let layout = Rc::clone(&split.layout);
        for ((number, slot), share) in (0..).zip(&layout.slots).zip(&split.shares) {
            let round = self.nodes[usize::from(slot.node)].rounds[slot.core.index()];
            // A round that was taken from another core may be outdated, which the slot reports.
            if !had_round[usize::from(number)] && (1..round).contains(&share.round) {
                drop(self.router.forget(Some(number), Some(round)));
                return self.write(batch);
            }
        }

        for ((number, slot), share) in (0..).zip(&layout.slots).zip(&split.shares) {
            by_ordinal += share.samples.len() - share.unresolved.len();
            by_labels += share.unresolved.len();
            let node = &mut self.nodes[usize::from(slot.node)];
            assert!(node.is_up || share.samples.is_empty());
            let round = share.round;
            let is_named = share.samples.len() == share.unresolved.len();
            assert!(is_named || round == node.rounds[slot.core.index()], "old ordinals");
            let store = &mut node.stores[slot.core.index()];
            let mut payload = Payload::default();
            let written = store.write(share.samples.whole(), &batch.buffer, &mut payload);
            assert_eq!(written.counts.accepted as usize, share.samples.len());
            let round = node.rounds[slot.core.index()];
            self.router.learn(&layout, (number, round), &share.unresolved, &written.learned);
        }
        (by_ordinal, by_labels)
    }

    /// Notes which nodes must have a sample that is about to be written.
    fn expect(&mut self, labels: &Labels, point: (i64, u64)) {
        let shard = shards().hash_of(labels.as_bytes()) % self.topology.shard_count();
        for node in self.nodes.iter_mut().filter(|node| node.is_up) {
            if self.topology.is_served_by(shard, &node.member.id) {
                node.expected.entry(labels.as_bytes().to_vec()).or_default().push(point);
            }
        }
    }
}

fn lay_out(topology: &Topology, nodes: &[Node]) -> Layout {
    Layout::new(topology.clone(), shards(), |id| {
        nodes.iter().find(|node| node.member.id == *id).unwrap().member.clone()
    })
}

fn labels(number: usize) -> Labels {
    Labels::from_pairs([("__name__", "up"), ("pod", &format!("pod-{number}"))]).unwrap()
}

fn batch(series: impl Iterator<Item = usize>, ts_ns: i64) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for number in series {
        let series = batch.series(&labels(number)).unwrap();
        batch.append(series, Timestamp(ts_ns), number as f64);
    }
    batch
}

#[test]
fn known_series_go_to_replicas_by_ordinal() {
    for (nodes, replicas) in [(1, 1), (3, 3), (4, 3), (3, 1)] {
        let mut nodes = Nodes::new(nodes, replicas);
        let copies = 1000 * usize::try_from(replicas).unwrap();
        let request = batch(0..1000, NOW_NS);
        assert_eq!(nodes.write(&request), (0, copies));
        assert_eq!(nodes.write(&request), (copies, 0));
        let held: usize = nodes.nodes.iter().map(|node| node.held().len()).sum();
        assert_eq!(held, copies);
    }
}

#[test]
fn nodes_of_one_core_that_have_every_shard_get_whole_batches_by_ordinal() {
    let mut nodes = Nodes::new(3, 3);
    nodes.nodes = (0..3).map(|at| Node::start(NAMES[at], 10 + at as u64, 1)).collect();
    nodes.look();
    assert_eq!(nodes.router.layout.group_count(), 1);

    // The nodes learn the series in different orders, so their ordinals differ.
    nodes.nodes[1].is_up = false;
    assert_eq!(nodes.write(&batch(0..100, NOW_NS)), (0, 200));
    assert_eq!(nodes.write(&batch(0..100, NOW_NS)), (200, 0));
    nodes.nodes[1].is_up = true;
    assert_eq!(nodes.write(&batch((0..100).rev(), NOW_NS)), (200, 100));

    assert_eq!(nodes.write(&batch(0..100, NOW_NS + SECOND_NS)), (300, 0));
    let times_ms = [NOW_NS, NOW_NS + SECOND_NS].map(|ns| Timestamp(ns).to_ms());
    let series = |number: usize| {
        let points = times_ms.map(|ms| (ms, (number as f64).to_bits()));
        (labels(number).as_bytes().to_vec(), points.to_vec())
    };
    for node in &nodes.nodes {
        assert_eq!(node.held(), (0..100).map(series).collect());
    }
}

/// A node that starts again has other ordinals; those of the others stay.
#[test]
fn a_restart_costs_the_ordinals_of_one_node() {
    let mut nodes = Nodes::new(3, 3);
    let request = batch(0..1000, NOW_NS);
    nodes.write(&request);
    nodes.nodes[1].is_up = false;
    assert_eq!(nodes.write(&request), (2000, 0));

    nodes.nodes[1] = Node::start("b", 99, 4);
    nodes.look();
    assert_eq!(nodes.write(&request), (2000, 1000));
    assert_eq!(nodes.write(&request), (3000, 0));
    assert_eq!(nodes.nodes[1].held().len(), 1000);
}

#[test]
fn ordinals_of_another_round_are_forgotten() {
    let mut nodes = Nodes::new(3, 3);
    let request = batch(0..1000, NOW_NS);
    nodes.write(&request);
    let layout = Rc::clone(&nodes.router.layout);
    let slot = layout.slot("c", CoreId(2)).unwrap();
    let in_progress = nodes.router.split(&request, vec![true; 3]);

    // Every caller waits for the write in progress.
    nodes.nodes[2].rounds[2] = 7;
    let forgotten = nodes.router.forget(Some(slot), Some(7));
    assert!(forgotten.iter().any(|drained| !drained.is_over()));

    drop(in_progress);
    assert!(forgotten.iter().all(Drained::is_over));
    let (by_ordinal, by_labels) = nodes.write(&request);
    assert!(by_labels > 200 && by_ordinal == 3000 - by_labels, "{by_labels}");
    assert_eq!(nodes.write(&request), (3000, 0));

    // What it reported before is not learned any more.
    let table = nodes.router.table();
    let entries = 0..table.len() as u32;
    let unresolved = entries.clone().map(|entry| Unresolved {
        position: entry,
        entry,
        generation: table.generation,
        is_new: true,
    });

    let learned = entries.map(|position| LearnedSeries { position, series: 5 });
    nodes.router.learn(&layout, (slot, 6), &Vec::from_iter(unresolved), &Vec::from_iter(learned));

    let held = nodes.nodes[2].held();
    assert_eq!(nodes.write(&request), (3000, 0));
    assert_eq!(nodes.nodes[2].held(), held);
}

#[test]
fn a_series_is_learned_once_for_all_cores() {
    let mut nodes = Nodes::new(3, 3);
    let request = batch(0..1000, NOW_NS);
    nodes.write(&request);

    std::mem::swap(&mut nodes.router, &mut nodes.other);
    assert_eq!(nodes.write(&request), (3000, 0));
}

/// The replicas of a series change their order, and get one more.
#[test]
fn another_placement_costs_only_the_ordinals_of_new_replicas() {
    let mut nodes = Nodes::new(4, 2);
    let request = batch(0..1000, NOW_NS);
    nodes.write(&request);
    let before = std::mem::replace(&mut nodes.topology, topology(4, 3));
    nodes.look();

    let kept = (0..1000).map(|number| {
        let shard = shards().hash_of(labels(number).as_bytes()) % 48;
        let stays =
            |id: &&&str| before.is_served_by(shard, id) && nodes.topology.is_served_by(shard, id);
        NAMES.iter().filter(stays).count()
    });
    let kept: usize = kept.sum();
    assert!(kept >= 1000, "{kept}");
    assert_eq!(nodes.write(&request), (kept, 3000 - kept));
    assert_eq!(nodes.write(&request), (3000, 0));
}

#[test]
fn labels_over_the_limits_go_to_nobody() {
    let mut nodes = Nodes::new(3, 3);
    let mut request = batch(0..10, NOW_NS);
    let series = request.series_of_block(b"no labels at all, but bytes").unwrap();
    request.append(series, Timestamp(NOW_NS), 1e9);
    let split = nodes.router.split(&request, vec![true; 3]);
    assert_eq!((split.accepted, split.rejected.malformed), (10, 1));
    assert_eq!(split.shares.iter().map(|share| share.samples.len()).sum::<usize>(), 30);
}

/// A write touches only the shards of its series.
#[test]
fn the_touched_shards_stand_for_all_replicas_that_a_write_needs() {
    let mut nodes = Nodes::new(4, 2);
    for number in 0..50 {
        let request = batch([number].into_iter(), NOW_NS);
        let split = nodes.router.split(&request, vec![true; 4]);
        let shard = shards().hash_of(labels(number).as_bytes()) % 48;
        let replicas = |shard| nodes.topology.replicas(shard).to_vec();
        let touched: BTreeSet<_> = split.touched_shards().iter().collect();
        assert_eq!(touched.len(), 1);
        assert!(touched.iter().all(|one| replicas(*one) == replicas(shard)));
    }
}

#[test]
fn every_replica_has_its_samples_whatever_happens_to_nodes() {
    let mut random = Random::or_seed("every_replica_has_its_samples", 3);
    let mut by_ordinal = 0;

    for _ in 0..6 {
        let count = 1 + random.below(4_usize);
        let mut nodes = Nodes::new(count, 1 + random.below(count) as i64);

        for round in 0..40_i64 {
            let at = random.below(count);
            match random.below(8) {
                0 => nodes.nodes[at].is_up ^= true,
                1 => {
                    let id = Arc::clone(&nodes.nodes[at].member.id);
                    let incarnation = 1000 + round as u64;
                    nodes.nodes[at] = Node::start(&id, incarnation, 1 + random.below(4_u32) as u16);
                }
                2 => nodes.topology = topology(count, 1 + random.below(count) as i64),
                3 => {
                    // Series without samples in memory would leave; ordinals change.
                    let core = random.below(nodes.nodes[at].stores.len());
                    nodes.look();
                    let node = &mut nodes.nodes[at];
                    node.rounds[core] += 1;
                    for router in [&mut nodes.router, &mut nodes.other] {
                        let slot = router.layout.slot(&node.member.id, CoreId(core as u16));
                        drop(router.forget(slot, Some(node.rounds[core])));
                    }
                }
                4 | 5 => std::mem::swap(&mut nodes.router, &mut nodes.other),
                _ => {}
            }

            nodes.look();
            let ts_ns = NOW_NS - (100 - round) * SECOND_NS;
            let series: BTreeSet<usize> = (0..200).map(|_| random.below(300_usize)).collect();
            for number in &series {
                nodes.expect(&labels(*number), (ts_ns / 1_000_000, (*number as f64).to_bits()));
            }

            by_ordinal += nodes.write(&batch(series.into_iter(), ts_ns)).0;
        }

        for node in &nodes.nodes {
            assert_eq!(node.held(), node.expected, "SEED={}", random.seed());
        }
    }

    assert!(by_ordinal > 5_000, "{by_ordinal}");
}
