//! Runs a whole node in a simulated world that is generated from a seed. Its clients keep a
//! *ledger* of what they sent and what was acknowledged, against which every read is validated.
//!
//! [`run`] runs one seed. Clients write, import, read, search and delete series, and create and
//! delete a namespace. The node is killed, loses power, is stopped and gets I/O errors. After each
//! exit it is started again, with a random number of cores. An *incarnation* is the node's life
//! from one start to the next exit.
//!
//! Suggested reading order: [`ledger`] (what must hold), `clients` (what
//! is done), [`client`] (HTTP), this file (the incarnations of the node). [`session`] is for
//! scripted tests instead. Some seeds are about downsampling ([`windows`]). [`cluster`] has seeds
//! of its own, with several nodes.
//!
//! Always holds: a seed gives the same run each time ([`Report::trace`]), so its number is enough
//! to replay a failure: `cargo run -p m3-sim -- --seed N`.

// Release builds have no simulated world (`m3_io::sim`).
#![cfg(debug_assertions)]

pub mod client;
mod clients;
pub mod cluster;
pub mod ledger;
pub mod log;
mod periods;
mod report;
pub mod session;
pub mod windows;

// A dependency only so that the simulator shares the build of the tests.
use m3_testing as _;

use clients::{Clients, snapshots};
use m3_config::Config;
use m3_io::descriptors::DescriptorShares;
use m3_io::sim::{Crash, Direct, End, Faults, NodeEnded, Rng, World};
use m3_io::time;
use m3_state::settings::Settings;
use m3ring::node::{self, NodeError};
pub use report::{Event, Report};
use std::cell::Cell;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Mutex;
use std::time::Duration;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub seed: u64,
    /// The flags of `m3-sim` that choose the kind of run, each followed by a space.
    pub flags: &'static str,
    pub text: String,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Failure { seed, flags, text } = self;
        write!(f, "seed {seed}: {text}\nagain: cargo run -p m3-sim -- {flags}--seed {seed}")
    }
}

/// One in this many seeds tests downsampling instead.
const WINDOWS_EVERY: u64 = 16;
/// The maximum number of incarnations before the last incarnation, which has no faults.
const INCARNATIONS_MAX: u64 = 6;
/// The share of seeds in which the disk is full from time to time, in thousandths.
const FULL_DISKS: u32 = 250;

/// The chance that a snapshot is opened between two incarnations of the node, in thousandths. The
/// other snapshots are opened at the end of the run.
const OPENED_EARLY: u32 = 300;

/// Simulates a single node with the clients and the faults that `seed` chooses.
///
/// # Errors
/// [`Failure`] if an acknowledged sample is lost, if something is read that was never sent, or if
/// the node exits in a way that it must not.
pub fn run(seed: u64) -> Result<Report, Failure> {
    catch_failure(seed, "", || {
        if seed % WINDOWS_EVERY == WINDOWS_EVERY - 1 {
            let compared = match seed / WINDOWS_EVERY % 4 {
                2 => windows::backfill::play(seed),
                _ => windows::random::scenario(&mut Rng::new(seed)).play(seed, true),
            };
            let mut report = Report::default();
            report.note(Event::WindowCompared, compared);
            return report;
        }

        let world = World::new(seed);
        world.enter(|| NodeRunner::new(&world, seed).all())
    })
}

/// [`run`] or [`cluster::run`].
pub type RunSeed = fn(u64) -> Result<Report, Failure>;

#[derive(Debug, Default)]
pub struct Summary {
    pub passed: u64,
    /// The sum over the seeds that passed.
    pub report: Report,
    pub failure: Option<Failure>,
}

/// Runs `seeds` on several threads, each seed on one thread. No seed begins after the first
/// failure.
pub fn run_seeds(seeds: Range<u64>, threads: u64, run: RunSeed) -> Summary {
    let shared = Mutex::new((seeds, Summary::default()));
    let lock = || shared.lock().expect("no thread panics with the lock");
    let next_seed = || lock().0.next();

    let work = || {
        while let Some(seed) = next_seed() {
            let result = run(seed);
            let (seeds, summary) = &mut *lock();
            match result {
                Ok(report) => {
                    summary.passed += 1;
                    summary.report.add(&report);
                }
                Err(failure) => {
                    *seeds = 0..0;
                    summary.failure.get_or_insert(failure);
                }
            }
        }
    };

    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    std::mem::take(&mut lock().1)
}

/// Turns a panic of `run` into the failure of `seed`.
fn catch_failure(
    seed: u64,
    flags: &'static str,
    run: impl FnOnce() -> Report,
) -> Result<Report, Failure> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|payload| {
        let text = payload.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
        Failure { seed, flags, text: text.unwrap_or("a panic without a text").to_owned() }
    })
}

/// Runs a node until it exits; `None` if it crashed or panicked, which [`World::end`] tells apart.
fn run_node(settings: &Settings) -> Option<Result<(), NodeError>> {
    match catch_unwind(AssertUnwindSafe(|| node::run(settings, |_| {}))) {
        Ok(result) => Some(result),
        Err(payload) if payload.is::<NodeEnded>() => None,
        // Any other panic comes from a simulated client that saw a violated invariant.
        Err(payload) => resume_unwind(payload),
    }
}

/// The wall clock of the calling machine. On the clients' machine it shows the true time.
#[must_use]
pub fn now_ms() -> i64 {
    time::wall_ns() / 1_000_000
}

/// Formats a time as seconds with three decimals, for the time parameters of the API.
fn seconds(ms: i64) -> String {
    format!("{}.{:03}", ms / 1000, ms % 1000)
}

/// What the node logs when it stops because its disk failed.
const STOPPING: [&str; 2] = ["commit log failed", "KV store failed"];

/// The only error with which a start may fail on a full disk: the node cannot store the number that
/// it assigns to a new namespace.
const NO_SPACE_FOR_NUMBERS: &str = "cannot write /data/kv/store.kv.tmp: No space left on device";

/// Runs the incarnations of the node, one after another, on the same disk.
struct NodeRunner {
    world: Rc<World>,
    rng: Rng,
    clients: Clients,
    settings: Settings,
    report: Report,
    /// Panics that were caught on this thread before this seed.
    caught_before: u64,
    /// Whether the disk is full from time to time.
    has_full_disk: bool,
    is_last: Rc<Cell<bool>>,
}

impl NodeRunner {
    fn new(world: &Rc<World>, seed: u64) -> Self {
        let mut rng = Rng::new(seed.wrapping_add(0x11fe));
        let settings = settings(&mut rng);
        let clients = Clients::start(world, &mut rng, settings.config.http_listen);
        let caught_before = m3_io::panics::caught();
        let world = Rc::clone(world);
        let report = Report::default();
        let is_last = Rc::default();
        let has_full_disk = false;
        Self { world, rng, clients, settings, report, caught_before, has_full_disk, is_last }
    }

    fn all(mut self) -> Report {
        if self.rng.chance(FULL_DISKS) {
            self.fill_disk_sometimes();
        }

        // Expect the data of a deleted namespace to be kept only if the disk never fills. On a full
        // disk, the node removes that data before the usual delay (`free_after`) has passed.
        let are_kept = !self.has_full_disk && self.rng.chance(500);
        if !are_kept {
            self.settings.config.free_after = Duration::ZERO;
        }

        self.clients.expect_deleted_back(are_kept);
        for _ in 0..self.rng.between(2, INCARNATIONS_MAX) {
            self.one();
            if !self.has_full_disk && self.rng.chance(OPENED_EARLY) {
                self.open_snapshot();
            }
        }

        self.last();
        while self.open_snapshot() {}

        // The run removes no file, so there must be no empty `.damaged` file, with which the node
        // marks a missing block file.
        let files = periods::block_files();
        let mark = files.iter().find(|file| file.len == 0 && file.name.ends_with(".damaged"));
        assert!(mark.is_none(), "a start missed a file that was not needed: {mark:?}");

        self.report.note(Event::BlockFile, files.len() as u64);
        self.report.note(Event::PeriodFile, periods::count_periods(&files));
        self.clients.add_counts(&mut self.report);
        Report { trace: self.world.trace(), polls: self.world.polls(), ..self.report }
    }

    /// Starts the node, and runs it until a crash, an I/O error or a signal ends it.
    fn one(&mut self) {
        self.settings.cpus = (0..self.rng.between(1, 3) as usize).collect();
        let faults = self.faults();
        self.world.set_faults(faults);

        // In a run with a full disk, writes must be rejected quickly, but only if no I/O errors are
        // injected. After such an error, the commit log has to attempt a write to find out whether
        // there is space, which takes time.
        let is_healthy = faults == Faults { short: faults.short, ..Faults::default() };
        self.clients.expect_quick_writes(self.has_full_disk && is_healthy);

        let before = self.world.injected();
        let ends = Rc::new(Cell::new(false));
        self.end_some_time(&ends);
        let ended = self.start();

        // If the node has exited before its scheduled crash or stop, cancels that, so that it does
        // not hit the node after its next start.
        ends.set(true);
        let injected = self.world.injected() - before;
        self.world.set_faults(Faults { short: faults.short, ..Faults::default() });
        self.validate(ended, injected);
        self.clients.node_ended();
    }

    /// Chooses the I/O faults to inject from the node's next start until its exit. In half of the
    /// cases there are no errors.
    fn faults(&mut self) -> Faults {
        let short = if self.rng.chance(500) { 30 } else { 0 };
        let none = Faults { short, ..Faults::default() };
        let mut faults = match self.rng.below(8) {
            0 => Faults { sync: 20, ..none },
            1 => Faults { write: 10, full: 10, ..none },
            2 => Faults { read: 30, ..none },
            3 => Faults { read: 3, write: 3, full: 3, sync: 5, ..none },
            _ => none,
        };

        if self.has_full_disk {
            // In these runs only a disk that is really full may report that it is full.
            faults.full = 0;
        }
        faults
    }

    /// From now on fills the disk for a few seconds at a time, as another program might. A full
    /// disk must never make the node exit, or keep it from starting.
    fn fill_disk_sometimes(&mut self) {
        self.has_full_disk = true;
        let world = Rc::clone(&self.world);
        let mut rng = Rng::new(self.rng.next_u64());
        let is_last = Rc::clone(&self.is_last);

        self.world.spawn(async move {
            while !is_last.get() {
                time::sleep(Duration::from_micros(rng.below(1_500_000))).await;
                if is_last.get() {
                    return;
                }
                let most = 1 << rng.between(1, 18);
                world.fill_disk(Some(rng.below(most)));
                time::sleep(Duration::from_micros(rng.below(3_000_000))).await;
                world.fill_disk(None);
            }
        });
    }

    /// Schedules a crash or a graceful stop of the node, at a random time after its next start.
    /// Setting `is_over` cancels it.
    fn end_some_time(&mut self, is_over: &Rc<Cell<bool>>) {
        // Some crashes and stops come while the node is still starting.
        let usual = if self.has_full_disk { 4000 } else { 1500 };
        let most = if self.rng.chance(200) { 20 } else { usual };
        let after = Duration::from_micros(self.rng.between(100, most * 1000));
        let how = match self.rng.below(20) {
            0..7 => Some(Crash::Process),
            7..16 => Some(Crash::Power),
            _ => None,
        };

        let world = Rc::clone(&self.world);
        let is_over = Rc::clone(is_over);
        self.world.spawn(async move {
            time::sleep(after).await;
            if is_over.get() {
                return;
            }
            match how {
                Some(how) => world.crash(how),
                None => world.terminate(),
            }
        });
    }

    fn start(&mut self) -> Option<Result<(), NodeError>> {
        self.report.note(Event::Start, 1);
        // Whether the file system supports direct I/O changes at random, so that a node continues
        // files with direct writes that were begun without them, and the reverse.
        self.world.set_direct(match self.rng.below(6) {
            0 => Direct::NotOpened,
            1 => Direct::NotWritten,
            _ => Direct::Taken,
        });
        run_node(&self.settings)
    }

    fn validate(&mut self, ended: Option<Result<(), NodeError>>, injected: u64) {
        // Check the counter of caught panics. A request whose handler panics still gets a response,
        // so no client would notice.
        let caught = m3_io::panics::caught() - self.caught_before;
        assert_eq!(caught, 0, "the work of requests panicked");

        let event = match (ended, self.world.end()) {
            (Some(Ok(())), _) => Event::Stop,
            (Some(Err(error)), _) => {
                // A start may fail after an injected I/O error, or in one case on a full disk: a
                // namespace that was created just before the last exit has no internal id yet, and
                // the node cannot store the id that it assigns at its start.
                let is_excused = injected > 0 || error.to_string().contains(NO_SPACE_FOR_NUMBERS);
                assert!(is_excused, "the node did not start: {error}");
                Event::FaultExit
            }
            (None, End::Crashed(Crash::Process)) => Event::Kill,
            (None, End::Crashed(Crash::Power)) => Event::PowerCut,
            (None, End::Panicked(text)) => {
                let is_known = STOPPING.iter().any(|reason| text.contains(reason));
                assert!(injected > 0 && is_known, "the node panicked: {text}");
                Event::FaultExit
            }
            (None, End::Returned) => panic!("the node ended in no known way"),
        };
        self.report.note(event, 1);
    }

    /// Starts a node whose data directory is the oldest snapshot that has not been checked yet, and
    /// validates that node's samples. Returns false if there is no such snapshot.
    fn open_snapshot(&mut self) -> bool {
        let Some(taken) = self.clients.next_snapshot() else { return false };
        let name = taken.name.clone();
        let mut settings = self.settings.clone();
        settings.cpus = (0..self.rng.between(1, 3) as usize).collect();
        settings.config.data_dir = Path::new("/data/snapshots").join(&name);
        settings.config.http_listen = "127.0.0.1:7211".parse().expect("an address");
        settings.config.metrics_listen = "127.0.0.1:7213".parse().expect("an address");
        self.world.set_faults(Faults::default());

        let is_validated = Rc::new(Cell::new(false));
        let world = Rc::clone(&self.world);
        let validated = Rc::clone(&is_validated);
        let addr = settings.config.http_listen;
        self.world.spawn(async move {
            snapshots::validate(taken, addr).await;
            validated.set(true);
            world.terminate();
        });

        let ended = run_node(&settings)
            .unwrap_or_else(|| panic!("the node on snapshot {name} ended: {:?}", self.world.end()));
        assert!(ended.is_ok() && is_validated.get(), "snapshot {name} is not opened: {ended:?}");
        self.report.note(Event::SnapshotCompared, 1);
        true
    }

    /// Starts the node for the last time, without faults, and compares all its samples with the
    /// clients' records of their writes.
    fn last(&mut self) {
        self.settings.cpus = (0..self.rng.between(1, 3) as usize).collect();
        self.world.set_faults(Faults::default());
        self.is_last.set(true);
        self.world.fill_disk(None);
        self.clients.compare_and_stop(&self.world);

        let ended = self.start();
        assert!(
            matches!(ended, Some(Ok(()))),
            "the last incarnation: {ended:?}, {:?}",
            self.world.end()
        );
        assert!(self.clients.has_compared(), "the last incarnation ended before it was compared");
        assert_eq!(m3_io::panics::caught(), self.caught_before, "the work of requests panicked");
    }
}

/// The settings of a node, with small commit log segments, so that new segments begin often.
fn settings(rng: &mut Rng) -> Settings {
    let config = Config::default();
    let mut settings = Settings::from_config(&config).expect("the default configuration is good");
    settings.config.data_dir = PathBuf::from("/data");

    // Allows so few open files that block files are closed and opened again.
    settings.shares = DescriptorShares { files: 6, connections: 1000 };
    settings.config.http_listen = "127.0.0.1:7201".parse().expect("an address");
    settings.config.metrics_listen = "127.0.0.1:7203".parse().expect("an address");
    settings.config.exposure.has_admin_api = true;
    settings.segment_bytes = 16 << (10 + rng.below(4));
    settings.flush.log_bytes_max = 1 << (6 + rng.below(10));
    settings.flush.check_every = Duration::from_millis(rng.between(1, 200));
    settings.flush.files_per_block_max = rng.between(2, 8) as usize;
    settings.config.scrub_every = Duration::from_millis(rng.below(2000));
    settings.tick_every = Duration::from_millis(rng.between(5, 500));
    settings.flush.tombstones_max = rng.below(6) as usize;
    settings.flush.unused_series_min = rng.between(1, 20) as u32;
    settings.cells_per_part = settings.flush.unused_series_min.is_multiple_of(3).then_some(1);
    settings.memory_limit = u64::MAX;
    settings
}
