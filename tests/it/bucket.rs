//! Old blocks in object storage, against real S3 servers. The simulator has the fault schedules.

mod backups;
mod clusters;
mod mistakes;
pub mod standalone;
pub mod storage;
mod stubs;

use crate::harness::{
    Client, DAY_MS, HOUR_MS, Node, Random, encode_form, now_ms, parse_exposition, wait_until,
    write_body,
};
use serde_json::Value as Json;
use std::collections::BTreeMap;

const SERIES: usize = 24;

/// The bits of the values of the metric `old`, by the label `n` and the time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Samples(BTreeMap<(usize, i64), u64>);

impl Samples {
    /// Writes a random value for each series and each hour, from 28 to 20 days ago. Whatever the
    /// date, all their periods have ended days ago.
    fn write_old(client: &mut Client, random: &mut Random) -> Self {
        let mut samples = Self::default();
        let first_ms = (now_ms() / DAY_MS - 28) * DAY_MS;
        let times: Vec<_> = (0..8 * 24).map(|hour| first_ms + hour * HOUR_MS).collect();
        for series in 0..SERIES {
            samples.write(client, series, &times, random);
        }
        samples
    }

    fn write(&mut self, client: &mut Client, series: usize, times: &[i64], random: &mut Random) {
        let mut value = || (random.next() >> 12) as f64 / 7.0;
        let samples: Vec<_> = times.iter().map(|ms| (*ms, value())).collect();
        let labels = [("__name__", "old"), ("n", &series.to_string())];
        client.remote_write(&write_body(&[(&labels, &samples)])).expect(200);
        self.0.extend(samples.iter().map(|(ms, value)| ((series, *ms), value.to_bits())));
    }

    fn first_ms(&self) -> i64 {
        self.0.keys().map(|(_, ms)| *ms).min().unwrap()
    }

    fn delete(&mut self, client: &mut Client, series: usize) {
        let selector = format!("old{{n=\"{series}\"}}");
        client.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", &selector)]).expect(204);
        self.0.retain(|(of, _), _| *of != series);
    }

    /// What a query returns, and its warnings.
    fn read(client: &mut Client) -> (Self, Json) {
        let mut response = client.get(&query_path("old[29d23h]")).expect(200).json();
        let mut samples = Self::default();
        for series in response["data"]["result"].as_array().unwrap() {
            let number = series["metric"]["n"].as_str().unwrap().parse().unwrap();
            for sample in series["values"].as_array().unwrap() {
                let ms = (sample[0].as_f64().unwrap() * 1e3).round() as i64;
                let value: f64 = sample[1].as_str().unwrap().parse().unwrap();
                samples.0.insert((number, ms), value.to_bits());
            }
        }
        (samples, response["warnings"].take())
    }

    /// Asserts that a query returns exactly these samples, without a warning.
    #[track_caller]
    fn assert_served(&self, client: &mut Client) {
        let (found, warnings) = Self::read(client);
        assert_eq!(warnings, Json::Null);
        assert_eq!(found.0.len(), self.0.len());
        assert!(found == *self, "the samples have other times or values");
    }
}

fn query_path(query: &str) -> String {
    format!("/api/v1/query?{}", encode_form(&[("query", query), ("nocache", "1")]))
}

fn status(client: &mut Client) -> Json {
    client.get("/api/v1/status/bucket").expect(200).json()["data"].take()
}

/// The sum of a field over the namespaces in the status.
fn total(client: &mut Client, field: &str) -> u64 {
    let status = status(client);
    status["namespaces"].as_array().unwrap().iter().map(|one| one[field].as_u64().unwrap()).sum()
}

/// Waits until a node with only old samples has none of them in memory or in local files.
#[track_caller]
fn wait_until_uploaded(node: &Node) {
    let mut client = node.client();
    wait_until("all samples are in the bucket", || {
        total(&mut client, "objects") > 0 && total(&mut client, "localBytes") == 0
    });
}

/// The reads of objects and claims that a node has made.
fn reads(node: &Node) -> f64 {
    let metrics = parse_exposition(&node.metrics_text());
    let is_read = |name: &str| name.starts_with("m3ring_bucket_requests_total{op=\"get\"");
    metrics.iter().filter(|(name, _)| is_read(name)).map(|(_, count)| count).sum()
}
