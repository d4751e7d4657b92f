//! The metrics of the shares of the memory limit, and of recovering from it.

use super::exposition::{COUNTER, Exposition, GAUGE};
use super::scrape::Scrape;
use m3_io::budget::Share;

pub(super) fn shares(text: &mut Exposition, s: &Scrape<'_>) {
    let mut used = Vec::new();
    let mut limits = Vec::new();
    for share in Share::all() {
        let Some(bytes) = used_bytes(share, s) else { continue };
        let limit = match share {
            Share::QueryCache => s.node.cache_bytes_max,
            _ => share.of(s.node.memory_limit),
        };
        used.push((share.definition().name, bytes));
        limits.push((share.definition().name, limit));
    }

    let help = "Memory in use, for each purpose that has a share of memory.limit.";
    text.by(GAUGE, "m3ring_memory_share_used_bytes", "purpose", help, &used);
    let help = "The share of memory.limit for each purpose; 0 means no limit.";
    text.by(GAUGE, "m3ring_memory_share_limit_bytes", "purpose", help, &limits);
}

/// The bytes in use for `share`, a part of the memory limit with one purpose, such as the query
/// cache. `None` if `share` is only a threshold, which holds no memory.
pub(super) fn used_bytes(share: Share, s: &Scrape<'_>) -> Option<u64> {
    Some(match share {
        Share::UnflushedSamples => s.sum(|core| core.unflushed_bytes),
        Share::QueryResults => s.node.queries_bytes,
        Share::QueryCache => s.node.cache_bytes as u64,
        Share::ReadBatches => s.sum(|core| core.read_batch_bytes),
        Share::OpenFiles => s.sum(|core| core.namespaces.iter().map(|of| of.open_file_bytes).sum()),
        Share::BucketResponses => s.sum(|core| core.bucket.map_or(0, |of| of.response_bytes)),
        Share::ClientTransfers => s.node.transfer_bytes,
        Share::Relabeling => s.sum(|core| core.relabeling.rewrites.memory_bytes),
        Share::RejectedSeries => s.node.rejected_series_bytes,
        Share::ScrapeGrowth => s.cores.first().map_or(0, |core| core.scraping.growth_bytes),
        Share::ScrapeQueues => s.sum(|core| core.scraping.buffered_bytes),
        Share::KubernetesObjects => s.sum(|core| core.scraping.kubernetes_bytes),
        Share::RuleGroups => s.sum(|core| core.ruler.memory.group_bytes),
        Share::RuleFiles => s.sum(|core| core.ruler.memory.file_bytes),
        Share::RuleResults => s.sum(|core| core.ruler.memory.result_bytes),
        Share::ListedAlerts => s.sum(|core| core.ruler.memory.listed_alert_bytes),
        Share::RuleRequests => s.sum(|core| core.ruler.memory.request_bytes),
        Share::Notifications => s.sum(|core| core.ruler.queued_bytes),
        Share::RuleYaml
        | Share::BucketObjects
        | Share::FewSeries
        | Share::TransferRoom
        | Share::Scarce
        | Share::LargeWriteRoom
        | Share::WriteRoom
        | Share::RulesResume
        | Share::WritesResume
        | Share::AllocatorGrowth => return None,
    })
}

pub(super) fn reclaiming(text: &mut Exposition, s: &Scrape<'_>) {
    let help = "Memory that is kept free for the next flush. New series cannot use it.";
    text.gauge("m3ring_memory_flush_reserve_bytes", help, s.node.flush_reserve_bytes as f64);

    let attempts = [
        ("evicted", s.sum(|core| core.flushes.helpful_reclaims)),
        ("nothing", s.sum(|core| core.flushes.fruitless_reclaims)),
    ];
    let help = "Attempts of worker threads to free memory near the limit by evicting series, by \
                result: evicted or nothing.";
    text.by(COUNTER, "m3ring_memory_reclaims_total", "result", help, &attempts);
}
