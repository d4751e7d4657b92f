//! Evaluates a Graphite target over a small store, and writes the result in every format.
//!
//! The result is series or an error, and the same twice. Its memory is reserved, and no name
//! escapes from its line or its JSON string.

mod generator;
mod store;

use m3_graphite::output::{self, Format, Json};
use m3_graphite::time::Zone;
use m3_graphite::{Range, Request, Result, Series, Settings, render};
use std::task::{Context, Poll, Waker};
use store::{NOW_MS, Store};

/// Text is a target. Other bytes choose calls and arguments from the table of functions, since few
/// mutations of a text have arguments of the right types.
pub fn run(data: &[u8]) {
    let target = std::str::from_utf8(data).map_or_else(|_| generator::target(data), str::to_owned);
    let variant = data.len();
    let duration_ms = [600_000, 1_000, 125_000][variant % 3];
    let request = Request {
        targets: vec![target.clone()],
        range: Range { start_ms: NOW_MS - duration_ms, end_ms: NOW_MS },
        now_ms: NOW_MS,
        zone: Zone::parse("Europe/Berlin").expect("a known zone"),
        max_data_points: [None, None, Some(1), Some(7)][variant % 4],
        averages_points: variant % 8 > 3,
        ..Request::default()
    };

    let store = Store::default();
    let settings = Settings::default();
    let result = finish(render(&store, &settings, &request));
    let again = finish(render(&Store::default(), &settings, &request));
    assert!(summary(&result) == summary(&again), "{target} has two results");

    let Ok(list) = result else { return };
    let value_bytes: usize = list.iter().map(|series| 8 * series.values.len()).sum();
    assert!(store.reserved() >= value_bytes, "{target} has memory that is not reserved");
    assert!(list.iter().all(|series| series.step_ms > 0), "{target} has no step");
    check_formats(&list, &request.zone);
}

fn finish<T>(future: impl Future<Output = T>) -> T {
    match std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("the store never waits"),
    }
}

fn summary(result: &Result<Vec<Series>>) -> Result<Vec<u8>> {
    finish(output::render(
        &Store::default(),
        &Format::Pickle,
        result.as_ref().map_err(Clone::clone)?,
    ))
}

fn check_formats(list: &[Series], zone: &Zone) {
    let write = |format| finish(output::render(&Store::default(), &format, list));
    let json = Json { callback: None, pretty: list.len() == 1 };
    let json = Format::Json { json, no_null_points: false, rounds: true, lists_null_series: true };
    if let Ok(body) = write(json) {
        let read: Vec<serde_json::Value> = serde_json::from_slice(&body).expect("valid JSON");
        let names = read.iter().map(|series| series["target"].as_str());
        assert!(names.eq(list.iter().map(|series| Some(&*series.name))) && !body.contains(&b'<'));
    }

    if let Ok(body) = write(Format::Raw) {
        let count = |wanted| body.iter().filter(|byte| **byte == wanted).count();
        assert_eq!((count(b'\n'), count(b'|')), (list.len(), list.len()));
    }
    if let Ok(body) = write(Format::Csv(zone.clone())) {
        assert!(!matches!(body.first(), Some(b'=' | b'+' | b'-' | b'@')));
    }
}
