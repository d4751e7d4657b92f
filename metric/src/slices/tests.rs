//! Work in slices has the results of the standard library, and bounded work between pauses.

use super::*;
use m3_testing::Random;
use std::cell::Cell;

/// The most that `count` grew in one slice.
fn most_in_a_slice(count: &Cell<usize>, work: impl Future) -> usize {
    let mut work = pin!(work);
    let mut most = 0;
    while resume(work.as_mut()).is_none() {
        most = most.max(count.take());
    }
    most.max(count.take())
}

#[test]
fn the_sort_is_stable_and_compares_little_between_pauses() {
    let mut random = Random::new("the_sort_is_stable");
    for len in [0, 1, 1024, 1025, 2048, 3000, 7 * 1024, 100_000] {
        for sorted_len in [1, 1500, usize::MAX] {
            let mut items: Vec<_> = (0..len).map(|at| (random.below(5000_usize), at)).collect();
            items.chunks_mut(sorted_len).for_each(<[_]>::sort);
            let mut expected = items.clone();
            expected.sort_by_key(|item| item.0);

            let compared = Cell::new(0);
            let sort = sort_by(&mut items, |a, b| {
                compared.set(compared.get() + 1);
                a.0.cmp(&b.0)
            });
            assert!(most_in_a_slice(&compared, sort) < 20_000, "SEED={}", random.seed());
            assert!(items == expected, "{len} items, SEED={}", random.seed());
        }
    }
}

#[test]
fn distinct_texts_are_sorted_whatever_their_keys_share() {
    let mut random = Random::new("distinct_texts");
    for len in [3, 1025, 20_000] {
        let text = |_| {
            let [before, zeros, number] = [20_usize, 3, 100].map(|end| random.below(end));
            format!("{}{number}{}", "a".repeat(before), "\0".repeat(zeros))
        };
        let mut texts = Vec::from_iter((0..len).map(text));
        let expected = std::collections::BTreeSet::from_iter(texts.clone());

        let mut lists = Vec::from_iter(texts.chunks(len / 3).map(<[_]>::to_vec));
        lists[0].sort();
        lists.push(Vec::new());
        assert!(complete(union(lists)).iter().eq(&expected), "{len} texts, SEED={}", random.seed());

        complete(sort_distinct(&mut texts));
        assert!(texts.into_iter().eq(expected), "{len} texts, SEED={}", random.seed());
    }
}

#[test]
fn removed_items_are_freed_in_slices() {
    struct Item<'a>(usize, &'a Cell<usize>);
    impl Drop for Item<'_> {
        fn drop(&mut self) {
            self.1.set(self.1.get() + 1);
        }
    }

    let freed = Cell::new(0);
    let mut items: Vec<_> = (0..9000).map(|at| Item(at / 3, &freed)).collect();
    let work = async {
        dedup_by(&mut items, |a, b| a.0 == b.0).await;
        retain(&mut items, |item| item.0 % 2 == 1).await;
        truncate(&mut items, 4).await;
    };
    assert!(most_in_a_slice(&freed, work) <= 2 * ITEMS_PER_SLICE);
    assert!(items.iter().map(|item| item.0).eq([1, 3, 5, 7]));
}

#[test]
fn a_large_text_never_grows_while_an_item_is_written() {
    let item = "\u{20ac}".repeat(100);
    let mut text = String::new();
    complete(write_each(&mut text, 0..30_000, |text, _| {
        assert!(text.len() < 2 << 20 || text.capacity() >= text.len() + item.len());
        text.push_str(&item);
    }));
    assert!(text == item.repeat(30_000));
}
