//! What holds for all functions: arguments, fetches, limits, and the order of results.

use crate::testing::{Memory, NULL};

#[test]
fn series_are_sorted_by_name() {
    let memory = Memory::new(&[("a.y", &[1.0, NULL]), ("a.x", &[2.5, 3.0])]);
    assert_eq!(memory.show("group(a.y,a.x)"), "a.x: 2.5 3\na.y: 1 -");
}
