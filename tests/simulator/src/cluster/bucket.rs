//! Random runs with a bucket. Old periods are uploaded, rewritten and garbage-collected among late
//! writes, deletions, retention changes, crashes, lost disks, moves, clones, restores, downloads
//! and wrong clocks, while requests to the bucket are slow, lost or late. [`TIMING`] shortens the
//! protocol's waits from days to seconds.
//!
//! Suggested reading order: `server` (the faults, and what must hold at each request), `database`
//! (the clients), this file (the steps), `copies`, `settle` (what must hold in the end),
//! `recovery`, `races` (schedules that chance would not find), `damage`, `throttling`,
//! `routines`, `storage`, `request` and `disks`.

mod copies;
mod damage;
mod database;
mod disks;
mod races;
mod recovery;
mod request;
mod routines;
mod server;
mod settle;
mod storage;
mod throttling;

pub(super) use races::Race;
pub(super) use server::{Server, listen};

use super::losses::Backup;
use super::machine::Machine;
use super::{Event, Simulation, moves, network, until};
use copies::BackupClaim;
use database::{Contents, Database};
use m3_bucket::status::BucketStatus;
use m3_bucket::{BucketOptions, BucketSetup, Timing};
use m3_io::sim::{DiskSnapshot, Rng};
use m3_io::time;
use request::{BUCKET_NAME, PREFIX};
use server::Faults;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const DOWNLOAD: &str = "/api/v1/admin/bucket/download";
const SNAPSHOT: &str = "/api/v1/admin/tsdb/snapshot";
const CLEAN: &str = "/api/v1/admin/tsdb/clean_tombstones";
const HOUR: Duration = Duration::from_secs(3600);

const TIMING: Timing = Timing {
    check_every: Duration::from_millis(150),
    settle: Duration::from_millis(150),
    takeover: Duration::from_millis(600),
    retry_after: Duration::from_millis(400),
    renew_every: Duration::from_millis(1000),
    collect_every: Duration::from_millis(1000),
    earlier_runs_after: Duration::from_millis(1500),
};

/// Chooses the bucket settings of a node. Unless `collects` is set, garbage collection deletes no
/// objects during a run. Runs that restore an old copy of a disk need that, since nothing else
/// protects the objects that the copy refers to.
pub(super) fn setup(rng: &mut Rng, collects: bool) -> Arc<BucketSetup> {
    let options = BucketOptions {
        url: format!("s3://{BUCKET_NAME}/{PREFIX}"),
        after: HOUR,
        cache_bytes: [0, 200 << 10, 4 << 20][rng.index(3)],
        concurrency: 1 + rng.index(8),
        delete_after: if collects { Duration::from_millis(rng.below(1000)) } else { HOUR },
        ..BucketOptions::default()
    };
    let env = |name: &str| match name {
        "AWS_ENDPOINT_URL" => Some(format!("http://{}", server::address())),
        "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => Some("simulated".to_owned()),
        _ => None,
    };

    let mut setup = BucketSetup::new(&options, &env).expect("the settings are good");
    setup.part_bytes = if rng.chance(200) { 3000 } else { setup.part_bytes };
    setup.timing = match collects {
        true => TIMING,
        false => Timing { takeover: Duration::from_secs(10), ..setup.timing },
    };
    Arc::new(setup)
}

/// Sets the uptime after which a node deletes the claims that it wrote before a restart. A claim is
/// a file in the bucket that lists the objects which the node needs. In production that uptime is a
/// day. Takes effect at the node's next start.
fn set_day(node: &Machine, day: Duration) {
    let mut settings = node.settings.borrow_mut();
    let setup = settings.bucket.as_mut().expect("the node has a bucket");
    Arc::make_mut(setup).timing.earlier_runs_after = day;
}

async fn status(node: &Machine) -> Result<BucketStatus, String> {
    let mut response = node.get("/api/v1/status/bucket").await?;
    Ok(serde_json::from_value(response["data"].take()).expect("the status is understood"))
}

/// Repeats `attempt` until it succeeds, and panics after a timeout. Unlike in [`until`], the first
/// retries come after short pauses, so that a run waits less.
async fn soon<T>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    for pause_ms in [10, 20, 50, 100, 100, 200, 200, 200] {
        if let Ok(done) = attempt().await {
            return done;
        }
        time::sleep(Duration::from_millis(pause_ms)).await;
    }
    until(what, attempt).await
}

/// A copy of a disk that a later step restores.
enum Saved {
    Replica(Rc<Machine>, Backup),
    Standalone(DiskSnapshot, Contents),
}

/// A second standalone node that runs on a clone of the first node's disk, and cannot tell that it
/// is the clone.
struct Twin<'a> {
    database: Database<'a>,
    /// How many claims the original had written when it was cloned.
    claims_before: u32,
}

struct Run<'a> {
    sim: &'a Simulation,
    database: Database<'a>,
    twin: Option<Twin<'a>>,
    saved: Option<(Saved, BackupClaim)>,
    /// The claims that keep the objects of restored disks from garbage collection, until the
    /// restored nodes have written their own claims.
    restored: Vec<(Rc<Machine>, BackupClaim)>,
}

pub(super) async fn play(sim: &Rc<Simulation>, race: Option<Race>) {
    sim.bucket.are_copies_claimed.set(true);
    let standalone = sim.plan.is_standalone().then(|| Rc::clone(&sim.machines[0]));
    let ages = if race.is_some() { 1 } else { 1 + sim.below(3) as usize };
    let database = Database::new(sim, standalone, Contents::new(sim, ages));
    let mut run = Run { sim, database, twin: None, saved: None, restored: Vec::new() };

    run.nodes().iter().for_each(|node| sim.start(node));
    run.database.create().await;
    match race {
        Some(race) => Box::pin(race.play(sim, &mut run.database)).await,
        None => Box::pin(run.play_at_random()).await,
    }
    Box::pin(settle::check(run)).await;
}

impl<'a> Run<'a> {
    /// The nodes that should be running between two steps of the test. A run with a standalone node
    /// uses only the first machine, until it has cloned that node.
    fn nodes(&self) -> Vec<Rc<Machine>> {
        let count = if self.sim.plan.is_standalone() && self.twin.is_none() { 1 } else { 9 };
        self.sim.machines.iter().take(count).cloned().collect()
    }

    fn any_database(&mut self) -> &mut Database<'a> {
        match &mut self.twin {
            Some(twin) if self.sim.chance(500) => &mut twin.database,
            _ => &mut self.database,
        }
    }

    async fn play_at_random(&mut self) {
        let sim = self.sim;
        let faults = Faults::choose(sim);
        tracing::info!("{faults:?}");
        sim.bucket.faults.set(faults);
        self.database.write(700).await;
        sim.pause(300, 1200).await;
        if !sim.plan.is_standalone() && sim.chance(500) {
            moves::operate(sim).await;
        }

        for _ in 0..3 + sim.below(7) {
            Box::pin(self.step()).await;
            if sim.chance(600) {
                sim.pause(1, 900).await;
            }

            disks::check(sim);
            self.prune_restored().await;
            if sim.chance(500) {
                let database = self.any_database();
                let _ = database.check(&database.any_member()).await;
            }
        }
    }

    async fn step(&mut self) {
        let sim = self.sim;
        match sim.below(24) {
            0..5 => self.any_database().write(*sim.one_of(&[50, 300])).await,
            5..8 => {
                let database = self.any_database();
                database.delete_through(&database.members()).await;
                if sim.chance(600) {
                    let cleaned = database.any_member().send("POST", CLEAN, &[], b"").await;
                    sim.count(Event::TombstonesCleaned, cleaned.is_ok().into());
                }
            }
            8 | 9 => self.any_database().change_retention().await,
            10..13 => self.restart().await,
            13..16 if sim.plan.is_standalone() => self.clone_node().await,
            13..16 => moves::operate(sim).await,
            16..19 => self.back_up_or_restore().await,
            19 => {
                let span = Duration::from_millis(sim.below(3000));
                sim.log_fault(Event::BucketOutage, span);
                sim.bucket.is_down_until.set(Some(time::now().plus(span)));
            }
            20 => {
                let node = self.any_database().any_member();
                let method = if sim.chance(700) { "POST" } else { "DELETE" };
                sim.log_fault(Event::Download, (method, &node));
                let _ = node.send(method, DOWNLOAD, &[], b"").await;
            }
            21 => drop(self.any_database().any_member().send("POST", SNAPSHOT, &[], b"").await),
            22 if sim.plan.is_standalone() || sim.chance(200) => self.misset_clock().await,
            _ => self.forget_claims().await,
        }
    }

    /// Starts the nodes that are down, and waits until they serve.
    async fn start_all(&self) {
        let sim = self.sim;
        if let Some(twin) = &self.twin {
            // A claim is a file in the bucket that protects the objects which a node needs. After a
            // delay, a day in production, a cloned node deletes the claims that the original wrote
            // before the cloning. The protocol assumes that the original has written a new claim by
            // then, so the clone's delay stays long until that has happened. It takes two claims to
            // be sure, because one may have been in flight when the disk was cloned.
            let has_renewed = self.claims_of_original() >= twin.claims_before + 2;
            set_day(&sim.machines[1], if has_renewed { TIMING.earlier_runs_after } else { HOUR });
        }

        self.nodes().iter().for_each(|node| sim.start(node));
        for node in self.nodes() {
            let is_outside = || !sim.plan.is_standalone() && !sim.is_member(&node);
            let is_ready =
                async || node.ready().await.or_else(|why| is_outside().then_some(()).ok_or(why));
            soon("a node is not ready", is_ready).await;
        }
    }

    fn claims_of_original(&self) -> u32 {
        let written = self.sim.bucket.claims_written.borrow();
        written.get(&self.sim.machines[0].id).copied().unwrap_or_default()
    }

    /// Crashes or stops a node, in half of the cases while requests for objects in the bucket are
    /// in flight, and starts it again. If there are other replicas, the node may miss writes and a
    /// deletion, or lose its disk.
    async fn restart(&mut self) {
        let sim = self.sim;
        if sim.chance(500) {
            self.any_database().write(100).await;
            for _ in 0..=sim.below(6) {
                let _ = time::timeout(TIMING.takeover, sim.bucket.busy.notified()).await;
            }
            sim.pause(0, 8).await;
        }

        let node = self.any_database().any_member();
        sim.end_somehow(&node).await;
        if sim.plan.replicas > 1 && !sim.is_moving() {
            let mut others = sim.members();
            others.retain(|other| other.is_running());
            if sim.plan.replicas == 3 && sim.chance(500) {
                self.database.write_through(&others, 100).await;
                self.database.delete_through(&others).await;
                sim.pause(1, 1500).await;
            }
            if sim.chance(300) && !sim.is_moving() {
                sim.lose_disk(&node);
            }
        }
        self.start_all().await;
    }

    /// Starts a second standalone node on a clone of the first node's disk. In half of the cases
    /// the original is down for a while, but not so long that the clone would delete the original's
    /// claims, the files in the bucket that protect its objects from garbage collection.
    async fn clone_node(&mut self) {
        let sim = self.sim;
        let [original, node] = [0, 1].map(|at| Rc::clone(&sim.machines[at]));
        let Some(claim) = BackupClaim::write(sim, &original) else { return };
        let disk = original.host().snapshot_disk();
        let claims_before = self.claims_of_original();
        if node.is_running() {
            sim.end_somehow(&node).await;
        }

        sim.log_fault(Event::Clone, &node);
        node.host().restore_disk(disk);
        node.disks_lost.update(|count| count + 1);
        self.restored.push((Rc::clone(&node), claim));
        let contents = self.database.contents.clone();
        let mut database = Database::new(sim, Some(Rc::clone(&node)), contents);

        if sim.chance(500) {
            sim.end_somehow(&original).await;
            set_day(&node, HOUR);
            sim.start(&node);
            soon("a clone is not ready", async || node.ready().await).await;
            database.write(300).await;
            sim.pause(100, 300).await;
            self.prune_restored().await;
            sim.pause(500, 2000).await;
        }
        self.twin = Some(Twin { database, claims_before });
        self.start_all().await;
    }

    async fn back_up_or_restore(&mut self) {
        let sim = self.sim;
        let Some((saved, claim)) = self.saved.take() else {
            let node = self.database.any_member();
            let saved = match sim.plan.is_standalone() {
                true => {
                    Saved::Standalone(node.host().snapshot_disk(), self.database.contents.clone())
                }
                false if sim.plan.replicas == 1 || sim.is_moving() => return,
                false => Saved::Replica(Rc::clone(&node), Backup::take(sim, &node)),
            };
            self.saved = BackupClaim::write(sim, &node).map(|claim| (saved, claim));
            return self.database.write(300).await;
        };

        let node = match saved {
            Saved::Replica(..) if sim.is_moving() => return claim.prune(sim),
            Saved::Replica(node, backup) => {
                sim.end_somehow(&node).await;
                backup.restore(sim, &node).await;
                node
            }
            Saved::Standalone(disk, contents) => {
                let node = self.database.any_member();
                sim.end_somehow(&node).await;
                sim.log_fault(Event::RestoredBackup, &node);
                node.host().restore_disk(disk);
                node.disks_lost.update(|count| count + 1);
                self.database.contents = contents;
                node
            }
        };
        self.restored.push((node, claim));
        self.start_all().await;
    }

    async fn prune_restored(&mut self) {
        for (node, claim) in std::mem::take(&mut self.restored) {
            match copies::is_verified(&node).await {
                true => claim.prune(self.sim),
                false => self.restored.push((node, claim)),
            }
        }
    }

    async fn forget_claims(&self) {
        for node in self.nodes() {
            if copies::is_verified(&node).await {
                copies::forget_claims(self.sim, &node);
            }
        }
    }

    /// Sets a node's clock wrong by days for a moment. To that node, blocks may then look old
    /// enough to upload, and objects that garbage collection has marked as unused old enough to
    /// delete.
    async fn misset_clock(&mut self) {
        let sim = self.sim;
        let node = self.any_database().any_member();
        let offset = HOUR * (30 + sim.below(200) as u32);
        network::shift_clock(sim, Event::WrongClock, &node, sim.chance(700), offset);
        sim.pause(300, 1500).await;

        node.host().set_clock(Duration::ZERO);
        if !sim.plan.is_standalone() {
            // Gives the heartbeats time to tell the other nodes that the clock is right again.
            sim.pause(5000, 6000).await;
        }
    }
}
