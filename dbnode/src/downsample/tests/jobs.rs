//! Compares windows that come from summaries with those that come from stored samples.

use super::*;
use m3_metric::wire::{Reader, Wire};
use m3_testing::Random;

const SERIES: [&str; 6] = ["in.0", "in|1", "in(2", "in\n3", "in\\4", "other"];

/// A rollup for each way in which a window can depend on others.
const KINDS: [&str; 9] = [
    "rollup",
    "Increase rollup Add",
    "PerSecond rollup",
    "Increase Increase rollup",
    "Absolute rollup Increase Add",
    "rollup PerSecond rollup",
    "rollup rollup Add",
    "Increase Add rollup",
    "rollup Add rollup",
];

fn rules_of(kinds: &[&str]) -> Rules {
    let rule = |kind: &&str| {
        let step = |(at, step)| match step {
            "rollup" => serde_json::json!({ "rollup": { "metricName": format!("{kind} {at}"),
                "groupBy": ["a"], "aggregations": ["Sum"] } }),
            _ => serde_json::json!({ "transform": { "type": step } }),
        };
        serde_json::json!({ "name": kind, "filter": "__name__:in*",
            "transforms": kind.split(' ').enumerate().map(step).collect::<Vec<_>>(),
            "storagePolicies": [{ "resolution": "1m", "retention": "6h" }] })
    };
    rules(&serde_json::json!({ "rollupRules": Vec::from_iter(kinds.iter().map(rule)) }).to_string())
}

/// Computes a job from stored samples on two nodes, each of which has every other series.
fn compute(node: &mut Node, job: &WindowJob, values: &mut Values) {
    let config = Arc::clone(node.downsampler.config());
    let mut out = Default::default();
    let mut shares = Vec::new();
    let mut selector = job.selector(&config);

    for look in [Lookback::Near, Lookback::Far] {
        let (Some(matchers), mut far) = (selector, Cover::default()) else { break };
        for half in 0..2 {
            let mut builder = node.downsampler.begin_job(job).unwrap();
            let mut bytes = Vec::new();
            builder.look = look;
            node.read(&mut builder, &matchers, |ordinal| ordinal % 2 == half, &mut out);
            node.read_history(&mut builder, |ordinal| ordinal % 2 == half, &mut out);

            let own = node.downsampler.shares(&mut builder).unwrap();
            WindowShares { shares: own, far: builder.next_pass() }.write(&mut bytes);
            let summed = WindowShares::read(&mut Reader::new(&bytes, 1 << 20)).unwrap();
            shares.extend(summed.shares);
            summed.far.iter().for_each(|selector| far.add_selector(selector));
        }

        selector = far.selector();
    }

    combine((&config, job), &shares, &mut out, values);
}

#[test]
fn summaries_give_the_values_of_stored_samples_for_any_grouping() {
    let mut random = Random::new("summaries_give_the_values_of_stored_samples");
    for kinds in KINDS.chunks(1).chain([&KINDS[..]]) {
        let mut node = Node::new(&rules_of(kinds));
        let mut next = [(0, 0.0); SERIES.len()];

        for minute in 0..90 {
            for (at, (second, count)) in next.iter_mut().enumerate() {
                while *second < (minute + 1) * 60 {
                    let is_reset = random.below(30_u32) == 0;
                    *count = if is_reset { 0.0 } else { *count + f64::from(random.below(99_u32)) };
                    node.write(SERIES[at], *second, *count);
                    let pauses = at > 0 && random.below(20_u32) == 0;
                    *second += 1 + i64::from(random.below(if pauses { 170_u32 } else { 50 }));
                }
                if at == 1 && minute % 20 == 5 {
                    *second += 200 * i64::from(!kinds.contains(&"Increase Add rollup"));
                }
            }

            match random.below(20_u32) {
                0 => node.set_rules(&rules_of(kinds)),
                1 => drop(node.write(SERIES[0], random.below(minute * 60 + 1), 7.0)),
                _ => {}
            }
            node.close(minute + 1);

            let now_ns = BEGIN + 3600 * MINUTE;
            if node.downsampler.waiting(now_ns).due.is_some() {
                // Values that a recomputation removes are not modeled, so all is computed again.
                node.recompute(minute + 1);
                node.values.clear();
                node.run(&WindowJob { is_recompute: true, ..job(1, minute + 1) });
            }
        }

        let stats = node.downsampler.stats(BEGIN);
        assert!(stats.cached_series > 30, "{kinds:?}: {stats:?}");

        let mut values = Values::new();
        let mut first = 1;
        while first <= 90 {
            let last = 90.min(first + i64::from(random.below(4_u32)));
            compute(&mut node, &job(first, last), &mut values);
            first = last + 1;
        }

        assert!(values.keys().eq(node.values.keys()) && values.len() >= 6 + kinds.len());
        for (series, cached) in &node.values {
            let is_close = |(a, b): (&f64, &f64)| (a - b).abs() <= 1e-12 * a.abs();
            let is_same = cached.keys().eq(values[series].keys())
                && cached.values().zip(values[series].values()).all(is_close);
            assert!(is_same, "{series:?}: {cached:?} from memory, {:?} read", values[series]);
        }
    }
}

#[test]
fn closed_windows_of_samples_from_another_replica_are_named() {
    let mut node = Node::new(&Rules::default());
    node.close(5);

    let mut batch = WriteBatch::default();
    for (name, minutes) in [("late", [1, 3, 7]), ("punctual", [5, 6, 7])] {
        let series = batch.series(&Labels::from_pairs([("__name__", name)]).unwrap()).unwrap();
        minutes.iter().for_each(|at| batch.append(series, Timestamp(BEGIN + at * MINUTE), 1.0));
    }

    let now_ns = BEGIN + 8 * MINUTE;
    node.downsampler.note_pulled(batch.samples.as_slice(), &batch.buffer, now_ns - MINUTE);

    let place = node.downsampler.waiting(now_ns).due.unwrap();
    let taken = node.downsampler.take_late(place, &node.store, now_ns).unwrap();
    let [named] = &taken.changed[..] else { panic!("one is late") };
    assert_eq!(name_of(named.labels.as_bytes()), "late");
    assert_eq!((named.first_ns, named.last_ns), (BEGIN + 2 * MINUTE, BEGIN + 4 * MINUTE));
}

#[test]
fn a_cover_finds_the_series_of_its_filters() {
    let mut node = Node::new(&Rules::default());
    SERIES.iter().for_each(|name| drop(node.write(name, 0, 1.0)));

    let found = |filters: &[&str]| {
        let mut cover = Cover::default();
        filters.iter().for_each(|filter| cover.add_filter(&filter.parse().unwrap()));
        let matchers = m3_index::Matchers::compile(&cover.selector().unwrap()).unwrap();
        node.store.namespace(SOURCE).unwrap().search(&matchers, 0, BEGIN).iter().count()
    };
    assert_eq!(found(&["__name__:in* a:b"]), 5);
    assert_eq!(found(&["__name__:in.*", "__name__:other a:*"]), 2);
    assert_eq!(found(&["__name__:other", "a:b"]), 6);
    assert_eq!(found(&["__name__:!other"]), 6);
}
