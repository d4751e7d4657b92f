//! Searches that the ledger validates, and deletions that leave a series without samples.

use super::{Actor, Namespace, READ_BACK_MS, SERIES_MAX, delete_range};
use crate::{Event, now_ms, seconds};
use serde_json::Value;
use std::collections::BTreeSet;

/// Lists the series of a namespace, or the `number` label values of one `writer`, and validates the
/// list against the clients' record of their writes and deletions (the ledger). Returns false if no
/// response came.
pub(super) async fn search(actor: &mut Actor, namespace: Namespace, writer: Option<u32>) -> bool {
    if namespace == Namespace::Agg && !actor.enter_agg() {
        return true;
    }
    let before = actor.state.borrow_mut().ledger(namespace).before();
    let [start, end] = [now_ms() - READ_BACK_MS, now_ms() + 3_600_000].map(seconds);
    let endpoint = match writer {
        Some(writer) => format!("label/number/values?match[]=simulated{{writer=\"{writer}\"}}"),
        None => "series?match[]=simulated".to_owned(),
    };
    let path = format!("/api/v1/{endpoint}&start={start}&end={end}");
    let response = actor.client.send("GET", &path, namespace.headers(), b"").await;
    let response = response.ok().filter(|response| response.status < 500);

    if let Some(response) = &response {
        assert!(response.status == 200, "a search: {response}");
        let listed = series_in(&response.json(), writer);
        let mut state = actor.state.borrow_mut();
        match state.ledger(namespace).validate_search(before, &listed, writer) {
            Ok(count) => state.counts.note(Event::EmptiedSeriesUnlisted, count),
            Err(text) => panic!("{namespace:?}, {path}: {text}"),
        }
    }
    actor.leave(namespace);
    response.is_some()
}

/// The series that a search response lists, each as the id `writer << 16 | number`, made of the
/// labels `writer` and `number`. If `writer` is given, the response lists only values of `number`.
fn series_in(response: &Value, writer: Option<u32>) -> BTreeSet<u32> {
    let number = |text: &Value| -> u32 {
        let parsed = text.as_str().and_then(|text| text.parse().ok());
        parsed.unwrap_or_else(|| panic!("a series that was never sent: {response}"))
    };
    let series = |entry: &Value| match writer {
        Some(writer) => writer << 16 | number(entry),
        None => number(&entry["writer"]) << 16 | number(&entry["number"]),
    };
    response["data"].as_array().expect("a search returns a list").iter().map(series).collect()
}

/// Deletes all samples of one series with up to three deletions. Each deletion begins and ends at a
/// sample, so no deletion covers a whole block, and the time ranges have gaps between them.
pub(super) async fn empty_series(actor: &mut Actor, namespace: Namespace) {
    let mut times = Vec::new();
    let mut series = 0;
    for _ in 0..SERIES_MAX {
        series = (actor.rng.below(3) << 16 | actor.rng.below(SERIES_MAX)) as u32;
        times = actor.state.borrow_mut().ledger(namespace).times(series);
        if !times.is_empty() {
            break;
        }
    }

    let per_range = times.len().div_ceil(actor.rng.between(1, 3) as usize).max(1);
    for some in times.chunks(per_range) {
        let range_ms = (some[0], some[some.len() - 1]);
        delete_range(actor, namespace, (series >> 16, Some(series & 0xffff)), Some(range_ms)).await;
    }
}
