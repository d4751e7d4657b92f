//! Downsampling under crashes: a node gets samples as they come due, crashes in the middle of
//! windows again and again, and must in the end hold the values that it would hold otherwise, each
//! once.
//!
//! A [`Scenario`] says what is sent and what must be stored. [`random`] generates scenarios with
//! rules of every kind; tests may bring their own. [`backfill`] sends old samples instead.

pub mod backfill;
pub mod random;

use crate::client::Client;
use crate::session::Session;
use m3_aggregator::RulesDocument;
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::{Crash, End, Rng};
use m3_io::time;
use serde_json::Value as Json;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::rc::Rc;
use std::time::Duration;

/// Labels of a series.
pub type Pairs = BTreeMap<String, String>;
/// Seconds after the beginning, and values.
pub type Samples = Vec<(i64, f64)>;
pub type SeriesMap = BTreeMap<Pairs, Samples>;

/// Incarnations of the node that end by a crash.
const CRASHES: u64 = 12;
/// The longest incarnation, in milliseconds.
const INCARNATION_MS_MAX: u64 = 40_000;
/// Most crashes come while windows are being closed, at most this many microseconds after that
/// begins.
const CLOSING_US: u64 = 3_000;
/// How many seconds after the last sample the downsampled values are checked.
const SETTLE_S: i64 = 180;
/// A node that has just started closes the windows of its last incarnation within this time.
const RECOVERY: Duration = Duration::from_secs(5);

/// A namespace with its storage policy and its expected content.
#[derive(Clone, Debug)]
pub struct Namespace {
    /// The namespace's resolution and retention; `None` is the unaggregated one.
    pub policy: Option<(&'static str, &'static str)>,
    /// Whether every series is downsampled into it.
    pub holds_all: bool,
    /// The series that the namespace must hold in the end.
    pub expected: SeriesMap,
}

/// The samples that are sent, and the expected result.
#[derive(Clone, Debug)]
pub struct Scenario {
    pub rules: RulesDocument,
    pub namespaces: Vec<Namespace>,
    /// Each sample is sent when it comes due, unless it is held back.
    pub sent: SeriesMap,
    /// Samples that come due in this range of seconds are held back, and all sent at the given
    /// second.
    pub held_back: (Range<i64>, i64),
    /// Before the samples of the given second, a selector's samples in a range are deleted.
    pub deleted: Option<(i64, &'static str, RangeInclusive<i64>)>,
}

/// The progress of a scenario over several incarnations of the node.
#[derive(Default)]
struct Progress {
    begin_s: Cell<i64>,
    next: Cell<usize>,
    compared: Cell<u64>,
}

impl Namespace {
    fn name(&self) -> String {
        self.policy.map_or_else(|| "default".to_owned(), |(a, b)| format!("every_{a}_for_{b}"))
    }

    fn body(&self) -> String {
        let (aggregation, retention) = match self.policy {
            None => (r#"{"aggregated":false}"#.to_owned(), "48h"),
            Some((resolution, retention)) => (
                format!(
                    r#"{{"aggregated":true,"attributes":{{"resolutionDuration":"{resolution}",
                    "downsampleOptions":{{"all":{}}}}}}}"#,
                    self.holds_all
                ),
                retention,
            ),
        };
        format!(
            r#"{{"name":"{}","options":{{"retentionOptions":{{"retentionPeriodDuration":"{retention}",
            "blockSizeDuration":"30m","bufferFutureDuration":"2m","bufferPastDuration":"10m"}},
            "indexOptions":{{"enabled":true,"blockSizeDuration":"30m"}},
            "aggregationOptions":{{"aggregations":[{aggregation}]}}}}}}"#,
            self.name()
        )
    }

    /// All series of the namespace; `None` if the node exits.
    async fn read_all(&self, client: &mut Client, begin_s: i64) -> Option<SeriesMap> {
        let path = format!(
            "/api/v1/query?query=%7B__name__%3D~%22.%2B%22%7D%5B30m%5D&time={}",
            begin_s + 1200
        );
        let policy = self.policy.map(|(a, b)| format!("{a}:{b}"));
        let mut headers = vec![("M3-Metrics-Type", "unaggregated")];
        if let Some(policy) = &policy {
            headers = vec![("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", policy)];
        }

        let response = client.send("GET", &path, &headers, b"").await.ok()?;
        response.assert_status(200);
        let json = response.json();
        let series = json["data"]["result"].as_array().expect("a list").iter();
        Some(series.map(|series| (pairs(&series["metric"]), samples(series, begin_s))).collect())
    }
}

/// The samples of a series in a query result, with times in seconds after `begin_s`.
pub fn samples(series: &Json, begin_s: i64) -> Samples {
    let sample = |sample: &Json| {
        let second = sample[0].as_f64().expect("a time") as i64 - begin_s;
        (second, sample[1].as_str().expect("a text").parse().expect("a number"))
    };
    series["values"].as_array().expect("samples").iter().map(sample).collect()
}

/// Labels from a JSON object.
///
/// # Panics
/// If `labels` is not an object of strings.
#[must_use]
pub fn pairs(labels: &Json) -> Pairs {
    let labels = labels.as_object().expect("labels").iter();
    labels.map(|(name, value)| (name.clone(), value.as_str().expect("a text").to_owned())).collect()
}

impl Scenario {
    /// Plays the scenario on a node whose world follows from `seed`. With `crashes`, the first
    /// incarnations end by a crash. Returns the number of values that were compared.
    ///
    /// # Panics
    /// If the node does not hold what it must.
    pub fn play(self, seed: u64, crashes: bool) -> u64 {
        Session::with(seed, |session| {
            session.settings_mut().config.rules = Some(self.rules.clone());
            let state = Rc::new(Progress::default());
            let scenario = Rc::new(self);
            let mut rng = Rng::new(seed.wrapping_add(0x3d0));

            for incarnation in 0..=CRASHES {
                let crash = (crashes && incarnation < CRASHES).then(|| {
                    let how = if rng.chance(500) { Crash::Process } else { Crash::Power };
                    let aim = Duration::from_micros(rng.below(CLOSING_US));
                    (
                        how,
                        Duration::from_millis(rng.below(INCARNATION_MS_MAX)),
                        rng.chance(750).then_some(aim),
                    )
                });

                let what = format!("seed {seed}, incarnation {incarnation}");
                let cores = rng.between(1, 3) as usize;
                let world = Rc::clone(session.world());
                let played = Rc::clone(&state);
                let scenario = Rc::clone(&scenario);

                let end = session.run_node(cores, |client| async move {
                    let playing = scenario.resume(client, played, what);
                    let Some((how, after, aim)) = crash else { return playing.await };
                    let crash = async move {
                        time::sleep(after).await;
                        if let Some(aim) = aim {
                            world.crash_at("close-windows", how, aim);
                            time::sleep(Duration::MAX).await;
                        }
                        world.crash(how);
                    };
                    m3_io::race(playing, crash).await;
                });
                assert!(crash.is_some() || end == End::Returned, "seed {seed}: {end:?}");

                if state.compared.get() > 0 {
                    return state.compared.get();
                }
            }

            panic!("seed {seed}: the last incarnation compared nothing");
        })
    }

    /// Sends what is due until the node exits, or everything is sent and compared.
    async fn resume(self: Rc<Self>, mut client: Client, state: Rc<Progress>, what: String) {
        if state.begin_s.get() == 0 && !self.create(&mut client, &state).await {
            return;
        }

        let begin_s = state.begin_s.get();
        let rounds = self.rounds();

        while let Some((due, second)) = rounds.get(state.next.get()) {
            wait_until(begin_s + due).await;
            if let Some((_, selector, range)) = self.deleted.as_ref().filter(|at| at.0 == *second) {
                let start = begin_s + range.start();
                let end = begin_s + range.end();
                let path = format!(
                    "/api/v1/admin/tsdb/delete_series?match[]={selector}&start={start}&end={end}"
                );
                let Ok(response) = client.post(&path, b"").await else { return };
                response.assert_status(204);
            }

            let body = self.body(*second, begin_s);
            match client.write(&[], &body).await {
                Ok(response) => assert_eq!(response.status, 200, "{what}: {}", response.text()),
                // The node has exited. The request is repeated, since it may not be stored.
                Err(_) => return,
            }
            state.next.set(state.next.get() + 1);
        }

        wait_until(begin_s + rounds.last().expect("something is sent").0 + SETTLE_S).await;
        // This incarnation may have begun after that.
        time::sleep(RECOVERY).await;

        let mut compared = 0;
        for namespace in &self.namespaces {
            let Some(found) = namespace.read_all(&mut client, begin_s).await else { return };
            if let Err(wrong) = compare(&found, &namespace.expected) {
                panic!("{what}, {}: {wrong}", namespace.name());
            }
            compared += found.values().map(|samples| samples.len() as u64).sum::<u64>();
        }

        state.compared.set(compared);
    }

    /// Creates the namespaces. False if the node ended meanwhile.
    async fn create(&self, client: &mut Client, state: &Progress) -> bool {
        for namespace in &self.namespaces {
            let path = "/api/v1/services/m3db/namespace";
            let body = namespace.body();
            let Ok(response) = client.post(path, body.as_bytes()).await else { return false };
            // The response to an earlier attempt may have been lost.
            assert!([200, 409].contains(&response.status), "{}", response.text());
        }
        state.begin_s.set((time::wall_ns() / 1_000_000_000 / 60 + 1) * 60);
        true
    }

    /// When requests are sent, each with the second whose samples it has.
    fn rounds(&self) -> Vec<(i64, i64)> {
        let (held_back, until) = &self.held_back;
        let round = |(second, _): &(i64, f64)| {
            (if held_back.contains(second) { *until } else { *second }, *second)
        };
        let mut rounds: Vec<_> = self.sent.values().flatten().map(round).collect();
        rounds.sort_unstable();
        rounds.dedup();
        rounds
    }

    /// The request with all samples of one second.
    fn body(&self, second: i64, begin_s: i64) -> Vec<u8> {
        let mut writer = WriteRequestWriter::default();
        for (labels, samples) in &self.sent {
            let due = samples.iter().find(|(at, _)| *at == second);
            if let Some((_, value)) = due {
                let labels: Vec<_> = labels.iter().map(|(a, b)| (a.as_str(), b.as_str())).collect();
                writer.push(&labels, &[((begin_s + second) * 1000, *value)]);
            }
        }
        writer.body()
    }
}

async fn wait_until(unix_s: i64) {
    let left_ns = (unix_s * 1_000_000_000 - time::wall_ns()).max(0);
    time::sleep(Duration::from_nanos(left_ns.unsigned_abs())).await;
}

/// Compares two namespaces: series, times, and values but for rounding.
pub(crate) fn compare(found: &SeriesMap, expected: &SeriesMap) -> Result<(), String> {
    for (labels, wanted) in expected {
        let nothing = Samples::new();
        let found = found.get(labels).unwrap_or(&nothing);
        let is_same = |((at, a), (to, b)): (&(i64, f64), &(i64, f64))| {
            at == to && (a - b).abs() <= 1e-13 * a.abs().max(b.abs())
        };
        if found.len() != wanted.len() || !found.iter().zip(wanted).all(is_same) {
            return Err(format!("{labels:?}\n found {found:?}\nwanted {wanted:?}"));
        }
    }
    match found.iter().find(|(labels, _)| !expected.contains_key(*labels)) {
        Some(unexpected) => Err(format!("unexpected series {unexpected:?}")),
        None => Ok(()),
    }
}
