//! Simulates a cluster: three to five nodes that run the production code, and a model of etcd, each
//! on its own simulated machine.
//!
//! A run has two phases. In the first phase, clients write, overwrite, delete and read at all nodes
//! while machines, the network and etcd fail. A request may be rejected, but no response may be
//! wrong. In the second phase nothing fails, and within a minute all replicas must be equal and
//! every node must serve.
//!
//! In a quarter of the seeds, shards move at random during the first phase. In another quarter, the
//! first phase is a script of faults around one move. An eighth of the seeds downsample, some with
//! an aggregator tier. Of the seeds without a script, a fifth evaluate recording and alerting
//! rules, and a third have `tenants`.
//!
//! Suggested reading order: `plan` (what a seed chooses), `ledger` (what must hold), `writers` and
//! `readers`, `network`, `outages` and `losses` (the faults), `changes` and `markers` (namespaces,
//! rules and restores of etcd), `moves` and `steps` (shard moves), `scenarios`, `operations` and
//! `stage` (the scripts), `windows`, `tier` and `statsd` (downsampling), `site` and `roaming` (a
//! second data center), `ruler`, `settle` (the second phase), `machine`, `admin`, `etcd`,
//! `retention`, `bucket`, `progress` (overload), `counts` (costs).
//!
//! Always holds: a seed gives the same run each time. No address here is reached by a real socket.

mod admin;
mod bucket;
mod changes;
mod counts;
mod deltas;
mod etcd;
mod ledger;
mod losses;
mod machine;
mod markers;
mod moves;
mod network;
mod operations;
mod outages;
mod plan;
mod progress;
mod readers;
mod retention;
mod roaming;
mod ruler;
mod scenarios;
mod scraping;
mod settle;
mod site;
mod stage;
mod statsd;
mod steps;
mod tenants;
mod tier;
mod windows;
mod writers;

use crate::{Event, Failure, Report, catch_failure, now_ms, periods, seconds};
pub use counts::{Requests, catch_up_after_idling, count_requests};
use etcd::Etcd;
use ledger::Ledger;
use m3_io::sim::{Crash, NameServer, Rng, World};
use m3_io::{Notify, Semaphore, spawn, spawn_join, time};
use machine::{Machine, name_of};
use plan::{Moves, Plan};
pub use progress::ProgressScenario;
pub use ruler::scenarios::RulerScenario;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// How long a run waits for any expected state of a cluster that has no faults.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How often the cluster is polled while a run waits for it.
const POLL_EVERY: Duration = Duration::from_millis(500);

/// Simulates a cluster with the clients and the faults that `seed` chooses.
///
/// # Errors
/// [`Failure`] if a response is wrong, a node exits by itself, or the cluster does not recover.
pub fn run(seed: u64) -> Result<Report, Failure> {
    run_seed(seed, "--cluster ", |rng| Plan::choose(seed, rng))
}

/// Runs `seed` with a second data center, which the cluster queries and forwards to.
///
/// # Errors
/// As [`run`], and if an acknowledged sample does not arrive at the second data center.
pub fn run_with_site(seed: u64) -> Result<Report, Failure> {
    run_seed(seed, "--sites ", |rng| Plan::choose(seed, rng).with_site())
}

/// Runs `seed` with a script of faults against recording and alerting rules ([`RulerScenario`]).
/// Consecutive seeds cycle through the scenarios.
///
/// # Errors
/// As [`run`], and if an alert or a recorded series is interrupted, or a failover is late.
pub fn run_rules(seed: u64) -> Result<Report, Failure> {
    run_seed(seed, "--rules ", |rng| Plan::for_ruler(seed, rng))
}

/// Runs `seed` with edits of alerting rules, outages of nodes, and a remote write client that
/// retries. Checks the notifications that a pager would get.
///
/// # Errors
/// [`Failure`] if a notification that an alert fires or is resolved is false, repeated or missing.
pub fn run_pages(seed: u64) -> Result<Report, Failure> {
    run_seed(seed, "--pages ", |rng| Plan::for_pages(seed, rng))
}

/// Runs `seed` with a script of overload or of a partly broken node ([`ProgressScenario`]).
/// Consecutive seeds cycle through the scenarios.
///
/// # Errors
/// As [`run`], and if a request fails or is late although the cluster could serve it.
pub fn run_progress(seed: u64) -> Result<Report, Failure> {
    run_seed(seed, "--progress ", |rng| Plan::for_progress(seed, rng))
}

/// Runs `seed` with retention rules that change, among deletions, shard moves, restores of backups
/// and wrong clocks.
///
/// # Errors
/// As [`run`], and if a sample that has expired under a rule is read, or is removed from disk too
/// early or never.
pub fn run_retention(seed: u64) -> Result<Report, Failure> {
    run_seed(seed, "--retention ", |rng| Plan::for_retention(seed, rng))
}

/// Runs `seed` with clients that send OTLP counters with delta temporality.
///
/// # Errors
/// As [`run`], and if a data point is not counted exactly once in the queried totals.
pub fn run_deltas(seed: u64) -> Result<Report, Failure> {
    run_seed(seed, "--deltas ", |rng| Plan::for_deltas(seed, rng))
}

/// Runs `seed` with targets that the cluster scrapes.
///
/// # Errors
/// As [`run`], and if a fault of the cluster shows in the series of a target.
pub fn run_scraping(seed: u64) -> Result<Report, Failure> {
    run_seed(seed, "--scraping ", Plan::for_scraping)
}

/// Runs `seed` with old blocks in an S3 bucket, whose requests are slow, lost and late.
///
/// # Errors
/// As [`run`], and if an object is overwritten, deleted while it is needed, or never
/// garbage-collected.
pub fn run_bucket(seed: u64) -> Result<Report, Failure> {
    run_seed(seed, "--bucket ", |rng| Plan::for_bucket(seed, rng))
}

fn run_seed(
    seed: u64,
    flags: &'static str,
    choose: impl FnOnce(&mut Rng) -> Plan,
) -> Result<Report, Failure> {
    catch_failure(seed, flags, || {
        let mut rng = Rng::new(seed.wrapping_add(0xc105));
        let plan = choose(&mut rng);
        let world = World::with_hosts(seed, plan.hosts() + plan.site.map_or(0, |_| site::HOSTS));
        world.enter(|| {
            let caught_before = m3_io::panics::caught();
            let sim = Rc::new(Simulation::new(&world, seed, plan, rng));
            let played = spawn_join(Rc::clone(&sim).play());
            world.run(|| !played.is_finished());
            assert_eq!(m3_io::panics::caught(), caught_before, "the work of requests panicked");

            for node in &sim.machines {
                let files = world.on(node.id, periods::block_files);
                sim.count(Event::PeriodFile, periods::count_periods(&files));
            }
            Report { trace: world.trace(), polls: world.polls(), ..sim.report.take() }
        })
    })
}

/// The state that the clients and the fault injectors of a run share. Both run on a machine that
/// never fails.
struct Simulation {
    world: Rc<World>,
    plan: Plan,
    etcd: Rc<Etcd>,
    /// The machines of all nodes except the aggregators.
    machines: Vec<Rc<Machine>>,
    aggregators: Vec<Rc<Machine>>,
    site: Option<site::Site>,
    ruler: ruler::Ruler,
    bucket: bucket::Server,
    name_server: OnceCell<Rc<NameServer>>,
    ledger: RefCell<Ledger>,
    /// The marker samples ([`markers`]) that are checked again when the faults are over.
    markers: RefCell<Vec<markers::Markers>>,
    /// Whether acknowledged samples may be lost for good ([`losses`]).
    has_lost_majority: Cell<bool>,
    inputs: windows::Inputs,
    statsd_sent: RefCell<statsd::Totals>,
    rng: RefCell<Rng>,
    report: RefCell<Report>,
    /// Notified when a write is acknowledged, which is the worst moment for a power cut.
    acked: Notify,
    /// A lock that is held while the simulated operator changes a document in etcd, such as the
    /// placement, or rolls etcd back.
    operator: Semaphore,
    /// Whether the first phase, which injects the faults, is over.
    is_calm: Cell<bool>,
}

impl Simulation {
    fn new(world: &Rc<World>, seed: u64, plan: Plan, mut rng: Rng) -> Self {
        tracing::info!("{plan:?}");
        let etcd = Etcd::start(world, plan.etcd_hosts(), Rng::new(rng.next_u64()));
        let mut machine = |host| Machine::new(world, host, plan.settings(host, &mut rng));
        let (aggregators, machines) =
            plan.node_hosts().map(&mut machine).partition(|node| plan.is_aggregator(node.id));
        let site = plan.site.map(|host| site::Site::new(host, machine));

        Self {
            world: Rc::clone(world),
            site,
            ruler: ruler::Ruler::default(),
            bucket: bucket::Server::default(),
            name_server: OnceCell::new(),
            ledger: RefCell::new(Ledger::new(plan.time_error_ms())),
            inputs: windows::Inputs::new(seed, plan.time_error_ms()),
            markers: RefCell::default(),
            has_lost_majority: Cell::new(false),
            statsd_sent: RefCell::default(),
            plan,
            etcd,
            machines,
            aggregators,
            rng: RefCell::new(rng),
            report: RefCell::default(),
            acked: Notify::new(),
            operator: Semaphore::new(1),
            is_calm: Cell::new(false),
        }
    }

    async fn play(self: Rc<Self>) {
        Box::pin(tenants::install(&self)).await;
        if self.plan.has_host_names() {
            Box::pin(progress::host::install(&self)).await;
        }
        network::set_up(&self);
        if self.plan.has_bucket {
            spawn(bucket::listen(Rc::clone(&self)));
        }
        if let Moves::Scripted(plan::Scenario::Bucket(race)) = self.plan.moves {
            return Box::pin(bucket::play(&self, race)).await;
        }

        self.start_all();
        if self.plan.moves == Moves::Scripted(plan::Scenario::RetentionRules) {
            return Box::pin(retention::play(&self)).await;
        }
        if self.plan.moves == Moves::Scripted(plan::Scenario::Deltas) {
            return Box::pin(deltas::play(&self)).await;
        }
        if self.plan.moves == Moves::Scripted(plan::Scenario::Scraping) {
            return Box::pin(scraping::play(&self)).await;
        }
        if let Moves::Scripted(plan::Scenario::Pages { are_inputs_scraped, has_history }) =
            self.plan.moves
        {
            return Box::pin(ruler::pages::play(&self, are_inputs_scraped, has_history)).await;
        }
        if self.plan.is_standalone() {
            Box::pin(ruler::prepare(&self)).await;
            Box::pin(RulerScenario::StandaloneRestarts.play(&self)).await;
            return Box::pin(ruler::check_final(&self, || Ok(()))).await;
        }

        admin::create(&self).await;
        Box::pin(tier::create(&self, false)).await;
        changes::prepare(&self).await;
        writers::write_history(&self).await;
        Box::pin(ruler::prepare(&self)).await;
        Box::pin(tenants::prepare(&self)).await;
        Box::pin(windows::prepare(&self)).await;

        let site_tasks = site::start(&self);
        match self.plan.moves {
            Moves::Scripted(scenario) => {
                self.log_fault(Event::Scenario, scenario);
                Box::pin(scenarios::play(&self, scenario)).await;
            }
            _ => Box::pin(Rc::clone(&self).play_at_random()).await,
        }

        self.etcd.hold(&[]);
        self.is_calm.set(true);
        for task in site_tasks {
            task.await;
        }

        settle::check(&self).await;
    }

    async fn play_at_random(self: Rc<Self>) {
        let mut tasks = vec![
            spawn_join(admin::change_placement(Rc::clone(&self))),
            spawn_join(changes::make(Rc::clone(&self))),
            spawn_join(network::misset_clock(Rc::clone(&self))),
            spawn_join(writers::delete(Rc::clone(&self))),
            spawn_join(network::disturb(Rc::clone(&self))),
            spawn_join(network::disturb_etcd(Rc::clone(&self))),
            spawn_join(windows::write(Rc::clone(&self))),
            spawn_join(windows::change_closed(Rc::clone(&self))),
            spawn_join(windows::delete(Rc::clone(&self))),
            spawn_join(windows::read(Rc::clone(&self))),
            spawn_join(tenants::explode(Rc::clone(&self))),
            spawn_join(statsd::send(Rc::clone(&self))),
        ];

        for node in &self.machines {
            tasks.push(spawn_join(writers::write(Rc::clone(&self), Rc::clone(node))));
            tasks.push(spawn_join(readers::read(Rc::clone(&self), Rc::clone(node))));
        }

        outages::inject(&self).await;
        self.is_calm.set(true);
        for task in tasks {
            task.await;
        }
    }

    /// Starts the nodes that are down. A node may get a different number of cores than before.
    fn start_all(&self) {
        self.all_nodes().iter().for_each(|node| self.start(node));
    }

    /// Starts a node that is down. A node that is marked as destroyed stays down until it has been
    /// removed from the placement, the list of the cluster's nodes.
    fn start(&self, node: &Rc<Machine>) {
        node.is_destroyed.update(|is_destroyed| is_destroyed && self.is_member(node));
        if !node.is_running() && !node.is_destroyed.get() {
            node.start(1 + self.below(self.plan.cores_max()) as usize);
        }
    }

    /// Crashes a node, or stops it gracefully if `crash` is `None`, and waits until it has exited.
    async fn end(&self, node: &Machine, crash: Option<Crash>) {
        let event = match crash {
            Some(Crash::Process) => Event::Kill,
            Some(Crash::Power) => Event::PowerCut,
            None => Event::Stop,
        };
        self.log_fault(event, node);
        node.begin_end(crash);
        node.ended().await;
    }

    async fn end_somehow(&self, node: &Machine) {
        self.end(node, *self.one_of(&[Some(Crash::Process), Some(Crash::Power), None])).await;
    }

    fn lose_disk(&self, node: &Machine) {
        self.log_fault(Event::LostDisk, node);
        node.disks_lost.update(|count| count + 1);
        node.host().lose_disk();
        if let Some(blank) = node.blank_disk.take() {
            node.host().restore_disk(blank);
            node.blank_disk.set(Some(node.host().snapshot_disk()));
        }
    }

    /// Whether `node` is in the placement, the list of the cluster's nodes and their shards in
    /// etcd.
    fn is_member(&self, node: &Machine) -> bool {
        self.etcd.placement().instances.contains_key(&name_of(node.id))
    }

    fn members(&self) -> Vec<Rc<Machine>> {
        self.machines.iter().filter(|node| self.is_member(node)).cloned().collect()
    }

    fn below(&self, bound: u64) -> u64 {
        self.rng.borrow_mut().below(bound)
    }

    fn chance(&self, per_mille: u32) -> bool {
        self.rng.borrow_mut().chance(per_mille)
    }

    fn one_of<'a, T>(&self, all: &'a [T]) -> &'a T {
        &all[self.rng.borrow_mut().index(all.len())]
    }

    fn any_node(&self) -> &Rc<Machine> {
        self.one_of(&self.machines)
    }

    /// The storage nodes and the aggregators.
    fn all_nodes(&self) -> Vec<Rc<Machine>> {
        [&self.machines[..], &self.aggregators].concat()
    }

    /// The storage nodes, in a random order.
    fn shuffled(&self) -> Vec<Rc<Machine>> {
        self.shuffle(self.machines.clone())
    }

    fn shuffle(&self, mut nodes: Vec<Rc<Machine>>) -> Vec<Rc<Machine>> {
        nodes.sort_by_cached_key(|_| self.below(u64::MAX));
        nodes
    }

    async fn pause(&self, least_ms: u64, most_ms: u64) {
        let span_us = self.rng.borrow_mut().between(least_ms * 1000, most_ms * 1000);
        time::sleep(Duration::from_micros(span_us)).await;
    }

    fn count(&self, event: Event, times: u64) {
        self.report.borrow_mut().note(event, times);
    }

    fn log_fault(&self, event: Event, what: impl std::fmt::Debug) {
        tracing::info!("{event:?}: {what:?}");
        self.count(event, 1);
    }
}

/// Repeats `attempt` until it succeeds. Panics with the last error after [`TIMEOUT`].
async fn until<T>(what: &str, attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    within(TIMEOUT, what, attempt).await
}

async fn within<T>(
    most: Duration,
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    let begun = time::now();
    loop {
        let why = match attempt().await {
            Ok(done) => return done,
            Err(why) => why,
        };
        assert!(time::now().since(begun) < most, "{what} after {most:?}: {why}");
        time::sleep(POLL_EVERY).await;
    }
}

/// The Unix time at which every run begins. It is also the start of a block.
const EPOCH_MS: i64 = m3_io::sim::EPOCH_NS / 1_000_000;
