//! The times and values of generated series.

use crate::series::Range;
use crate::testing::Memory;

fn memory() -> Memory {
    let mut memory = Memory::new(&[]);
    memory.request.range = Range { start_ms: 5_000, end_ms: 135_000 };
    memory.request.now_ms = 135_000;
    memory
}

#[test]
fn series_are_generated_over_the_range() {
    for (target, expected, start_ms, step_ms) in [
        ("constantLine(1.5)", "1.500: 1.5 1.5 1.5", 5_000, 65_000),
        ("threshold(2)", "2.000: 2 2 2", 5_000, 65_000),
        ("threshold(2, 'max', 'red')", "max: 2 2 2", 5_000, 65_000),
        ("identity('t')", "t: 5 65", 5_000, 60_000),
        ("time('t')", "t: 5 65 125", 5_000, 60_000),
        ("timeFunction('t', 130)", "t: 5", 5_000, 130_000),
        ("sin('s', 2, 100)", "s: -1.917849 -1.941071", 5_000, 100_000),
        ("verticalLine('-1min', 'deploy')", "deploy: 1 1", 75_000, 1_000),
    ] {
        assert_eq!(memory().show(target), expected, "{target}");
        let series = &memory().render(target).unwrap()[0];
        assert_eq!((series.start_ms, series.step_ms), (start_ms, step_ms), "{target}");
    }

    assert_eq!(memory().names("sum(identity('t'))"), r#"sumSeries(identity("t"))"#);
    let events = &memory().render("events('a', 'b')").unwrap()[0];
    assert_eq!((events.name.as_str(), events.values.len()), (r#"events("a", "b")"#, 130));
    assert!(events.is_all_null());
}

#[test]
fn random_values_depend_on_the_seed_and_the_name() {
    let values = |seed, name| {
        let mut memory = memory();
        memory.request.seed = seed;
        memory.render(&format!("randomWalk('{name}', 1)")).unwrap().remove(0).values
    };
    let first = values(1, "a");
    assert!(first.iter().all(|value| (-0.5..0.5).contains(value)));
    assert!(first.iter().any(|value| *value < -0.25) && first.iter().any(|value| *value > 0.25));
    assert_ne!(first, values(2, "a"));
    assert_ne!(first, values(1, "b"));
}

#[test]
fn mistakes_are_explained() {
    let mut memory = memory();
    memory.request.range.end_ms = 10_000_000_000;
    memory.assert_rejects(&[
        ("time('t', 0)", "step of timeFunction is 0; expected from 1 to"),
        ("sin('t', 1, 1e18)", "expected from 1 to"),
        ("time('t', 1)", "points per series"),
        ("verticalLine('-1h')", "expected a time between from and until"),
    ]);
}
