//! Labels come back as they were pushed, and those of one target take little memory.

use super::*;
use m3_metric::Labels;
use m3_metric::limits::LABEL_BLOCK_BYTES_MAX;
use m3_testing::Random;

fn labels_of(pairs: &[(String, String)]) -> Vec<u8> {
    let pairs = pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    Labels::from_pairs(pairs).unwrap().as_bytes().to_vec()
}

/// A series with some of a few labels, so that any of them may be shared, missing or different.
fn any_series(random: &mut Random) -> Vec<u8> {
    let mut pairs = vec![("a".to_owned(), "a".to_owned())];
    for name in ["A", "__name__", "aa", "cpu", "instance", "job", "le", "pod", "zone"] {
        let len = if random.below(300) == 0 { 14_000 } else { random.of(&[20, 20, 20, 130]) };
        let letter = if random.below(8) == 0 { "y" } else { "x" };
        if random.below(6) > 0 {
            pairs.push((name.to_owned(), letter.repeat(len)));
        }
    }
    labels_of(&pairs)
}

/// Series `number` of a pod, with labels of its own before and among those of the pod.
fn series_of_pod(pod: usize, number: usize) -> Vec<u8> {
    let pairs = [
        ("__name__", format!("http_request_duration_seconds_{}", number / 10)),
        ("cluster", "production-eu-west-1".to_owned()),
        ("container", format!("checkout-{pod}")),
        ("image", format!("registry.internal/shop/checkout:v1.{pod}.0")),
        ("instance", format!("10.0.0.{pod}:9090")),
        ("job", "kubernetes-pods".to_owned()),
        ("le", format!("0.{}", number % 10)),
        ("namespace", "shop".to_owned()),
        ("node", format!("ip-10-0-0-{pod}.eu-west-1.compute.internal")),
        ("pod", format!("checkout-7d9f8b6c5d-{pod}")),
    ];
    labels_of(&pairs.map(|(name, value)| (name.to_owned(), value)))
}

#[test]
fn labels_round_trip_and_equal_no_others() {
    let mut random = Random::new("labels_round_trip_and_equal_no_others");
    let mut store = LabelStore::default();
    let all: Vec<_> = (0..3000).map(|_| any_series(&mut random)).collect();
    let stored: Vec<_> = all.iter().map(|labels| store.push(labels)).collect();
    assert!(stored.iter().any(|stored| store.whole(*stored).is_none()), "some have a base");

    for (labels, stored) in all.iter().zip(stored) {
        assert_eq!(*store.get(stored), **labels);
        assert!(store.is(stored.place, labels));
        for _ in 0..8 {
            let mut other = labels.clone();
            other[random.below(labels.len())] ^= 1 << random.below(8);
            assert!(!store.is(stored.place, &other));
        }
    }
}

#[test]
fn the_longest_labels_round_trip() {
    let with = |first: usize, last: usize| {
        let pairs = [("a", first), ("b", 60_000), ("c", last)];
        labels_of(&pairs.map(|(name, len)| (name.to_owned(), "x".repeat(len))))
    };
    let longest = with(60_000, 11_000 + LABEL_BLOCK_BYTES_MAX - with(60_000, 11_000).len());
    assert_eq!(longest.len(), LABEL_BLOCK_BYTES_MAX);

    // Short label sets also follow long ones. A set is stored by referring to the labels that it
    // shares with an earlier one, and here these lie more than 64 KiB into that earlier set.
    let all = [with(1, 1), with(2, 5000), with(60_000, 5000), with(3, 5000), longest];
    let mut store = LabelStore::default();
    let stored = all.each_ref().map(|labels| store.push(labels));
    assert!(all.iter().zip(stored).all(|(labels, stored)| *store.get(stored) == **labels));
}

#[test]
fn targets_that_take_turns_need_a_third_of_their_label_bytes() {
    let mut store = LabelStore::default();
    for number in 0..500 {
        for pod in 0..20 {
            store.push(&series_of_pod(pod, number));
        }
    }
    let memory = store.memory_bytes();
    let labels = store.label_bytes();
    assert!(memory < labels * 2 / 5, "{memory} of {labels}");
}

#[test]
fn labels_outlive_the_base_that_they_had() {
    let mut store = LabelStore::default();
    let all: Vec<_> = (0..100).map(|number| series_of_pod(1, number)).collect();
    let stored: Vec<_> = all.iter().map(|labels| store.push(labels)).collect();
    store.begin_generation();

    let mut move_one = |old: &LabelRef| {
        let labels = store.get(*old).into_owned();
        store.push(&labels)
    };
    let moved: Vec<_> = stored[1..].iter().map(&mut move_one).collect();
    drop(store.take_old());
    assert!(all[1..].iter().zip(moved).all(|(labels, moved)| *store.get(moved) == **labels));
    assert_eq!(store.label_bytes(), all[1..].iter().map(|labels| labels.len() as u64).sum::<u64>());
}

#[test]
fn picked_labels_are_those_of_each_series() {
    let mut random = Random::new("picked_labels_are_those_of_each_series");
    // Two stores, as for two namespaces, have different labels at the same offsets. A picker that
    // reads from both must not confuse them.
    let mut stores = [LabelStore::default(), LabelStore::default()];
    let all: Vec<_> = (0..2000).map(|at| (at % 2, any_series(&mut random))).collect();
    let stored: Vec<_> = all.iter().map(|(store, labels)| stores[*store].push(labels)).collect();

    for _ in 0..20 {
        let names = ["zone", "A", "__name__", "le", "instance", "none"].map(str::to_owned);
        let names: Vec<_> = names.into_iter().filter(|_| random.below(2) == 0).collect();
        let wanted = |labels: &[u8]| {
            Labels::from_canonical(labels).filtered(|name| names.iter().any(|one| one == name))
        };
        let mut some = LabelPicker::new(Some(names.clone()));
        let mut every = LabelPicker::new(None);
        for ((store, labels), stored) in all.iter().zip(&stored) {
            assert_eq!(wanted(some.pick(&stores[*store], *stored)), wanted(labels), "{names:?}");
            assert_eq!(every.pick(&stores[*store], *stored), labels);
        }
    }
}
