//! Counts of the events in simulated runs. They show that a run which passed has really exercised
//! writes, reads and faults.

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
    /// A search has correctly left out a series whose samples were all deleted.
    EmptiedSeriesUnlisted,
    JsonImport,
    WindowCompared,
    /// A downsampled value was validated before the final checks of the run.
    WindowValidated,
    /// A stored total, such as that of a StatsD counter, was compared with what was sent.
    TotalCompared,
    /// An acknowledged sample that was found at the forwarding target.
    SampleForwarded,
    /// A query over both sites reported no missing site. `PartialResult` counts the queries that
    /// reported one.
    CompleteResult,
    PartialResult,
    /// A query over both sites that was compared with a node that has all samples.
    ResultCompared,
    RecordedSampleCompared,
    /// The state of an alert was validated, in the API or in a sample of `ALERTS`.
    AlertStateValidated,
    AlertReceived,
    /// All rule groups were evaluated in time after the loss of a leader.
    RulerFailover,
    /// An expected page or resolution has arrived exactly once.
    PageCompared,
    /// A write was rejected because of a tenant's series limit. `SeriesBeyondLimit` counts the
    /// series that were stored although they exceed the limit.
    SeriesRejected,
    SeriesBeyondLimit,
    RetentionChange,
    /// A sample that a read has rightly left out, since a retention rule hides it.
    HiddenSampleAbsent,
    /// A sample was read again after the retention rule that hid it was changed or removed.
    HiddenSampleBack,
    /// A raw sample was read after its retention had passed, because it was not downsampled yet.
    RawSampleAwaitsWindow,
    ExpiredBytesFreed,
    Backfill,
    BucketRequest,
    ObjectUploaded,
    ObjectCollected,
    /// A replica that adopted an object has checked for the object's mark while garbage collection
    /// was deleting the object.
    AdoptionRaced,
    ClaimForgotten,
    TombstonesCleaned,
    /// A download from the bucket was begun or canceled. `Downloaded` counts the runs that
    /// downloaded everything, and then restarted without the bucket.
    Download,
    Downloaded,
    /// A data directory that was rebuilt from the bucket.
    Attach,
    /// `bucket attach` found several data directories that it could rebuild, and the operator chose
    /// the original.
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

/// What has happened in one run, or in several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// A hash of every step of the run. The same seed always gives the same hash.
    pub trace: u64,
    /// Steps of the scheduler.
    pub polls: u64,
    pub(crate) events: BTreeMap<Event, u64>,
}

impl Report {
    /// Adds the counts of another run to this report, and combines the hashes of the two runs.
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
