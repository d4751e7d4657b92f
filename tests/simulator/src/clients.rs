//! The clients in a simulated world: writers, readers, and one that creates and deletes a
//! namespace.
//!
//! The clients do not know when the node exits. A write without a response may or may not be
//! stored, and a client that cannot connect tries again.

use crate::client::{Client, RESPONSE_BYTES_MAX, Response};
use crate::ledger::{Ledger, SampleKey};
use crate::{Event, Report, now_ms, seconds};
use m3_formats::remote_read::{Query, decode_response, encode_request};
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::EPOCH_NS;
use m3_io::sim::{Rng, World};
use m3_io::time;
use m3_metric::labels::iter_canonical;
use m3_metric::{Histogram, MatchOp, Matcher};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

mod bodies;
mod searches;
pub(crate) mod snapshots;

use bodies::Body;
use snapshots::Snapshot;

/// The maximum number of series of each writer in one namespace.
const SERIES_MAX: u64 = 40;
/// How many of its series a writer writes at a time. The node may evict the writer's other series
/// from memory meanwhile.
const SERIES_AT_ONCE: u64 = 8;
/// Values that are multiples of this are sent as native histograms.
const HISTOGRAM_EVERY: u64 = 6;
/// The values of a float and of a histogram that are always overwritten by the next sample of the
/// same request. The ledger does not know these values, so a read must never return them.
const OVERWRITTEN: [f64; 2] = [1e12 + 1.0, 6e12];
/// Timestamps in milliseconds, so far in the past or the future that no namespace accepts them.
const FAR_TIMES_MS: [i64; 7] = [
    i64::MIN,
    -9_223_372_036_855,
    -9_223_372_036_854,
    1_767_225_600_000_000,
    9_223_372_036_854,
    9_223_372_036_855,
    i64::MAX,
];
/// Queries with extreme times and durations. Any response will do, but the node must not panic.
const EDGE_QUERIES: [&str; 6] = [
    "query?query=simulated&time=-9223372036.854",
    "query?query=simulated%20offset%20292y&time=9223372036.854",
    "query?query=max_over_time(simulated[292y:1y])&lookback=292y",
    "query_range?query=rate(simulated[5m])&start=-9223372036.854&end=9223372036.854&step=1e8",
    "query_range?query=simulated&start=9223372036854775807&end=-Inf&step=NaN",
    "series?match[]=simulated&start=-292273086-05-16T16:47:06Z&end=9223372036854775807",
];
/// The ages, at the start of a run, of the old samples that writers send. They fall into
/// consecutive two-hour blocks, so that the node has blocks to merge into a period.
const HISTORY_AGES_MS: [i64; 2] = [23 * 3_600_000, 21 * 3_600_000];
/// How far reads reach back.
const READ_BACK_MS: i64 = 30 * 3_600_000;
/// The retention of the created namespaces. Older samples are expired.
const OLD_MS: i64 = 48 * 3_600_000;
/// The longest time that a write may take. On a full disk the node must reject a write instead of
/// waiting for space.
const WRITE_TAKES: Duration = Duration::from_millis(900);
/// The share of seeds in which snapshots are taken, in thousandths.
const SNAPSHOTS: u32 = 400;
/// The headers that select [`Namespace::Agg`].
const POLICY: [(&str, &str); 2] =
    [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1m:48h")];
const CREATE_RAW: &str = r#"{"name":"raw","options":{"coldWritesEnabled":true,
    "retentionOptions":{"retentionPeriodDuration":"48h","blockSizeDuration":"2h",
        "bufferFutureDuration":"2m","bufferPastDuration":"10m"}}}"#;
const CREATE_AGG: &str = r#"{"name":"agg","options":{"bootstrapEnabled":true,"flushEnabled":true,
    "writesToCommitLog":true,"cleanupEnabled":true,"snapshotEnabled":true,
    "retentionOptions":{"retentionPeriodDuration":"48h","blockSizeDuration":"2h",
        "bufferFutureDuration":"10m","bufferPastDuration":"20m"},
    "indexOptions":{"enabled":true,"blockSizeDuration":"2h"},
    "aggregationOptions":{"aggregations":[{"aggregated":true,
        "attributes":{"resolutionDuration":"1m","downsampleOptions":{"all":false}}}]}}}"#;
const NAMESPACE: &str = "/api/v1/services/m3db/namespace";

/// The two namespaces that are written to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Namespace {
    /// The unaggregated namespace. It is the implicit namespace at first, until a client creates
    /// the namespace `raw`, which takes over its samples.
    Raw,
    /// An aggregated namespace that is repeatedly created and deleted.
    Agg,
}

impl Namespace {
    /// The headers that restrict a search or a deletion to this namespace.
    const fn headers(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Raw => &[("M3-Metrics-Type", "unaggregated")],
            Self::Agg => &POLICY,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct ClientsState {
    raw: Ledger,
    agg: Ledger,
    /// How often [`Namespace::Agg`] was created empty. Its series carry this number as a label,
    /// which exposes a series that has survived the deletion of the namespace.
    pub(crate) generation: u32,
    /// Whether the node keeps the data of a deleted namespace, so that creating the namespace again
    /// brings the data back.
    are_deleted_kept: bool,
    /// Whether [`Namespace::Agg`] exists, as far as the clients know.
    is_agg_there: bool,
    /// The number of requests in flight to [`Namespace::Agg`].
    agg_open: u32,
    incarnation: u64,
    value: u64,
    counts: Report,
    /// Whether the node has been started for the last time. The writers then stop, and all samples
    /// are compared with the ledgers once.
    is_last: bool,
    is_compared: bool,
    /// The snapshots that have not been opened and validated yet.
    pub(crate) snapshots: Vec<Snapshot>,
    /// Whether each write must get its response within [`WRITE_TAKES`].
    are_writes_quick: bool,
}

impl ClientsState {
    pub(crate) fn ledger(&mut self, namespace: Namespace) -> &mut Ledger {
        match namespace {
            Namespace::Raw => &mut self.raw,
            Namespace::Agg => &mut self.agg,
        }
    }
}

pub(crate) type Shared = Rc<RefCell<ClientsState>>;

pub(crate) struct Clients {
    state: Shared,
    addr: SocketAddr,
}

impl Clients {
    pub(crate) fn start(world: &World, rng: &mut Rng, addr: SocketAddr) -> Self {
        let state: Shared = Rc::default();
        let actor = |rng: &mut Rng| Actor {
            state: Rc::clone(&state),
            client: Client::new(addr),
            rng: Rng::new(rng.next_u64()),
        };
        for number in 0..rng.between(1, 3) as u32 {
            world.spawn(write(actor(rng), number));
        }

        for _ in 0..rng.between(1, 2) {
            world.spawn(read(actor(rng)));
        }

        world.spawn(administer(actor(rng)));
        world.spawn(delete_series(actor(rng)));
        if rng.chance(SNAPSHOTS) {
            world.spawn(snapshots::take(actor(rng)));
        }
        Self { state, addr }
    }

    pub(crate) fn add_counts(&self, report: &mut Report) {
        report.add(&self.state.borrow().counts);
    }

    /// Sets whether, from now on, the test fails if a write is slow, as when the node waits for
    /// disk space instead of rejecting the write.
    pub(crate) fn expect_quick_writes(&self, are_quick: bool) {
        self.state.borrow_mut().are_writes_quick = are_quick;
    }

    /// Sets whether a deleted namespace must have its old data when it is created again.
    pub(crate) fn expect_deleted_back(&self, are_kept: bool) {
        self.state.borrow_mut().are_deleted_kept = are_kept;
    }

    /// Records that the node has exited, so requests without a response can no longer take effect.
    pub(crate) fn node_ended(&self) {
        self.state.borrow_mut().incarnation += 1;
    }

    /// Compares all samples and series with the clients' records of their writes (the ledgers) as
    /// soon as the node responds, and then stops the node.
    pub(crate) fn compare_and_stop(&self, world: &Rc<World>) {
        self.state.borrow_mut().is_last = true;
        let state = Rc::clone(&self.state);
        let client = Client::new(self.addr);
        let mut actor = Actor { state, client, rng: Rng::new(0) };
        let world_too = Rc::clone(world);

        world.spawn(async move {
            // Wait until the clients that still expect a response from before the node's restart
            // have timed out.
            time::sleep(Duration::from_secs(6)).await;
            actor.learn_namespaces().await;
            for namespace in [Namespace::Raw, Namespace::Agg] {
                while !actor.read_all(namespace, None).await
                    || !searches::search(&mut actor, namespace, None).await
                {
                    time::sleep(Duration::from_millis(50)).await;
                }
            }

            actor.check_nothing_is_missing().await;
            actor.state.borrow_mut().is_compared = true;
            world_too.terminate();
        });
    }

    /// Takes the oldest snapshot that the test has not yet validated by starting a node on it.
    pub(crate) fn next_snapshot(&self) -> Option<Snapshot> {
        let mut state = self.state.borrow_mut();
        (!state.snapshots.is_empty()).then(|| state.snapshots.remove(0))
    }

    pub(crate) fn has_compared(&self) -> bool {
        self.state.borrow().is_compared
    }
}

pub(crate) struct Actor {
    pub(crate) state: Shared,
    pub(crate) client: Client,
    pub(crate) rng: Rng,
}

impl Actor {
    pub(crate) async fn pause(&mut self, most_ms: u64) {
        let span = Duration::from_micros(self.rng.below(most_ms * 1000));
        time::sleep(span).await;
    }

    pub(crate) fn is_last(&self) -> bool {
        self.state.borrow().is_last
    }

    /// Returns whether the aggregated namespace ([`Namespace::Agg`]) exists, and if so counts one
    /// more request in flight to it.
    pub(crate) fn enter_agg(&self) -> bool {
        let mut state = self.state.borrow_mut();
        state.agg_open += u32::from(state.is_agg_there);
        state.is_agg_there
    }

    /// Chooses a namespace for a request, which counts as in flight until the call of
    /// [`Self::leave`]. Returns `None` if the chosen namespace does not exist.
    fn enter_any(&mut self) -> Option<Namespace> {
        let namespace = if self.rng.chance(300) { Namespace::Agg } else { Namespace::Raw };
        (namespace == Namespace::Raw || self.enter_agg()).then_some(namespace)
    }

    pub(crate) fn leave(&self, namespace: Namespace) {
        if namespace == Namespace::Agg {
            self.state.borrow_mut().agg_open -= 1;
        }
    }

    /// Reads a namespace and compares its samples with the clients' record of their writes (the
    /// ledger). `writer` restricts the read to one writer's series. Returns false if no response
    /// came.
    async fn read_all(&mut self, namespace: Namespace, writer: Option<u32>) -> bool {
        if namespace == Namespace::Agg && !self.enter_agg() {
            return true;
        }

        let before = self.state.borrow_mut().ledger(namespace).before();
        let generation = self.state.borrow().generation;
        let found = read_namespace(&mut self.client, namespace, writer, generation).await;
        if let Some(found) = &found {
            let mut state = self.state.borrow_mut();
            match state.ledger(namespace).validate(before, found, writer) {
                Ok(count) => state.counts.note(Event::SampleCompared, count),
                Err(text) => panic!("{namespace:?}: {text}"),
            }
        }

        self.leave(namespace);
        found.is_some()
    }

    /// Checks that the node found no file missing at startup, since the run never removes a file.
    async fn check_nothing_is_missing(&mut self) {
        if let Ok(response) = self.client.get("/metrics").await
            && response.status == 200
        {
            let text = response.text();
            let line = text.lines().find(|line| line.starts_with("m3ring_missing_files_total"));
            assert_eq!(line, Some("m3ring_missing_files_total 0"), "a start missed files");
        }
    }

    /// Asks the node whether the aggregated namespace exists, and records the answer. Retries until
    /// the node responds.
    async fn learn_namespaces(&mut self) {
        loop {
            if let Ok(response) = self.client.get(NAMESPACE).await
                && response.status == 200
            {
                self.state.borrow_mut().is_agg_there = response.text().contains("\"agg\"");
                return;
            }
            self.pause(20).await;
        }
    }
}

/// Reads the samples of one writer, or of all writers, in a namespace. Returns `None` if no
/// response came.
pub(crate) async fn read_namespace(
    client: &mut Client,
    namespace: Namespace,
    writer: Option<u32>,
    generation: u32,
) -> Option<BTreeMap<SampleKey, u64>> {
    let mut matchers = vec![Matcher::new(MatchOp::Equal, "__name__", "simulated")];
    if let Some(writer) = writer {
        matchers.push(Matcher::new(MatchOp::Equal, "writer", writer.to_string()));
    }

    let now = now_ms();
    let query = Query { start_ms: now - READ_BACK_MS, end_ms: now + 3_600_000, matchers };
    let mut headers =
        vec![("Content-Encoding", "snappy"), ("Content-Type", "application/x-protobuf")];
    if namespace == Namespace::Agg {
        headers.extend(POLICY);
    }

    let body = encode_request(&[query]);
    let response = client.send("POST", "/api/v1/prom/remote/read", &headers, &body).await;
    let response = response.ok().filter(|response| response.status < 500)?;
    assert!(response.status == 200, "a read: {response}");
    Some(decode_samples(&response, namespace, generation))
}

/// The samples of a remote read response, as the bits of each value by series and timestamp.
/// `generation` counts how often the aggregated namespace was recreated. Panics if one of its
/// series is labeled with another generation, which means that deleted data has come back.
pub(crate) fn decode_samples(
    response: &Response,
    namespace: Namespace,
    generation: u32,
) -> BTreeMap<SampleKey, u64> {
    let decoded = decode_response(&response.body, RESPONSE_BYTES_MAX);
    let mut results = decoded.unwrap_or_else(|e| panic!("a malformed read response: {e:?}"));
    let mut found = Vec::new();
    for series in results.remove(0) {
        let mut number = None;
        let mut writer = None;
        for (name, value) in iter_canonical(series.labels.as_bytes()) {
            match name {
                "number" => number = value.parse::<u32>().ok(),
                "writer" => writer = value.parse::<u32>().ok(),
                "incarnation" => {
                    let is_ours = namespace == Namespace::Raw || value == generation.to_string();
                    assert!(is_ours, "generation {value} came back: {:?}", series.labels);
                }
                _ => {}
            }
        }
        let (Some(number), Some(writer)) = (number, writer) else {
            panic!("a series that was never sent: {:?}", series.labels);
        };
        let histograms = series.histograms.into_iter().map(|(ms, histogram)| {
            assert_eq!(Some(&histogram), histogram_of(histogram.sum).as_ref(), "another histogram");
            (ms, histogram.sum)
        });
        let samples = series.points.into_iter().chain(histograms);
        found.extend(samples.map(|(ms, value)| ((writer << 16 | number, ms), value.to_bits())));
    }

    found.sort_by_key(|(key, _)| *key);
    let twice = found.windows(2).find(|pair| pair[0].0 == pair[1].0);
    assert!(twice.is_none(), "a sample is twice in one response: {twice:?}");
    found.into_iter().collect()
}

/// The native histogram that is sent instead of the float `value`. Returns `None` unless `value` is
/// a multiple of [`HISTOGRAM_EVERY`].
fn histogram_of(value: f64) -> Option<Histogram> {
    (value as u64).is_multiple_of(HISTOGRAM_EVERY).then(|| Histogram {
        count: 7.0 * value,
        sum: value,
        positive: (0..7).map(|index| (index, value)).collect(),
        ..Histogram::default()
    })
}

/// Adds a sample to `body`. Some values are sent as a native histogram whose sum is `value`, and
/// the others as a float.
pub(crate) fn push_sample(
    body: &mut WriteRequestWriter,
    labels: &[(&str, &str)],
    ms: i64,
    value: f64,
) {
    match histogram_of(value) {
        Some(histogram) => body.push_histograms(labels, &[(ms, histogram)]),
        None => body.push(labels, &[(ms, value)]),
    };
}

/// Sends random writes for the series of `writer`, until the final phase of the run, in which the
/// node is started once more to have all its samples checked.
async fn write(mut actor: Actor, writer: u32) {
    let mut own = WriterSeries::default();
    let mut unacked = Vec::new();

    while !actor.is_last() {
        actor.pause(8).await;
        if !unacked.is_empty() && actor.rng.chance(700) {
            repeat(&mut actor, &mut unacked).await;
            continue;
        }
        let Some(namespace) = actor.enter_any() else { continue };
        let keys = request(&mut actor, namespace, writer, &mut own);
        let has_response = send(&mut actor, namespace, &keys).await;
        actor.leave(namespace);
        if !has_response && namespace == Namespace::Raw {
            unacked = keys;
        }
    }
}

/// Repeats writes that got no response, as Prometheus does; they may be stored already.
async fn repeat(actor: &mut Actor, unacked: &mut Vec<(SampleKey, u64)>) {
    unacked.retain(|(key, bits)| actor.state.borrow_mut().raw.repeat(*key, *bits));
    if send(actor, Namespace::Raw, unacked).await {
        unacked.clear();
    }
}

/// The series of a writer.
#[derive(Default)]
struct WriterSeries {
    /// The newest timestamp of each series, in milliseconds.
    newest: BTreeMap<u32, i64>,
    /// The number of the first of the [`SERIES_AT_ONCE`] series that are currently written.
    first: u64,
}

/// Chooses the samples of a write request, and records them as sent. Most are newer than the last
/// sample of their series, and some are older.
fn request(
    actor: &mut Actor,
    namespace: Namespace,
    writer: u32,
    own: &mut WriterSeries,
) -> Vec<(SampleKey, u64)> {
    let mut chosen: Vec<(SampleKey, u64)> = Vec::new();
    let incarnation = actor.state.borrow().incarnation;
    let wall = now_ms();
    if actor.rng.chance(30) {
        own.first = actor.rng.below(SERIES_MAX);
    }

    for _ in 0..actor.rng.between(1, 25) {
        let number = (own.first + actor.rng.below(SERIES_AT_ONCE)) % SERIES_MAX;
        let series = writer << 16 | number as u32;
        let newest = own.newest.entry(series).or_insert(wall - 60_000);
        let ms = match actor.rng.below(20) {
            // One of the last 30 milliseconds, so the write may overwrite a sample.
            0..2 => *newest - actor.rng.below(30) as i64,
            2 if namespace == Namespace::Raw && actor.rng.chance(100) => {
                let age_ms = HISTORY_AGES_MS[actor.rng.index(HISTORY_AGES_MS.len())];
                EPOCH_NS / 1_000_000 - age_ms
            }
            2 => *newest - actor.rng.below(300_000) as i64,
            _ => {
                *newest += actor.rng.between(1, 20) as i64;
                *newest
            }
        };

        let mut state = actor.state.borrow_mut();
        state.value += 1;

        let bits = (state.value as f64).to_bits();
        let is_other = chosen.iter().all(|(key, _)| *key != (series, ms));
        if is_other && state.ledger(namespace).send((series, ms), bits, incarnation) {
            chosen.push(((series, ms), bits));
        }
    }

    chosen
}

/// Sends a write and returns whether a response came.
async fn send(actor: &mut Actor, namespace: Namespace, keys: &[(SampleKey, u64)]) -> bool {
    let ClientsState { incarnation, generation, .. } = *actor.state.borrow();
    let is_import = actor.rng.chance(150);
    let mut body = match is_import {
        true => Body::Import(String::new()),
        false => Body::RemoteWrite(WriteRequestWriter::default()),
    };

    for ((series, ms), bits) in keys {
        let writer = (series >> 16).to_string();
        let number = (series & 0xffff).to_string();
        let generation = if namespace == Namespace::Agg { generation } else { 0 }.to_string();
        let labels = [
            ("__name__", "simulated"),
            ("incarnation", &generation),
            ("number", &number),
            ("some_longer_label", "that makes the bytes of a series cross a sector"),
            ("writer", &writer),
        ];

        let value = f64::from_bits(*bits);
        if actor.rng.chance(30) {
            body.push(&labels, *ms, OVERWRITTEN[usize::from(histogram_of(value).is_none())]);
        }
        body.push(&labels, *ms, value);
    }

    // Sometimes adds a sample with an absurd timestamp. Its rejection must not affect the other
    // samples.
    let is_mixed = actor.rng.chance(100);
    if is_mixed {
        let far = FAR_TIMES_MS[actor.rng.index(FAR_TIMES_MS.len())];
        body.push(&[("__name__", "simulated"), ("number", "never")], far, 1.0);
    }

    // Sometimes adds a sample that is older than the retention of `raw`. The node's built-in
    // namespace accepts it, and it expires when a client creates the namespace `raw`, which takes
    // over the built-in namespace's samples.
    let is_old = namespace == Namespace::Raw && actor.rng.chance(100);
    if is_old {
        let ms = now_ms() - OLD_MS - actor.rng.below(86_400_000) as i64;
        body.push(&[("__name__", "old"), ("number", "1")], ms, 1.0);
    }

    let headers: &[_] = if namespace == Namespace::Agg { &POLICY } else { &[] };
    let (path, body, success) = body.finish();
    let begun = time::now();
    // The node may have restarted by the time its response arrives, so `are_writes_quick` is read
    // both before and after the request.
    let were_writes_quick = actor.state.borrow().are_writes_quick;
    let response = actor.client.send("POST", path, headers, &body).await;
    if let Ok(response) = &response {
        let took = time::now().since(begun);
        let must_be_quick = were_writes_quick && actor.state.borrow().are_writes_quick;
        assert!(took < WRITE_TAKES || !must_be_quick, "a write took {took:?}: {response}");
    }

    let response = response.ok().filter(|response| response.status < 500);
    if let Some(response) = &response {
        let is_good = response.status == if is_mixed { 400 } else { success }
            || is_old && response.status == 400;
        assert!(is_good, "a write to {namespace:?}: {response}");
    }

    let mut state = actor.state.borrow_mut();
    for (key, _) in keys {
        match response {
            Some(_) => state.ledger(namespace).acked(*key),
            None => state.ledger(namespace).unknown(*key, incarnation),
        }
    }

    if response.is_some() {
        state.counts.note(Event::SampleAcked, keys.len() as u64);
        state.counts.note(Event::JsonImport, is_import.into());
    }

    drop(state);
    if actor.rng.chance(50) {
        actor.client.close();
    }
    response.is_some()
}

/// Reads samples and searches for series, and compares the results with the clients' records of
/// their writes. Ends when the node is started for the final check of the run.
async fn read(mut actor: Actor) {
    while !actor.is_last() {
        actor.pause(60).await;
        if actor.rng.chance(50) {
            actor.check_nothing_is_missing().await;
            continue;
        }
        if actor.rng.chance(100) {
            let query = EDGE_QUERIES[actor.rng.index(EDGE_QUERIES.len())];
            let _ = actor.client.get(&format!("/api/v1/{query}")).await;
            continue;
        }

        let namespace = if actor.rng.chance(300) { Namespace::Agg } else { Namespace::Raw };
        let writer = actor.rng.chance(300).then(|| actor.rng.below(3) as u32);
        if actor.rng.chance(250) {
            searches::search(&mut actor, namespace, writer).await;
        } else {
            actor.read_all(namespace, writer).await;
        }
    }
}

/// Deletes series and cleans tombstones until the node is started for the final check of the run.
async fn delete_series(mut actor: Actor) {
    while !actor.is_last() {
        actor.pause(250).await;
        if actor.rng.chance(250) {
            let path = "/api/v1/admin/tsdb/clean_tombstones";
            if let Ok(response) = actor.client.post(path, b"").await {
                let is_good = response.status == 204 || response.status >= 500;
                assert!(is_good, "cleaning: {response}");
            }
            continue;
        }

        let Some(namespace) = actor.enter_any() else { continue };
        if actor.rng.chance(400) {
            searches::empty_series(&mut actor, namespace).await;
        } else {
            delete_some(&mut actor, namespace).await;
        }
        actor.leave(namespace);
    }
}

/// Deletes one or all series of a random writer, either entirely or in a random time range.
async fn delete_some(actor: &mut Actor, namespace: Namespace) {
    let writer = actor.rng.below(3) as u32;
    let number = actor.rng.chance(800).then(|| actor.rng.below(SERIES_MAX) as u32);
    let range_ms = actor.rng.chance(600).then(|| {
        let from = now_ms() - actor.rng.below(120_000) as i64;
        (from, from + actor.rng.below(60_000) as i64)
    });
    delete_range(actor, namespace, (writer, number), range_ms).await;
}

/// Deletes the series `number` of a writer, or with `None` all of the writer's series. Does nothing
/// if a write of the affected samples, or any other deletion in the namespace, may still take
/// effect: it is in flight, or got no response since the node's last start.
async fn delete_range(
    actor: &mut Actor,
    namespace: Namespace,
    (writer, number): (u32, Option<u32>),
    range_ms: Option<(i64, i64)>,
) {
    let mut selector = format!("simulated{{writer=\"{writer}\"");
    let mut series = (writer << 16, writer << 16 | 0xffff);
    if let Some(number) = number {
        selector.push_str(&format!(",number=\"{number}\""));
        series = (writer << 16 | number, writer << 16 | number);
    }

    let mut path = format!("/api/v1/admin/tsdb/delete_series?match[]={selector}}}");
    let times = range_ms.unwrap_or((i64::MIN, i64::MAX));
    if range_ms.is_some() {
        let [start, end] = [times.0, times.1].map(seconds);
        path.push_str(&format!("&start={start}&end={end}"));
    }

    let range = (series.0, series.1, times.0, times.1);
    let incarnation = actor.state.borrow().incarnation;
    if !actor.state.borrow_mut().ledger(namespace).delete(range, incarnation) {
        return;
    }

    let response = actor.client.send("POST", &path, namespace.headers(), b"").await;
    let response = response.ok().filter(|response| response.status < 500);
    if let Some(response) = &response {
        assert!(response.status == 204, "a deletion: {response}");
    }

    let mut state = actor.state.borrow_mut();
    state.ledger(namespace).deleted(response.is_some());
    state.counts.note(Event::Deletion, u64::from(response.is_some()));
}

/// Creates and deletes namespaces until the node is started for the final check of the run.
async fn administer(mut actor: Actor) {
    let mut is_raw_created = false;
    while !actor.is_last() {
        actor.pause(400).await;
        if !is_raw_created && actor.rng.chance(300) {
            let response = actor.client.post(NAMESPACE, CREATE_RAW.as_bytes()).await;
            is_raw_created = matches!(response, Ok(Response { status: 200 | 409, .. }));
            actor.state.borrow_mut().counts.note(Event::NamespaceCreated, is_raw_created.into());
        } else if actor.state.borrow().is_agg_there {
            delete_agg(&mut actor).await;
        } else {
            if !actor.state.borrow().are_deleted_kept {
                actor.state.borrow_mut().generation += 1;
                actor.state.borrow_mut().agg = Ledger::default();
            }
            let created = actor.client.post(NAMESPACE, CREATE_AGG.as_bytes()).await;
            let is_rejected = matches!(&created, Ok(Response { status: 400..409, .. }));
            assert!(!is_rejected, "create: {}", created.map_or(String::new(), |a| a.text()));
            settle(&mut actor, created.is_ok_and(|response| response.status == 200), true).await;
        }
    }
}

async fn delete_agg(actor: &mut Actor) {
    // Keeps new requests away from the namespace, and waits for those in flight to end.
    actor.state.borrow_mut().is_agg_there = false;
    while actor.state.borrow().agg_open > 0 {
        time::sleep(Duration::from_millis(5)).await;
    }
    time::sleep(Duration::from_millis(200)).await;
    let path = format!("{NAMESPACE}/agg");
    let deleted = actor.client.send("DELETE", &path, &[], b"").await;
    settle(actor, deleted.is_ok_and(|response| response.status == 200), false).await;
}

/// Records whether the aggregated namespace exists after a request to create or delete it. If the
/// request has succeeded (`is_done`), the answer is `is_there`. Otherwise this asks the node, which
/// may have restarted meanwhile.
async fn settle(actor: &mut Actor, is_done: bool, is_there: bool) {
    if is_done {
        let mut state = actor.state.borrow_mut();
        state.is_agg_there = is_there;
        state
            .counts
            .note(if is_there { Event::NamespaceCreated } else { Event::NamespaceDeleted }, 1);
        return;
    }

    // The failed request may still take effect, so wait before asking the node.
    time::sleep(Duration::from_millis(500)).await;
    actor.learn_namespaces().await;
}
