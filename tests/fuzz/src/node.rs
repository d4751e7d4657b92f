//! The whole node: writes, queries and admin requests with numbers from the input run one after
//! another on a simulated node; then all samples are read back.
//!
//! `data` is lines of text. Each is a request whose fields are separated by tabs; other lines are
//! ignored:
//!
//! | line | request |
//! |---|---|
//! | `w MS...` | a remote write: series 0, 1, ... with a sample at each time, in milliseconds |
//! | `n MS...` | the same, times counted from the clock |
//! | `j TIME` | a JSON write with this timestamp |
//! | `q QUERY PARAMETERS` | an instant query; parameters as in a URL |
//! | `r QUERY PARAMETERS` | a range query |
//! | `g TARGET` | a GET of this path and query |
//! | `p TARGET BODY` | a POST of it |
//!
//! Invariants: every request gets a response, and none a 500. Nothing panics. Of each write,
//! exactly the samples within retention are stored, whatever else is in the body.

use crate::http_head::escape;
use m3_formats::remote_read::{Query, decode_response, encode_request};
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::panics;
use m3_metric::time::{TIME_MS_MAX, TIME_MS_MIN};
use m3_metric::{MatchOp, Matcher};
use m3_sim::client::{Client, Response};
use m3_sim::now_ms;
use m3_sim::session::Session;
use std::collections::BTreeMap;

const LINES_MAX: usize = 24;
const LINE_BYTES_MAX: usize = 512;
/// Nothing is asserted this close to the end of retention, since the clock moves.
const MARGIN_MS: i64 = 3_600_000;
/// How long the implicit namespace keeps samples, and how far ahead of the clock it accepts them.
const KEPT_MS: i64 = 100 * 365 * 86_400_000;
const AHEAD_MS: i64 = 86_400_000;
/// The characters that stay unescaped in a whole target.
const SEPARATORS: &[u8] = b"/?&=%+:,;[](){}'\"@!*$";

pub fn run(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let fits = |line: &&str| (1..=LINE_BYTES_MAX).contains(&line.len());
    let lines = text.lines().filter(fits).take(LINES_MAX);
    let lines: Vec<String> = lines.map(str::to_owned).collect();
    let caught = panics::caught();

    // Every other input runs on two cores, so that samples are sent between them.
    let cores = 1 + data.len() % 2;
    Session::with(1, |session| {
        session.run(cores, |client| async move { Model::new(client).all(&lines).await });
    });
    assert_eq!(panics::caught(), caught, "the work of a request panicked");
}

/// What was written, and what must be stored.
struct Model {
    client: Client,
    /// The values that had no time. They are stored at that of their arrival.
    undated: Vec<f64>,
    /// By series and time: the value, and whether it must be stored; `None` means that it may be.
    sent: BTreeMap<(usize, i64), (f64, Option<bool>)>,
    value: f64,
    /// Whether namespaces may have changed, so that it is unknown what is stored.
    is_changed: bool,
}

impl Model {
    fn new(client: Client) -> Self {
        Self { client, undated: Vec::new(), sent: BTreeMap::new(), value: 0.0, is_changed: false }
    }

    async fn all(mut self, lines: &[String]) {
        for line in lines {
            let mut fields = line.split('\t');
            let Some(verb) = fields.next() else { continue };
            let rest: Vec<&str> = fields.collect();
            self.one(verb, &rest).await;
        }
        if !self.is_changed {
            self.read_back().await;
        }
    }

    async fn one(&mut self, verb: &str, fields: &[&str]) {
        let field = |at: usize| fields.get(at).copied().unwrap_or_default();
        match verb {
            "w" => self.write(fields, 0).await,
            "n" => self.write(fields, now_ms()).await,
            "j" => {
                let timestamp = serde_json::Value::from(field(0));
                let body = format!(
                    "{{\"tags\":{{\"__name__\":\"j\"}},\"timestamp\":{timestamp},\"value\":1}}"
                );
                self.send("POST", "/api/v1/json/write", body.as_bytes()).await;
            }
            "q" | "r" => {
                let path = if verb == "q" { "query" } else { "query_range" };
                let query = escape(field(0), b"");
                let parameters = escape(field(1), SEPARATORS);
                let target = format!("/api/v1/{path}?query={query}&{parameters}");
                self.send("GET", &target, b"").await;
            }
            "g" if field(0).starts_with('/') => {
                self.send("GET", &escape(field(0), SEPARATORS), b"").await;
            }
            "p" if field(0).starts_with('/') => {
                self.is_changed = true;
                self.send("POST", &escape(field(0), SEPARATORS), field(1).as_bytes()).await;
            }
            _ => {}
        }
    }

    async fn write(&mut self, times: &[&str], from_ms: i64) {
        let now = now_ms();
        let mut body = WriteRequestWriter::default();
        let mut all_stored = Some(true);
        let times = times.iter().filter_map(|text| text.parse::<i64>().ok());

        for (series, ms) in times.map(|ms| from_ms.saturating_add(ms)).enumerate() {
            self.value += 1.0;
            let name = series.to_string();
            body.push(&[("__name__", "w"), ("series", &name)], &[(ms, self.value)]);
            if ms == 0 {
                self.undated.push(self.value);
                continue;
            }

            let stored = is_stored(ms, now);
            self.sent.insert((series, ms), (self.value, stored));
            all_stored = match (all_stored, stored) {
                (Some(all), Some(one)) => Some(all && one),
                (Some(false), None) | (None, Some(false)) => Some(false),
                _ => None,
            };
        }

        let response = self.send("POST", "/api/v1/prom/remote/write", &body.body()).await;
        match all_stored {
            _ if self.is_changed => assert!(matches!(response.status, 200 | 400)),
            Some(true) => response.assert_status(200),
            Some(false) => response.assert_status(400),
            None => assert!(matches!(response.status, 200 | 400), "{}", response.text()),
        }
    }

    /// Sends a request, which must not cause a server error.
    async fn send(&mut self, method: &str, target: &str, body: &[u8]) -> Response {
        let response = self.client.send(method, target, &[], body).await;
        let response = response.unwrap_or_else(|_| panic!("{method} {target} gets no response"));
        let is_sane = response.status < 500 || response.status == 503;
        assert!(is_sane, "{method} {target}: {response}");
        response
    }

    async fn read_back(&mut self) {
        let matchers = vec![Matcher::new(MatchOp::Equal, "__name__", "w")];
        let query = Query { start_ms: TIME_MS_MIN, end_ms: TIME_MS_MAX, matchers };
        let response =
            self.send("POST", "/api/v1/prom/remote/read", &encode_request(&[query])).await;
        response.assert_status(200);

        let mut results = decode_response(&response.body, 1 << 20).expect("a read response");
        let mut found = BTreeMap::new();
        for series in results.remove(0) {
            let number = series.labels.get("series").and_then(|text| text.parse().ok());
            let number: usize = number.expect("the series has its number");
            found.extend(series.points.iter().map(|(ms, value)| ((number, *ms), *value)));
        }

        found.retain(|_, value| !self.undated.contains(value));
        for (key, value) in &found {
            let (sent, stored) = self.sent.get(key).expect("what is read was sent");
            assert_eq!((sent, *stored == Some(false)), (value, false), "{key:?}");
        }

        for (key, (_, stored)) in &self.sent {
            assert!(*stored != Some(true) || found.contains_key(key), "{key:?} is lost");
        }
    }
}

/// Whether a sample at `ms` is stored; `None` near the limits.
fn is_stored(ms: i64, now: i64) -> Option<bool> {
    let age = i128::from(now) - i128::from(ms);
    let kept = i128::from(KEPT_MS);
    let ahead = i128::from(AHEAD_MS);
    let margin = i128::from(MARGIN_MS);
    if (age - kept).abs() < margin || (age + ahead).abs() < margin {
        return None;
    }
    Some(age < kept && age > -ahead)
}
