//! Orders, ties and series without values.

use crate::testing::{Memory, NULL};

#[test]
fn series_are_ranked_as_in_m3() {
    let memory = Memory::new(&[
        ("a", &[1.0, 5.0, NULL]),
        ("b", &[3.0, 3.0, 3.0]),
        ("c", &[9.0, -9.0, -3.0]),
        ("d", &[NULL, NULL, NULL]),
    ]);

    for (target, expected) in [
        ("highest(*)", "a"),
        ("highest(*, 9, 'sum')", "b | a | c | d"),
        ("highest(*, func='p99', n=2)", "c | a"),
        ("highestAverage(group(b, a), 2)", "a | b"),
        ("highestAverage(sortByName(*, reverse=true), 2)", "b | a"),
        ("highestCurrent(*, 2)", "a | b"),
        ("highestMax(*, 0)", ""),
        ("highestMax(*, 1e30)", "c | a | b | d"),
        ("lowest(*, 2, 'max')", "d | b"),
        ("lowestAverage(*, 3)", "d | c | a"),
        ("lowestCurrent(*, 3)", "d | c | b"),
        ("mostDeviant(*, 4)", "c | a | b | d"),
        ("limit(group(c, b, a), 2)", "a | b"),
        ("limit(sortByMaxima(*), 2)", "c | a"),
        ("sortBy(*)", "a | b | c | d"),
        ("sortBy(*, 'average', true)", "d | c | b | a"),
        ("sortBy(*, 'min')", "d | c | a | b"),
        ("sortByMinima(*)", "d | c | a | b"),
        ("sortByTotal(*)", "b | a | c | d"),
        ("sortByTotal(nothing)", ""),
    ] {
        assert_eq!(memory.names(target), expected, "{target}");
    }

    memory.assert_rejects(&[
        ("limit(*, -1)", "n of limit is -1; expected 0 or more"),
        ("lowest(*, -1)", "n of lowest is -1; expected 0 or more"),
        ("sortBy(*, 'best')", "func of sortBy is 'best'"),
    ]);
}

#[test]
fn the_deviation_is_that_of_a_sample() {
    // Of the populations, it is 1 and 1.2.
    let memory = Memory::new(&[("few", &[0.0, 2.0]), ("many", &[0.0, 2.4, 0.0, 2.4])]);
    assert_eq!(memory.names("mostDeviant(*, 1)"), "few");
}

#[test]
fn a_natural_order_compares_numbers_by_value() {
    let memory = Memory::new(&[("w10", &[]), ("w2", &[]), ("w003", &[]), ("w", &[]), ("w0", &[])]);
    for (target, expected) in [
        ("sortByName(*)", "w | w0 | w003 | w10 | w2"),
        ("sortByName(*, true)", "w | w0 | w2 | w003 | w10"),
        ("sortByName(*, true, true)", "w10 | w003 | w2 | w0 | w"),
    ] {
        assert_eq!(memory.names(target), expected, "{target}");
    }
}
