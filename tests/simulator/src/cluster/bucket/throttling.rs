//! A schedule in which the bucket throttles the reads of queries.

use super::damage::upload_and_trim;
use super::database::Database;
use super::soon;
use crate::cluster::machine::Machine;
use crate::cluster::retention::query_path;
use crate::cluster::{Event, Simulation};
use m3_io::{Either, race, time, try_join_all};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const THROTTLED: [(u16, &str); 2] = [(503, "SlowDown"), (429, "TooManyRequests")];
const READERS: usize = 12;
/// What a core may retry in two seconds without any success.
const RETRIES_MAX: u32 = 11;

pub(super) async fn read_while_throttled(sim: &Simulation, database: &mut Database<'_>) {
    upload_and_trim(sim, database).await;
    let node = database.any_member();
    restart_without_cache(sim, &node).await;

    sim.bucket.read_error.set(Some((502, "BadGateway")));
    let took = time_to_fail(&node, "30s", "BadGateway").await;
    assert!(took < Duration::from_secs(2), "a query waits {took:?} for an unreachable bucket");

    let (status, code) = *sim.one_of(&THROTTLED);
    sim.log_fault(Event::BucketOutage, code);
    sim.bucket.read_error.set(Some((status, code)));
    let took = time_to_fail(&node, "3s", code).await;
    assert!(took > Duration::from_millis(2500), "a throttled query gives up after {took:?}");
    assert_eq!(count_rejected_reads(sim).await, 0, "reads outlive their query's deadline");

    let abandoned = time::timeout(Duration::from_secs(1), node.get(&query_path())).await;
    assert!(abandoned.is_err(), "a throttled query ends early: {abandoned:?}");
    sim.pause(1000, 1001).await;
    assert_eq!(count_rejected_reads(sim).await, 0, "reads outlive their query's client");

    let end_throttling = async {
        let cores = node.settings.borrow().cpus.len() as u32;
        let retries = count_rejected_reads(sim).await;
        assert!((1..=cores * RETRIES_MAX).contains(&retries), "{retries} retries, {cores} cores");
        sim.bucket.read_error.set(None);
        std::future::pending::<()>().await;
    };
    let reads = try_join_all(READERS, (0..READERS).map(|_| database.check(&node)));
    if let Either::Left(Err(why)) = race(reads, end_throttling).await {
        panic!("a query does not outlast the throttling: {why}");
    }
}

/// Lets every query send requests of its own, all at once.
async fn restart_without_cache(sim: &Simulation, node: &Rc<Machine>) {
    sim.end_somehow(node).await;
    if let Some(setup) = &mut node.settings.borrow_mut().bucket {
        let options = &mut Arc::make_mut(setup).options;
        options.cache_bytes = 0;
        options.concurrency = 64;
    }

    sim.start(node);
    soon("a node is not ready", async || node.ready().await).await;
    sim.pause(1000, 2000).await;
}

/// How long a query takes to fail with the bucket's error `code`.
async fn time_to_fail(node: &Machine, timeout: &str, code: &str) -> Duration {
    let begun = time::now();
    let response = node.get(&format!("{}&timeout={timeout}", query_path())).await;
    assert!(response.as_ref().is_err_and(|why| why.contains(code)), "{response:?}");
    time::now().since(begun)
}

/// Counts for two seconds, after the requests that are under way have arrived.
async fn count_rejected_reads(sim: &Simulation) -> u32 {
    time::sleep(Duration::from_millis(700)).await;
    sim.bucket.rejected_reads.set(0);
    time::sleep(Duration::from_secs(2)).await;
    sim.bucket.rejected_reads.get()
}
