//! Patterns that people write are cheap; those that cost the engine much are expensive.

use super::compile_cost;
use crate::limits::{PATTERNS_COST_MAX, QUERY_BYTES_MAX};

#[test]
fn typical_patterns_are_cheap() {
    for pattern in ["a|b|c", ".*", ".+", "prod-.*", "(?i)error", "[a-z0-9._-]{1,63}", "5..", "\\d+"]
    {
        assert!(compile_cost(pattern) < 1000, "{pattern}: {}", compile_cost(pattern));
    }
    let pods: Vec<_> = (0..10_000).map(|n| format!("pod-{n}")).collect();
    assert!(compile_cost(&pods.join("|")) < PATTERNS_COST_MAX);
}

#[test]
fn large_patterns_are_expensive() {
    let many_classes = "\\pL".repeat(1000);
    let dear = [
        "\\pL{1000}",
        "(\\pL{100}){10}",
        "((a{100}){100}){100}",
        "[^a]{1000}[^b]{1000}(.{100}){100}{10}",
        "(?i)\\pL{200}",
        "[\\pL\\pN]{200}",
        "(((.{10}){10}){10}){100}",
        "[]\\pL]{300}",
        "\\p{Greek}{300}",
        "\\P{L}{300}",
        &many_classes,
    ];

    for pattern in dear {
        assert!(
            compile_cost(pattern) > PATTERNS_COST_MAX,
            "{pattern:.40}: {}",
            compile_cost(pattern)
        );
    }
}

#[test]
fn arbitrary_text_does_not_panic() {
    for pattern in ["", ")", "((", "[", "[^", "[[:", "\\", "{", "a{", "a{1", "a{,}"] {
        assert!(compile_cost(pattern) < 200, "{pattern}");
    }
    // These are texts, not counts.
    for pattern in ["a{079079}", "a{+9000}", "a{1,079079}", "((a{079079}){x}~){10}"] {
        assert!(compile_cost(pattern) < 500, "{pattern}: {}", compile_cost(pattern));
    }
    assert_eq!(compile_cost("a{99999999999}{99999999999}"), u64::MAX, "it saturates");
    assert_eq!(compile_cost(&format!("a{{{},}}", u64::MAX)), u64::MAX, "it saturates");
}

/// If each beginning were followed to the end of the text, this would take minutes.
#[test]
fn many_beginnings_without_an_end_are_read_once() {
    for (beginning, each) in [("{", 1), ("{1,", 3), ("\\p{", super::UNICODE_CLASS)] {
        let pattern = beginning.repeat(QUERY_BYTES_MAX / beginning.len());
        let count = (QUERY_BYTES_MAX / beginning.len()) as u64;
        assert_eq!(compile_cost(&pattern), super::ENGINE + count * each, "{beginning}");
    }
    let classes = format!("[{}", "[:".repeat(QUERY_BYTES_MAX / 2));
    assert!(compile_cost(&classes) > PATTERNS_COST_MAX);
}
