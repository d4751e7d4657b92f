//! The clients of a round: a writer that repeats a request until it is acknowledged, as Prometheus
//! does, and a reader that writes too, and counts old and new samples.
//!
//! Each request has a new connection, so that it reaches any core, also after a restart.

use crate::cluster::faults::load::{Load, query_at_level, success};
use crate::harness::{Client, now_ms, numbered_body};
use crate::ledger::Writer;

/// Counts the samples that were written before the first round.
pub const COUNT_HISTORY: &str = "sum(count_over_time(history[7d]))";
/// The series that the reader writes in each turn.
const PROBES: usize = 30;

/// Writes to the nodes in turn until the round is over.
pub fn write(load: &Load, round: u32, writer: &mut Writer) {
    let _running = load.running();
    for turn in (0..).take_while(|_| load.goes_on()) {
        writer.write_by(round, |body| {
            while !load.send(&mut load.clients(), turn % 2, body) {
                if !load.goes_on() {
                    return false;
                }
            }
            true
        });
    }
}

/// Reads until the round is over. Returns why reads were rejected by two nodes.
pub fn read(load: &Load, round: u32, history: usize) -> Vec<String> {
    let _running = load.running();
    let name = format!("probe_{round}");
    let begin_ms = now_ms();
    let count_probes = format!("sum(count_over_time({name}[1h]))");
    let mut acked = 0;
    let mut failures = Vec::new();

    for turn in (0..).take_while(|_| load.goes_on()) {
        let body = numbered_body(&name, PROBES, &[(begin_ms + acked as i64, 7.0)]);
        let sent = acked + 1;
        if load.send(&mut load.clients(), turn % 2, &body) {
            acked = sent;
        }

        // Every replica has had the history all along, so that one of them is enough.
        let (query, level, expected) = match turn % 5 {
            0 => (COUNT_HISTORY, "one", history..=history),
            3 => (COUNT_HISTORY, "majority", history..=history),
            _ => (&*count_probes, "majority", acked * PROBES..=sent * PROBES),
        };

        match count(load, turn + 1, query, level) {
            Ok(found) => assert!(
                expected.contains(&found),
                "round {round}: {query} at {level} is {found}, not {expected:?}"
            ),
            Err(why) => failures.push(why),
        }
    }

    failures
}

/// Queries one node, and the other one if that fails.
fn count(load: &Load, first: usize, query: &str, level: &str) -> Result<usize, String> {
    let mut clients = load.clients();
    let mut query_at = |at: usize| try_count(&mut clients[at % 2], query, level);
    query_at(first).or_else(|_| query_at(first + 1))
}

/// The result of a query that counts, or why it was rejected. A result must have no warning.
pub fn try_count(client: &mut Client, query: &str, level: &str) -> Result<usize, String> {
    let response = success(query_at_level(client, query, now_ms() + 1000, level))?;
    let body = response.json();
    let is_complete = response.header("m3-results-limited").is_none() && body["warnings"].is_null();
    assert!(is_complete, "{query} at {level}: {:?} {body}", response.headers);
    Ok(body["data"]["result"][0]["value"][1].as_str().map_or(0, |count| count.parse().unwrap()))
}
