//! The metric families of remotes and forwarding targets.

use super::exposition::{COUNTER, Exposition, GAUGE};
use super::scrape::Scrape;
use m3_status::sites::{RemoteStatus, Sites, TargetStatus};

fn sites(s: &Scrape<'_>) -> Sites {
    Sites::merged(s.cores.iter().map(|core| core.sites.clone()))
}

pub(super) fn remotes(text: &mut Exposition, s: &Scrape<'_>) {
    let remotes = sites(s).remotes;
    let mut each = |name: &str, help: &str, of: fn(&RemoteStatus) -> u64| {
        let samples = remotes.iter().map(|remote| ([&remote.name], of(remote) as f64));
        text.family(COUNTER, name, ["remote"], help, samples);
    };
    let help = "Requests to another site, for queries and searches.";
    each("m3ring_remote_requests_total", help, |r| r.requests);

    let help = "Requests to another site that failed or timed out.";
    each("m3ring_remote_failures_total", help, |r| r.failures);
    let help = "Bytes of the responses of another site.";
    each("m3ring_remote_received_bytes_total", help, |r| r.received_bytes);
}

pub(super) fn forwarding(text: &mut Exposition, s: &Scrape<'_>) {
    let targets = sites(s).targets;
    let now_ns = m3_io::time::wall_ns();
    let lags = targets.iter().filter_map(|target| Some(([&target.name], target.lag_s(now_ns)?)));
    let help = "Forwarding lag: all samples older than this have been sent to the target, except \
                samples that arrived late.";
    text.family(GAUGE, "m3ring_forwarding_lag_seconds", ["target"], help, lags);

    let mut each = |name: &str, help: &str, of: fn(&TargetStatus) -> u64| {
        let samples = targets.iter().map(|target| ([&target.name], of(target) as f64));
        text.family(COUNTER, name, ["target"], help, samples);
    };
    let help = "Forwarded samples that a target has accepted.";
    each("m3ring_forwarding_samples_total", help, |t| t.samples);

    let help = "Forwarded samples that a target has rejected. They are not sent again.";
    each("m3ring_forwarding_rejected_samples_total", help, |t| t.rejected_samples);
    let help = "Forwarded samples for which the target's response does not say whether they were \
                stored.";
    each("m3ring_forwarding_unconfirmed_samples_total", help, |t| t.unconfirmed_samples);
    let help = "Remote write requests to a forwarding target.";
    each("m3ring_forwarding_requests_total", help, |t| t.requests);

    let help = "Requests to a forwarding target that failed and were sent again.";
    each("m3ring_forwarding_retries_total", help, |t| t.retries);
    let help = "Compressed bytes of the requests that a forwarding target has accepted.";
    each("m3ring_forwarding_sent_bytes_total", help, |t| t.sent_bytes);
}
