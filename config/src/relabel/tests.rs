//! Every action, Go's expansions, and the errors of a file.

use super::read;
use m3_metric::Labels;
use std::path::Path;

fn labels(text: &str) -> Labels {
    Labels::from_pairs(text.split(' ').map(|pair| pair.split_once('=').unwrap())).unwrap()
}

/// The result for a series, in the notation of [`labels`].
fn apply(rules: &str, series: &str) -> String {
    let rules = read(Path::new("r.yml"), rules).unwrap().unwrap();
    match rules.apply(&labels(series), &Labels::default()) {
        Ok(Some(stored)) => {
            stored.iter().map(|(n, v)| format!("{n}={v}")).collect::<Vec<_>>().join(" ")
        }
        Ok(None) => "dropped".to_owned(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn every_action() {
    let same = "a=foo b=Bar c=foo";
    for (rule, wanted) in [
        ("source_labels: [a, x, b], target_label: d", "a=foo b=Bar c=foo d=foo;;Bar"),
        ("source_labels: [a, b], separator: '', target_label: a", "a=fooBar b=Bar c=foo"),
        ("source_labels: [a], regex: 'f(.)', target_label: d", same),
        ("source_labels: [a], regex: '(f)(.*)', target_label: 'x$2'", "a=foo b=Bar c=foo xoo=f"),
        ("source_labels: [a], target_label: $2", same),
        ("source_labels: [x], target_label: b", "a=foo c=foo"),
        ("target_label: d.é, replacement: x", "a=foo b=Bar c=foo d.é=x"),
        ("action: keep, source_labels: [a], regex: 'f.o|x'", same),
        ("action: Keep, source_labels: [a], regex: 'fo|x'", "dropped"),
        ("action: drop, source_labels: [b], regex: '(?i)bar'", "dropped"),
        ("action: drop, source_labels: [x], regex: '.+'", same),
        ("action: drop", "dropped"),
        ("action: keepequal, source_labels: [a], target_label: c", same),
        ("action: keepequal, source_labels: [a], target_label: b", "dropped"),
        ("action: dropequal, source_labels: [a], target_label: c", "dropped"),
        ("action: dropequal, source_labels: [a], target_label: x", same),
        // The MD5 of foo ends in edef654fccc4a4d8.
        ("action: hashmod, source_labels: [a], modulus: 256, target_label: b", "a=foo b=216 c=foo"),
        ("action: labelmap, regex: '(a|b)', replacement: 'x$1'", "a=foo b=Bar c=foo xa=foo xb=Bar"),
        ("action: labelmap, regex: 'a|b', replacement: c", "a=foo b=Bar c=Bar"),
        ("action: labeldrop, regex: 'a|c'", "b=Bar"),
        ("action: labelkeep, regex: 'a|c'", "a=foo c=foo"),
        ("action: labelkeep, regex: x", "dropped"),
        ("action: lowercase, source_labels: [b], target_label: a", "a=bar b=Bar c=foo"),
        ("action: uppercase, source_labels: [a, b], target_label: a", "a=FOO;BAR b=Bar c=foo"),
    ] {
        assert_eq!(apply(&format!("- {{{rule}}}"), same), wanted, "{rule}");
    }
}

#[test]
fn expressions_and_expansions_are_those_of_go() {
    for (value, regex, replacement, wanted) in [
        ("ab", "(a)(b)", "$2$1.${1}x.$1x.$0.$3", "ba.ax..ab."),
        ("ab", "(a)(b)", "$$1.$.${}.${1.$-$", "$1.$.${}.${1.$-$"),
        ("ab", "(a)(b)", "$01.$1é.${1 }", "..${1 }"),
        ("b", "(?P<n>a)|(?P<n>b)", "$n", "b"),
        ("ab", "(?P<1x>a)[(?P<y>b](?<y>)", "${1x}${y}", "a"),
        ("a\nb", "(a.b)", "$1", "a\nb"),
        ("٣", r"\d|(.)", "x$1", "x٣"),
    ] {
        let rule = format!(
            "- {{source_labels: [a], regex: '{regex}', target_label: a, replacement: '{replacement}'}}"
        );
        let wanted = format!("a={wanted}");
        assert_eq!(apply(&rule, &format!("a={value}")), wanted, "{regex} {replacement}");
    }

    let case = |action| format!("- {{action: {action}, source_labels: [a], target_label: a}}");
    assert_eq!(apply(&case("uppercase"), "a=ßéᾳᾀ"), "a=ßÉᾼᾈ");
    assert_eq!(apply(&case("lowercase"), "a=İΑΣ"), "a=iασ");
}

#[test]
fn values_keep_their_spelling() {
    for value in ["1.10", "007", "0x1F", "1e3", "+Inf", "NaN", "yes", "True", "1_000"] {
        let rules = format!(
            "\u{feff}# é\nmetric_relabel_configs:\n- target_label: a\n  replacement: {value}\n"
        );
        assert_eq!(apply(&rules, "a=b"), format!("a={value}"));
    }

    assert_eq!(apply("- target_label: a\n  replacement:\n", "a=b c=d"), "c=d");
    let aliases = "- &r {target_label: y, replacement: 1.0}\n- {<<: *r, target_label: n}";
    assert_eq!(apply(aliases, "a=b"), "a=b n=1.0 y=1.0");
    // As Prometheus prints its configuration.
    let printed = "- {separator: ;, regex: a, replacement: $1, action: labeldrop}";
    assert_eq!(apply(printed, "a=b c=d"), "c=d");
}

#[test]
fn results_that_are_no_series_are_errors() {
    let grow = "- {source_labels: [a, a, a, a], target_label: a}\n";
    for (rules, words) in [
        ("- {action: labelkeep, regex: a}", "remove the metric name"),
        ("- {action: labelmap, regex: a, replacement: $2}", "tag name empty"),
        (&grow.repeat(8), "label literal is too long"),
        (&grow.repeat(50), "the labels grow to more than"),
        (&"- {action: labelmap, replacement: x$1}\n".repeat(70), "too many labels"),
    ] {
        let result = apply(rules, "__name__=up a=b");
        assert!(result.contains(words), "{words}: {result}");
    }
}

#[test]
fn an_error_names_the_line_and_the_fix() {
    for (rule, words) in [
        ("{action: dorp}", "r.yml:2: rule 2: unknown action \"dorp\", expected one of replace,"),
        ("{source_label: [a]}", "rule 2: unknown key source_label; did you mean source_labels?"),
        ("{if: up}", "unknown key if; expected one of source_labels,"),
        ("{source_labels: a}", "r.yml:2: source_labels is \"a\", expected a list"),
        ("{regex: [0-9], action: drop}", "put it in quotes"),
        ("{regex: 'a(', action: drop}", "error parsing regexp: missing closing )"),
        ("{regex: '(?=a)', action: drop}", "invalid or unsupported Perl syntax"),
        ("{source_labels: [a]}", "the action replace needs target_label"),
        ("{action: hashmod, target_label: a}", "the action hashmod needs modulus"),
        ("{action: hashmod, modulus: -1}", "expected a positive integer"),
        ("{action: labeldrop, source_labels: [a]}", "labeldrop does not use source_labels"),
        ("{action: keepequal, target_label: a, regex: b}", "keepequal does not use regex"),
        ("{action: lowercase, target_label: a, replacement: b}", "does not use replacement"),
        ("{action: labelmap, replacement: ''}", "labelmap needs replacement"),
        ("drop", "rule 2 is \"drop\", expected keys"),
    ] {
        let text = format!("- {{action: keep}}\n- {rule}\n");
        let error = read(Path::new("r.yml"), &text).unwrap_err().to_string();
        assert!(error.starts_with("r.yml:2: ") && error.contains(words), "{rule}: {error}");
    }

    let error = |text: &str| read(Path::new("r.yml"), text).unwrap_err().to_string();
    assert!(error("scrape_configs: []").contains("alone or under metric_relabel_configs"));
    assert!(error(&"- {action: keep}\n".repeat(1001)).contains("more than 1000 rules"));
}
