//! Two replicas that lack some samples each, beside a store that has all of them.

use crate::core::{Core, catalog, namespace};
use m3_dbnode::catalog::Source;
use m3_dbnode::namespace::Namespace;
use m3_dbnode::replica_merge::SecondReplica;
use m3_dbnode::request::{EvaluateFragment, FragmentResponse, ReadRaw, ReadSeries};
use m3_io::driver::Driver;
use m3_io::runtime::run_here;
use m3_metric::value::{Series, Value};
use m3_metric::{
    Details, Histogram, Labels, MatchOp, Matcher, NamespaceId, STALE_NAN_BITS, ShardSet, Span,
    Timestamp, WriteBatch,
};
use m3_query::{Evaluation, QueryParams, Step, promql};
use m3_shard::ShardMap;
use m3_shard::owner::LOCAL_SHARDS;
use m3_testing::Random;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

/// When the last samples were written. Retention counts from there, whatever the clock says.
const NOW_MS: i64 = 1_700_000_000_000;
const MINUTE_MS: i64 = 60_000;
/// How long before that the samples begin.
const SPAN_MS: i64 = 7 * 60 * MINUTE_MS;

/// All cores of a node.
struct Replica {
    shards: ShardMap,
    cores: Vec<Core>,
}

/// A sample, and where it goes.
#[derive(Clone, Debug)]
struct Row {
    namespace: NamespaceId,
    labels: Labels,
    ts_ns: i64,
    bits: u64,
    /// It is a histogram with so many observations.
    histogram: Option<u64>,
    details: Details,
}

/// The result of a query on all cores.
#[derive(Debug, Default, PartialEq)]
struct Outcome {
    value: String,
    with_samples: u64,
    aggregated: u64,
    resolutions_ms: Vec<i64>,
}

impl Replica {
    async fn start(core_count: u16, namespaces: &[Namespace]) -> Self {
        let shards = ShardMap { num_shards: LOCAL_SHARDS, core_count, hash_seed: 7 };
        let mut cores = Vec::new();
        let catalog = catalog(namespaces);
        for core in 0..core_count {
            cores.push(Core::start(shards, core, &catalog).await);
        }
        Self { shards, cores }
    }

    async fn write(&self, rows: &[Row]) {
        let mut batches: BTreeMap<_, WriteBatch> = BTreeMap::new();
        for row in rows {
            let core = self.shards.core_of(self.shards.shard_of(row.labels.as_bytes()));
            let batch = batches.entry((core.index(), row.namespace)).or_default();
            let series = batch.series(&row.labels).unwrap();
            let timestamp = Timestamp(row.ts_ns);
            match row.histogram {
                Some(count) => {
                    assert!(batch.append_histogram(series, timestamp, &histogram(count)));
                }
                None => batch.append(series, timestamp, f64::from_bits(row.bits)),
            }
            batch.samples.note_details(row.details);
        }

        for ((core, namespace), batch) in batches {
            self.cores[core].write(namespace, &batch).await;
        }
    }

    /// Moves the samples of some cores to block files.
    async fn flush_some(&self, random: &mut Random) {
        for core in &self.cores {
            if random.below(3) == 0 {
                core.node.flusher.flush().await.unwrap();
            }
        }
    }

    /// Reads this replica's raw series, in the form in which the replica `other` merges them with
    /// its own.
    async fn raw_for(&self, request: &ReadRaw, other: &Self) -> Arc<SecondReplica> {
        let mut responses = Vec::new();
        for core in &self.cores {
            responses.push(core.raw(request.clone()).await);
        }
        Arc::new(SecondReplica::new(responses, other.shards))
    }

    /// The response of each core to `request`. If `second` is given, the cores merge that replica's
    /// samples with their own.
    async fn fragments(
        &self,
        request: &EvaluateFragment,
        second: Option<&Self>,
    ) -> Vec<FragmentResponse> {
        let second = match second {
            Some(second) => Some(second.raw_for(&request.raw(), self).await),
            None => None,
        };
        let mut responses = Vec::new();
        for core in &self.cores {
            let pending = core.execute(request.clone(), second.as_ref(), async |node, pending| {
                node.reads.fragment(Box::new(pending)).await;
            });
            responses.push(pending.await);
        }

        responses
    }
}

/// The replica that serves some or all shards, and the one whose samples it merges.
struct Part<'a> {
    replica: &'a Replica,
    shards: Option<Arc<ShardSet>>,
    second: Option<&'a Replica>,
}

#[derive(Debug)]
struct Query {
    text: &'static str,
    sources: Vec<Source>,
    start_ms: i64,
    end_ms: i64,
    instant: bool,
}

impl Query {
    fn random(random: &mut Random, namespaces: &[Namespace]) -> Self {
        const TEXTS: [&str; 12] = [
            "m",
            "rate(m[5m])",
            "increase(m[20m])",
            "max by (job) (m)",
            "count by (job) (m)",
            "sum by (job) (count_over_time(m[10m]))",
            "last_over_time(m[3m])",
            "quantile_over_time(0.5, {__name__=~\"m|n\", job!=\"1\"}[7m])",
            "histogram_count(h)",
            "histogram_sum(increase(h[10m]))",
            "m[30m]",
            "h[30m]",
        ];

        let text = random.of(&TEXTS);
        let whole = |at: usize| Source::whole(&namespaces[at]);
        let sources = match random.below(4) {
            0 => vec![whole(0)],
            1 => vec![whole(0), whole(1)],
            2 => vec![whole(0), whole(2)],
            // The newest samples are not aggregated yet.
            _ => vec![Source { from_ms: NOW_MS - 20 * MINUTE_MS, ..whole(0) }, whole(2)],
        };

        let end_ms = NOW_MS - random.below(SPAN_MS / 2);
        let instant = text.ends_with(']') || random.below(3) == 0;
        let start_ms = if instant { end_ms } else { end_ms - random.below(SPAN_MS / 2) };
        Self { text, sources, start_ms, end_ms, instant }
    }

    fn params(&self) -> QueryParams {
        QueryParams {
            instant: self.instant,
            samples_max: u64::MAX,
            uses_starts: true,
            ..QueryParams::range(self.start_ms, self.end_ms, 2 * MINUTE_MS + 1)
        }
    }

    /// Queries all `parts`, whose series are disjoint, and combines their results.
    async fn execute(&self, parts: &[Part<'_>]) -> Outcome {
        let plan = promql::plan(promql::parse(self.text).unwrap(), self.params()).unwrap();
        let mut outcome = Outcome::default();
        let mut partials = Vec::new();

        for fragment in plan.fragments() {
            let mut all = Vec::new();
            for Part { replica, shards, second } in parts {
                let request = EvaluateFragment {
                    sources: self.sources.clone(),
                    fragment: fragment.clone(),
                    series_max: u64::MAX,
                    cut: false,
                    is_traced: false,
                    checks_floats: false,
                    is_serial: false,
                    shards: shards.clone(),
                };
                for response in replica.fragments(&request, *second).await {
                    assert!(response.matched >= response.with_samples);
                    outcome.with_samples += response.with_samples;
                    outcome.aggregated += response.aggregated;
                    outcome.resolutions_ms.extend(response.resolutions_ms);
                    all.push(response.partial.unwrap());
                }
            }

            partials.push(all);
        }

        outcome.resolutions_ms.sort_unstable();
        outcome.resolutions_ms.dedup();

        let mut evaluation = Evaluation::new(plan, partials);
        outcome.value = loop {
            if let Step::Done(output) = evaluation.step() {
                break text_of(output.unwrap().value);
            }
        };
        outcome
    }
}

/// A query result as text, with one line for each series. The lines are sorted, so that the order
/// of the series does not affect a comparison.
fn text_of(value: Value) -> String {
    let mut lines: Vec<String> = match value {
        Value::Matrix(series) => series.iter().map(|one| format!("{one:?}")).collect(),
        Value::Vector(elements) => elements.iter().map(|one| format!("{one:?}")).collect(),
        other => vec![format!("{other:?}")],
    };
    lines.sort_unstable();
    lines.join("\n")
}

fn histogram(count: u64) -> Histogram {
    let all = count as f64;
    let half = (count / 2) as f64;
    let positive = if count < 2 { vec![(3, all)] } else { vec![(1, half), (3, all - half)] };
    Histogram { count: all, sum: all * 1.5, positive, ..Histogram::default() }
}

/// Random samples of three namespaces, in the order in which they are written. No two of a series
/// have the same time.
fn rows(random: &mut Random) -> Vec<Row> {
    let mut rows = Vec::new();
    for (namespace, step_ms) in [(0, 30_000), (1, 95_000), (2, MINUTE_MS)] {
        for number in 0..14 {
            let name = ["m", "m", "n", "h"][number % 4];
            let job = (number % 3).to_string();
            let pod = number.to_string();
            let pairs = [("__name__", name), ("job", &job), ("pod", &pod)];
            let labels = Labels::from_pairs(pairs).unwrap();
            let mut count = random.below(1000_u64);
            let mut ms = NOW_MS - SPAN_MS;
            ms -= ms % step_ms;

            while ms < NOW_MS {
                count += random.below(9);
                // Some samples lie a fraction of a millisecond after their step. Below, half of
                // those get a second sample in the same millisecond.
                let late_ns = if random.below(20) == 0 { random.below(1_000_000) } else { 0 };
                let is_histogram = name == "h" && random.below(30) > 0;
                let bits = match random.below(60) {
                    0 => STALE_NAN_BITS,
                    1 => f64::NAN.to_bits(),
                    _ => (count as f64).to_bits(),
                };

                let begun_ms = 1 + ms / (100 * MINUTE_MS) * (100 * MINUTE_MS);
                rows.push(Row {
                    namespace: NamespaceId(namespace),
                    labels: labels.clone(),
                    ts_ns: ms * 1_000_000 + late_ns,
                    bits,
                    histogram: is_histogram.then_some(count),
                    details: Details::with_start(if number % 2 == 0 { begun_ms } else { 0 }),
                });

                let is_twice = late_ns > 0 && late_ns < 999_999 && random.below(2) == 0;
                if is_twice {
                    let again = rows.last().unwrap().clone();
                    let bits = (-1.0_f64).to_bits();
                    rows.push(Row { ts_ns: again.ts_ns + 1, bits, histogram: None, ..again });
                }

                // Sometimes leave a gap of 20 steps in the series.
                ms += step_ms * if random.below(40) == 0 { 20 } else { 1 };
            }
        }
    }

    let delay = |random: &mut Random| match random.below(12) {
        0 => random.below(90 * MINUTE_MS) * 1_000_000,
        _ => 0,
    };
    let mut ordered: Vec<_> =
        rows.into_iter().map(|row| (row.ts_ns + delay(random), row)).collect();
    ordered.sort_by_key(|(arrives, _)| *arrives);
    ordered.into_iter().map(|(_, row)| row).collect()
}

/// Three nodes with the same namespaces: two that have some of the samples each, every sample in at
/// least one, and one that has all of them.
struct World {
    namespaces: Vec<Namespace>,
    halves: [Replica; 2],
    whole: Replica,
}

impl World {
    async fn start(random: &mut Random) -> Self {
        let mut raw = namespace(0, None, false);
        // Samples older than 4 hours are served only by the aggregated namespace.
        raw.options.retention = Span::from_s(4 * 3600);

        let aggregated = namespace(2, Some(Span::from_ms(MINUTE_MS)), true);
        let namespaces = vec![raw, namespace(1, None, false), aggregated];
        let halves = [
            Replica::start(random.below(3) + 1, &namespaces).await,
            Replica::start(random.below(3) + 1, &namespaces).await,
        ];
        let whole = Replica::start(1, &namespaces).await;
        let world = Self { namespaces, halves, whole };
        let rows = rows(random);

        for rows in rows.chunks(rows.len() / 6 + 1) {
            let mut parts = [Vec::new(), Vec::new()];
            for row in rows {
                let to = random.below(3);
                (0..2).filter(|half| to != *half).for_each(|half| parts[half].push(row.clone()));
            }

            for (half, rows) in world.halves.iter().zip(parts) {
                half.write(&rows).await;
                half.flush_some(random).await;
            }
            world.whole.write(rows).await;
            world.whole.flush_some(random).await;
        }

        world
    }
}

/// Fails with the first line that differs, since whole results are long.
fn same(found: &Outcome, wanted: &Outcome, what: &dyn Debug) {
    let mut lines = found.value.lines().zip(wanted.value.lines());
    if let Some((found, wanted)) = lines.find(|(found, wanted)| found != wanted) {
        let at = found.bytes().zip(wanted.bytes()).take_while(|(a, b)| a == b).count();
        let show = |line: &str| line[at.saturating_sub(100)..line.len().min(at + 100)].to_owned();
        panic!("{what:?}:\n{}\nbut wanted\n{}\nin {}", show(found), show(wanted), &found[..90]);
    }
    assert_eq!(found, wanted, "{what:?}");
}

fn run(test: impl Future<Output = ()>) {
    run_here(Driver::Epoll, test).unwrap();
}

#[test]
fn two_merged_replicas_equal_one_with_all_samples() {
    let mut random = Random::new("two_merged_replicas_equal_one");
    run(async {
        for _ in 0..2 {
            let world = World::start(&mut random).await;
            let [a, b] = &world.halves;
            for _ in 0..40 {
                let query = Query::random(&mut random, &world.namespaces);
                let single = |replica| Part { replica, shards: None, second: None };
                let wanted = query.execute(&[single(&world.whole)]).await;
                for (replica, second) in [(a, b), (b, a)] {
                    let found =
                        query.execute(&[Part { second: Some(second), ..single(replica) }]).await;
                    same(&found, &wanted, &query);
                }
            }
        }
    });
}

/// Divides the shards of a placement into some sets.
fn shards(random: &mut Random) -> Vec<Arc<ShardSet>> {
    let of = random.of(&[1, 3, 12, 64, 100, 4096]);
    let mut sets = vec![ShardSet::new(of); 1 + random.below(4)];
    for shard in 0..of {
        let at = random.below(sets.len());
        sets[at].insert(shard);
    }
    sets.into_iter().map(Arc::new).collect()
}

#[test]
fn shards_partition_a_result() {
    let mut random = Random::new("shards_partition_a_result");
    run(async {
        let world = World::start(&mut random).await;
        let [a, b] = &world.halves;

        for _ in 0..40 {
            let query = Query::random(&mut random, &world.namespaces);
            let sets = shards(&mut random);
            let whole = Part { replica: &world.whole, shards: None, second: None };
            let wanted = query.execute(&[whole]).await;
            let one = |set: &Arc<ShardSet>| Part {
                replica: &world.whole,
                shards: Some(Arc::clone(set)),
                second: None,
            };
            let parts: Vec<_> = sets.iter().map(one).collect();
            same(&query.execute(&parts).await, &wanted, &(&query, &sets));

            // The two replicas alternate: for each set of shards, one evaluates the query and
            // merges in the other's samples.
            let merged = sets.iter().enumerate().map(|(at, set)| {
                let (replica, second) = if at % 2 == 0 { (a, b) } else { (b, a) };
                Part { replica, shards: Some(Arc::clone(set)), second: Some(second) }
            });
            let parts: Vec<_> = merged.collect();
            same(&query.execute(&parts).await, &wanted, &(&query, &sets));
        }
    });
}

impl Replica {
    async fn read(&self, request: &ReadSeries, second: Option<&Self>) -> Vec<Series> {
        let second = match second {
            Some(second) => Some(second.raw_for(&request.raw(), self).await),
            None => None,
        };
        let mut all = Vec::new();
        for core in &self.cores {
            let pending = core.execute(request.clone(), second.as_ref(), async |node, pending| {
                node.reads.series(pending).await;
            });
            all.extend(pending.await.unwrap().series);
        }

        all
    }
}

#[test]
fn whole_series_are_read_from_two_replicas() {
    let mut random = Random::new("whole_series_are_read_from_two_replicas");
    run(async {
        let world = World::start(&mut random).await;
        let [a, b] = &world.halves;

        for _ in 0..40 {
            let query = Query::random(&mut random, &world.namespaces);
            let sets = shards(&mut random);

            let request = |shards| ReadSeries {
                sources: query.sources.clone(),
                matchers: vec![Matcher::new(MatchOp::NotEqual, "job", "1")],
                start_ms: query.start_ms,
                end_ms: query.end_ms,
                series_max: u64::MAX,
                cut: false,
                samples_max: u64::MAX,
                is_counted: true,
                shards,
                for_query: None,
            };
            let wanted = world.whole.read(&request(None), None).await;
            let mut found = Vec::new();

            for (at, set) in sets.into_iter().enumerate() {
                let (replica, second) = if at % 2 == 0 { (a, b) } else { (b, a) };
                found.extend(replica.read(&request(Some(set)), Some(second)).await);
            }

            let text = |series| text_of(Value::Matrix(series));
            assert_eq!(text(found), text(wanted), "{query:?}");
        }
    });
}

/// Series that only the second replica has count toward the series limit.
#[test]
fn series_of_the_second_replica_count_for_the_limit() {
    run(async {
        let namespaces = [namespace(0, None, false)];
        let replicas = [Replica::start(1, &namespaces).await, Replica::start(2, &namespaces).await];

        let row = |name: &str| Row {
            namespace: NamespaceId(0),
            labels: Labels::from_pairs([("__name__", "m"), ("pod", name)]).unwrap(),
            ts_ns: NOW_MS * 1_000_000,
            bits: 1.0_f64.to_bits(),
            histogram: None,
            details: Details::NONE,
        };
        replicas[0].write(&[row("a"), row("b"), row("c")]).await;
        replicas[1].write(&[row("b"), row("c"), row("d"), row("e")]).await;

        let query = Query {
            text: "m",
            sources: vec![Source::whole(&namespaces[0])],
            start_ms: NOW_MS,
            end_ms: NOW_MS,
            instant: true,
        };
        let plan = promql::plan(promql::parse(query.text).unwrap(), query.params()).unwrap();

        let request = |series_max| EvaluateFragment {
            sources: query.sources.clone(),
            fragment: plan.fragments()[0].clone(),
            series_max,
            cut: false,
            is_traced: false,
            checks_floats: false,
            is_serial: false,
            shards: None,
        };

        for (series_max, is_enough) in [(5, true), (4, false)] {
            let responses = replicas[0].fragments(&request(series_max), Some(&replicas[1])).await;
            assert_eq!((responses.len(), responses[0].matched), (1, 5));
            assert_eq!(responses[0].partial.is_ok(), is_enough);
        }
    });
}

#[test]
fn no_core_is_skipped_that_has_a_series_or_gets_one_from_the_second_replica() {
    const CORES: u16 = 8;
    run(async {
        let namespaces = [namespace(0, None, false)];
        let primary = Replica::start(CORES, &namespaces).await;
        let second = Replica::start(1, &namespaces).await;
        for pod in (0..20).map(|pod| pod.to_string()) {
            let labels = Labels::from_pairs([("__name__", "m"), ("pod", &pod)]).unwrap();
            let owner = primary.shards.core_of(primary.shards.shard_of(labels.as_bytes()));
            let rows = [Row {
                namespace: NamespaceId(0),
                labels,
                ts_ns: NOW_MS * 1_000_000,
                bits: 0,
                histogram: None,
                details: Details::default(),
            }];
            let equal = |name, value| Matcher::new(MatchOp::Equal, name, value);
            let request = ReadSeries {
                sources: vec![Source::whole(&namespaces[0])],
                matchers: vec![equal("__name__", "m"), equal("pod", &pod)],
                start_ms: NOW_MS,
                end_ms: NOW_MS,
                series_max: u64::MAX,
                cut: false,
                samples_max: u64::MAX,
                is_counted: true,
                shards: None,
                for_query: None,
            };
            let reads = &primary.cores[(owner.index() + 1) % usize::from(CORES)].node.reads;
            let is_skipped = |second: Option<&SecondReplica>| {
                reads.empty_series(&request, second).contains_key(&owner)
            };

            second.write(&rows).await;
            let theirs = second.raw_for(&request.raw(), &primary).await;
            assert!(is_skipped(None) && !is_skipped(Some(&theirs)), "pod {pod}");

            primary.write(&rows).await;
            assert!(!is_skipped(None), "pod {pod}");
        }
    });
}
