//! What a seed chooses before anything runs: the cluster, its settings and the kinds of faults.
//!
//! Each seed leaves out some kinds of faults. With all kinds at once few requests would succeed,
//! and the recovery from one fault could hide that another fault is never repaired.

use super::machine::{API_PORT, NODE_PORT, name_of};
use super::{
    ProgressScenario, RulerScenario, bucket, deltas, etcd, ruler, site, statsd, tenants, windows,
};
use m3_io::descriptors::DescriptorShares;
use m3_io::sim::{HostId, Rng};
use m3_state::settings::Settings;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// The shortest `blocks.freeAfter` in runs with retention rules.
pub(super) const FREE_AFTER_S: u64 = 30;

/// Whether and how shards move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Moves {
    None,
    /// The operator changes the placement at random, under all faults.
    Random,
    Scripted(Scenario),
}

/// The scripts in [`super::scenarios`] and [`super::operations`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scenario {
    SplitWhileCopying,
    SplitAtFreeze,
    SplitAtFinish,
    StaleSources,
    StaleMajority,
    StaleBootstrap,
    SlowSync,
    SlowRead,
    LastChanges,
    WritesDuringRounds,
    WriteWithoutJoiner,
    WritesBeforeGain,
    WritesBeforeThaw,
    WritesBeforeCancel,
    OvertakenFinish,
    SourceLosesDisk,
    LeaverLosesDisk,
    JoinerLosesDisk,
    JoinerLosesPower,
    JoinerAtLimit,
    FilesBesideFiles,
    ExpiredBlocksMove,
    DeletedNamespaceMoves,
    MajorityLosesDisks,
    OnlyReplicaIsCorrupt,
    CancelOnRestoredEtcd,
    RemovedNodeReturns,
    PrimaryMissesSamples,
    SyncAfterClosing,
    FilesOfOpenWindows,
    StatsdTakeovers,
    DeletionAfterCrash,
    LateSamplesAndLostDisks,
    Tier(windows::Schedule),
    Ruler(RulerScenario),
    Pages {
        are_inputs_scraped: bool,
        has_history: bool,
    },
    Progress(ProgressScenario),
    RetentionRules,
    Deltas,
    Scraping,
    /// A run with a bucket: the given scripted race, or random steps with `None`.
    Bucket(Option<bucket::Race>),
}

/// Each scenario with the replication factors that it may begin with. The scripted seeds cycle
/// through this list.
const SCENARIOS: &[(Scenario, &[u8])] = &[
    (Scenario::SplitWhileCopying, &[3]),
    (Scenario::SplitAtFreeze, &[3]),
    (Scenario::SplitAtFinish, &[3]),
    (Scenario::StaleSources, &[3]),
    (Scenario::StaleMajority, &[3]),
    (Scenario::StaleBootstrap, &[3]),
    (Scenario::SlowSync, &[3]),
    (Scenario::SlowRead, &[2]),
    (Scenario::LastChanges, &[3]),
    (Scenario::WritesDuringRounds, &[1]),
    (Scenario::WriteWithoutJoiner, &[1, 2]),
    (Scenario::WritesBeforeGain, &[3]),
    (Scenario::WritesBeforeThaw, &[3]),
    (Scenario::WritesBeforeCancel, &[3]),
    (Scenario::OvertakenFinish, &[3]),
    (Scenario::SourceLosesDisk, &[3]),
    (Scenario::LeaverLosesDisk, &[3]),
    (Scenario::JoinerLosesDisk, &[3]),
    (Scenario::JoinerLosesPower, &[3]),
    (Scenario::JoinerAtLimit, &[1]),
    (Scenario::FilesBesideFiles, &[3]),
    (Scenario::ExpiredBlocksMove, &[1, 2, 3]),
    (Scenario::DeletedNamespaceMoves, &[1, 2, 3]),
    (Scenario::MajorityLosesDisks, &[2, 3]),
    (Scenario::OnlyReplicaIsCorrupt, &[1]),
    (Scenario::CancelOnRestoredEtcd, &[1, 3]),
    (Scenario::RemovedNodeReturns, &[1, 3]),
    // With one replica, no second replica can warn of the loss once the shards have moved.
    (Scenario::MajorityLosesDisks, &[1]),
];

/// The scripts of the seeds that downsample.
const WINDOW_SCENARIOS: &[(Scenario, &[u8])] = &[
    (Scenario::PrimaryMissesSamples, &[3]),
    (Scenario::SyncAfterClosing, &[3]),
    (Scenario::FilesOfOpenWindows, &[3]),
    (Scenario::StatsdTakeovers, &[3]),
    (Scenario::DeletionAfterCrash, &[3]),
    (Scenario::LateSamplesAndLostDisks, &[1]),
    (Scenario::LateSamplesAndLostDisks, &[3]),
];

/// The shard sets of an aggregator tier.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tier {
    pub sets: u8,
    /// The number of aggregators in each shard set.
    pub members: u8,
    /// Whether the tier is created only after the storage nodes have downsampled some windows.
    pub is_late: bool,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub moves: Moves,
    nodes: u8,
    /// How many of the nodes are in the first placement. With 0, the nodes are standalone.
    pub members: u8,
    etcd_members: u8,
    pub replicas: u8,
    pub shards: u64,
    /// The nodes' write timeout. It is short, since the bootstrap of a node that has lost samples
    /// waits for this long.
    pub write_timeout_ms: u64,
    /// The largest difference between a node's clock and the true time.
    pub skew_ms: i64,
    /// Whether repair runs. Without it, catch-up must suffice to make the replicas equal.
    pub has_repair: bool,
    /// Whether only the first node is ever stopped or crashed, and never loses data. After a node
    /// has started, its peers compare all their data with it. That would hide a write that they
    /// have overlooked in its catch-up journal.
    pub is_steady: bool,
    pub has_corruption: bool,
    pub has_bad_network: bool,
    pub has_bad_etcd: bool,
    pub has_corrections: bool,
    pub has_deletions: bool,
    /// Whether disks are rolled back to snapshots. A rollback is detected only if other nodes or
    /// etcd have seen the later state, so these runs have no network faults.
    pub has_disk_rollbacks: bool,
    /// Whether the last outage destroys samples on a majority of a shard's replicas.
    pub loses_majority: bool,
    /// Whether the clock of one node is at times wrong by hours.
    pub has_wrong_clock: bool,
    /// Whether namespaces and rules change while a node is cut off from etcd, and etcd is rolled
    /// back.
    pub has_changes: bool,
    /// How long nodes keep the data of shards that have moved away (`blocks.freeAfter`). `None`
    /// keeps the default, which is longer than any run.
    pub free_after: Option<Duration>,
    /// Whether the run downsamples, with aggregated namespaces and downsampling rules.
    pub has_windows: bool,
    /// Whether a downsampling rule takes the rate of a rollup. Nodes then compute windows from
    /// stored samples more often, and less often from the summaries that they cache in memory.
    pub has_rollup_rates: bool,
    /// Whether counters are sent by StatsD, whose intervals need synchronized clocks.
    pub has_statsd: bool,
    /// Whether there are recording and alerting rules.
    pub has_ruler: bool,
    pub tier: Option<Tier>,
    /// The machine of a second data center. Its number follows those of the [`Self::hosts`].
    pub site: Option<HostId>,
    /// Whether the writers are tenants with limits.
    pub has_tenants: bool,
    /// Whether old blocks go to a bucket.
    pub has_bucket: bool,
}

impl Plan {
    pub(super) fn choose(seed: u64, rng: &mut Rng) -> Self {
        let plan = match seed % 4 {
            1 => Self::with_moves(rng),
            3 => Self::scripted(SCENARIOS[(seed / 4) as usize % SCENARIOS.len()], rng),
            _ if seed % 8 == 6 => Self::for_windows(seed / 8, rng),
            _ => Self::without_moves(rng),
        };

        // Scripted scenarios rely on being the only writers, and the expected results of recording
        // and alerting rules assume that no sample is lost.
        let allows_ruler = !matches!(plan.moves, Moves::Scripted(_)) && !plan.loses_majority;
        let plan = Self { has_tenants: allows_ruler && seed % 3 == 1, ..plan };
        Self { has_ruler: allows_ruler && seed.is_multiple_of(5), ..plan }
    }

    pub(super) fn for_ruler(seed: u64, rng: &mut Rng) -> Self {
        let scenario = RulerScenario::ALL[seed as usize % RulerScenario::ALL.len()];
        let nodes = if scenario == RulerScenario::StandaloneRestarts { 1 } else { 3 };
        Self {
            nodes,
            has_ruler: true,
            ..Self::scripted((Scenario::Ruler(scenario), &[nodes]), rng)
        }
    }

    /// The plan of a `--pages` seed, which checks the notifications of alerts. Only every fourth
    /// seed has a cluster, which takes much longer to run. In every third seed the nodes scrape the
    /// rules' inputs. Every second cluster has old blocks to merge.
    pub(super) fn for_pages(seed: u64, rng: &mut Rng) -> Self {
        let nodes = if seed.is_multiple_of(4) { 3 } else { 1 };
        let scenario = Scenario::Pages {
            are_inputs_scraped: seed.is_multiple_of(3),
            has_history: seed.is_multiple_of(8),
        };
        Self { nodes, has_ruler: true, ..Self::scripted((scenario, &[nodes]), rng) }
    }

    /// The plan of a `--progress` seed, which checks that requests succeed under overload or while
    /// a node is partly broken. It has three replicas on three or five nodes. Three of the scripts
    /// with a broken node also downsample.
    pub(super) fn for_progress(seed: u64, rng: &mut Rng) -> Self {
        use ProgressScenario as Script;
        let script = Script::ALL[seed as usize % Script::ALL.len()];
        let has_five =
            script == Script::Burst || script != Script::FailingWrites && rng.chance(300);
        let nodes = if has_five { 5 } else { 3 };
        let has_bucket = matches!(script, Script::CannotReachBucket | Script::LacksObjects);
        let has_windows =
            matches!(script, Script::CannotCallOut | Script::CannotReachOnePeer | Script::SlowDisk);

        // Runs with a bucket have no recording or alerting rules, because the simulated bucket and
        // Alertmanager would need the same machine. `SeriesBurst` has none either, nor have
        // `ClientsLeave` and `FailingWrites`, which count all work of the nodes.
        let has_ruler = !has_bucket
            && !matches!(script, Script::ClientsLeave | Script::FailingWrites)
            && script != Script::SeriesBurst;
        let plan = Self {
            nodes,
            members: nodes,
            write_timeout_ms: 4000,
            has_ruler,
            has_bucket,
            has_windows,
            has_statsd: has_windows,
            ..Self::scripted((Scenario::Progress(script), &[3]), rng)
        };
        if script == Script::CannotReachTarget { plan.with_site() } else { plan }
    }

    /// Whether the nodes reach each other by host name, and scrape targets whose host names are
    /// listed in files.
    pub(super) const fn has_host_names(&self) -> bool {
        use ProgressScenario::{FailingNameServer, HangingMount};
        matches!(self.moves, Moves::Scripted(Scenario::Progress(FailingNameServer | HangingMount)))
    }

    /// The plan of a `--retention` seed, which tests retention rules. The seeds cycle through a
    /// standalone node, a cluster with one replica, and two clusters with three replicas.
    pub(super) fn for_retention(seed: u64, rng: &mut Rng) -> Self {
        let (nodes, replicas) = [(1, 1), (3, 1), (4, 3), (4, 3)][seed as usize % 4];
        let plan = Self::scripted((Scenario::RetentionRules, &[replicas]), rng);
        Self { nodes, has_repair: rng.chance(700), ..plan }
    }

    /// The plan of a `--deltas` seed, which tests OTLP delta counters: three replicas, a spare node
    /// and a second data center. Every third seed uploads old blocks to an S3 bucket.
    pub(super) fn for_deltas(seed: u64, rng: &mut Rng) -> Self {
        let plan = Self::scripted((Scenario::Deltas, &[3]), rng);
        Self { nodes: 4, has_repair: true, has_bucket: seed % 3 == 2, ..plan }.with_site()
    }

    pub(super) fn for_scraping(rng: &mut Rng) -> Self {
        Self { has_tenants: true, ..Self::scripted((Scenario::Scraping, &[3]), rng) }
    }

    /// The plan of a `--bucket` seed, which tests keeping old blocks in an S3 bucket. Most seeds
    /// have standalone nodes, which run fastest, and the rest have clusters of one to three
    /// replicas. A few seeds play a scripted race condition. One seed in 1000 plays a long run with
    /// retention rules, which also downsamples.
    pub(super) fn for_bucket(seed: u64, rng: &mut Rng) -> Self {
        if seed % 1000 == 999 {
            return Self { has_bucket: true, ..Self::for_retention(seed / 1000, rng) };
        }

        let race = bucket::Race::ALL[(seed / 45) as usize % bucket::Race::ALL.len()];
        let race = (seed % 45 == 2).then_some(race);
        let race = race.or(match seed % 90 {
            20 => Some(bucket::Race::ThrottledReads),
            35 => Some(bucket::Race::FrequentRestarts),
            38 => Some(bucket::Race::FrequentSnapshots),
            _ => None,
        });
        let (nodes, members, replicas) = match (race, seed % 15) {
            (Some(race), _) => race.cluster(),
            (_, 1) => (2, 1 + rng.below(2) as u8, 1),
            (_, 4) => (3, 2 + rng.below(2) as u8, 2),
            (_, 7) => (4, 3 + u8::from(rng.chance(300)), 3),
            _ => (2, 0, 1),
        };

        Self {
            nodes,
            members,
            shards: rng.between(3, 6),
            write_timeout_ms: 500,
            has_repair: members > 0 && rng.chance(500),
            free_after: rng.chance(700).then_some(Duration::from_secs(1)),
            has_bucket: true,
            ..Self::scripted((Scenario::Bucket(race), &[replicas]), rng)
        }
    }

    pub(super) const fn is_standalone(&self) -> bool {
        self.nodes == 1 || self.members == 0
    }

    /// The plan of a seed that downsamples. `turn` numbers these seeds from 0.
    fn for_windows(turn: u64, rng: &mut Rng) -> Self {
        let plan = match turn % 4 {
            0 => {
                let scenario = WINDOW_SCENARIOS[(turn / 4) as usize % WINDOW_SCENARIOS.len()];
                Self { write_timeout_ms: 4000, ..Self::scripted(scenario, rng) }
            }
            1 => Self::with_moves(rng),
            2 if turn % 8 == 2 => {
                let (schedule, tier) = windows::Schedule::of_turn(turn / 8);
                Self {
                    tier: Some(tier),
                    ..Self::scripted((Scenario::Tier(schedule), &[1, 3]), rng)
                }
            }
            2 => Self::without_moves(rng),
            _ => Self::with_tier(rng),
        };

        // Limits the clock skew. If most nodes ended a downsampling interval too early, its wrong
        // value would get a later write time than the right value, and so would overwrite the right
        // value.
        let plan = Self { skew_ms: plan.skew_ms.min(300), ..plan };

        // The expected downsampled values assume that no input sample is lost.
        let plan = Self { loses_majority: false, ..plan };
        let needs_summaries = matches!(plan.moves, Moves::Scripted(_)) && plan.tier.is_none();
        let has_rollup_rates = !needs_summaries && rng.chance(600);
        let has_statsd = match plan.moves {
            Moves::Scripted(scenario) => scenario == Scenario::StatsdTakeovers,
            _ => plan.time_error_ms() < 1000 && rng.chance(400),
        };
        Self { has_windows: true, has_rollup_rates, has_statsd, ..plan }
    }

    fn with_tier(rng: &mut Rng) -> Self {
        let (sets, members) = [(1, 2), (2, 2), (1, 3), (1, 3)][rng.index(4)];
        let storage =
            if rng.chance(250) { Self::with_moves(rng) } else { Self::without_moves(rng) };
        Self { tier: Some(Tier { sets, members, is_late: rng.chance(300) }), ..storage }
    }

    fn with_moves(rng: &mut Rng) -> Self {
        let faults = Self { has_changes: rng.chance(450), ..Self::without_moves(rng) };
        let replicas = [1, 2, 3, 3][rng.index(4)];
        let nodes = (replicas + 1).max(3) + u8::from(rng.chance(300));

        // If retentions change, the nodes remove no expired data from disk: samples that a
        // shortened retention hides must still exist when it is lengthened again.
        let free_after_s = [None, Some(0), Some(6), Some(6)][rng.index(4)];
        let free_after_s = free_after_s.filter(|_| !faults.has_changes);
        Self {
            moves: Moves::Random,
            nodes,
            members: rng.between(replicas.into(), (nodes - 1).into()) as u8,
            replicas,
            free_after: free_after_s.map(Duration::from_secs),
            loses_majority: rng.chance(if replicas == 1 { 500 } else { 200 }),
            // Nodes can tell which clock is wrong only if there are at least three.
            has_wrong_clock: faults.has_wrong_clock && replicas == 3,
            ..faults
        }
    }

    fn scripted((scenario, replicas): (Scenario, &[u8]), rng: &mut Rng) -> Self {
        let replicas = replicas[rng.index(replicas.len())];
        let frees_at_once = matches!(scenario, Scenario::SlowRead | Scenario::StaleBootstrap);
        let hides_samples = matches!(
            scenario,
            Scenario::ExpiredBlocksMove
                | Scenario::DeletedNamespaceMoves
                | Scenario::RemovedNodeReturns
        );

        let has_no_spare =
            matches!(scenario, Scenario::WritesBeforeGain | Scenario::FilesBesideFiles);

        Self {
            moves: Moves::Scripted(scenario),
            nodes: (replicas + 1).max(3),
            members: replicas + u8::from(has_no_spare),
            etcd_members: 1,
            replicas,
            shards: if scenario == Scenario::SlowRead { 1 } else { rng.between(5, 16) },
            write_timeout_ms: 2000,
            skew_ms: 0,
            has_repair: scenario == Scenario::FilesBesideFiles,
            is_steady: false,
            has_corruption: scenario == Scenario::OnlyReplicaIsCorrupt,
            has_bad_network: false,
            has_bad_etcd: false,
            has_corrections: false,
            has_deletions: false,
            has_disk_rollbacks: false,
            loses_majority: false,
            has_wrong_clock: false,
            has_changes: false,
            free_after: (!hides_samples).then_some(Duration::from_secs(if frees_at_once {
                0
            } else {
                2
            })),
            has_windows: false,
            has_rollup_rates: false,
            has_statsd: false,
            has_ruler: false,
            tier: None,
            site: None,
            has_tenants: false,
            has_bucket: false,
        }
    }

    /// Three replicas on `members` of `nodes` nodes, for a run that injects no fault.
    pub(super) fn without_faults(nodes: u8, members: u8, rng: &mut Rng) -> Self {
        Self {
            nodes,
            members,
            etcd_members: 1,
            replicas: 3,
            shards: 127,
            write_timeout_ms: 2000,
            has_repair: false,
            has_corruption: false,
            has_bad_etcd: false,
            has_bad_network: false,
            has_wrong_clock: false,
            skew_ms: 0,
            ..Self::without_moves(rng)
        }
    }

    fn without_moves(rng: &mut Rng) -> Self {
        let nodes = [3, 3, 3, 3, 4, 5][rng.index(6)];
        let has_bad_network = rng.chance(600);
        let skew_ms = [0, 0, 0, 300, 90_000][rng.index(5)];

        Self {
            moves: Moves::None,
            nodes,
            members: nodes,
            etcd_members: if rng.chance(500) { 1 } else { 3 },
            replicas: if rng.chance(800) { 3 } else { rng.between(2, nodes.into()) as u8 },
            shards: rng.between(5, 16),
            write_timeout_ms: rng.between(300, 2000),
            skew_ms,
            has_repair: rng.chance(400),
            is_steady: rng.chance(250),
            has_corruption: rng.chance(300),
            has_bad_network,
            has_bad_etcd: rng.chance(500),
            has_corrections: rng.chance(500),
            has_deletions: rng.chance(400),
            has_disk_rollbacks: !has_bad_network && rng.chance(500),
            loses_majority: rng.chance(100),
            has_wrong_clock: skew_ms == 0 && rng.chance(300),
            has_changes: rng.chance(300),
            free_after: None,
            has_windows: false,
            has_rollup_rates: false,
            has_statsd: false,
            has_ruler: false,
            tier: None,
            site: None,
            has_tenants: false,
            has_bucket: false,
        }
    }

    /// Adds a second data center. The run then has no deletions, since they are not forwarded. It
    /// has no loss of a majority, since the lost samples may already have been forwarded. And it
    /// has no recording or alerting rules, which would fail whenever the second data center does.
    pub(super) fn with_site(self) -> Self {
        let moves = match self.moves {
            Moves::Scripted(Scenario::MajorityLosesDisks | Scenario::OnlyReplicaIsCorrupt) => {
                Moves::Scripted(Scenario::WritesDuringRounds)
            }
            moves => moves,
        };
        let site = Some(HostId(self.hosts()));
        Self { site, moves, has_deletions: false, loses_majority: false, has_ruler: false, ..self }
    }

    /// Whether the nodes query the second data center. They do not in runs that downsample, since
    /// it lacks the aggregated namespaces, or in scripted scenarios, which rely on the timing of
    /// their reads.
    pub(super) fn has_remote(&self) -> bool {
        self.site.is_some() && !self.has_windows && !matches!(self.moves, Moves::Scripted(_))
    }

    /// Whether, at the end of the run, a node must have no samples of shards that it does not own.
    /// That is not required if the data of a shard that has moved away is deleted without delay
    /// (`free_after` is zero): a write or a catch-up from a peer that was in flight may then store
    /// samples after that deletion.
    pub(super) fn frees_all(&self) -> bool {
        self.moves == Moves::None || self.free_after.is_some_and(|after| !after.is_zero())
    }

    /// Whether the first value stored for a downsampling interval must include all acknowledged
    /// samples. That is not required under random faults if each shard has only two aggregators
    /// (dedicated downsampling nodes): an aggregator that cannot reach its partner works alone, and
    /// may miss writes.
    pub(super) fn has_exact_windows(&self) -> bool {
        self.tier.is_none_or(|tier| tier.members > 2) || matches!(self.moves, Moves::Scripted(_))
    }

    /// Whether downsampling switches from the storage nodes to dedicated aggregator nodes during
    /// the run. Such a run must not write two values for one timestamp: storage nodes and
    /// aggregators each keep a copy of the input samples, and the copies could end up different.
    pub(super) fn has_switch(&self) -> bool {
        self.tier.is_some_and(|tier| tier.is_late)
    }

    /// The most cores that a node starts with. Some small clusters get up to three, to test nodes
    /// with three and two cores side by side: the series of one core then belong to two cores of
    /// the peer.
    pub(super) fn cores_max(&self) -> u64 {
        match self.moves {
            Moves::Scripted(Scenario::Bucket(Some(_))) => 1,
            Moves::Scripted(Scenario::Bucket(None)) if self.nodes < 4 => 3,
            Moves::Random if self.nodes == 3 => 3,
            _ => 2,
        }
    }

    /// The largest difference between the time that a node uses and the true time.
    pub(super) const fn time_error_ms(&self) -> i64 {
        // A node whose clock is wrong takes the time from its peers' heartbeats, so its error is
        // bounded by the slowest heartbeat.
        if self.has_wrong_clock { 4000 } else { self.skew_ms }
    }

    /// The number of machines. Machine 0 runs the clients, and is followed by the machines of the
    /// nodes, the aggregators and etcd.
    pub(super) fn hosts(&self) -> u8 {
        1 + self.nodes + self.aggregators() + self.etcd_members
    }

    /// The number of aggregators, the nodes that only downsample. It includes one spare that can
    /// replace another aggregator.
    fn aggregators(&self) -> u8 {
        self.tier.map_or(0, |tier| tier.sets * tier.members + 1)
    }

    pub(super) const fn is_aggregator(&self, node: HostId) -> bool {
        node.0 > self.nodes
    }

    /// Whether the run's namespace accepts samples for past blocks, which M3 calls cold writes.
    pub(super) fn accepts_old_samples(&self) -> bool {
        self.moves != Moves::None || self.has_corrections && !self.has_windows
    }

    pub(super) fn node_hosts(&self) -> impl Iterator<Item = HostId> + use<> {
        (1..=self.nodes + self.aggregators()).map(HostId)
    }

    pub(super) fn etcd_hosts(&self) -> impl Iterator<Item = HostId> + use<> {
        (self.hosts() - self.etcd_members..self.hosts()).map(HostId)
    }

    /// The settings of a node: its configuration file, with sizes so small that the node flushes
    /// and compacts often.
    pub(super) fn settings(&self, host: HostId, rng: &mut Rng) -> Settings {
        let args = ["-f", "node.yml", "--data-dir", "/data", "--cores", "0"].map(str::to_owned);
        let loaded = m3ring::cli::load_config(args, |_| None, |_| Ok(self.file(host)));
        let mut config = loaded.expect("the configuration loads");
        // The simulated clients and nodes have no credentials.
        config.exposure.has_admin_api = true;
        config.allows_plaintext_peers = true;
        let mut settings = Settings::from_config(&config).expect("the configuration is good");

        // All simulated nodes run on one thread, and so share these limits of file descriptors.
        settings.shares = DescriptorShares { files: 1000, connections: 1000 };
        settings.memory_limit = u64::MAX;
        // The configuration file is not on the simulated disk, so the node cannot reload it.
        settings.config.files.clear();
        settings.segment_bytes = 16 << (10 + rng.below(3));
        settings.flush.log_bytes_max = 1 << rng.between(10, 15);
        settings.flush.check_every = Duration::from_millis(rng.between(200, 1000));
        settings.flush.files_per_block_max = rng.between(2, 8) as usize;
        settings.flush.tombstones_max = rng.below(6) as usize;
        settings.flush.unused_series_min = rng.between(1, 10) as u32;
        settings.cells_per_part = settings.flush.unused_series_min.is_multiple_of(3).then_some(1);
        settings.tick_every = Duration::from_millis(rng.between(500, 3000));
        settings.config.free_after = self.free_after.unwrap_or(settings.config.free_after);

        if matches!(
            self.moves,
            Moves::Scripted(Scenario::FilesBesideFiles | Scenario::FilesOfOpenWindows)
        ) {
            settings.flush.log_bytes_max = 64;
        }

        if matches!(self.moves, Moves::Scripted(Scenario::RetentionRules | Scenario::Deltas)) {
            // Each node gets a different delay before it removes expired samples from disk, so that
            // replicas remove the same samples at different times.
            settings.config.free_after =
                Duration::from_secs(rng.between(FREE_AFTER_S, 2 * FREE_AFTER_S));
            settings.flush.log_bytes_max = 1 << rng.between(6, 11);
        }
        if matches!(self.moves, Moves::Scripted(Scenario::Progress(_))) && !self.has_bucket {
            // Avoids flushes. The scripts compare the durations of queries, which would otherwise
            // depend on the number of block files at that moment.
            settings.flush.log_bytes_max = 1 << 20;
        }
        if self.has_corruption {
            // Flushes early, so that samples that another replica has just missed are already in a
            // block file, where they can be corrupted.
            settings.flush.log_bytes_max /= 16;
            settings.config.scrub_every = Duration::from_secs(5);
        }

        if self.has_bucket && self.site.is_none_or(|site| host.0 < site.0) {
            let collects = matches!(self.moves, Moves::Scripted(Scenario::Bucket(_)));
            settings.bucket = Some(bucket::setup(rng, collects));
            settings.flush.check_every /= if collects { 3 } else { 1 };
        }

        if self.moves == Moves::Scripted(Scenario::Progress(ProgressScenario::SeriesBurst)) {
            super::progress::series_burst::limit_memory(&mut settings);
        }

        self.shrink_pools(&mut settings);
        settings
    }

    /// Lowers the limits of concurrent queries, and of requests in flight between nodes, so that a
    /// few clients reach them.
    fn shrink_pools(&self, settings: &mut Settings) {
        let (requests_max, concurrency) = match self.moves {
            Moves::Scripted(Scenario::Progress(ProgressScenario::Burst)) => (2, 4),
            // Allows so many requests between nodes that the parts of distributed queries queue at
            // the cores that evaluate them, and not already at the connections.
            Moves::Scripted(Scenario::Progress(_)) => (32, 3),
            // The other scripts rely on the order of their requests, which queueing would change.
            Moves::Scripted(_) => return,
            Moves::None | Moves::Random => (2 + self.shards as u32 % 3, 1),
        };
        settings.links.requests_max = requests_max;
        settings.config.query.concurrency = concurrency;

        // Without a cache, every query has to read from the bucket.
        if let Some(setup) = &mut settings.bucket {
            Arc::get_mut(setup).expect("it was just made").options.cache_bytes = 0;
        }
    }

    /// The settings with which a node of the cluster is restarted as a standalone node.
    pub(super) fn standalone_settings(&self, host: HostId, rng: &mut Rng) -> Settings {
        Self { members: 0, ..*self }.settings(host, rng)
    }

    fn file(&self, host: HostId) -> String {
        let at = |host: HostId, port: u16| format!("{}:{port}", host.ip());
        if let Some(site) = self.site.filter(|site| host.0 >= site.0) {
            let mut coordinator = json!({ "listenAddress": at(host, API_PORT) });
            if host != site {
                // This is the reference node, with which the cluster's results are compared. The
                // cluster's namespace is created by M3's API, so the cluster evaluates queries in
                // M3's dialect of PromQL, and this node must too.
                coordinator["query"] = json!({ "dialect": "m3" });
            }
            return json!({ "coordinator": coordinator }).to_string();
        }

        let endpoints: Vec<_> = self.etcd_hosts().map(|host| at(host, etcd::PORT)).collect();
        let mut file = json!({
            "db": {
                "hostID": { "resolver": "config", "value": name_of(host) },
                "listenAddress": at(host, NODE_PORT),
                "discovery": { "type": "m3db_cluster", "m3dbCluster": { "endpoints": endpoints } },
                "client": { "writeTimeout": format!("{}ms", self.write_timeout_ms) },
                "repair": { "enabled": self.has_repair, "checkInterval": "5s" },
            },
            "coordinator": { "listenAddress": at(host, API_PORT) },
        });

        if self.is_standalone() {
            file = json!({ "coordinator": file["coordinator"] });
        }
        if self.has_ruler {
            file["ruler"] = ruler::settings(self);
        }
        if let Moves::Scripted(Scenario::Pages { are_inputs_scraped, .. }) = self.moves {
            ruler::pages::configure(&mut file, are_inputs_scraped);
        }
        if self.has_windows {
            file["coordinator"]["downsample"] =
                json!({ "rules": windows::model::rules(self.has_rollup_rates) });
        }
        if self.moves == Moves::Scripted(Scenario::Deltas) {
            file["retentionRules"] = deltas::retention_rules();
        }
        if self.has_tenants {
            file["tenants"] = tenants::settings();
        }
        if self.moves == Moves::Scripted(Scenario::Scraping) {
            super::scraping::configure(&mut file);
        }
        if self.has_host_names() {
            super::progress::host::configure(&mut file);
        }
        if let Some(other) = self.site {
            file["coordinator"]["writeForwarding"] = site::forwarding(other);
            if self.has_remote() {
                file["coordinator"]["rpc"] = site::remotes(other, host);
            }
        }

        if self.is_aggregator(host) {
            file["role"] = json!("aggregator");
        } else if self.has_statsd {
            file["coordinator"]["statsd"] = statsd::settings(host);
        }
        format!("{file:#}")
    }
}
