//! Which series each filter keeps, also at its threshold and without values.

use crate::testing::{Memory, NULL};

fn memory() -> Memory {
    Memory::new(&[
        ("a", &[1.0, 3.0, NULL]),
        ("b", &[4.0, 4.0, 4.0]),
        ("c", &[9.0, 0.0, 6.0]),
        ("d", &[NULL, NULL, NULL]),
        ("x.c", &[7.0]),
    ])
}

#[test]
fn filters_keep_the_right_series() {
    for (target, expected) in [
        ("averageAbove(*, 4)", "c"),
        ("averageBelow(*, 4)", "a"),
        ("currentAbove(*, 3)", "b | c"),
        ("currentBelow(*, 4)", "a"),
        ("maximumAbove(*, 4)", "c"),
        ("maximumBelow(*, 4)", "a | b | d"),
        ("minimumAbove(*, 0)", "a | b"),
        ("minimumBelow(*, 0)", "c | d"),
        ("filterSeries(*, 'max', '=', 4)", "b"),
        ("filterSeries(*, 'max', '!=', 4)", "a | c"),
        ("filterSeries(*, 'median', '<', 4)", "a"),
        ("filterSeries(*, 'median', '<=', 4)", "a | b"),
        ("filterSeries(*, 'range', '>', 2)", "c"),
        ("filterSeries(*, 'count', '>=', 3)", "b | c"),
        ("maximumAbove(sortByName(*, false, true), 3)", "c | b"),
        ("grep(group(*, x.c), 'c|d')", "c | d | x.c"),
        ("exclude(group(*, x.c), '^c')", "a | b | d | x.c"),
        ("removeEmptySeries(*)", "a | b | c"),
        ("removeEmptySeries(*, 0.7)", "b | c"),
        ("fallbackSeries(d, a)", "d"),
        ("fallbackSeries(nothing, a)", "a"),
        ("unique(c, *, a)", "c | a | b | d"),
        ("useSeriesAbove(*, 4, 'c', 'x.c')", "x.c"),
        ("useSeriesAbove(*, 4, 'c', '')", ""),
        ("averageOutsidePercentile(*, 25)", "a | c"),
        ("averageOutsidePercentile(*, 75)", "a | c"),
        ("averageOutsidePercentile(nothing, 1e9)", ""),
        ("removeBetweenPercentile(*, 25)", "a | b | c"),
    ] {
        assert_eq!(memory().names(target), expected, "{target}");
    }

    let memory = Memory::new(&[("a", &[1.0, 9.0]), ("b", &[2.0, 5.0]), ("c", &[3.0, 1.0])]);
    assert_eq!(memory.names("removeBetweenPercentile(*, 80)"), "a | c");
}

#[test]
fn mistakes_are_explained() {
    memory().assert_rejects(&[
        ("filterSeries(*, 'max', '~', 1)", "expected one of '!=', '<'"),
        ("grep(*, '(')", "expected a valid regular expression: missing closing )"),
        (r"exclude(*, '\pL{999}')", "on the cost of patterns"),
    ]);
}
