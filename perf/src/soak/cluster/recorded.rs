//! Checks the series that no sender writes: those of rules, of scrapes and of Prometheus.

use super::ledger::SENDERS;
use super::{Cluster, PROBLEMS_SETTLE_S};
use crate::soak::{node, now_s};

const CHECK_EVERY_S: f64 = 60.0;
/// The checks leave out samples newer than this, which may still be on their way. They also leave
/// out the first `WARM_UP_S` of the run, in which not all senders have begun.
const DELAY_S: i64 = 120;
const WARM_UP_S: i64 = 90;
/// The longest range that is checked. It is within the retention of every checked series.
const RANGE_MAX_S: i64 = 300;

struct Expected {
    selector: &'static str,
    interval_s: f64,
    /// The value that every sample must have. It is `None` for the scrapes of the nodes themselves,
    /// which fail and move to other nodes during the restart.
    value: Option<usize>,
}

const EXPECTED: [Expected; 4] = [
    Expected { selector: "ledger:senders", interval_s: 15.0, value: Some(SENDERS) },
    Expected { selector: "tenant:senders", interval_s: 15.0, value: Some(SENDERS / 2) },
    Expected { selector: "up{job=\"static\"}", interval_s: 10.0, value: Some(1) },
    Expected { selector: "up{job=\"m3ring\"}", interval_s: 15.0, value: None },
];

/// Queries of series that Prometheus both stores and writes to the cluster, so that their results
/// can be compared.
const RELAYED: [&str; 3] = [
    "sum(count_over_time(http_requests_total{job=\"relayed\"}[RANGE]))",
    "max(max_over_time(http_requests_total{job=\"relayed\"}[RANGE]))",
    "sum(count_over_time(up{job=\"relayed-pods\"}[RANGE]))",
];

pub(super) fn check(cluster: &Cluster) {
    let first_after_s = (WARM_UP_S + DELAY_S) as f64 + CHECK_EVERY_S;
    cluster.repeat(first_after_s, CHECK_EVERY_S, |_| {
        let end_s = now_s() as i64 - DELAY_S;
        let range_s = (end_s - cluster.run_s.start as i64 - WARM_UP_S).min(RANGE_MAX_S);

        for expected in &EXPECTED {
            let query = format!("{}[{range_s}s]", expected.selector);
            let checked = check_series(cluster, expected, &query, end_s);
            cluster.note("wrong series", checked.map_err(|why| format!("{query}: {why}")));
        }
        for query in RELAYED.map(|query| query.replace("RANGE", &format!("{range_s}s"))) {
            let compared = compare(cluster, &node::query_path(&query, end_s));
            cluster
                .note("differs from Prometheus", compared.map_err(|why| format!("{query}: {why}")));
        }
    });
}

fn check_series(
    cluster: &Cluster,
    expected: &Expected,
    query: &str,
    end_s: i64,
) -> Result<(), String> {
    let Some(response) = cluster.get("admin", &node::query_path(query, end_s), "") else {
        return Ok(());
    };
    if node::series_of(&response).is_empty() {
        return Err("no series".to_owned());
    }

    // A gap is allowed around the rolling restart, unless an exact value is expected. `time_s` is
    // the last sample before the gap, which may be one interval before the restart begins.
    let is_excused = |time_s: f64| {
        expected.value.is_none()
            && cluster.is_near_restart(time_s + expected.interval_s, PROBLEMS_SETTLE_S)
    };
    for series in node::series_of(&response) {
        let times_s = Vec::from_iter(node::points_of(series).map(|(time_s, _)| time_s));
        check_intervals(&times_s, end_s as f64, expected.interval_s, is_excused)?;

        let is_wrong = |value: f64| expected.value.is_some_and(|wanted| value != wanted as f64);
        if let Some((time_s, value)) = node::points_of(series).find(|(_, value)| is_wrong(*value)) {
            return Err(format!("{value} at {time_s}"));
        }
    }
    Ok(())
}

/// Fails if a sample is missing or duplicated in a series that should have one every `interval_s`.
/// A gap is allowed if `is_excused` accepts the time at which it begins.
fn check_intervals(
    times_s: &[f64],
    end_s: f64,
    interval_s: f64,
    is_excused: impl Fn(f64) -> bool,
) -> Result<(), String> {
    for (at, time_s) in times_s.iter().enumerate() {
        let next_s = times_s.get(at + 1);
        if next_s.unwrap_or(&end_s) - time_s > 1.9 * interval_s && !is_excused(*time_s) {
            return Err(format!("a gap after {time_s}"));
        }
        if next_s.is_some_and(|next_s| next_s - time_s < interval_s / 10.0) {
            return Err(format!("two samples at {time_s}"));
        }
    }
    Ok(())
}

fn compare(cluster: &Cluster, path: &str) -> Result<(), String> {
    let theirs = node::number_of(&cluster.prometheus.get(path, "")?).ok_or("it has no series")?;
    match cluster.get("admin", path, "").as_ref().map(node::number_of) {
        Some(ours) if ours != Some(theirs) => Err(format!("{ours:?} instead of {theirs}")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::check_intervals;

    #[test]
    fn missed_and_repeated_turns_are_found() {
        let check = |times_s: &[f64]| check_intervals(times_s, 40.0, 10.0, |time_s| time_s == 5.0);
        assert_eq!(check(&[10.0, 25.0, 30.0, 40.0]), Ok(()));
        assert_eq!(check(&[5.0, 35.0]), Ok(()));
        assert_eq!(check(&[10.0, 30.0]).unwrap_err(), "a gap after 10");
        assert_eq!(check(&[10.0, 20.0]).unwrap_err(), "a gap after 20");
        assert_eq!(check(&[20.0, 20.5, 30.0]).unwrap_err(), "two samples at 20");
    }
}
