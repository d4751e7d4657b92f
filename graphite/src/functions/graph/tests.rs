//! What the styling functions do to names, tags and values.

use crate::testing::{Memory, NULL, run};

fn memory() -> Memory {
    Memory::new(&[("a", &[1.0, NULL]), ("b", &[2.0, 3.0])])
}

#[test]
fn styles_show_only_in_names_and_stacks() {
    for (target, expected) in [
        ("a|alpha(0.5)|color('red')|lineWidth(2)", "a: 1 -"),
        ("dashed(a)", "dashed(a, 5.000): 1 -"),
        ("secondYAxis(drawAsInfinite(a))", "secondYAxis(drawAsInfinite(a)): 1 -"),
        ("areaBetween(*)", "areaBetween(*): 1 -\nareaBetween(*): 2 3"),
        ("stacked(group(b, a))", "stacked(b): 2 3\nstacked(a): 3 -"),
        ("stacked(*, 'left')", "a: 1 -\nb: 3 3"),
    ] {
        assert_eq!(memory().show(target), expected, "{target}");
    }

    assert_eq!(memory().render("secondYAxis(a)").unwrap()[0].tags.get("secondYAxis"), Some("1"));
    assert!(memory().show("areaBetween(a)").contains("is 1 series; expected exactly 2 series"));
    assert!(memory().show("dashed(a, 0)").contains("expected a positive number"));
}

#[test]
fn a_stack_spans_the_targets_of_a_request() {
    let mut memory = memory();
    memory.request.targets = ["stacked(b)", "stacked(b, 'x')", "stacked(b)"].map(Into::into).into();
    let all = run(crate::render(&memory, &memory.settings, &memory.request)).unwrap();
    assert_eq!(all.iter().map(|series| series.values[1]).collect::<Vec<_>>(), [3.0, 3.0, 6.0]);
}
