//! The downsampler with a store, without a node around them.

mod jobs;

use super::*;
use crate::namespace::Namespace;
use m3_aggregator::{Rollup, Rules, RulesDocument};
use m3_cluster::rules::{CompiledRules, Policies};
use m3_io::CoreId;
use m3_metric::labels::iter_canonical;
use m3_metric::{
    Labels, Matcher, NamespaceId, SeriesOrdinal, StoragePolicy, Timestamp, WriteBatch,
};
use m3_shard::commitlog::Payload;
use m3_shard::series::AggregateMode;
use m3_shard::{CoreStore, ReadBuffer, StoreOptions, StoreOutcome};
use std::collections::BTreeMap;

const SOURCE: NamespaceId = NamespaceId(0);
const AGGREGATED: NamespaceId = NamespaceId(1);
const INPUTS: NamespaceId = NamespaceId(2);
const SHARDS: ShardMap = ShardMap { num_shards: 64, core_count: 1, hash_seed: 0 };
const MINUTE: i64 = 60 * 1_000_000_000;
/// The time at which the tests begin, which is a whole hour.
const BEGIN: i64 = 1_800_000_000 * 1_000_000_000;

fn namespace(id: NamespaceId, resolution: Option<Span>) -> Namespace {
    let options =
        StoreOptions { retention: Span::from_s(6 * 3600), block: Span::from_s(3600), window: None };
    let holds_all = resolution.is_some();
    Namespace {
        id,
        name: String::new(),
        options,
        resolution,
        holds_all,
        registered: true,
        has_m3_dialect: true,
    }
}

/// Rules in M3's YAML, as JSON.
fn rules(json: &str) -> Rules {
    serde_json::from_str::<RulesDocument>(json).unwrap().read().unwrap()
}

/// A metric name, the end of a window in minutes after [`BEGIN`], and the window's value.
type Row = (String, i64, f64);

struct Node {
    store: CoreStore,
    downsampler: Downsampler,
    payload: Payload,
    values: Values,
    /// The end of the last window that was computed, in minutes after [`BEGIN`].
    computed: i64,
    /// The time of the newest sample.
    newest_ns: Option<i64>,
}

/// The downsampled values that were stored, by series and by the end of their window.
type Values = BTreeMap<(NamespaceId, Labels), BTreeMap<i64, f64>>;

/// The job for the windows that end from `first` to `last` minutes after [`BEGIN`].
fn job(first: i64, last: i64) -> WindowJob {
    WindowJob {
        resolution: Span(MINUTE),
        first_ns: BEGIN + first * MINUTE,
        last_ns: BEGIN + last * MINUTE,
        reach_ns: BEGIN + last * MINUTE,
        inputs_first_ns: i64::MIN,
        rollups_first_ns: BEGIN + first * MINUTE,
        is_recompute: false,
        is_every: true,
        changed: Vec::new(),
    }
}

/// Computes the rollups from their partial aggregates `shares` and adds them to `out`. Then adds
/// all of `out` to `values`.
fn combine(
    (config, job): (&Downsampling, &WindowJob),
    shares: &[RollupShare],
    out: &mut WindowValues,
    values: &mut Values,
) {
    let combiner = RollupCombiner::new(config, job, shares);
    let mut sums = StoredSums::default();
    for (namespace, all) in combiner.wanted(&sums) {
        for series in all.into_iter().map(|labels| (namespace, labels)) {
            let last = values.get(&series).and_then(|all| all.range(..job.first_ns).last());
            sums.extend(last.map(|(end_ns, sum)| (series, (*end_ns, *sum))));
        }
    }

    combiner.finish(&mut sums, out);
    for (namespace, batch) in &out.stored {
        for sample in batch.samples.as_slice() {
            let series = (*namespace, Labels::from_canonical(batch.labels_of(sample)));
            let value = f64::from_bits(sample.value_bits);
            values.entry(series).or_default().insert(sample.timestamp.0, value);
        }
    }
}

impl Node {
    /// A single-core node that downsamples all series to 1 minute, kept for 6 hours, and applies
    /// `rules`.
    fn new(rules: &Rules) -> Self {
        let mut store = CoreStore::new(CoreId(0), SHARDS, "blocks".into());
        let options = namespace(SOURCE, None).options;
        store.set_namespaces(&[(SOURCE, options), (AGGREGATED, options), (INPUTS, options)]);

        let downsampler = Downsampler::new(SHARDS);
        let payload = Payload::default();
        let mut node = Self {
            store,
            downsampler,
            payload,
            values: Values::new(),
            computed: 0,
            newest_ns: None,
        };
        node.set_rules(rules);
        node
    }

    fn set_rules(&mut self, rules: &Rules) {
        let all = [namespace(SOURCE, None), namespace(AGGREGATED, Some(Span(MINUTE)))];
        let policy = StoragePolicy { resolution_ns: MINUTE, retention_ns: 360 * MINUTE };
        let policies = Policies { all: vec![policy], automatic: vec![policy] };
        let rules = CompiledRules::of_config(rules.clone(), &policies);
        assert_eq!(rules.problems, Vec::<String>::new());

        let config =
            Downsampling::new(rules, &all, (SOURCE, Some(INPUTS)), WindowProgress::default());
        assert_eq!(config.policies(), policies);

        let digest = self.downsampler.config.digest + 1;
        self.downsampler.set(Arc::new(Downsampling { digest, ..config }), BEGIN);
        let source = self.store.namespace_mut(SOURCE).unwrap();
        source.set_aggregate_mode(AggregateMode::ByRoute);
        source.forget_routes(source.ordinals());
        self.downsampler.end_review(self.downsampler.pending_review().unwrap(), self.newest_ns);
    }

    /// Forgets idle series, as a node does after each window.
    fn sweep(&mut self, now_ns: i64) -> Vec<u32> {
        std::iter::from_fn(|| self.downsampler.forget_idle(now_ns)).flatten().collect()
    }

    /// Writes a sample of the series `name`, `second` seconds after [`BEGIN`].
    fn write(&mut self, name: &str, second: i64, value: f64) -> StoreOutcome {
        let mut batch = WriteBatch::default();
        let labels = Labels::from_pairs([("__name__", name), ("a", "b")]).unwrap();
        let series = batch.series(&labels).unwrap();
        let ts_ns = BEGIN + second * 1_000_000_000;
        batch.append(series, Timestamp(ts_ns), value);
        self.newest_ns = self.newest_ns.max(Some(ts_ns));

        let source = self.store.namespace_mut(SOURCE).unwrap();
        let mut written = source.write(batch.samples.whole(), &batch.buffer, &mut self.payload);
        let Self { store, downsampler, payload, .. } = self;
        let to = RawTarget { namespace: SOURCE, keeps_raw: true, is_only_copy: false };
        downsampler.take(store, to, &mut written, ts_ns, payload);
        written
    }

    /// Closes the windows that end up to `minutes` after [`BEGIN`], and returns their values.
    fn close(&mut self, minutes: i64) -> Vec<Row> {
        let newest_ns = self.newest_ns.unwrap_or(i64::MIN);
        self.downsampler.close(Span(MINUTE), BEGIN + minutes * MINUTE, newest_ns);
        let first = std::mem::replace(&mut self.computed, minutes) + 1;
        let out =
            if first <= minutes { self.run(&job(first, minutes)) } else { Default::default() };
        while self.downsampler.retire(Span(MINUTE)) {}
        written(&out)
    }

    /// Runs a job as a standalone node does.
    fn run(&mut self, job: &WindowJob) -> WindowValues {
        let mut out = WindowValues::default();
        let config = Arc::clone(self.downsampler.config());
        let mut builder = self.downsampler.begin_job(job).unwrap();
        let past = self.downsampler.use_cache(&mut builder, None);
        let mut selector = job.selector(&config);
        if past.is_some() {
            while self.downsampler.add_cached(&mut builder, (&self.store, None), &mut out).unwrap()
            {
            }
            selector = builder.next_pass();
        }

        for look in [Lookback::Near, Lookback::Far] {
            let Some(matchers) = selector else { break };
            builder.look = look;
            self.read(&mut builder, &matchers, |_| true, &mut out);
            selector = builder.next_pass();
        }

        self.read_history(&mut builder, |_| true, &mut out);
        let shares = self.downsampler.shares(&mut builder).unwrap();
        let shares = RollupShare::join(past.unwrap_or_default(), shares);
        self.downsampler.keep_shares(&builder, None, &shares);
        combine((&config, job), &shares, &mut out, &mut self.values);
        out
    }

    /// Feeds `builder` the stored series that match `matchers` and whose series numbers `serves`
    /// accepts.
    fn read(
        &mut self,
        builder: &mut WindowBuilder<'_>,
        matchers: &[Matcher],
        serves: impl Fn(u32) -> bool,
        out: &mut WindowValues,
    ) {
        let range_ns = builder.job.range_ns(self.downsampler.config(), builder.look);
        self.read_range(builder, (matchers, range_ns), serves, out);
    }

    /// The last pass of a job: reads older samples of the counters that still lack a previous
    /// value.
    fn read_history(
        &mut self,
        builder: &mut WindowBuilder<'_>,
        serves: impl Fn(u32) -> bool,
        out: &mut WindowValues,
    ) {
        let Some(matchers) = builder.begin_history() else { return };
        let range_ns = builder.job.history_ns(self.downsampler.config());
        self.read_range(builder, (&matchers, range_ns), serves, out);
        self.downsampler.end_history(builder, out);
    }

    fn read_range(
        &mut self,
        builder: &mut WindowBuilder<'_>,
        (matchers, (from_ns, to_ns)): (&[Matcher], (i64, i64)),
        serves: impl Fn(u32) -> bool,
        out: &mut WindowValues,
    ) {
        let matchers = m3_index::Matchers::compile(matchers).unwrap();
        for store in [SOURCE, INPUTS].map(|namespace| self.store.namespace(namespace).unwrap()) {
            for series in store.search(&matchers, from_ns, to_ns).iter().filter(|one| serves(one.0))
            {
                let mut buffer = ReadBuffer::default();
                let labels = store.labels(series);
                store.read(series, from_ns, to_ns, &mut buffer).unwrap();
                let samples = buffer.runs.times().iter().zip(buffer.runs.values());
                let samples: Vec<_> = samples.map(|(ts_ns, value)| (*ts_ns, *value)).collect();
                if !samples.is_empty() && self.downsampler.is_needed(builder, &labels) {
                    self.downsampler.add_stored(builder, &labels, &samples, out);
                }
            }
        }

        if builder.look == Lookback::Near {
            self.downsampler.add_emptied(builder, |_| true, out);
        }
    }

    /// Recomputes the windows whose samples have changed, up to `minutes` after [`BEGIN`]. Returns
    /// their new values, and the names and ends of the windows that no longer have a value.
    fn recompute(&mut self, minutes: i64) -> (Vec<Row>, Vec<(String, i64)>) {
        let closed_ns = BEGIN + minutes * MINUTE;
        let now_ns = closed_ns + 3600 * MINUTE;
        let mut made = Vec::new();
        let mut lost = Vec::new();

        while let Some(range) = self.downsampler.waiting(now_ns).due {
            let DirtyChanges { whole, is_every, changed } =
                self.downsampler.take_late(range, &self.store, now_ns).unwrap();
            let whole = whole.unwrap();
            let until_ns = closed_ns.min(range.0 + WINDOWS_AT_ONCE * MINUTE);
            let minute = |end_ns: i64| (end_ns.min(until_ns) - BEGIN) / MINUTE;
            let windows = job((whole.first_ns - BEGIN) / MINUTE, minute(whole.last_ns));
            let reach_ns = whole.reach_ns.min(until_ns);
            let out =
                self.run(&WindowJob { reach_ns, is_recompute: true, is_every, changed, ..windows });
            made.extend(written(&out));

            for ((_, labels), ends) in out.lost.iter().filter(|((to, _), _)| *to == AGGREGATED) {
                lost.extend(ends.iter().map(|end_ns| (name_of(labels), minute(*end_ns))));
            }

            self.downsampler.end_late(Span(MINUTE), Some((until_ns, closed_ns)));
        }

        (made, lost)
    }

    fn series_in(&self, namespace: NamespaceId) -> Vec<String> {
        let store = self.store.namespace(namespace).unwrap();
        let everything = m3_index::Matchers::compile(&[]).unwrap();
        let found = store.search(&everything, i64::MIN / 2, i64::MAX / 2);
        found.iter().map(|series| name_of(&store.labels(series))).collect()
    }
}

fn name_of(labels: &[u8]) -> String {
    iter_canonical(labels).find(|(name, _)| *name == "__name__").unwrap().1.to_owned()
}

/// The values that go to the aggregated namespace, as rows.
fn written(values: &WindowValues) -> Vec<Row> {
    let Some(batch) = values.stored.get(&AGGREGATED) else { return Vec::new() };
    let row = |record: &m3_metric::Sample| {
        let minutes = (record.timestamp.0 - BEGIN) / MINUTE;
        (name_of(batch.labels_of(record)), minutes, f64::from_bits(record.value_bits))
    };
    batch.samples.as_slice().iter().map(row).collect()
}

#[test]
fn a_window_has_its_value_at_its_end() {
    let mut node = Node::new(&Rules::default());
    for second in 0..150 {
        assert_eq!(node.write("up", second, second as f64).counts.accepted, 1);
    }
    assert_eq!(node.close(2), [("up".to_owned(), 1, 59.0), ("up".to_owned(), 2, 119.0)]);
    assert_eq!(node.close(2), []);
    assert_eq!(node.close(9), [("up".to_owned(), 3, 149.0)]);
    assert_eq!(node.downsampler.stats(BEGIN).read_series, 0, "no window was in doubt");
}

#[test]
fn dropped_samples_are_stored_as_inputs_only() {
    let mut node = Node::new(&rules(
        r#"{"mappingRules":[{"name":"drop","filter":"__name__:noisy*","drop":true}],
            "rollupRules":[{"name":"sum","filter":"__name__:noisy* a:*","transforms":[
                {"rollup":{"metricName":"calm","groupBy":["a"],"aggregations":["Sum"]}}],
                "storagePolicies":[{"resolution":"1m","retention":"6h"}]}]}"#,
    ));

    for (name, value) in [("noisy_1", 1.0), ("noisy_2", 2.0), ("plain", 4.0)] {
        for second in [1, 31] {
            assert_eq!(node.write(name, second, value).counts.accepted, 1);
        }
    }

    assert_eq!(node.series_in(SOURCE), ["plain"]);
    assert_eq!(node.series_in(INPUTS), ["noisy_1", "noisy_2"]);
    assert_eq!(node.close(1), [("plain".to_owned(), 1, 4.0), ("calm".to_owned(), 1, 6.0)]);
    assert_eq!(node.downsampler.stats(BEGIN).dropped, 4);
}

fn row(name: &str, minute: i64, value: f64) -> Row {
    (name.to_owned(), minute, value)
}

#[test]
fn a_late_sample_recomputes_its_window() {
    let mut node = Node::new(&Rules::default());
    node.write("up", 10, 1.0);
    assert_eq!(node.close(1), [row("up", 1, 1.0)]);
    assert_eq!(node.downsampler.waiting(BEGIN), RecomputeBacklog::default());

    node.write("up", 50, 2.0);
    assert!(node.downsampler.needs_saving());
    assert_eq!(node.downsampler.waiting(BEGIN + 100 * MINUTE).windows, 1);
    assert_eq!(node.recompute(1), (vec![row("up", 1, 2.0)], vec![]));
    assert_eq!(node.recompute(1), (vec![], vec![]));

    // Overwrites a sample with another value, and then another sample with NaN, which is no value.
    node.write("up", 50, 5.0);
    assert_eq!(node.recompute(1), (vec![row("up", 1, 5.0)], vec![]));

    node.write("once", 5, 1.0);
    node.recompute(1);
    node.write("once", 5, f64::NAN);
    assert_eq!(node.recompute(1), (vec![], vec![("once".to_owned(), 1)]));
}

/// Rules that drop the raw counters, sum up their increases, and keep a running total of that sum.
const TOTAL: &str = r#"{"mappingRules":[{"name":"drop","filter":"__name__:count*","drop":true}],
    "rollupRules":[{"name":"total","filter":"__name__:count*","transforms":[
    {"transform":{"type":"Increase"}},
    {"rollup":{"metricName":"total","groupBy":["a"],"aggregations":["Sum"]}},
    {"transform":{"type":"Add"}}],
    "storagePolicies":[{"resolution":"1m","retention":"6h"}]}]}"#;

#[test]
fn late_samples_are_in_rollups_with_those_that_were_there() {
    let mut node = Node::new(&rules(
        r#"{"mappingRules":[{"name":"drop","filter":"__name__:pod*","drop":true}],
            "rollupRules":[{"name":"sum","filter":"__name__:pod*","transforms":[
                {"rollup":{"metricName":"all","groupBy":["a"],"aggregations":["Sum"]}}],
                "storagePolicies":[{"resolution":"1m","retention":"6h"}]}]}"#,
    ));
    for (name, value) in [("pod_1", 1.0), ("pod_2", 2.0)] {
        node.write(name, 10, value);
    }

    assert_eq!(node.close(3), [row("all", 1, 3.0)]);
    // A series that the downsampler does not track yet gets samples in three closed windows, as if
    // the node had been down.
    for second in [20, 70, 130] {
        node.write("pod_3", second, 4.0);
    }

    node.write("pod_1", 70, 8.0);
    let (made, _) = node.recompute(3);
    assert_eq!(made, [row("all", 1, 7.0), row("all", 2, 12.0), row("all", 3, 4.0)]);
}

#[test]
fn rollups_of_rollups_have_the_others_as_well() {
    let mut node = Node::new(&rules(
        r#"{"mappingRules":[{"name":"drop","filter":"__name__:pod*","drop":true}],
            "rollupRules":[{"name":"most","filter":"__name__:pod*","transforms":[
                {"rollup":{"metricName":"sum_{{ .MetricName }}","groupBy":["a"],
                    "aggregations":["Sum"]}},
                {"rollup":{"metricName":"most","groupBy":["a"],"aggregations":["Max"]}}],
                "storagePolicies":[{"resolution":"1m","retention":"6h"}]}]}"#,
    ));

    for (name, value) in [("pod_1", 1.0), ("pod_2", 5.0), ("pod_2", 7.0)] {
        node.write(name, 10 + value as i64, value);
    }

    assert_eq!(node.close(1), [row("most", 1, 12.0)]);
    node.write("pod_1", 30, 2.0);
    assert_eq!(node.recompute(1), (vec![row("most", 1, 12.0)], vec![]));
    node.write("pod_1", 31, 20.0);
    assert_eq!(node.recompute(1), (vec![row("most", 1, 23.0)], vec![]));
}

#[test]
fn running_sums_are_right_from_a_late_sample_to_the_next_window() {
    let mut node = Node::new(&rules(TOTAL));
    node.write("count_1", 10, 100.0);
    node.write("count_2", 10, 1.0);
    node.write("count_1", 70, 110.0);
    assert_eq!(node.close(2), [row("total", 1, 101.0), row("total", 2, 111.0)]);

    node.write("count_1", 250, 150.0);
    assert_eq!(node.close(5), [row("total", 5, 151.0)]);

    // Late samples show that `count_1` was reset in between, and that `count_2` kept rising.
    node.write("count_1", 130, 30.0);
    node.write("count_2", 130, 5.0);
    let (made, _) = node.recompute(5);
    assert_eq!(made, [row("total", 3, 115.0), row("total", 5, 235.0)]);

    node.write("count_1", 310, 151.0);
    node.write("count_2", 310, 7.0);
    assert_eq!(node.close(6), [row("total", 6, 238.0)]);
}

#[test]
fn running_sums_of_single_series_continue_after_a_restart_and_a_late_sample() {
    let sums = rules(
        r#"{"rollupRules":[{"name":"most","filter":"__name__:count*","transforms":[
            {"transform":{"type":"Increase"}},{"transform":{"type":"Add"}},
            {"rollup":{"metricName":"most","groupBy":["a"],"aggregations":["Max"]}}],
            "storagePolicies":[{"resolution":"1m","retention":"6h"}]}]}"#,
    );
    let mut node = Node::new(&sums);
    let most =
        |rows: Vec<Row>| Vec::from_iter(rows.iter().filter(|row| row.0 == "most").map(|row| row.2));

    for (name, second, value) in [("count_1", 10, 5.0), ("count_2", 10, 7.0), ("count_1", 70, 9.0)]
    {
        node.write(name, second, value);
    }

    assert_eq!(most(node.close(2)), [7.0, 9.0]);
    node.downsampler = Downsampler::new(SHARDS);
    node.set_rules(&sums);

    // The counter is reset, and then rises again.
    node.write("count_1", 130, 1.0);
    node.write("count_1", 190, 3.0);
    assert_eq!(most(node.close(4)), [9.0, 11.0]);
    node.write("count_1", 80, 20.0);
    assert_eq!(most(node.recompute(4).0), [20.0, 20.0, 22.0]);
}

#[test]
fn windows_that_lost_their_samples_lose_their_values() {
    let mut node = Node::new(&rules(
        r#"{"rollupRules":[{"name":"most","filter":"__name__:pod*",
                "transforms":[{"rollup":{"metricName":"most","groupBy":["a"],
                "aggregations":["Max"]}}],
                "storagePolicies":[{"resolution":"1m","retention":"6h"}]}]}"#,
    ));
    for (second, value) in [(10, 1.0), (70, 1000.0), (130, 3.0), (140, 999.0)] {
        node.write("pod", second, value);
    }

    node.close(3);
    let range_ns = (BEGIN + 70 * 1_000_000_000, BEGIN + 70 * 1_000_000_000);
    let labels = node.store.namespace(SOURCE).unwrap().labels(SeriesOrdinal(0)).to_vec();
    node.downsampler.hold();
    node.downsampler.note_loss(&labels, range_ns, BEGIN + 5 * MINUTE);
    assert!(node.downsampler.waiting(BEGIN + 50 * MINUTE).is_held);

    let (record, _) = node.downsampler.to_save(&node.store);
    assert_eq!(record.losses.len(), 1);

    let source = node.store.namespace_mut(SOURCE).unwrap();
    source.delete(&[0], range_ns, &mut node.payload).unwrap();
    node.downsampler.release_hold(BEGIN + 5 * MINUTE);

    let lost = vec![("most".to_owned(), 2), ("pod".to_owned(), 2)];
    let (made, mut found) = node.recompute(3);
    found.sort();
    assert_eq!((made, found), (vec![], lost.clone()));

    // A node that exited before the recomputation finds the same windows in its dirty-window file.
    node.downsampler.restore_late(&record, BEGIN + 5 * MINUTE);
    let (made, mut found) = node.recompute(3);
    found.sort();
    assert_eq!(found, lost);
    assert!(made.contains(&row("most", 3, 999.0)), "{made:?}");
}

/// Deletes the only sample of the second minute, and returns the windows that lose their values.
/// `before` runs before the deletion, and `meanwhile` between the deletion and the recomputation.
fn emptied(before: impl Fn(&mut Node), meanwhile: impl Fn(&mut Node)) -> Vec<(String, i64)> {
    let mut node = Node::new(&Rules::default());
    node.write("pod", 70, 1.0);
    node.close(3);
    node.close(4);
    before(&mut node);

    let range_ns = (BEGIN + 70 * 1_000_000_000, BEGIN + 70 * 1_000_000_000);
    let labels = node.store.namespace(SOURCE).unwrap().labels(SeriesOrdinal(0)).to_vec();
    node.downsampler.note_loss(&labels, range_ns, BEGIN + 5 * MINUTE);
    let source = node.store.namespace_mut(SOURCE).unwrap();
    source.delete(&[0], range_ns, &mut node.payload).unwrap();
    meanwhile(&mut node);

    assert_eq!(node.downsampler.to_save(&node.store).0.losses.len(), 1, "a crash would forget it");
    node.recompute(4).1
}

#[test]
fn an_emptied_window_loses_its_value_whatever_else_is_waiting() {
    let nothing = |_: &mut Node| {};
    let backfill = |node: &mut Node| {
        let end_ns = BEGIN + 2 * MINUTE;
        let run =
            WindowRun { first_ns: end_ns, last_ns: end_ns, reach_ns: end_ns, has_losses: false };
        for slot in 1..(1 << 19) + 5 {
            node.downsampler.late.note((0, MINUTE), slot, run, BEGIN + 5 * MINUTE);
        }
    };
    let sweep = |node: &mut Node| {
        node.sweep(BEGIN + 200 * MINUTE);
        node.sweep(BEGIN + 400 * MINUTE);
    };

    let lost = [("pod".to_owned(), 2)];
    assert_eq!(emptied(backfill, nothing), lost, "after a backfill of too many series to list");
    assert_eq!(emptied(nothing, backfill), lost, "before such a backfill");
    assert_eq!(emptied(nothing, sweep), lost, "of a series that is idle");
}

#[test]
fn no_dirty_window_is_lost_at_the_memory_bound() {
    let mut node = Node::new(&Rules::default());
    node.write("up", 0, 1.0);
    node.close(1);

    let level = (0, MINUTE);
    let now_ns = BEGIN + 1000 * MINUTE;
    for slot in 0..(1 << 19) + 5 {
        let end_ns = BEGIN + MINUTE * (i64::from(slot % 3) - 200);
        let extent =
            WindowRun { first_ns: end_ns, last_ns: end_ns, reach_ns: end_ns, has_losses: false };
        node.downsampler.late.note(level, slot, extent, now_ns);
    }

    let place = node.downsampler.waiting(now_ns + 100 * MINUTE).due.unwrap();
    let taken = node.downsampler.take_late(place, &node.store, now_ns + 100 * MINUTE).unwrap();
    assert!(taken.is_every);
    assert_eq!(taken.whole.unwrap().first_ns, BEGIN - 200 * MINUTE);
}

#[test]
fn a_change_of_rules_loses_no_sample_of_an_open_window() {
    let mut node = Node::new(&Rules::default());
    node.write("up", 10, 5.0);
    node.write("up", 20, 1.0);
    node.set_rules(&rules(
        r#"{"mappingRules":[{"name":"most","filter":"__name__:up","aggregations":["Max"],
            "storagePolicies":[{"resolution":"1m","retention":"6h"}]}]}"#,
    ));
    node.write("up", 30, 2.0);
    assert_eq!(node.close(1), [("up".to_owned(), 1, 5.0)]);
}

#[test]
fn series_that_were_written_before_anyone_watched_have_whole_windows() {
    let mut node = Node::new(&Rules::default());
    node.store.namespace_mut(SOURCE).unwrap().set_aggregate_mode(AggregateMode::Off);
    node.write("up", 10, 5.0);
    node.store.namespace_mut(SOURCE).unwrap().set_aggregate_mode(AggregateMode::ByRoute);
    node.set_rules(&rules(
        r#"{"mappingRules":[{"name":"most","filter":"__name__:up","aggregations":["Sum"],
            "storagePolicies":[{"resolution":"1m","retention":"6h"}]}]}"#,
    ));
    node.write("up", 30, 2.0);
    assert_eq!(node.close(1), [("up".to_owned(), 1, 7.0)]);
}

#[test]
fn series_that_move_in_memory_are_followed() {
    let mut node = Node::new(&Rules::default());
    node.write("up", 10, 1.0);
    let source = node.store.namespace_mut(SOURCE).unwrap();
    source.begin_eviction();
    while source.collect(10) {}

    node.write("up", 20, 2.0);
    node.downsampler.follow_moves(&node.store, SOURCE, u64::MAX);
    drop(node.store.namespace_mut(SOURCE).unwrap().end_eviction());
    node.write("up", 30, 3.0);
    assert_eq!(node.close(1), [("up".to_owned(), 1, 3.0)]);

    let ordinal = node.store.namespace(SOURCE).unwrap().ordinals().start;
    assert!(ordinal > 0, "the series has another ordinal");
    let labels = node.store.namespace(SOURCE).unwrap().labels(SeriesOrdinal(ordinal));
    assert_eq!(name_of(&labels), "up");
}

#[test]
fn dropped_series_lose_nothing_while_series_leave_memory() {
    let mut node = Node::new(&rules(
        r#"{"mappingRules":[{"name":"drop","filter":"__name__:noisy","drop":true}],
            "rollupRules":[{"name":"sum","filter":"__name__:noisy","transforms":[
                {"rollup":{"metricName":"calm","groupBy":["a"],"aggregations":["Sum"]}}],
                "storagePolicies":[{"resolution":"1m","retention":"6h"}]}]}"#,
    ));
    node.write("noisy", 10, 1.0);

    let source = node.store.namespace_mut(SOURCE).unwrap();
    source.begin_eviction();
    while source.collect(10) {}

    node.write("noisy", 20, 2.0);
    node.downsampler.follow_moves(&node.store, SOURCE, u64::MAX);
    drop(node.store.namespace_mut(SOURCE).unwrap().end_eviction());
    node.write("noisy", 30, 4.0);
    assert_eq!(node.close(1), [("calm".to_owned(), 1, 7.0)]);
    assert_eq!(node.store.namespace(INPUTS).unwrap().stats().accepted, 3);
    assert_eq!(node.series_in(SOURCE), Vec::<String>::new());
}

#[test]
fn a_series_with_samples_in_an_open_window_is_not_idle() {
    let mut node = Node::new(&Rules::default());
    node.write("hourly", 5, 1.0);
    assert_eq!(node.close(1), [("hourly".to_owned(), 1, 1.0)]);
    let hour = 3600;
    node.write("hourly", hour + 5, 2.0);

    let now_ns = BEGIN + (hour + 61) * 1_000_000_000;
    assert_eq!(node.sweep(now_ns), Vec::<u32>::new());
    assert_eq!(node.close(61), [("hourly".to_owned(), 61, 2.0)]);
    node.close(62);
    let ordinals = node.sweep(now_ns + 2 * hour * 1_000_000_000);
    assert_eq!((ordinals, node.downsampler.stats(BEGIN).series), (vec![0], 0));
}

#[test]
fn idle_series_are_forgotten_while_new_ones_keep_coming() {
    let mut node = Node::new(&Rules::default());
    (0..20_000).for_each(|n| drop(node.write(&format!("burst{n}"), 5, 1.0)));

    for minute in 1..=300 {
        node.write(&format!("short{minute}"), minute * 60 - 5, 1.0);
        node.downsampler.close(Span(MINUTE), BEGIN + minute * MINUTE, i64::MIN);
        while node.downsampler.retire(Span(MINUTE)) {}
        node.sweep(BEGIN + minute * MINUTE);
        // A series counts as idle after 70 minutes, and every series is checked four times in that
        // time.
        let tracked = node.downsampler.stats(BEGIN).series;
        assert!(minute <= 90 || (70..=90).contains(&tracked), "minute {minute}: {tracked}");
    }
}

#[test]
fn deleted_samples_leave_open_windows() {
    let mut node = Node::new(&Rules::default());
    node.write("up", 10, 1.0);
    let labels = node.store.namespace(SOURCE).unwrap().labels(SeriesOrdinal(0)).to_vec();
    node.downsampler.samples_are_deleted(&labels);
    let source = node.store.namespace_mut(SOURCE).unwrap();
    source.delete(&[0], (BEGIN, BEGIN + MINUTE), &mut node.payload).unwrap();
    assert_eq!(node.close(1), []);
}

#[test]
fn windows_reopen_after_the_clock_was_ahead() {
    let mut node = Node::new(&Rules::default());
    assert_eq!(node.close(60), []);
    assert_eq!(node.close(1), []);
    node.write("up", 70, 1.0);
    assert_eq!(node.close(2), [("up".to_owned(), 2, 1.0)]);
    assert_eq!(node.close(60), []);

    // This sample's window was closed while the clock was ahead, and must be open again.
    node.write("up", 130, 2.0);
    assert_eq!(node.close(2), []);
    assert_eq!(node.close(3), [row("up", 3, 2.0)]);
}

#[test]
fn rollups_that_nobody_contributes_to_give_their_numbers_back() {
    let mut targets = Targets::default();
    let key = |name| {
        let labels = Labels::from_pairs([("__name__", name)]).unwrap();
        let policy = StoragePolicy { resolution_ns: MINUTE, retention_ns: MINUTE };
        targets::RollupKey {
            policy,
            rollup: Rollup {
                labels,
                aggregations: Default::default(),
                transforms: Default::default(),
                next: Default::default(),
            },
        }
    };

    assert_eq!([targets.claim(key("a")), targets.claim(key("b"))], [0, 1]);
    assert_eq!(targets.claim(key("a")), 0);

    targets.release(0);
    let pin = targets.pin();
    assert_eq!(targets.claim(key("c")), 2);
    targets.release(0);
    drop(targets.pin());
    assert_eq!(targets.claim(key("d")), 3, "a running job may mean the number");

    drop(pin);
    drop(targets.pin());
    assert_eq!((targets.claim(key("e")), targets.len()), (0, 4));
}

#[test]
fn window_progress_round_trips() {
    let mut written = WindowProgress::default();
    written.set_progress(Span(MINUTE), Progress { until_ns: BEGIN, is_made: true });
    assert_eq!(written.until(Span(MINUTE)), Some(BEGIN));
    assert_eq!(WindowProgress::decode(&written.encode()), Some(written));
    assert_eq!(WindowProgress::decode(b"1 x"), None);
}

#[test]
fn a_counter_that_was_idle_for_hours_does_not_count_in_full() {
    let mut node = Node::new(&rules(TOTAL));
    node.write("count_1", 10, 100.0);
    assert_eq!(node.close(1), [row("total", 1, 100.0)]);
    node.close(200);
    node.sweep(BEGIN + 200 * MINUTE);
    node.set_rules(&rules(TOTAL));
    node.write("count_1", 200 * 60, 110.0);
    node.write("count_2", 200 * 60, 3.0);
    assert_eq!(node.close(201), [row("total", 201, 113.0)]);
}

#[test]
fn the_first_value_after_lost_inputs_has_no_increase() {
    let mut node = Node::new(&rules(TOTAL));
    node.write("count_1", 10, 100.0);
    assert_eq!(node.close(1), [row("total", 1, 100.0)]);
    node.set_rules(&rules(TOTAL));

    let config = Arc::get_mut(&mut node.downsampler.config).unwrap();
    config.inputs_lost_ns = Some(BEGIN + 5 * MINUTE);
    for (second, value) in [(310, 500.0), (370, 507.0)] {
        node.write("count_1", second, value);
        node.write("count_2", second, value);
    }

    assert_eq!(node.close(7), [row("total", 7, 114.0)]);
}
