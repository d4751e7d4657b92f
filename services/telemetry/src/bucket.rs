//! The metric families of a node's bucket. A node without one has no samples of them.

use super::exposition::{COUNTER, Exposition, GAUGE};
use super::scrape::Scrape;
use m3_bucket::status::BucketStatus;
use m3_bucket::store::StoreStats;
use m3_s3::client::Operation;

pub(super) fn bucket(text: &mut Exposition, s: &Scrape<'_>) {
    let total = s.cores.iter().filter_map(|core| core.bucket).reduce(|mut sum, one| {
        sum += one;
        sum
    });
    requests(text, total.as_ref());

    let mut of_cores = |kind, name, help, value: fn(&StoreStats) -> u64| {
        optional(text, kind, name, help, total.as_ref().map(value));
    };
    let help = "Slow reads from the bucket that were sent a second time.";
    of_cores(COUNTER, "m3ring_bucket_hedged_requests_total", help, |sum| sum.requests.hedges);
    let help = "Pieces of objects, of 64 KiB each, that queries found in the disk cache.";
    of_cores(COUNTER, "m3ring_bucket_cache_hits_total", help, |sum| sum.cache_hits);
    let help = "Pieces of objects, of 64 KiB each, that queries had to read from the bucket.";
    of_cores(COUNTER, "m3ring_bucket_cache_misses_total", help, |sum| sum.cache_misses);
    let help = "Size of the disk cache of the bucket.";
    of_cores(GAUGE, "m3ring_bucket_cache_bytes", help, |sum| sum.cache_bytes);

    let status = s.cores.iter().find_map(|core| core.bucket_status.as_ref());
    let mut of_node = |name, help, value: fn(&BucketStatus) -> u64| {
        optional(text, GAUGE, name, help, status.map(value));
    };
    let help = "Size of the objects in the bucket that hold this node's blocks. Replicas share \
                objects, so do not add this up across nodes.";
    of_node("m3ring_bucket_stored_bytes", help, |status| {
        status.namespaces.iter().map(|namespace| namespace.bucket_bytes).sum()
    });
    let help = "Upload lag: how long the oldest blocks that are due to move to the bucket have \
                been waiting.";
    of_node("m3ring_bucket_backlog_seconds", help, |status| status.backlog_seconds);
    let help = "Objects of this node that are missing from the bucket or corrupt.";
    of_node("m3ring_bucket_missing_objects", help, |status| status.missing_objects.len() as u64);
    let help = "Claims (lists of the objects that a node or backup needs) that are no longer \
                renewed. Their objects stay in the bucket until you run m3ring bucket forget.";
    of_node("m3ring_bucket_stale_claims", help, |status| {
        status.claims.iter().filter(|claim| claim.stale).count() as u64
    });
}

fn requests(text: &mut Exposition, total: Option<&StoreStats>) {
    let operations = || {
        let names = Operation::ALL.map(Operation::name);
        total.into_iter().flat_map(move |sum| names.into_iter().zip(sum.requests.operations))
    };

    let results = operations().flat_map(|(op, one)| {
        [("success", one.succeeded), ("not_found", one.not_found), ("failure", one.failed)]
            .map(|(result, count)| ([op, result], count as f64))
    });
    let help = "Requests to the bucket. Each attempt counts.";
    text.family(COUNTER, "m3ring_bucket_requests_total", ["op", "result"], help, results);

    let bytes = operations().map(|(op, one)| ([op], one.bytes as f64));
    let help = "Bytes that were sent to the bucket and received from it.";
    text.family(COUNTER, "m3ring_bucket_bytes_total", ["op"], help, bytes);

    let latencies = operations().map(|(op, one)| ([op], one.latency));
    let help = "Duration of requests to the bucket.";
    text.histogram("m3ring_bucket_request_seconds", ["op"], help, latencies);
}

fn optional(text: &mut Exposition, kind: &str, name: &str, help: &str, value: Option<u64>) {
    text.family(kind, name, [], help, value.map(|value| ([""; 0], value as f64)));
}
