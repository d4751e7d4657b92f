//! Patterns are anchored, match across lines, and fail with Prometheus' texts. Their semantics are
//! tested where they are translated, in `m3_metric::go_regex`.

use super::{PatternError, simple_matches_empty};
use m3_metric::go_regex::{Captures, Regex};

fn compile(pattern: &str) -> Result<Regex, PatternError> {
    super::compile(pattern, Captures::Keep)
}

#[test]
fn a_pattern_must_match_the_whole_text() {
    for (pattern, yes, no) in [
        ("a|b", "a", "ab"),
        ("foo.bar", "foo\nbar", "foobar"),
        ("(?-s:.)", "a", "\n"),
        ("", "", "a"),
    ] {
        let regex = compile(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
        assert!(regex.is_match_unlimited(yes), "{pattern} matches {yes:?}");
        assert!(!regex.is_match_unlimited(no), "{pattern} does not match {no:?}");
    }
}

#[test]
fn bad_patterns_are_rejected_in_go_texts() {
    let error = compile("a**").expect_err("it repeats a repetition").to_string();
    assert_eq!(error, "error parsing regexp: invalid nested repetition operator: `**`");
}

#[test]
fn patterns_that_would_take_much_memory_are_rejected() {
    let error = compile("(\\pL{1000}|\\pN{1000}|\\pS{1000}){1}").expect_err("it is large");
    assert!(error.to_string().contains("expression too large"), "{error}");
}

#[test]
fn a_simple_pattern_matches_the_empty_text_if_its_automaton_does() {
    let mut random = m3_testing::Random::new("a_simple_pattern_matches_the_empty_text");
    let parts =
        ["a", "ä", "|", "|", "(", ")", ".*", ".+", ".", "*", "?", "]", "}", r"\.", r"\-", r"\"];
    let mut simple = 0;
    for _ in 0..2_000 {
        let pattern: String = (0..random.below(7)).map(|_| random.of(&parts)).collect();
        let Some(found) = simple_matches_empty(&pattern) else { continue };
        assert_eq!(
            compile(&pattern).map(|regex| regex.is_match_unlimited("")),
            Ok(found),
            "{pattern}"
        );
        simple += 1;
    }

    assert!(simple > 500, "{simple}");
}
