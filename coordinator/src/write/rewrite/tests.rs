//! Kept outcomes give what the rules give, with labels and without, and within their memory.

use super::*;
use crate::relabel::RuleConfig;
use m3_io::driver::Driver;
use m3_io::runtime::run_here;
use m3_metric::labels::write_label;
use m3_metric::{Exemplar, Histogram, Timestamp};
use m3_testing::Random;

fn rules() -> Rules {
    let mut rules = Rules::default();
    for (action, source, regex, target) in [
        ("drop", "n", ".*7", ""),
        ("replace", "n", "(.*)[0-4]", "a"),
        ("replace", "n", "1(.*)", "z"),
        ("replace", "n", ".*[12]", "job"),
    ] {
        let action = action.into();
        let regex = regex.into();
        let target_label = target.into();
        let source_labels = vec![source.to_owned()];
        let rule = RuleConfig { action, source_labels, regex, target_label, ..Default::default() };
        rules.push(rule).unwrap();
    }

    rules
}

fn rewriter(bytes_max: usize) -> Rewriter {
    let rewriter = Rewriter::new(Arc::new(FingerprintKey::random()), bytes_max);
    rewriter.start_over(Some(rules()));
    rewriter.set_pairs(Rc::new(|labels, tenant| {
        let replica = Replica { pair: tenant.clone(), name: labels.get("r")?.to_owned() };
        Some((replica, labels.filtered(|name| name != "r")))
    }));
    rewriter
}

/// The label bytes of series `n`. Some are not sorted, and one is too long for a fingerprint.
fn sent(n: u32) -> Vec<u8> {
    let mut bytes = Vec::new();
    let text = n.to_string();
    let job = if n == 399 { "j".repeat(5000) } else { "j".to_owned() };
    let mut pairs = [("job", job.as_str()), ("n", &text), ("r", ["", "0", "1"][n as usize % 3])];
    if n.is_multiple_of(4) {
        pairs.reverse();
    }
    pairs.iter().for_each(|(name, value)| write_label(&mut bytes, name, value));
    bytes
}

/// Each series has a sample whose time is its number; some have a histogram and an exemplar.
fn batch(numbers: &[u32]) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for n in numbers {
        let series = batch.series_of_block(&sent(*n)).unwrap();
        let time = Timestamp((*n).into());
        batch.append(series, time, 1.0);
        if n.is_multiple_of(19) {
            assert!(batch.append_histogram(series, time, &Histogram::default()));
            let labels = Labels::parse(&sent(*n)).unwrap();
            batch.exemplars.push(labels, Exemplar::new([], time, 1.0).unwrap());
        }
    }

    batch
}

fn without_labels(mut batch: WriteBatch, key: &FingerprintKey) -> Option<WriteBatch> {
    let samples = batch.samples.as_slice().iter();
    let prints = samples.map(|sample| key.fingerprint(batch.labels_of(sample)));
    batch.fingerprints = prints.collect::<Option<_>>()?;
    Some(batch)
}

/// Removes what the rules drop, and the samples of replica 1.
fn retain(rewritten: Rewritten, batch: &mut WriteBatch) -> Removed {
    let always = || Timestamp(i64::MIN)..Timestamp(i64::MAX);
    let times = |of: &Sender| Vec::from_iter((of.replica.name == "0").then(always));
    let elected: Vec<_> = rewritten.senders().iter().map(times).collect();
    rewritten.retain(batch, Some(&elected))
}

fn stored(rules: &Rules, time: Timestamp) -> Option<Labels> {
    let labels = Labels::parse(&sent(time.0 as u32)).unwrap();
    let stored = rules.apply(&labels.filtered(|name| name != "r"), &Labels::default()).unwrap();
    stored.filter(|_| labels.get("r") != Some("1"))
}

#[test]
fn batches_get_what_the_rules_give_however_little_is_kept() {
    let mut random = Random::new("rewrite");
    let rules = rules();
    for bytes_max in [usize::MAX, 20_000, 1] {
        let rewriter = rewriter(bytes_max);
        let mut known_count = 0;
        for _ in 0..60 {
            let numbers: Vec<u32> = (0..random.below(40)).map(|_| random.below(400)).collect();
            let rewrite = rewriter
                .begin(Source { tenant: Tenant::OPERATOR, has_pairs: true, skips_rules: false })
                .unwrap();
            let before = batch(&numbers);
            let mut after = batch(&numbers);
            let rewritten = run_here(Driver::Epoll, rewrite.labeled(&mut after)).unwrap();
            let removed = retain(rewritten, &mut after);
            let found = after.samples.iter().map(|(sample, extra)| {
                (Labels::parse(after.labels_of(&sample)).unwrap(), extra.is_some())
            });
            let wanted = before.samples.iter().filter_map(|(sample, extra)| {
                Some((stored(&rules, sample.timestamp)?, extra.is_some()))
            });
            assert_eq!(found.collect::<Vec<_>>(), wanted.collect::<Vec<_>>());
            let gone = before.samples.len() - after.samples.len();
            assert_eq!(removed.dropped + removed.not_elected, gone as u64);
            let gone = before.samples.histogram_count() - after.samples.histogram_count();
            assert_eq!((removed.histograms, removed.exemplars), (gone as u64, gone as u64));
            for one in after.exemplars.as_slice() {
                assert_eq!(stored(&rules, one.exemplar.timestamp).as_ref(), Some(&one.series));
            }
            assert!(rewriter.stats().memory_bytes < bytes_max.saturating_add(20_000) as u64);

            let Some(mut again) = without_labels(before, &rewriter.key) else { continue };
            let Some(rewritten) = rewrite.known(&mut again) else {
                assert_ne!(bytes_max, usize::MAX, "all series are known");
                continue;
            };
            known_count += 1;
            assert_eq!(retain(rewritten, &mut again).dropped, removed.dropped);
            assert_eq!(again.fingerprints, after.fingerprints);
            assert_eq!(again.exemplars.as_slice(), after.exemplars.as_slice());
        }
        assert!(known_count > 20 || bytes_max == 1, "{known_count}");
    }
}

#[test]
fn outcomes_are_not_shared_by_tenants_protocols_or_versions() {
    let rewriter = rewriter(usize::MAX);
    let tenant = Tenant::from_iter([("job", "j")]);
    let mut prints = Vec::new();

    for _ in 0..2 {
        for (tenant, has_pairs) in
            [(Tenant::OPERATOR, true), (&tenant, true), (Tenant::OPERATOR, false)]
        {
            let rewrite = rewriter.begin(Source { tenant, has_pairs, skips_rules: false }).unwrap();
            assert!(
                rewrite.known(&mut without_labels(batch(&[1]), &rewriter.key).unwrap()).is_none()
            );
            let mut batch = batch(&[1]);
            run_here(Driver::Epoll, rewrite.labeled(&mut batch)).unwrap();

            let labels = Labels::parse(batch.labels_of(&batch.samples.as_slice()[0])).unwrap();
            assert_eq!(labels.get("job").is_some(), !tenant.is_operator());
            assert_eq!(labels.get("r").is_none(), has_pairs);
            assert!(!prints.contains(&batch.fingerprints));
            prints.push(batch.fingerprints);
        }
        rewriter.start_over(Some(rules()));
    }

    rewriter.start_over(Some(Rules::default()));
    assert!(rewriter.begin(Source::default()).is_none());
}

#[test]
fn outcomes_are_forgotten_when_most_are_not_used() {
    let key = FingerprintKey::random();
    let mut outcomes = Outcomes::default();
    let mut now = time::now();
    let print = |n: u32| key.fingerprint(&n.to_le_bytes()).unwrap();
    let outcome = outcomes.intern((&[], &Labels::default()), None, None);
    let mut entry = NONE;
    outcomes.forget_if_unused(now);
    (0..60_000).for_each(|n| outcomes.add(&mut entry, print(n), outcome));

    for (used, is_kept) in [(0, true), (40_000, true), (20_000, false)] {
        (0..used).for_each(|n| assert!(outcomes.follow(&mut entry, print(n)).is_some()));
        now = now.plus(Duration::from_secs(600));
        outcomes.forget_if_unused(now);
        assert_eq!(outcomes.bytes() > 0, is_kept, "{used}");
    }
}

#[test]
fn a_full_memory_keeps_the_outcomes_that_it_has() {
    let rewriter = rewriter(40_000);
    let evaluated = [(); 2].map(|()| {
        let before = rewriter.stats().evaluated;
        let rewrite = rewriter
            .begin(Source { tenant: Tenant::OPERATOR, has_pairs: true, skips_rules: false })
            .unwrap();
        let mut batch = WriteBatch::default();
        for n in 0..600 {
            let labels = Labels::from_pairs([("__name__", "m"), ("other", &*n.to_string())]);
            let series = batch.series_of_block(labels.unwrap().as_bytes()).unwrap();
            batch.samples.push(m3_metric::Sample {
                series,
                timestamp: Timestamp(0),
                value_bits: 0,
            });
        }

        run_here(Driver::Epoll, rewrite.labeled(&mut batch)).unwrap();
        rewriter.stats().evaluated - before
    });
    assert!(evaluated[0] == 600 && evaluated[1] < 300, "{evaluated:?}");
}
