//! The load on a tier: a writer that sends samples as time passes, and a reader that records every
//! value that a window ever shows.
//!
//! In the end each window must have the value of all its samples. It must never have shown another
//! one, unless it was computed before all its samples were on the nodes that were read.

use super::rig::{Rig, SOME_PODS, Shape};
use crate::cluster::faults::load::{Load, latencies};
use crate::cluster::windows::{ALL, Hits, OPEN_WINDOWS, ROLLUPS, read_windows};
use crate::harness::{Client, SetOnDrop, now_ms, wait_until};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The time between two samples of a series.
const INTERVAL_MS: i64 = 250;
/// The first samples are so many seconds old, so that windows are due sooner.
pub const HEAD_START: i64 = 8;

pub struct Traffic {
    pub load: Load,
    begin_ms: i64,
    /// The last window that has shown a rollup.
    newest: AtomicI64,
    /// Each series, window and the bits of a value that it has shown.
    seen: Mutex<BTreeSet<(String, i64, u64)>>,
    /// The windows that may have been computed from a part of their samples.
    in_doubt: Mutex<Vec<RangeInclusive<i64>>>,
}

impl Traffic {
    /// Creates rules, runs `faults` under load, and then checks all windows.
    pub fn run(rig: &mut Rig, faults: impl FnOnce(&mut Rig, &Self)) {
        rig.add_rules(&ROLLUPS, SOME_PODS);
        let hits = &mut Hits::since(HEAD_START, &ROLLUPS);
        let apis = rig.shape.coordinators().into_iter().map(|at| rig.cluster.specs[at].api());
        let load = Load::new(apis.collect(), 0);
        let begin_ms = hits.begin_ms;
        let traffic = &Self {
            load,
            begin_ms,
            newest: AtomicI64::new(-1),
            seen: Mutex::default(),
            in_doubt: Mutex::default(),
        };

        let mut client = rig.client();
        let begun = Instant::now();
        let is_checked = AtomicBool::new(false);

        std::thread::scope(|scope| {
            let running = traffic.load.running();
            let _checking = SetOnDrop(&is_checked);
            scope.spawn(|| traffic.read(&mut client, &is_checked));

            let hits = &mut *hits;
            let writer = scope.spawn(move || traffic.write(hits));
            traffic.load.wait_for_acks(&[0], 1);
            faults(rig, traffic);
            traffic.load.wait_for_acks(&[0], 2);
            drop(running);
            writer.join().unwrap().wait_until_exact(&mut rig.client());
        });
        traffic.check_history(rig.shape, hits, begun);
    }

    /// The number of the window that a sample with the current time belongs to.
    pub fn current_window(&self) -> i64 {
        (now_ms() - self.begin_ms) / 1000
    }

    /// Waits until `count` windows that are still open now have been stored.
    #[track_caller]
    pub fn wait_for_windows(&self, count: i64) {
        self.wait_for_window((self.current_window() - OPEN_WINDOWS).max(0) + count - 1);
    }

    /// Waits until this window, or a later one, has been stored.
    #[track_caller]
    pub fn wait_for_window(&self, window: i64) {
        wait_until(&format!("window {window} is stored"), || {
            assert!(!self.load.is_over(), "a client has failed");
            self.newest.load(SeqCst) >= window
        });
    }

    /// Notes that a node that is read may have lacked the samples from the window `first` on until
    /// now. The windows that have closed meanwhile may show a part of their values at first.
    pub fn allow_partial_since(&self, first: i64) {
        let closed = first..=self.current_window() - OPEN_WINDOWS;
        if !closed.is_empty() {
            self.in_doubt.lock().unwrap().push(closed);
        }
    }

    /// Like Prometheus, it repeats a request until it is accepted, and then sends what has accrued.
    fn write<'a>(&self, hits: &'a mut Hits) -> &'a Hits {
        let _running = self.load.running();
        let mut clients = self.load.clients();
        let mut next_ms = INTERVAL_MS / 2;
        let mut home = 0;

        while !self.load.is_over() {
            sleep(Duration::from_millis(INTERVAL_MS as u64));
            let times: Vec<_> =
                (next_ms..=now_ms() - self.begin_ms).step_by(INTERVAL_MS as usize).collect();
            let Some(last_ms) = times.last() else { continue };
            let body = hits.add(&times);
            wait_until("the write is accepted", || {
                home = (home + 1) % clients.len();
                let is_acked = self.load.send(&mut clients, home, &body);
                sleep(Duration::from_millis(if is_acked { 0 } else { 200 }));
                is_acked
            });

            self.allow_partial_since(next_ms / 1000);
            next_ms = last_ms + INTERVAL_MS;
        }

        hits
    }

    fn read(&self, client: &mut Client, is_checked: &AtomicBool) {
        let _running = self.load.running();
        while !is_checked.load(SeqCst) {
            sleep(Duration::from_millis(600));
            // Far enough back to see a window change after the next round of faults.
            let seconds = self.current_window() - self.newest.load(SeqCst) + 20;
            let values = read_windows(client, &format!("{ALL}[{seconds}s]"), self.begin_ms);
            for ((name, window), value) in values.unwrap_or_default() {
                if name == "hits_by_app" {
                    self.newest.fetch_max(window, SeqCst);
                }
                self.seen.lock().unwrap().insert((name, window, value.to_bits()));
            }
        }
    }

    fn check_history(&self, shape: Shape, hits: &Hits, begun: Instant) {
        let expected = hits.expected();
        let in_doubt = self.in_doubt.lock().unwrap();
        let mut partial = BTreeSet::new();

        for (name, window, bits) in &*self.seen.lock().unwrap() {
            let value = f64::from_bits(*bits);
            let right = expected.get(&(name.clone(), *window));
            if Some(&value) == right {
                continue;
            }

            let is_allowed = if hits.rollups.iter().any(|(rollup, _)| rollup == name) {
                // A running sum carries a partial value into all later windows.
                in_doubt.iter().any(|windows| windows.start() <= window)
            } else {
                right > Some(&value) && in_doubt.iter().any(|windows| windows.contains(window))
            };

            assert!(
                is_allowed,
                "{name} was {value} in window {window}, not {right:?}; {in_doubt:?}"
            );
            partial.insert(*window);
        }

        let writes = self.load.since(begun);
        println!(
            "{shape:?}: {} values of {} samples are exact; windows that were partial at first: \
             {partial:?}, allowed: {in_doubt:?}; writes: {}, {} repeated",
            expected.len(),
            hits.samples.len(),
            latencies(&writes),
            writes.iter().filter(|one| !one.rejections.is_empty()).count(),
        );
    }
}
