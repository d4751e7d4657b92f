//! Every share of `memory.limit`: what each consumer may take, and the thresholds of free memory.
//!
//! No other file divides the limit. The consumers' shares add up to more than the limit, which is
//! safe because each consumer also checks the resident memory. The table in `docs/limits.md` is
//! generated from the table in this file.

const MIB: u64 = 1 << 20;

/// A part of the memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    UnflushedSamples,
    QueryResults,
    QueryCache,
    ReadBatches,
    OpenFiles,
    BucketResponses,
    ClientTransfers,
    Relabeling,
    RejectedSeries,
    ScrapeGrowth,
    ScrapeQueues,
    KubernetesObjects,
    RuleGroups,
    RuleFiles,
    RuleResults,
    ListedAlerts,
    RuleRequests,
    Notifications,
    RuleYaml,
    BucketObjects,
    FewSeries,
    TransferRoom,
    Scarce,
    LargeWriteRoom,
    WriteRoom,
    RulesResume,
    WritesResume,
    AllocatorGrowth,
}

/// The size and the meaning of a [`Share`].
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// For a consumer, the value of the label `purpose` in metrics.
    pub name: &'static str,
    /// The share is the limit divided by this number, clamped to `bytes_min` and `bytes_max`.
    pub divisor: u64,
    pub bytes_min: Option<u64>,
    pub bytes_max: Option<u64>,
    /// The description of the share in the manual.
    pub about: &'static str,
}

const fn row(name: &'static str, divisor: u64, about: &'static str) -> Definition {
    Definition { name, divisor, bytes_min: None, bytes_max: None, about }
}

impl Definition {
    const fn at_least(self, bytes: u64) -> Self {
        Self { bytes_min: Some(bytes), ..self }
    }

    const fn at_most(self, bytes: u64) -> Self {
        Self { bytes_max: Some(bytes), ..self }
    }
}

/// The definition of each share, in the order of the variants of [`Share`].
const TABLE: [(Share, Definition); 28] = {
    use Share::*;

    [
        (UnflushedSamples, row("unflushed_samples", 8, "Samples that are not flushed yet; a flush begins at this size at the latest")),
        (QueryResults, row("query_results", 8, "Results of running queries; they may take more while enough memory is free")),
        (
            QueryCache,
            row("query_cache", 32, "The cache of query results, unless `memory.queryCache` sets its size")
                .at_least(32 * MIB)
                .at_most(4096 * MIB),
        ),
        (ReadBatches, row("read_batches", 12, "Samples that running queries have loaded from block files")),
        (
            OpenFiles,
            row(
                "open_files",
                16,
                "Labels of a namespace's open block files, and cached daily summaries for long queries. With a limit below 512 MiB, they get only 1/8 of it",
            )
            .at_least(64 * MIB),
        ),
        (BucketResponses, row("bucket_responses", 16, "Data from object storage that is not in the disk cache yet")),
        (
            ClientTransfers,
            row("client_transfers", 16, "One client's request bodies that are still arriving, and its unread responses"),
        ),
        (Relabeling, row("relabeling", 8, "Cached results of relabeling rules")),
        (RejectedSeries, row("rejected_series", 32, "A cache of the series that a tenant's limits have rejected")),
        (ScrapeGrowth, row("scrape_growth", 4, "The pool for scrapes that are much larger than their target's previous scrape")),
        (ScrapeQueues, row("scrape_queues", 8, "Scrapes that wait to be stored; applies only while the node is short of memory")),
        (KubernetesObjects, row("kubernetes_objects", 10, "Kubernetes objects that service discovery watches")),
        (RuleGroups, row("rule_groups", 8, "Rule groups that were created through the configuration API")),
        (RuleFiles, row("rule_files", 8, "Rule groups from rule files")),
        (RuleResults, row("rule_results", 4, "Active alerts, and the results of rule evaluations")),
        (ListedAlerts, row("listed_alerts", 8, "Alerts in API responses that are being sent")),
        (RuleRequests, row("rule_requests", 4, "Requests and responses of the rules API, apart from their alerts")),
        (Notifications, row("notifications", 8, "Alerts that wait to be sent to Alertmanagers")),
        (RuleYaml, row("rule_yaml", 32, "The largest size of a rule group, with its YAML aliases expanded")),
        (BucketObjects, row("bucket_objects", 1, "The total size of the block files that are uploaded to object storage at a time")),
        (
            FewSeries,
            row("few_series", 64, "Until the active series take this much, new ones are accepted without a check of the free memory")
                .at_least(2 * MIB),
        ),
        (TransferRoom, row("transfer_room", 4, "A client may exceed `client_transfers` only while this much memory is free")),
        (Scarce, row("scarce", 8, "With less free memory, the node is short of memory: it flushes early and empties caches")),
        (
            LargeWriteRoom,
            row("large_write_room", 8, "A large write must leave this much memory free for other writes").at_most(128 * MIB),
        ),
        (
            WriteRoom,
            row("write_room", 16, "With less free memory, writes wait and no new series is accepted")
                .at_most(64 * MIB),
        ),
        (RulesResume, row("rules_resume", 16, "In a cluster, a node that reaches the limit leaves its rule groups to other nodes until this much is free")),
        (WritesResume, row("writes_resume", 32, "A node that has reached the limit accepts writes again once this much is free")),
        (
            AllocatorGrowth,
            row("allocator_growth", 128, "When memory use has grown by this much, the node returns freed memory to the operating system at once"),
        ),
    ]
};

const _: () = {
    let mut at = 0;
    while at < TABLE.len() {
        assert!(TABLE[at].0 as usize == at, "the table is in the order of the variants");
        at += 1;
    }
};

impl Share {
    pub fn all() -> impl Iterator<Item = Self> {
        TABLE.iter().map(|(share, _)| *share)
    }

    #[inline]
    #[must_use]
    pub const fn definition(self) -> Definition {
        TABLE[self as usize].1
    }

    /// The bytes of the memory `limit` that are allotted to this purpose: a fixed fraction, within
    /// bounds. A `limit` of 0 means that memory is unlimited; the result is then the lower bound
    /// `bytes_min`, or 0 if there is none.
    #[inline]
    #[must_use]
    pub fn of(self, limit: u64) -> u64 {
        let Definition { divisor, bytes_min, bytes_max, .. } = self.definition();
        let part = limit / divisor;
        let bytes = part.clamp(bytes_min.unwrap_or(0), bytes_max.unwrap_or(u64::MAX));
        if self == Self::OpenFiles && limit > 0 { bytes.min(2 * part) } else { bytes }
    }

    /// Like [`Self::of`], the bytes of the memory `limit` that are allotted to this purpose. But a
    /// `limit` of 0 (unlimited) gives the upper bound `bytes_max`, or more than any machine has if
    /// there is no such bound.
    #[must_use]
    pub fn of_or_unlimited(self, limit: u64) -> u64 {
        self.of(if limit == 0 { u64::MAX } else { limit })
    }
}
