//! Patterns against values, filters against series, and what is rejected.

use super::*;

#[test]
fn patterns_match_as_in_m3() {
    for (pattern, yes, no) in [
        ("nginx", &["nginx"][..], &["nginx2", "ngin", ""][..]),
        ("*", &["", "a"], &[]),
        ("nginx*", &["nginx", "nginx-edge"], &["a-nginx"]),
        ("*nginx", &["nginx", "my-nginx"], &["nginx2"]),
        ("a*z", &["az", "abcz"], &["a", "zb"]),
        ("ab*ba", &["abba", "aba"], &["ab"]),
        ("*gin*", &["nginx", "gin"], &["ngn"]),
        ("!shop", &["cart", ""], &["shop"]),
        ("!shop*", &["cart"], &["shop", "shop2"]),
        ("a?c", &["abc"], &["ac", "abbc"]),
        ("[a-c0-9]x", &["bx", "7x"], &["dx", "x"]),
        ("[abc]", &["b"], &["d", "-", ""]),
        ("[!a-c]*", &["dog"], &["cat", ""]),
        ("{a,ab}c", &["ac", "abc"], &["bc", "c"]),
        ("*.{com,org}", &["x.com", "x.org"], &["x.net"]),
        ("x[0-9][!5]", &["x14"], &["x15", "x1"]),
    ] {
        let read: Pattern = pattern.parse().unwrap();
        assert!(yes.iter().all(|value| read.matches(value)), "{pattern}");
        assert!(!no.iter().any(|value| read.matches(value)), "{pattern}");
    }
}

#[test]
fn what_m3_rejects_is_rejected_with_a_reason() {
    for (pattern, why) in [
        ("qux*qaz*", "* may appear once"),
        ("**", "* may appear once"),
        ("*a*b*", "* may appear once"),
        ("*a?b*", "between two *"),
        ("!", "it is empty"),
        ("[a-", "brackets are"),
        ("[]", "brackets are"),
        ("[z-a]", "brackets are"),
        ("[a-cd]", "brackets are"),
        ("{}", "brackets are"),
        ("{a", "brackets are"),
    ] {
        let error = format!("x:{pattern}").parse::<Filter>().unwrap_err().to_string();
        assert!(error.contains("tag x") && error.contains(why), "{pattern}: {error}");
    }

    for (filter, why) in [
        ("  ", "matches all metrics"),
        ("app", "tag pattern pairs"),
        ("app:", "tag pattern pairs"),
        (":x", "tag pattern pairs"),
        ("a:b:c", "tag pattern pairs"),
        ("a:x b:y a:z", "duplicate tag a"),
    ] {
        let error = filter.parse::<Filter>().unwrap_err().to_string();
        assert!(error.contains(why), "{filter}: {error}");
    }

    let long = "a".repeat(FILTER_BYTES_MAX);
    assert!(matches!(format!("a:{long}").parse::<Filter>(), Err(BadFilter::TooLong(_))));
}

#[test]
fn every_condition_has_to_hold() {
    let labels = Labels::from_pairs([("__name__", "up"), ("app", "shop"), ("zone", "a")]).unwrap();
    let why = |filter: &str| {
        let filter: Filter = filter.parse().unwrap();
        assert_eq!(filter.matches(&labels), filter.mismatch(&labels).is_none());
        filter.mismatch(&labels).map(|mismatch| mismatch.to_string())
    };
    assert_eq!(why("zone:* __name__:up"), None);
    assert_eq!(why("app:!cart"), None);
    assert_eq!(why("pod:!x zone:a").as_deref(), Some("the series has no label pod"));
    assert_eq!(why("app:s* zone:b").unwrap(), "zone is \"a\", which \"b\" does not match");
    assert_eq!(why("zz:*").as_deref(), Some("the series has no label zz"));
}
