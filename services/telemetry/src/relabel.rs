//! The metric families of relabeling.

use super::exposition::Exposition;
use super::scrape::Scrape;

pub(super) fn relabeling(text: &mut Exposition, s: &Scrape<'_>) {
    let first = s.cores.first().map(|core| &core.relabeling);
    let help = "Relabeling rules that are in force.";
    text.gauge("m3ring_relabel_rules", help, first.map_or(0.0, |of| of.rules as f64));
    let help = "Whether the last reload of the file of relabeling rules succeeded.";
    let is_good = first.is_none_or(|of| !of.is_file_bad);
    text.gauge("m3ring_relabel_config_is_good", help, f64::from(is_good));

    let help = "Samples of series that relabeling rules drop. The sender still gets a success \
                response.";
    let dropped = s.sum(|core| core.relabeling.rewrites.dropped);
    text.counter("m3ring_relabel_dropped_samples_total", help, dropped);

    let help = "Series that relabeling has given the labels of another series, so that their \
                samples mix. A series can count once for each worker thread.";
    let merged = s.sum(|core| core.relabeling.rewrites.merged);
    text.counter("m3ring_relabel_merged_series_total", help, merged);

    let help = "Series for which a worker thread evaluated the relabeling rules and the HA labels, \
                because it had no cached result.";
    let evaluated = s.sum(|core| core.relabeling.rewrites.evaluated);
    text.counter("m3ring_relabel_evaluated_series_total", help, evaluated);

    let help = "Estimated memory in which the results of relabeling are kept.";
    let bytes = s.sum(|core| core.relabeling.rewrites.memory_bytes);
    text.gauge("m3ring_relabel_cache_bytes", help, bytes as f64);
}
