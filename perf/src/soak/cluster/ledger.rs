//! Senders that know which of their samples were acknowledged, and read them back.
//!
//! A sample's value is computed from its series and its timestamp, so a sender's ledger records
//! only timestamps. A sender repeats a write until it is acknowledged, and reads only between two
//! writes. So a read must return exactly the samples in the ledger, except those that have expired.

use super::{Cluster, PROBLEMS_SETTLE_S, TENANTS};
use crate::client::Connection;
use crate::soak::node::{self, RAW, Samples};
use crate::soak::now_s;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of senders. The rules in `perf/soak` expect this number.
pub(super) const SENDERS: usize = 12;
const SERIES: i64 = 8;
const WRITE_EVERY_S: f64 = 3.0;
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// Every this many writes, a write also has a late sample. [`CHECK_EVERY`] is the same for reading
/// the samples back.
const LATE_EVERY: usize = 70;
const CHECK_EVERY: usize = 40;
/// A sender's series are replaced this often. It is a multiple of [`WINDOW_S`].
const POD_LIFE_S: i64 = 240;

/// The retention of raw samples for each tenant. The first tenant has the namespace's retention,
/// and the second its own. A retention rule gives `dev` series [`DEV_RETENTION_S`] instead.
const TENANT_RETENTIONS_S: [i64; 2] = [20 * 60, 15 * 60];
const DEV_RETENTION_S: i64 = 8 * 60;
/// A sample may be missing this long before its retention ends, since it can expire during the
/// read. It may still be visible [`EXPIRES_LATE_S`] after the end.
const EXPIRES_EARLY_S: i64 = 5;
const EXPIRES_LATE_S: i64 = 300;

const WINDOW_S: i64 = 60;
/// The ages at which a downsampled window must have its value, unless the window has just received
/// a late sample.
const WINDOW_AGES_S: std::ops::Range<i64> = 3 * 60..26 * 60;
const RECOMPUTED_WITHIN_S: i64 = 90;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    time_s: i64,
    series: i64,
    pod: i64,
}

impl Key {
    /// The samples that a sender writes for one time.
    fn all_at(time_s: i64) -> impl Iterator<Item = Self> {
        (0..SERIES).map(move |series| Self { time_s, series, pod: time_s / POD_LIFE_S })
    }

    fn value(self) -> f64 {
        (self.time_s % 4096 * SERIES + self.series) as f64 / 4.0
    }
}

type Found = BTreeMap<Key, f64>;

struct Ledger {
    /// For each sample timestamp, the time at which its write was acknowledged.
    acknowledged_s: BTreeMap<i64, i64>,
    retention_s: i64,
}

impl Ledger {
    /// Compares the raw samples that a read has `found` with those whose writes were acknowledged.
    /// The read ended at `now_s`.
    fn check_samples(&self, found: &Found, now_s: i64) -> Result<(), String> {
        let kept = self.acknowledged_s.range(now_s - self.retention_s + EXPIRES_EARLY_S..);
        let mut kept = kept.flat_map(|(time_s, _)| Key::all_at(*time_s));
        if let Some(key) = kept.find(|key| !found.contains_key(key)) {
            return Err(format!("{key:?} is lost"));
        }

        for (key, value) in found {
            let is_written = self.acknowledged_s.contains_key(&key.time_s)
                && Key::all_at(key.time_s).any(|written| written == *key);
            if !is_written || *value != key.value() {
                return Err(format!("{key:?} was not written as {value}"));
            }
            if key.time_s < now_s - self.retention_s - EXPIRES_LATE_S {
                return Err(format!("{key:?} has expired, but is visible at {now_s}"));
            }
        }
        Ok(())
    }

    /// Compares downsampled values. Each is the last sample of its window, at the window's end.
    fn check_windows(&self, found: &Found, now_s: i64) -> Result<(), String> {
        let starts = WINDOW_AGES_S.map(|age_s| now_s - age_s).filter(|s| s % WINDOW_S == 0);
        for start_s in starts {
            let end_s = start_s + WINDOW_S;
            let mut samples = self.acknowledged_s.range(start_s..end_s);
            let is_settled = samples.clone().all(|(_, at_s)| now_s - at_s > RECOMPUTED_WITHIN_S);
            let Some((last_s, _)) = samples.next_back().filter(|_| is_settled) else { continue };

            for last in Key::all_at(*last_s) {
                let value = found.get(&Key { time_s: end_s, ..last });
                if value != Some(&last.value()) {
                    return Err(format!("the window of {last:?} has {value:?}"));
                }
            }
        }
        Ok(())
    }
}

struct Sender<'a> {
    cluster: &'a Cluster<'a>,
    number: usize,
    tenant: &'static str,
    env: &'static str,
    ledger: Ledger,
    /// The sender's current node and its connection, which is reused until it fails.
    link: Option<(usize, Connection)>,
}

/// Runs one sender until the end of the run.
pub(super) fn send_and_check(cluster: &Cluster, number: usize) {
    let is_dev = number.is_multiple_of(6);
    let retention_s = if is_dev { DEV_RETENTION_S } else { TENANT_RETENTIONS_S[number % 2] };
    let mut sender = Sender {
        cluster,
        number,
        tenant: TENANTS[number % 2],
        env: if is_dev { "dev" } else { "prod" },
        ledger: Ledger { acknowledged_s: BTreeMap::new(), retention_s },
        link: None,
    };

    let delay_s = WRITE_EVERY_S * number as f64 / SENDERS as f64;
    cluster.repeat(delay_s, WRITE_EVERY_S, |turn| {
        // The offset keeps the senders from all sending late samples, or all checking, at the same
        // time.
        let turn = turn + 7 * number;
        let now_s = now_s() as i64;
        let late_s = turn.is_multiple_of(LATE_EVERY).then(|| now_s - 60 - (turn * 11 % 360) as i64);
        let late_s = late_s.filter(|late_s| *late_s as f64 > cluster.run_s.start);

        sender.write(&Vec::from_iter(late_s.into_iter().chain([now_s])));
        if turn.is_multiple_of(CHECK_EVERY) {
            sender.check();
        }
    });
    sender.check();
}

impl Sender<'_> {
    fn write(&mut self, times_s: &[i64]) {
        let sender = self.number.to_string();
        let mut samples = Samples::default();
        for key in times_s.iter().flat_map(|time_s| Key::all_at(*time_s)) {
            let [series, pod] = [key.series, key.pod].map(|number| number.to_string());
            let labels = [
                ("__name__", "ledger"),
                ("env", self.env),
                ("pod", &pod),
                ("sender", &sender),
                ("series", &series),
            ];
            samples.push(&labels, key.time_s, key.value());
        }

        while let Err(failure) = self.send(&samples) {
            if let Some(why) = failure {
                self.cluster.fail("a write failed", &why);
                if now_s() > self.cluster.run_s.end {
                    return;
                }
            }
            std::thread::sleep(RETRY_AFTER);
        }
        self.ledger.acknowledged_s.extend(times_s.iter().map(|time_s| (*time_s, now_s() as i64)));
    }

    /// Sends one request. The error is `None` if the rolling restart explains the failure.
    fn send(&mut self, samples: &Samples) -> Result<(), Option<String>> {
        let cluster = self.cluster;
        let kept = self.link.take();
        let at = kept.as_ref().map_or_else(|| cluster.serving(self.number), |(at, _)| *at);
        let node = &cluster.nodes[at];
        let request = node.write_request(samples, &cluster.logins[self.tenant]);

        let was_kept = kept.is_some();
        let connection = kept.map_or_else(|| Connection::open(&node.api), |(_, open)| Ok(open));
        let sent = connection.and_then(|mut open| Ok((open.exchange(&request)?, open)));
        let why = match sent {
            Ok((200..300, connection)) => {
                self.link = Some((at, connection));
                return Ok(());
            }
            Ok((status, connection)) => connection.failure(status),
            // The node may have been restarted since the last write.
            Err(_) if was_kept && cluster.is_near_restart(now_s(), PROBLEMS_SETTLE_S) => {
                return Err(None);
            }
            Err(why) => why,
        };
        Err((cluster.restart().node != Some(at)).then(|| format!("{}: {why}", node.name)))
    }

    fn check(&self) {
        let start_s = now_s() as i64;
        let query = format!("ledger{{sender=\"{}\"}}[30m]", self.number);
        let path = node::query_path(&query, start_s);
        let read = |headers: &str| self.cluster.get(self.tenant, &path, headers).map(found);
        let describe = |why| format!("{query}: {why}");

        if let Some(samples) = read(RAW) {
            let checked = self.ledger.check_samples(&samples, now_s() as i64);
            self.cluster.note("wrong samples", checked.map_err(describe));
        }
        if let Some(windows) = read(&node::policy_headers("1m:30m")) {
            let checked = self.ledger.check_windows(&windows, start_s);
            self.cluster.note("wrong windows", checked.map_err(describe));
        }
    }
}

fn found(response: Value) -> Found {
    let mut found = Found::new();
    for one in node::series_of(&response) {
        let [series, pod] = ["series", "pod"].map(|label| {
            one["metric"][label].as_str().and_then(|text| text.parse().ok()).unwrap_or(-1)
        });
        let key = |time_s: f64| Key { time_s: time_s as i64, series, pod };
        found.extend(node::points_of(one).map(|(time_s, value)| (key(time_s), value)));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::{Found, Key, Ledger};

    fn ledger(times_s: &[i64]) -> Ledger {
        Ledger { acknowledged_s: times_s.iter().map(|s| (*s, *s)).collect(), retention_s: 600 }
    }

    /// Builds a query result for a test. For each pair `(from, at)`, it has samples at the time
    /// `at`, with the values that a sender writes at the time `from`.
    fn found(pairs: &[(i64, i64)]) -> Found {
        let moved = |&(from_s, time_s): &(i64, i64)| {
            Key::all_at(from_s).map(move |key| (Key { time_s, ..key }, key.value()))
        };
        pairs.iter().flat_map(moved).collect()
    }

    #[test]
    fn lost_wrong_unwritten_and_expired_samples_are_found() {
        let ledger = ledger(&[1000, 1300, 1950, 1990]);
        let check = |pairs: &[(i64, i64)]| ledger.check_samples(&found(pairs), 2000);
        let kept = [(1950, 1950), (1990, 1990)];
        let with = |pair| check(&[&kept[..], &[pair]].concat());

        assert_eq!(check(&kept), Ok(()));
        assert_eq!(with((1300, 1300)), Ok(()), "it has only just expired");
        assert!(check(&kept[1..]).unwrap_err().contains("lost"));
        assert!(with((1951, 1950)).unwrap_err().contains("not written"));
        assert!(with((1960, 1960)).unwrap_err().contains("not written"));
        assert!(with((1000, 1000)).unwrap_err().contains("expired"));
    }

    #[test]
    fn a_window_needs_its_last_sample_once_it_has_settled() {
        let mut ledger = ledger(&[1200, 1250, 1990]);
        assert_eq!(ledger.check_windows(&found(&[(1250, 1260)]), 2000), Ok(()));
        assert!(ledger.check_windows(&found(&[(1200, 1260)]), 2000).is_err());
        assert!(ledger.check_windows(&found(&[]), 2000).is_err());

        ledger.acknowledged_s.insert(1255, 1980);
        assert_eq!(ledger.check_windows(&found(&[(1250, 1260)]), 2000), Ok(()));
        assert!(ledger.check_windows(&found(&[(1250, 1260)]), 2100).is_err());
    }
}
