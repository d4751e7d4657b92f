//! Figures of runs. They show that there was something to get wrong.

use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    SampleAcked,
    SampleInDoubt,
    SampleCompared,
    Correction,
    LateSample,
    Deletion,
    ReadValidated,
    ReadRejected,
    PlacementChange,
    MoveBegun,
    /// A change of the placement that was forced while other moves were under way.
    ForcedMove,
    Freeze,
    Finish,
    Thaw,
    Cancel,
    AggregatorReplaced,
    Scenario,
    SettingChange,
    MarkerFound,
    /// Shards moved while a shorter retention or a deleted namespace hid samples.
    MoveWhileHidden,
    NamespaceCreated,
    NamespaceDeleted,
    SnapshotCompared,
    /// A series that a search has rightly left out, since all its samples were deleted.
    EmptiedSeriesUnlisted,
    JsonImport,
    WindowCompared,
    /// A value of a window that was read before the run had settled.
    WindowValidated,
    /// A stored total of a StatsD counter.
    TotalCompared,
    /// An acknowledged sample that was found at the forwarding target.
    SampleForwarded,
    /// A query over both sites that reported no missing site, and one that did.
    CompleteResult,
    PartialResult,
    /// A query over both sites that was compared with a node that has all samples.
    ResultCompared,
    RecordedSampleCompared,
    /// An alert in the API, or a sample of `ALERTS`.
    AlertStateValidated,
    AlertReceived,
    /// All rule groups were evaluated in time after the loss of a leader.
    RulerFailover,
    /// A page or a resolution that was due, and has come once.
    PageCompared,
    /// A write beyond a tenant's series limit, and a series that was stored beyond it.
    SeriesRejected,
    SeriesBeyondLimit,
    RetentionChange,
    /// A sample that a read has rightly left out, since a retention rule hides it.
    HiddenSampleAbsent,
    /// A sample that was read after the rule that hid it was taken back.
    HiddenSampleBack,
    /// A sample past its rule that was read because its window did not exist.
    RawSampleAwaitsWindow,
    ExpiredBytesFreed,
    Backfill,
    BucketRequest,
    ObjectUploaded,
    ObjectCollected,
    /// A replica has looked for the mark of an object that was being collected.
    AdoptionRaced,
    ClaimForgotten,
    TombstonesCleaned,
    /// A download from the bucket that was begun or canceled, and one that has ended its use.
    Download,
    Downloaded,
    /// A data directory that was rebuilt from the bucket.
    Attach,
    /// Attaching has listed several candidates, and the operator has named the original.
    CandidateChosen,
    Clone,
    SlowRequest,
    FailedRequest,
    LostRequest,
    LostResponse,
    /// A request to the bucket that took effect after its connection had ended.
    LateRequest,
    BucketOutage,
    BlockFile,
    PeriodFile,
    Start,
    Kill,
    PowerCut,
    Stop,
    /// The node exited by itself, or did not start, after an injected fault.
    FaultExit,
    Blackout,
    RollingRestart,
    LostDisk,
    DestroyedNode,
    DiskRollback,
    RestoredBackup,
    /// A majority of a shard's replicas, or its only one, lost samples.
    MajorityLost,
    LossAccepted,
    CorruptedFile,
    Pause,
    HalfBrokenNode,
    SlowDisk,
    StalledDisk,
    StuckLog,
    ClockJump,
    WrongClock,
    Partition,
    SiteOutage,
    AlertmanagerOutage,
    Resets,
    EtcdFault,
    EtcdCutOff,
    EtcdRollback,
    EtcdRestored,
    WatchCompacted,
    ConvergedWithRepair,
    ConvergedWithoutRepair,
}

/// Figures of a run, for people.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// A hash over every step: the same for the same seed.
    pub trace: u64,
    /// Steps of the scheduler.
    pub polls: u64,
    pub(crate) events: BTreeMap<Event, u64>,
}

impl Report {
    /// Adds the figures of another run.
    pub fn add(&mut self, other: &Self) {
        self.trace ^= other.trace;
        self.polls += other.polls;
        other.events.iter().for_each(|(event, times)| self.note(*event, *times));
    }

    /// How often something has happened.
    #[must_use]
    pub fn count(&self, event: Event) -> u64 {
        self.events.get(&event).copied().unwrap_or_default()
    }

    pub(crate) fn note(&mut self, event: Event, times: u64) {
        *self.events.entry(event).or_default() += times;
    }
}
