//! The metric families of the m3msg listener.

use super::M3msgStats;
use super::exposition::Exposition;
use super::scrape::Scrape;

pub(super) fn listener(text: &mut Exposition, s: &Scrape<'_>) {
    let sum = |of: fn(&M3msgStats) -> u64| s.sum(|core| of(&core.lines.m3msg));
    let help = "Messages from M3 aggregators that were stored and acknowledged.";
    text.counter("m3ring_m3msg_stored_total", help, sum(|m| m.stored));
    let help = "Messages from M3 aggregators that can never be stored. One per minute is logged.";
    text.counter("m3ring_m3msg_rejected_total", help, sum(|m| m.rejected + m.sockets.too_long));

    let help = "Messages from M3 aggregators that were dropped because the setting \
                blackholePolicies lists their storage policy (resolution and retention).";
    text.counter("m3ring_m3msg_blackholed_total", help, sum(|m| m.blackholed));
    let help = "Messages from M3 aggregators that have to be sent again because a write failed.";
    text.counter("m3ring_m3msg_unacknowledged_total", help, sum(|m| m.unacknowledged));

    let open = sum(|m| m.sockets.connections_opened) - sum(|m| m.sockets.connections_closed);
    text.gauge("m3ring_m3msg_connections", "Open m3msg connections.", open as f64);
    let rejected = sum(|m| m.sockets.connections_rejected);
    let help = "Connections to the m3msg listener that were rejected because too many were open.";
    text.counter("m3ring_m3msg_connections_refused_total", help, rejected);

    let help = "Bytes received by the m3msg listener.";
    text.counter("m3ring_m3msg_received_bytes_total", help, sum(|m| m.sockets.bytes));
}
