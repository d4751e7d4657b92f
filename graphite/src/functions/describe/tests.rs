//! The shape of `/functions`, and what every row must have.

use super::*;
use std::collections::BTreeSet;

#[test]
fn a_function_is_described_as_by_graphite_web() {
    let described = one("sin").unwrap();
    assert_eq!(described["name"], "sin");
    assert_eq!(described["function"], "sin(name, amplitude=1, step=60)");
    assert_eq!(described["params"][0], json!({"name": "name", "type": "string", "required": true}));
    assert_eq!(described["params"][2], json!({"name": "step", "type": "integer", "default": 60}));
    assert_eq!(one("highest").unwrap()["params"][2]["options"], json!(reduce::NAMES));
    assert_eq!(one("nothing"), None);
    assert_eq!(list(false, None)["sin"], described);
    assert_eq!(list(true, None)["Transform"]["sin"], described);

    let sorting = list(false, Some("Sorting"));
    assert!(sorting["sortBy"].is_object() && sorting["sin"].is_null());
    assert_eq!(list(true, Some("nothing")), json!({}));
}

#[test]
fn every_row_is_complete() {
    let mut names = BTreeSet::new();
    for function in all() {
        for name in function.aliases.iter().chain([&function.name]) {
            assert!(names.insert(name), "{name} is defined twice");
        }
        let texts = [function.description, function.difference];
        assert!(!texts[0].is_empty(), "{}", function.name);
        for text in texts.into_iter().filter(|text| !text.is_empty()) {
            assert!(text.ends_with('.') && !text.contains('\n'), "{}: {text}", function.name);
        }
    }
}
