//! The metric families of HA pairs.

use super::exposition::Exposition;
use super::scrape::Scrape;

pub(super) fn pairs(text: &mut Exposition, s: &Scrape<'_>) {
    let help = "Samples that were dropped because another replica of their HA pair is elected.";
    text.counter("m3ring_ha_deduplicated_samples_total", help, s.sum(|core| core.ha.deduplicated));
    let help = "Samples that were stored without deduplication because they lack a cluster label \
                or a replica label, while HA pairs are enabled.";
    text.counter("m3ring_ha_unpaired_samples_total", help, s.sum(|core| core.ha.unpaired));
    let help = "Times that this node elected another replica of an HA pair.";
    text.counter("m3ring_ha_failovers_total", help, s.sum(|core| core.ha.failovers));
    let help = "Whether this node cannot record the elections of HA pairs, in etcd or on its \
                disk. While it is 1, there is no failover.";
    let is_down = s.sum(|core| core.ha.is_store_down.into());
    text.gauge("m3ring_ha_store_unavailable", help, is_down as f64);
}
