//! JSON as Prometheus writes numbers and strings.

use super::*;

#[test]
fn times_are_seconds_exact_to_the_millisecond() {
    for (ms, want) in [
        (0, "0"),
        (1_435_781_451_781, "1435781451.781"),
        (1_435_781_451_700, "1435781451.7"),
        (1_435_781_451_070, "1435781451.07"),
        (1_435_781_451_001, "1435781451.001"),
        (1_435_781_451_000, "1435781451"),
        (-1_500, "-1.5"),
        (i64::MIN, "-9223372036854775.808"),
    ] {
        let mut out = String::new();
        push_seconds(&mut out, ms);
        assert_eq!(out, want);
    }
}

#[test]
fn strings_survive_a_parser() {
    let hard = "a\"b\\c\n\r\t\u{0}\u{1f}\u{7f}\u{20ac}\u{1f600}</script>\u{2028}";
    let mut out = String::new();
    push_string(&mut out, hard);
    assert_eq!(serde_json::from_str::<String>(&out).unwrap(), hard);
    let ascii = to_ascii(&out);
    assert!(ascii.is_ascii());
    assert_eq!(serde_json::from_str::<String>(&ascii).unwrap(), hard);
}

#[test]
fn any_character_anywhere_in_a_text_comes_back() {
    for (before, after) in (0..20).flat_map(|before| [0, 3, 9].map(|after| (before, after))) {
        for letter in '\0'..'\u{100}' {
            let text = format!("{}{letter}{}", "a".repeat(before), "b".repeat(after));
            let mut json = String::new();
            push_string(&mut json, &text);
            assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
        }
    }
}
