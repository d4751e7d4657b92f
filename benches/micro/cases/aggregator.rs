//! The aggregator: what a stored sample costs in its window, and a new series with many rules.

use crate::{case, labels, size};
use criterion::Criterion;
use foldhash::quality::RandomState;
use hashbrown::HashMap;
use m3_aggregator::rules::Drop;
use m3_aggregator::{MappingRule, RuleSet, Summary, Windows};
use m3_metric::time::NS_PER_S;
use m3_metric::{Span, StoragePolicy};

/// Series whose windows do not fit the processor's cache.
const SERIES: usize = 200_000;

/// A rule as people write them, which concerns none of the series.
fn rule(index: usize, policy: StoragePolicy) -> MappingRule {
    let filter = match index % 4 {
        0 => format!("__name__:container_disk_{index} zone:*"),
        1 => format!("namespace:other-{index}-* __name__:container_*"),
        2 => format!("__name__:container_cpu_{index}_* job:kube*"),
        _ => format!("job:{{a{index},b{index}}} zone:eu*"),
    };
    MappingRule {
        name: index.to_string(),
        filter: filter.parse().expect("it is a filter"),
        aggregations: Vec::new(),
        policies: vec![policy],
        drop: Drop::No,
        labels: Vec::new(),
    }
}

pub(crate) fn run(criterion: &mut Criterion) {
    let count = size(SERIES);
    let mut group = criterion.benchmark_group("window");
    let mut windows = Windows::new(Span::from_s(10), 0);
    let slots: Vec<_> = (0..count as u32).map(m3_aggregator::Slot).collect();
    let mut round = 0;
    case(&mut group, "observe", count, || {
        round += 1;
        let ts_ns = round * 5 * NS_PER_S;
        for (index, slot) in slots.iter().enumerate() {
            let _ = windows.observe(*slot, ts_ns, index as f64);
        }
        windows.close(windows.end_of(ts_ns) - 10 * NS_PER_S);
        while windows.retire(ts_ns, usize::MAX, |_, _| {}) {}
    });
    // What the slots save: the same summaries, found by a hash of the series' number.
    let mut by_hash: HashMap<u64, Summary, RandomState> = HashMap::default();
    case(&mut group, "observe by hash", count, || {
        round += 1;
        for index in 0..count as u64 {
            by_hash.entry(index).or_default().observe(round * 5 * NS_PER_S, index as f64);
        }
    });
    group.finish();

    let mut group = criterion.benchmark_group("rules");
    let policy = StoragePolicy { resolution_ns: 10 * NS_PER_S, retention_ns: 3600 * NS_PER_S };
    let rules: Vec<_> = (0..1000).map(|index| rule(index, policy)).collect();
    let rules = RuleSet::new(&rules, &[], &[], &[policy]).expect("the rules are right");
    let series: Vec<_> = (0..size(10_000)).map(|index| labels(index * 37)).collect();
    case(&mut group, "plan with 1,000", series.len(), || {
        series.iter().filter(|labels| rules.plan(labels).is_plain()).count()
    });
    group.finish();
}
