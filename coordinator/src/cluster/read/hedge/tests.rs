//! Pairs of three nodes, each of which responds, stalls or fails as a test says, on the simulated
//! clock.
#![cfg(debug_assertions)]

use super::*;
use m3_io::sim::World;
use m3_io::{Gate, Semaphore, spawn_join};
use std::cell::RefCell;
use std::rc::Rc;

const NEVER: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy)]
enum Does {
    Succeed,
    /// Succeeds when all heavy parts do.
    Heavy,
    /// Succeeds once the substitute has started.
    Wake,
    /// Fails once the substitute has started.
    Fail,
    Stall,
    /// Stalls, and its primary responds to no probe either.
    Freeze,
    /// Stalls, and its primary responds to probes just in time.
    Lag,
    /// Stalls with the only slot of a link.
    Hold,
    /// Succeeds once it has that slot.
    Queue,
}

struct Script {
    /// What the pairs ab, bc and ca do, and the substitute xy.
    pairs: [Does; 4],
    is_small: bool,
    heavy_until: time::Monotonic,
    hedged: Gate,
    slot: Semaphore,
    slow: RefCell<String>,
}

fn pair(nodes: &str) -> ReadPart {
    let primary = nodes[..1].into();
    let second = vec![nodes[1..].into()];
    ReadPart { primary, second, shards: Arc::new(ShardSet::new(1)) }
}

impl Hedged for Script {
    type Response = Arc<str>;

    async fn read_part(&self, part: ReadPart, is_substitute: bool) -> Result<Arc<str>, ReadError> {
        if is_substitute {
            self.hedged.close();
            // The late parts have their turn first.
            m3_io::yield_now().await;
        }

        match self.pairs["abcx".find(&*part.primary).unwrap()] {
            Does::Succeed => {}
            Does::Heavy => time::sleep_until(self.heavy_until).await,
            Does::Wake => self.hedged.closed().await,
            Does::Fail => {
                self.hedged.closed().await;
                return Err(ReadError::node(&part.primary, "it fails"));
            }
            Does::Hold => {
                let _slot = self.slot.acquire(1).await;
                std::future::pending::<()>().await;
            }
            Does::Queue => drop(self.slot.acquire(1).await),
            Does::Stall | Does::Freeze | Does::Lag => std::future::pending().await,
        }
        Ok(part.primary)
    }

    async fn probe(&self, node: &Arc<str>) {
        match self.pairs["abc".find(&**node).unwrap()] {
            Does::Freeze => std::future::pending().await,
            Does::Lag => time::sleep(PROBE_EVERY * 9 / 10).await,
            _ => {}
        }
    }

    fn substitutes(&self, _: &[ReadPart], slow: &Nodes) -> Option<Vec<ReadPart>> {
        // A majority is two of the three nodes.
        if slow.len() > 1 {
            return None;
        }

        self.slow.replace(slow.iter().map(|node| &**node).collect());
        Some(vec![pair("xy")])
    }

    fn note_slow(&self, slow: &Nodes) {
        assert_eq!(*self.slow.borrow(), String::from_iter(slow.iter().map(|node| &**node)));
    }

    fn is_small(&self) -> bool {
        self.is_small
    }
}

impl Script {
    fn new(pairs: [Does; 4]) -> Self {
        Self {
            pairs,
            is_small: false,
            heavy_until: time::now().plus(3 * PROBE_EVERY),
            hedged: Gate::new(),
            slot: Semaphore::new(1),
            slow: RefCell::default(),
        }
    }

    /// The primaries whose results count, and the nodes that were taken for slow.
    async fn read(&self, pairs: &[&str], patience_max: Duration) -> [String; 2] {
        let parts = pairs.iter().copied().map(pair).collect();
        let finished = Hedges::default().gather(self, parts, patience_max).await;
        [finished.map_or("failed".to_owned(), |all| all.responses.concat()), self.slow.take()]
    }
}

fn simulate<T: 'static>(work: impl Future<Output = T> + 'static) -> T {
    let world = World::new(0);
    let output = Rc::new(Cell::new(None));
    world.enter(|| {
        let output = Rc::clone(&output);
        let task = spawn_join(async move { output.set(Some(work.await)) });
        world.run(|| !task.is_finished());
    });
    output.take().expect("the task has finished")
}

/// Reads from all three pairs.
fn read(pairs: [Does; 4], patience_max: Duration) -> [String; 2] {
    simulate(async move { Script::new(pairs).read(&["ab", "bc", "ca"], patience_max).await })
}

/// A small read, which has only the pair ab.
fn read_small(pairs: [Does; 4]) -> [String; 2] {
    simulate(async move {
        let script = Script { is_small: true, ..Script::new(pairs) };
        script.read(&["ab"], NEVER).await
    })
}

#[test]
fn late_parts_count_all_or_not_at_all() {
    use Does::{Fail, Stall, Succeed, Wake};
    assert_eq!(read([Succeed, Stall, Stall, Succeed], NEVER), ["ax", "c"]);
    assert_eq!(read([Succeed, Wake, Stall, Succeed], NEVER), ["ax", "c"]);
    assert_eq!(read([Succeed, Wake, Fail, Succeed], NEVER), ["ax", "c"]);
    assert_eq!(read([Succeed, Wake, Wake, Stall], NEVER), ["abc", "c"]);
    assert_eq!(read([Succeed, Wake, Wake, Fail], NEVER), ["abc", "c"]);
    assert_eq!(read([Succeed, Wake, Fail, Fail], NEVER), ["failed", "c"]);
}

#[test]
fn the_other_parts_of_a_failed_read_do_not_block_its_substitutes() {
    use Does::{Fail, Hold, Queue, Succeed};
    assert_eq!(read([Succeed, Hold, Fail, Queue], NEVER), ["ax", "c"]);
}

#[test]
fn heavy_reads_are_sent_once() {
    use Does::{Heavy, Succeed};
    assert_eq!(read([Heavy, Heavy, Heavy, Succeed], NEVER), ["abc", ""]);
    // All work is in one shard.
    assert_eq!(read([Succeed, Succeed, Heavy, Succeed], NEVER), ["abc", ""]);
}

#[test]
fn a_probe_finds_a_stalled_node_that_the_results_do_not_single_out() {
    use Does::{Freeze, Stall, Succeed};
    assert_eq!(read([Succeed, Succeed, Freeze, Succeed], NEVER), ["abx", "c"]);
    assert_eq!(read([Stall, Freeze, Stall, Succeed], NEVER), ["x", "b"]);
}

#[test]
fn the_slow_node_of_a_pair_is_replaced_although_it_responds_to_probes() {
    use Does::{Heavy, Lag, Succeed};
    assert_eq!(read_small([Heavy, Lag, Succeed, Succeed]), ["x", "b"]);
    assert_eq!(read_small([Lag, Succeed, Succeed, Succeed]), ["x", "a"]);
    assert_eq!(read_small([Heavy, Succeed, Succeed, Succeed]), ["a", ""]);
}

#[test]
fn a_read_is_hedged_even_if_all_nodes_have_finished_a_part() {
    use Does::{Stall, Succeed};
    assert_eq!(read([Succeed, Stall, Succeed, Succeed], 2 * PATIENCE_MIN), ["acx", "b"]);
    assert_eq!(read([Succeed, Stall, Succeed, Succeed], NEVER), ["acx", "b"]);
}

#[test]
fn hedges_that_lose_become_rare_and_those_that_win_do_not() {
    let of_2000_reads = |is_won| {
        let work = async move {
            let hedges = Hedges::default();
            let script = Script::new([Does::Succeed; 4]);
            for _ in 0..2000 {
                hedges.gather(&script, Vec::new(), NEVER).await.unwrap();
                if hedges.patience(Duration::ZERO) == PATIENCE_MIN {
                    hedges.note(is_won);
                }
            }

            hedges.counts()
        };
        simulate(work)
    };

    assert_eq!(of_2000_reads(true).won, 2000);
    assert!((100..=111).contains(&of_2000_reads(false).lost));
}
