//! A sender that scrapes two replicas of some targets every second, and retries as vmagent or
//! Prometheus does. It is behind a load balancer, which avoids a node that is cut off or paused.

use crate::cluster::{Simulation, now_ms};
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::HostId;
use m3_io::{race, time};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::Duration;

pub(super) const TARGETS: usize = 2;

/// For each target and replica, whether the condition of its alerts holds.
pub(super) type Levels = [[bool; 2]; TARGETS];

#[derive(Default)]
pub(super) struct Sender {
    pub(super) levels: Cell<Levels>,
    pub(super) avoided: Cell<Option<HostId>>,
    backlog: RefCell<VecDeque<(i64, Levels)>>,
}

impl Sender {
    pub(super) async fn run(&self, sim: &Simulation) {
        let scrape = async {
            loop {
                self.backlog.borrow_mut().push_back((now_ms(), self.levels.get()));
                time::sleep(Duration::from_secs(1)).await;
            }
        };
        race(scrape, self.send(sim)).await;
    }

    async fn send(&self, sim: &Simulation) {
        let pause_ms_max = *sim.one_of(&[5_000, 60_000, 60_000]);
        let scrapes_max = *sim.one_of(&[2, 100]);
        let mut pause_ms = 500;

        loop {
            let count = self.backlog.borrow().len().min(scrapes_max);
            if count == 0 || self.post(sim, &self.body(count)).await {
                self.backlog.borrow_mut().drain(..count);
                pause_ms = 500;
                sim.pause(250, 250).await;
            } else {
                pause_ms = pause_ms_max.min(2 * pause_ms);
                sim.pause(pause_ms, pause_ms + pause_ms / 10).await;
            }
        }
    }

    fn body(&self, count: usize) -> Vec<u8> {
        let backlog = self.backlog.borrow();
        let mut request = WriteRequestWriter::default();
        for target in 0..TARGETS {
            for (replica, name) in ["a", "b"].into_iter().enumerate() {
                let scrapes = backlog.iter().take(count);
                let samples = scrapes.map(|(ms, levels)| (*ms, f64::from(levels[target][replica])));
                let labels =
                    [("__name__", "level"), ("replica", name), ("shift", &target.to_string())];
                request.push(&labels, &Vec::from_iter(samples));
            }
        }
        request.body()
    }

    async fn post(&self, sim: &Simulation, body: &[u8]) -> bool {
        let node = sim.shuffled().into_iter().find(|node| Some(node.id) != self.avoided.get());
        let node = node.expect("a standalone node is never avoided");
        node.success(node.client().write(&[], body).await).is_ok()
    }
}
