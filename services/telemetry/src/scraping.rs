//! The metric families of scraping. A node reports only the targets that it scrapes itself.

use super::exposition::{COUNTER, Exposition, GAUGE};
use super::scrape::Scrape;
use m3_metric::Timestamp;
use std::collections::BTreeMap;

/// The counters of one core.
#[derive(Clone, Debug, Default)]
pub struct ScrapingStats {
    /// By the name of the job.
    pub pools: BTreeMap<String, PoolStats>,
    pub buffered_bytes: u64,
    /// The memory that the running scrapes of all cores take beyond their targets' usual sizes.
    pub growth_bytes: u64,
    /// The memory of the Kubernetes objects that discovery watches. Only core 0 sets this.
    pub kubernetes_bytes: u64,
    /// Whether the last reload of the scrape jobs failed. Only core 0 sets this.
    pub is_file_bad: bool,
    /// When changed files of scrape jobs were last loaded. Only core 0 sets this.
    pub jobs_loaded: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct PoolStats {
    pub targets: u64,
    pub targets_down: u64,
    pub scrapes: u64,
    pub failures: u64,
    pub through_peers: u64,
    pub dropped: u64,
    pub rejected_samples: u64,
}

pub(super) fn scraping(text: &mut Exposition, s: &Scrape<'_>) {
    let mut by_job = |kind, name, help, value: fn(&PoolStats) -> u64| {
        let mut sums = BTreeMap::<_, f64>::new();
        for (job, stats) in s.cores.iter().flat_map(|core| &core.scraping.pools) {
            *sums.entry([job]).or_default() += value(stats) as f64;
        }
        text.family(kind, name, ["scrape_job"], help, sums);
    };

    by_job(GAUGE, "m3ring_scrape_targets", "Targets that the node scrapes.", |of| of.targets);
    let help = "Targets whose last scrape failed.";
    by_job(GAUGE, "m3ring_scrape_targets_down", help, |of| of.targets_down);
    by_job(COUNTER, "m3ring_scrapes_total", "All scrapes, including failed ones.", |of| of.scrapes);
    by_job(COUNTER, "m3ring_scrape_failures_total", "Scrapes that failed.", |of| of.failures);
    let help = "Scrapes that another node made for this one, because this node cannot reach the \
                target.";
    by_job(COUNTER, "m3ring_scrapes_through_peers_total", help, |of| of.through_peers);
    let help = "Scrapes that were dropped because memory was short or scrape.bufferBytes was full.";
    by_job(COUNTER, "m3ring_scrapes_dropped_total", help, |of| of.dropped);
    let help = "Scraped samples that were rejected, for example by a limit or because of their \
                timestamps.";
    by_job(COUNTER, "m3ring_scrape_rejected_samples_total", help, |of| of.rejected_samples);

    let help = "Memory of the scrapes that wait to be stored.";
    text.gauge(
        "m3ring_scrape_buffer_bytes",
        help,
        s.sum(|core| core.scraping.buffered_bytes) as f64,
    );
    let is_good = !s.cores.iter().any(|core| core.scraping.is_file_bad);
    let help = "Whether the last reload of scrape_configs succeeded.";
    text.gauge("m3ring_scrape_config_is_good", help, f64::from(is_good));
}
