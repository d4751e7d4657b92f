//! The cardinality statistics of a tenant reveal nothing about another.

use super::{assert_error, push, start};
use crate::harness::{Client, encode_form, now_ms};
use crate::limits::series;
use m3_metric::Timestamp;
use serde_json::Value as Json;

fn cardinality(client: &mut Client, date: &str, selectors: &[&str]) -> Json {
    let mut form = vec![("date", date), ("focusLabel", "team")];
    form.extend(selectors.iter().map(|selector| ("match[]", *selector)));
    let path = format!("/api/v1/status/tsdb?{}", encode_form(&form));
    client.get(&path).expect(200).json()["data"].take()
}

/// Writes three series, and returns their day.
fn write_shared(client: &mut Client) -> String {
    let ms = now_ms();
    client.send("POST", "/api/v1/push", &[], &series("shared", 0, 3, ms)).expect(200);
    Timestamp(ms * 1_000_000).to_string()[..10].to_owned()
}

#[test]
fn the_writes_and_queries_of_another_tenant_change_no_figure() {
    let (node, [mut a, mut b]) = start("");
    let today = write_shared(&mut a);
    let cases: [(&[&str], u64); 4] =
        [(&[], 3), (&["{team='b'}"], 0), (&["{team=~'.+'}"], 3), (&["shared", "secret"], 3)];
    let mut count_all = || {
        let mut all = Vec::new();
        for date in ["", today.as_str()] {
            for (selectors, total) in cases {
                let found = cardinality(&mut a, date, selectors);
                assert_eq!(found["totalSeries"], total, "{date} {selectors:?}");
                // The end of today's range is the time of the request.
                all.push(if date.is_empty() { found } else { without_head(found) });
            }
        }
        all
    };
    let before = count_all();

    push(&mut b, "shared", 0..20).expect(200);
    push(&mut b, "secret", 0..30).expect(200);
    b.get("/api/v1/query?query=shared").expect(200);

    assert_eq!(count_all(), before);
    assert_eq!(cardinality(&mut b, "", &[])["totalSeries"], 50);
    assert_eq!(cardinality(&mut node.client(), "", &[])["totalSeries"], 53);
}

fn without_head(mut found: Json) -> Json {
    found["headStats"] = Json::Null;
    found
}

#[test]
fn only_the_count_of_a_day_fetches_series() {
    let (_node, [mut a, _]) = start("max_fetched_series_per_query: 2");
    let today = write_shared(&mut a);

    assert_eq!(cardinality(&mut a, "", &[])["totalSeries"], 3);
    let response = a.get(&format!("/api/v1/status/tsdb?date={today}"));
    assert_error(response, 422, &["max_fetched_series_per_query"]);
}
