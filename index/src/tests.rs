//! Compares the index with a list of label sets that is searched one by one.

pub(crate) mod measure;

use crate::{Index, Matchers, Postings, ValueCursor};
use m3_metric::{Labels, MatchOp, Matcher, SeriesOrdinal};
use m3_testing::Random;
use std::collections::BTreeSet;

/// A generator for the test `test`. Its seed is fixed, unless `SEED` is set.
pub(crate) fn random(test: &str) -> Random {
    Random::or_seed(test, 7)
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).unwrap()
}

fn index(series: &[Labels]) -> Index {
    index_from(0, series)
}

fn index_from(first: u32, series: &[Labels]) -> Index {
    let mut index = Index::starting_at(SeriesOrdinal(first));
    for (ordinal, labels) in (first..).zip(series) {
        index.insert(SeriesOrdinal(ordinal), labels.as_bytes());
    }
    index
}

fn scan(first: u32, series: &[Labels], matchers: &Matchers) -> Postings {
    let fits = |(_, labels): &(u32, &Labels)| matchers.matches(labels.as_bytes());
    (first..).zip(series).filter(fits).map(|(ordinal, _)| SeriesOrdinal(ordinal)).collect()
}

const OPS: [MatchOp; 4] = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];

/// A random series: labels with few values, one that is sometimes absent, one that is nearly
/// unique.
fn random_series(random: &mut Random, number: usize) -> Labels {
    let mut pairs = vec![("u".to_owned(), format!("u{}-{number}", random.below(50)))];
    for (name, values, missing) in [("a", 3, 4), ("b", 20, 3), ("c", 400, 2), ("d", 1, 9)] {
        if random.below(10) >= missing {
            pairs.push((name.to_owned(), format!("v{}", random.below(values))));
        }
    }
    Labels::from_pairs(pairs.iter().map(|(n, v)| (n.as_str(), v.as_str()))).unwrap()
}

fn random_matcher(random: &mut Random) -> Matcher {
    const VALUES: [&str; 28] = [
        "",
        "v0",
        "v1",
        "v2",
        "v17",
        "v399",
        "nothing",
        "u3-9",
        ".*",
        ".+",
        "v1|v2",
        "v0|",
        "|",
        "v1.*",
        "v.+",
        ".*7",
        ".*1.*",
        ".*-1.*|v1.*",
        "u1.*|u2.*|v3.*",
        "v[0-9]",
        "v1?[0-9]+",
        "(?i)V1",
        "u[0-4].*9",
        r"u\d+-\d*3",
        "(v1.*)?",
        "v(1|2)?",
        "x.*",
        r"v\d+|",
    ];

    let name = ["a", "b", "c", "d", "u", "missing"][random.below(6)];
    Matcher::new(OPS[random.below(4)], name, VALUES[random.below(VALUES.len())])
}

#[test]
fn searches_agree_with_a_scan_over_all_series() {
    let mut random = random("searches_agree_with_a_scan_over_all_series");
    for (first, count) in
        [(0, 0), (0, 1), (1 << 16, 5), (9 << 16, 300), (0, 5_000), (0, 70_000), (2 << 30, 70_000)]
    {
        let series: Vec<Labels> = (0..count).map(|n| random_series(&mut random, n)).collect();
        let index = index_from(first, &series);
        assert_eq!(index.series_count(), count as u64);

        for _ in 0..(if count > 1000 { 60 } else { 800 }) {
            let matchers: Vec<Matcher> =
                (0..random.below(5)).map(|_| random_matcher(&mut random)).collect();
            let compiled = Matchers::compile(&matchers).unwrap();
            let found = index.search(&compiled);
            assert_eq!(found, scan(first, &series, &compiled), "{count} series, {matchers:?}");
            if count <= 5_000 {
                check_listing(&index, first, &series, &found);
            }
        }
    }
}

#[test]
fn a_few_series_are_found_among_many_long_lists() {
    let series_of = |number: u32| {
        let host = format!("h{}", number / 10);
        let metric = format!("m{}", number % 10);
        labels(&[("__name__", &metric), ("host", &host)])
    };
    let series: Vec<Labels> = (0..10_000).map(series_of).collect();
    let index = index(&series);

    // The last host's series are in the growing runs, and the others in bitmaps.
    for hosts in ["h0", "h500|h999", "h1.*"] {
        for metrics in ["m1|m9", "m0|m2|m3|m5|m8|m9"] {
            let matchers = [("host", hosts), ("__name__", metrics)];
            let matchers = matchers.map(|(name, value)| Matcher::new(MatchOp::Regex, name, value));
            let compiled = Matchers::compile(&matchers).unwrap();
            let found = index.search(&compiled);
            assert!(!found.is_empty());
            assert_eq!(found, scan(0, &series, &compiled), "{matchers:?}");
        }
    }
}

/// Names and values listed for `found` must be those of its series.
fn check_listing(index: &Index, first: u32, series: &[Labels], found: &Postings) {
    let mut names = BTreeSet::new();
    let mut values = BTreeSet::new();
    for ordinal in found.iter() {
        for (name, value) in series[(ordinal.0 - first) as usize].iter() {
            names.insert(name.to_owned());
            if name == "c" {
                values.insert(value.to_owned());
            }
        }
    }

    assert_eq!(index.label_names(Some(found)), Vec::from_iter(names));
    assert_eq!(index.label_values("c", Some(found)), Vec::from_iter(values));
}

#[test]
fn empty_and_absent_labels_by_table() {
    let series = [
        labels(&[("job", "x"), ("a", "1")]),
        labels(&[("job", "x")]),
        labels(&[("job", "y"), ("a", "2"), ("z", "1")]),
    ];
    let index = index(&series);
    use MatchOp::{Equal, NotEqual, NotRegex, Regex};
    type Selector<'a> = &'a [(MatchOp, &'a str, &'a str)];

    let table: &[(Selector<'_>, &[u32])] = &[
        (&[], &[0, 1, 2]),
        (&[(Equal, "a", "")], &[1]),
        (&[(NotEqual, "a", "")], &[0, 2]),
        (&[(NotEqual, "a", "1")], &[1, 2]),
        (&[(Regex, "a", "1|")], &[0, 1]),
        (&[(NotRegex, "a", "1|")], &[2]),
        (&[(Regex, "a", ".*")], &[0, 1, 2]),
        (&[(Regex, "a", ".+")], &[0, 2]),
        (&[(NotRegex, "a", ".+")], &[1]),
        (&[(NotRegex, "a", ".*")], &[]),
        (&[(Equal, "nope", "")], &[0, 1, 2]),
        (&[(NotEqual, "nope", "")], &[]),
        (&[(NotEqual, "nope", "x")], &[0, 1, 2]),
        (&[(Regex, "nope", "x|")], &[0, 1, 2]),
        (&[(Regex, "nope", "x")], &[]),
        (&[(Equal, "a", "1"), (Equal, "a", "2")], &[]),
        (&[(NotEqual, "a", "1"), (NotEqual, "a", "2")], &[1]),
        (&[(NotEqual, "a", "1"), (NotEqual, "a", "")], &[2]),
        (&[(Regex, "a", "1|2"), (NotEqual, "a", "1")], &[2]),
        (&[(Regex, "a", "1|"), (Regex, "a", "2|")], &[1]),
        (&[(Equal, "a", ""), (NotEqual, "a", "")], &[]),
        (&[(Equal, "job", "x"), (Equal, "a", "")], &[1]),
        (&[(Equal, "job", "y"), (NotRegex, "z", "[1]")], &[]),
        // Every label has a name. Queries ask for one without where no label can have a text.
        (&[(Equal, "", "x")], &[]),
        (&[(NotEqual, "", "x")], &[0, 1, 2]),
        (&[(Equal, "job", "x"), (NotEqual, "", "x"), (Equal, "a", "1")], &[0]),
    ];

    for (matchers, expected) in table {
        let matchers: Vec<Matcher> =
            matchers.iter().map(|&(op, name, value)| Matcher::new(op, name, value)).collect();
        let compiled = Matchers::compile(&matchers).unwrap();
        let found: Vec<u32> = index.search(&compiled).iter().map(|ordinal| ordinal.0).collect();
        assert_eq!(found, *expected, "{matchers:?}");
        assert_eq!(scan(0, &series, &compiled).len(), expected.len() as u64, "{matchers:?}");
    }
}

#[test]
fn names_and_values_are_sorted_and_whole() {
    let series = [
        labels(&[("job", "b"), ("a", "10")]),
        labels(&[("job", "a"), ("\u{e9}", "1")]),
        labels(&[("job", "b\0"), ("a", "9")]),
    ];
    let index = index(&series);
    assert_eq!(index.label_names(None), ["a", "job", "\u{e9}"]);
    assert_eq!(index.label_values("job", None), ["a", "b", "b\0"]);
    assert_eq!(index.label_values("a", None), ["10", "9"]);
    assert!(index.label_values("missing", None).is_empty());

    let some: Postings = [SeriesOrdinal(1)].into_iter().collect();
    assert_eq!(index.label_names(Some(&some)), ["job", "\u{e9}"]);
    assert!(index.label_values("a", Some(&some)).is_empty());
    assert!(index.label_names(Some(&Postings::new())).is_empty());
}

/// Values that arrive between searches are found although earlier ones are sorted by then.
#[test]
fn prefixes_are_found_while_values_keep_coming() {
    let mut random = random("prefixes_are_found_while_values_keep_coming");
    let mut index = Index::new();
    let matchers =
        |value: &str| Matchers::compile(&[Matcher::new(MatchOp::Regex, "u", value)]).unwrap();
    let prefix = matchers("p3.*");
    let mut expected = 0;
    for number in 0..60_000_u32 {
        let value = format!("p{}-{number}", random.below(10));
        expected += u64::from(value.starts_with("p3"));
        index.insert(SeriesOrdinal(number), labels(&[("u", &value)]).as_bytes());
        if number % 1999 == 0 {
            assert_eq!(index.search(&prefix).len(), expected, "after {number}");
        }
    }

    let values = index.label_values("u", None);
    assert_eq!(values.len(), 60_000);
    assert!(values.is_sorted());
}

#[test]
fn long_literals_are_kept_whole() {
    let long = "x".repeat(m3_metric::limits::LABEL_LITERAL_BYTES_MAX);
    let series = [labels(&[("a", &long)]), labels(&[("a", &long[1..])]), labels(&[(&long, "1")])];
    let index = index(&series);
    let equal = Matchers::compile(&[Matcher::new(MatchOp::Equal, "a", long.clone())]).unwrap();
    assert_eq!(index.search(&equal), scan(0, &series, &equal));
    assert_eq!(index.label_values("a", None), [&long[1..], &long]);
}

#[test]
fn an_index_moves_between_threads_and_matchers_copy() {
    fn is_send<T: Send>() {}
    fn is_clone<T: Clone + Send>() {}
    is_send::<Index>();
    is_clone::<Matchers>();
    is_clone::<Postings>();
}

#[test]
#[should_panic(expected = "follows that of the series before it")]
fn ordinals_must_be_dense() {
    Index::new().insert(SeriesOrdinal(1), labels(&[("a", "b")]).as_bytes());
}

#[test]
fn values_are_listed_in_parts_while_indexes_come_and_go() {
    let of = |numbers: std::ops::Range<u32>| {
        Vec::from_iter(numbers.map(|n| labels(&[("n", &(n * 7919 % 10_000).to_string())])))
    };
    let old = index(&of(0..5000));
    let new = index_from(1 << 16, &of(5000..10_000));
    let list = |steps: &[&[&Index]], bound| {
        let mut cursor = ValueCursor::default();
        let mut all = Vec::new();
        for indexes in steps.iter().chain(steps.last().into_iter().cycle()) {
            let next = |index: &&Index| index.next_label_values("n", None, bound, &mut cursor);
            let Some(part) = indexes.iter().find_map(next) else { break };
            assert!(part.is_sorted() && part.len() < 2500);
            all.extend(part);
        }
        all.sort();
        all
    };

    let all = index(&of(0..10_000)).label_values("n", None);
    assert_eq!(list(&[&[&old], &[&old, &new]], None), all);
    assert_eq!(list(&[&[&old, &new]], Some("100")), ["0", "1", "10"]);

    let listed = list(&[&[&old, &new], &[&new]], None);
    assert!(new.label_values("n", None).iter().all(|value| listed.binary_search(value).is_ok()));
}

#[test]
fn a_repeated_search_tests_only_new_values() {
    let selectors = [
        vec![Matcher::new(MatchOp::Regex, "a", ".*7.*")],
        vec![Matcher::new(MatchOp::Regex, "b", ".*7.*")],
        vec![Matcher::new(MatchOp::Regex, "a", ".*7.*"), Matcher::new(MatchOp::NotEqual, "a", "7")],
        vec![Matcher::new(MatchOp::Regex, "a", "([0-9]+5)?")],
        vec![
            Matcher::new(MatchOp::NotRegex, "a", ".*1"),
            Matcher::new(MatchOp::NotRegex, "a", ".*2"),
        ],
    ];
    let mut patterns = crate::PatternCache::default();
    let mut index = Index::new();
    let mut all = Vec::new();

    // At first there is work for all values, then for the new ones. At last there are more matches
    // than are remembered.
    for (count, work) in [(3_000, u64::MAX), (3_050, 20_000), (30_000, u64::MAX)] {
        for number in all.len() as u32..count {
            let mut labels = Labels::default().to_builder();
            labels.set("a", &number.to_string());
            labels.set("b", &(number * 3).to_string());
            all.push(labels.finish());
            index.insert(SeriesOrdinal(number), all[number as usize].as_bytes());
        }

        for selector in &selectors {
            let matchers = patterns.compile(selector).unwrap();
            let found = matchers.search_within(work, |matchers| index.search(matchers)).unwrap();
            let fresh = Matchers::compile(selector).unwrap();
            let expected = (0..count).filter(|at| fresh.matches(all[*at as usize].as_bytes()));
            assert!(found.iter().eq(expected.map(SeriesOrdinal)), "{selector:?} of {count}");
        }
    }
}

/// An eviction builds a new index on every core at once, and may do so at the memory limit.
#[test]
fn a_small_index_takes_little_memory() {
    let series = Vec::from_iter((0..20).map(|n| labels(&[("instance", &format!("host-{n}"))])));

    let bytes = index(&series).memory_bytes();
    assert!(bytes < 64 << 10, "{bytes} bytes");
}

#[test]
fn values_of_any_length_are_found_in_a_growing_index() {
    let mut random = random("values_of_any_length_are_found_in_a_growing_index");
    let longest = m3_metric::limits::LABEL_LITERAL_BYTES_MAX;
    let lengths = [longest].into_iter().chain((0..200).map(|_| 4 + random.below(30_000)));
    let values = lengths.zip(0..).map(|(length, n)| format!("{n:04}{}", "x".repeat(length - 4)));
    let series = Vec::from_iter(values.map(|value| labels(&[("id", &value)])));
    let index = index(&series);

    for (ordinal, labels) in (0..).zip(&series) {
        let value = labels.get("id").unwrap();
        let matchers = Matchers::compile(&[Matcher::new(MatchOp::Equal, "id", value)]).unwrap();
        assert_eq!(Vec::from_iter(index.search(&matchers).iter()), [SeriesOrdinal(ordinal)]);
    }
}
