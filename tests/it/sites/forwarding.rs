//! Write forwarding of a standalone node: what a target gets, whatever happens to either.

use super::link::{Link, LinkState};
use super::target::decode;
use super::{Site, Target, target, with_targets};
use crate::backup::mock::{Reply, serve};
use crate::harness::{HOUR_MS, REMOTE_WRITE, now_ms, numbered_body, wait_until};
use m3_formats::remote_write::WriteRequestWriter;
use m3_metric::{Histogram, Labels};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

/// The value that a [`Strict`] target rejects.
const BAD: f64 = -1.0;

/// A site with two cores that forwards five times a second.
pub(super) fn site_with(targets: &[Json]) -> (Site, Json) {
    let mut site = Site::new();
    let mut config = with_targets(targets);
    let forwarding = &mut config["coordinator"]["writeForwarding"]["promRemoteWrite"];
    forwarding["interval"] = json!("200ms");
    forwarding["retry"] = json!({ "initialBackoff": "50ms", "maxBackoff": "200ms" });
    site.cores = "0,1";
    site.start(&config);
    (site, config)
}

pub(super) fn number(site: &Site, target: usize, key: &str) -> f64 {
    site.status()["targets"][target][key].as_f64().unwrap()
}

/// Waits until a target was sent all that has been written. The job that passes the present may
/// have begun before the last late sample, but the next one has not.
pub(super) fn wait_for_all(site: &Site, target: usize) {
    let mut until = now_ms() as f64 / 1000.0;
    for _ in 0..2 {
        wait_until("progress", || number(site, target, "forwardedUntil") > until);
        until = number(site, target, "forwardedUntil");
    }
}

pub(super) fn write_one(site: &Site, name: &str, ms: i64) -> (i64, f64) {
    site.client().write(name, &[(ms, 1.5)]).expect(200);
    (ms, 1.5)
}

#[test]
fn nothing_is_lost_in_an_outage_or_to_kill_9_and_other_targets_do_not_wait() {
    let failing = Target::start();
    let well = Target::start();
    let targets =
        [target("failing", failing.addr, &json!({})), target("well", well.addr, &json!({}))];
    let (mut site, config) = site_with(&targets);
    let mut written = vec![write_one(&site, "m", now_ms())];
    wait_for_all(&site, 0);
    for (hours, status) in (1..).zip([503, 429, 0, 401, 403, 404]) {
        failing.respond_with(status);
        written.push(write_one(&site, "m", now_ms()));
        written.push(write_one(&site, "m", now_ms() - hours * HOUR_MS));
        let attempts = || failing.requests().iter().filter(|(_, got)| *got == status).count();
        wait_until("a retry", || attempts() >= 2);
    }
    written.sort_by_key(|(ms, _)| *ms);
    wait_until("the other target has all", || well.samples("__name__", "m") == written);
    assert_eq!(failing.samples("__name__", "m").len(), 1);
    assert!(number(&site, 0, "retries") > 0.0);
    assert!(number(&site, 0, "forwardedUntil") < number(&site, 1, "forwardedUntil"));
    assert!(site.status()["targets"][0]["lastError"].as_str().unwrap().contains("404"));

    written.insert(0, write_one(&site, "m", now_ms() - 9 * HOUR_MS));
    written.push(write_one(&site, "m", now_ms()));
    site.kill();
    failing.respond_with(204);
    site.cores = "0";
    site.start(&config);
    for (at, target) in [failing, well].iter().enumerate() {
        wait_for_all(&site, at);
        assert_eq!(target.samples("__name__", "m"), written);
        assert_eq!(number(&site, at, "rejectedSamples"), 0.0);
    }
}

#[test]
#[ignore = "system"]
fn a_target_gets_what_was_written_since_it_was_configured_and_only_once() {
    let receiver = Target::start();
    let mut site = Site::started(&json!({}));
    let before = write_one(&site, "before", now_ms() - 5000).0;
    let config = with_targets(&[target("t", receiver.addr, &json!({}))]);
    site.start(&config);
    // Its start is recorded before the first window is.
    let early = write_one(&site, "early", now_ms());
    site.start(&config);
    let late = write_one(&site, "late", before);
    let headers = [&REMOTE_WRITE[..], &[("M3-Forwarded", "true")]].concat();
    let body = numbered_body("forwarded", 1, &[(before, 1.0)]);
    site.client().send("POST", "/api/v1/write", &headers, &body).expect(200);
    wait_for_all(&site, 0);
    assert_eq!(receiver.samples("__name__", "early"), [early]);
    assert_eq!(receiver.samples("__name__", "late"), [late]);
    let names = receiver.accepted().into_iter();
    let names: BTreeSet<_> =
        names.map(|one| one.labels.get("__name__").unwrap().to_owned()).collect();
    assert_eq!(Vec::from_iter(names), ["early", "late"]);

    let requests = receiver.requests();
    assert!(requests.iter().all(|(request, _)| request.headers["m3-forwarded"] == "true"));
    site.start(&config);
    wait_for_all(&site, 0);
    assert_eq!(receiver.requests().len(), requests.len());
}

/// A sample's time, and the bits of its float or its histogram.
type Stored = (i64, Result<u64, Histogram>);

/// As Prometheus, it rejects a whole request if a sample is bad or older than the last one of its
/// series, and it appends the floats of an entry before its histograms.
struct Strict {
    addr: SocketAddr,
    series: Arc<Mutex<BTreeMap<Labels, Vec<Stored>>>>,
}

impl Strict {
    fn start() -> Self {
        let series = Arc::new(Mutex::new(BTreeMap::<Labels, Vec<Stored>>::new()));
        let shared = Arc::clone(&series);

        let url = serve(move |request| {
            let mut all = shared.lock().unwrap();
            let mut changed = BTreeMap::new();

            for one in decode(&request.body) {
                let known = all.get(&one.labels).cloned().unwrap_or_default();
                let stored: &mut Vec<_> = changed.entry(one.labels).or_insert(known);
                let floats = one.points.into_iter().map(|(ms, value)| (ms, Ok(value.to_bits())));
                for new in floats.chain(one.histograms.into_iter().map(|(ms, h)| (ms, Err(h)))) {
                    match stored.last() {
                        Some(last) if *last == new => {}
                        Some(last) if last.0 >= new.0 => return Reply::Whole(400, "order".into()),
                        _ if new.1 == Ok(BAD.to_bits()) => return Reply::Whole(400, "bad".into()),
                        _ => stored.push(new),
                    }
                }
            }

            all.extend(changed);
            Reply::Whole(204, Vec::new())
        });
        Self { addr: url.trim_start_matches("http://").parse().unwrap(), series }
    }

    /// The samples of each series with this name.
    fn samples(&self, name: &str) -> Vec<Vec<Stored>> {
        let all = self.series.lock().unwrap();
        let found = all.iter().filter(|(labels, _)| labels.get("__name__") == Some(name));
        found.map(|(_, samples)| samples.clone()).collect()
    }
}

fn stored(floats: &[(i64, f64)]) -> Vec<Stored> {
    floats.iter().map(|(ms, value)| (*ms, Ok(value.to_bits()))).collect()
}

#[test]
fn backfilled_late_and_punctual_samples_and_histograms_arrive_in_order() {
    let strict = Strict::start();
    let (site, _) = site_with(&[target("strict", strict.addr, &json!({}))]);
    let mut client = site.client();
    let begun = now_ms();
    // More than one request holds, in several hours.
    let long: Vec<_> = (0..40_000).map(|n| (begun - 3 * HOUR_MS + n * 250, n as f64)).collect();
    client.write("long", &long).expect(200);

    let mut mixed = Vec::new();
    let mut body = WriteRequestWriter::default();
    for (n, ms) in (1..7).map(|n| (f64::from(n), begun - 100 + i64::from(n))) {
        let histogram =
            Histogram { count: n, sum: n, positive: vec![(1, n)], ..Histogram::default() };
        if n % 3.0 == 0.0 {
            let stale = f64::from_bits(0x7ff0_0000_0000_0002);
            body.push(&[("__name__", "mixed")], &[(ms, stale)]);
            mixed.push((ms, Ok(stale.to_bits())));
        } else {
            body.push_histograms(&[("__name__", "mixed")], &[(ms, histogram.clone())]);
            mixed.push((ms, Err(histogram)));
        }
    }
    client.remote_write(&body.body()).expect(200);

    // A sender that catches up, falls behind and catches up again.
    let mut lagging = Vec::new();
    let mut next_ms = begun - 3000;
    for behind_ms in [2000, 1000, 0, 0, 500, 500, 500, 300, 0, 0] {
        wait_until("a sample is due", || now_ms() - behind_ms > next_ms + 50);
        let due: Vec<_> = (next_ms..now_ms() - behind_ms).step_by(20).map(|ms| (ms, 2.0)).collect();
        client.remote_write(&numbered_body("lagging", 20, &due)).expect(200);
        next_ms = due[due.len() - 1].0 + 20;
        lagging.extend(due);
    }
    wait_for_all(&site, 0);
    assert!(strict.samples("long") == [stored(&long)]);
    assert_eq!(strict.samples("mixed"), [mixed]);
    assert_eq!(strict.samples("lagging"), vec![stored(&lagging); 20]);
    assert_eq!(number(&site, 0, "rejectedSamples"), 0.0);
}

#[test]
fn skipped_samples_keep_their_reason_after_other_failures() {
    let strict = Strict::start();
    let link = Link::to(strict.addr);
    let (site, _) = site_with(&[target("strict", link.addr, &json!({}))]);
    site.client().write("bad", &[(now_ms(), BAD)]).expect(200);
    let skipped = || {
        let problems = site.status()["problems"].as_array().cloned().unwrap();
        problems.into_iter().find(|text| text.to_string().contains("were skipped"))
    };
    wait_until("the sample is skipped", || skipped().is_some());
    let reason = skipped();

    link.set(LinkState::Cut);
    write_one(&site, "later", now_ms());
    wait_until("a request fails", || number(&site, 0, "retries") > 0.0);
    assert_eq!(skipped(), reason);
}

#[test]
fn only_the_rejected_samples_of_a_request_are_skipped() {
    let strict = Strict::start();
    let down = Target::start();
    down.respond_with(503);

    let no_retry = target("down", down.addr, &json!({ "noRetry": true }));
    let (site, _) = site_with(&[target("strict", strict.addr, &json!({})), no_retry]);
    let ms = now_ms() - 1000;
    let good = [(ms, 1.0), (ms + 2, 3.0)];
    site.client().remote_write(&numbered_body("good", 100, &good)).expect(200);

    let with_bad = [good[0], (ms + 1, BAD), good[1]];
    site.client().remote_write(&numbered_body("partly", 3, &with_bad)).expect(200);
    wait_for_all(&site, 0);
    assert_eq!(strict.samples("good"), vec![stored(&good); 100]);
    assert_eq!(strict.samples("partly"), vec![stored(&good); 3]);

    let counts = |at| ["samples", "rejectedSamples", "retries"].map(|key| number(&site, at, key));
    assert_eq!(counts(0), [206.0, 3.0, 0.0]);
    assert!(site.status()["targets"][0]["lastError"].as_str().unwrap().contains("400: bad"));
    assert!(site.status()["problems"].to_string().contains("target strict were skipped"));
    wait_for_all(&site, 1);
    assert_eq!(counts(1), [0.0, 209.0, 0.0]);
}

#[test]
#[ignore = "system"]
fn a_wrong_path_loses_nothing_and_a_right_one_skips_what_the_target_rejects() {
    let receiver = Site::started(&json!({ "limits": { "labelsPerSeriesMax": 2 } }));
    let config = |path| json!({ "name": "t", "url": format!("http://{}{path}", receiver.addr) });
    let (mut site, _) = site_with(&[config("/api/v1/write")]);
    let mut written = Vec::new();
    for path in ["/api/v1/prom/remote/read", "/write", "/", "/api/v1/otlp/v1/metrics"] {
        site.start(&with_targets(&[config(path)]));
        written.push(write_one(&site, "m", now_ms()));
        let error = || site.status()["targets"][0]["lastError"].to_string();
        wait_until("the URL is blamed", || error().contains("check that its url"));
        assert_eq!(number(&site, 0, "rejectedSamples"), 0.0);
    }

    site.start(&with_targets(&[config("/api/v1/write")]));
    let mut wide = WriteRequestWriter::default();
    wide.push(&[("__name__", "m"), ("a", "1"), ("b", "2")], &[(now_ms(), 1.0)]);
    site.client().remote_write(&wide.body()).expect(200);
    wait_for_all(&site, 0);
    assert_eq!(number(&site, 0, "rejectedSamples"), 1.0);

    let count = receiver.client().value("count_over_time(m[1h])", now_ms());
    assert_eq!(count, written.len().to_string());
}

#[test]
fn a_selector_and_a_shadow_choose_the_same_series_whenever_samples_come() {
    let selected = Target::start();
    let shadowed = Target::start();
    let (site, _) = site_with(&[
        target("selected", selected.addr, &json!({ "selector": r#"m{i=~"1."}"# })),
        target("shadowed", shadowed.addr, &json!({ "shadow": { "percent": 0.25 } })),
    ]);
    let samples = [(now_ms() - HOUR_MS, 1.0), (now_ms() + 300, 2.0)];
    let mut body = WriteRequestWriter::default();
    for (name, i) in ["m", "other"].into_iter().flat_map(|name| (0..200).map(move |i| (name, i))) {
        body.push(&[("__name__", name), ("i", &i.to_string())], &samples);
    }

    site.client().remote_write(&body.body()).expect(200);
    wait_until("the last sample is in the past", || now_ms() > samples[1].0);

    let series_at = |at, target: &Target| {
        wait_for_all(&site, at);
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for one in target.accepted() {
            all.entry(one.labels).or_default().extend(one.points);
        }
        assert!(all.values().all(|points| *points == samples), "{all:?}");
        all.into_keys().collect::<Vec<_>>()
    };

    let labels = |i: u32| Labels::from_pairs([("__name__", "m"), ("i", &*i.to_string())]).unwrap();
    assert_eq!(series_at(0, &selected), (10..20).map(labels).collect::<Vec<_>>());

    // So many have an XXH64 of `__name__=m,i=1` that is below 2,500 modulo 10,000, as in M3.
    assert_eq!(series_at(1, &shadowed).len(), 80);
}
