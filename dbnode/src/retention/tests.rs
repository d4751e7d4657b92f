//! Precedence, searches against single series, and the holds of changes.

use super::*;
use m3_index::{LabelTable, Postings, TableBuilder, table_order};
use m3_metric::{Labels, SeriesOrdinal};
use serde_json::json;

const DAY: i64 = 86_400_000_000_000;
const BASE: Span = Span(30 * DAY);

fn policy(default: Option<i64>, tenants: &[(&str, Option<i64>)]) -> Policy {
    let span = |days: Option<i64>| days.map(|days| Span(days * DAY));
    let rules = json!([
        { "selector": "{__name__=~'slo:.*'}", "keep": "90d" },
        { "selector": "{env='dev',tenant!~'t.1.*'}", "keep": "2d" },
    ]);
    let each = tenants.iter().map(|(name, days)| (*name, span(*days)));
    let tenants = TenantRetentions::new("tenant", span(default), each);
    Policy { rules: serde_json::from_value(rules).unwrap(), tenants }
}

fn cutoffs(policy: Policy) -> Cutoffs {
    Cutoffs::new(Arc::new(Retentions::new(Arc::new(policy), BASE, &[])), 0)
}

fn series(name: &str, env: &str, tenant: &str) -> Labels {
    let pairs = [("__name__", name), ("env", env), ("tenant", tenant)];
    Labels::from_pairs(pairs.into_iter().filter(|(_, value)| !value.is_empty())).unwrap()
}

#[test]
fn the_first_rule_wins_then_the_tenant_then_the_namespace() {
    let all = cutoffs(policy(Some(9), &[("a", Some(5)), ("b", None), ("anonymous", Some(60))]));
    let days = |name, env, tenant| -all.of(series(name, env, tenant).as_bytes()) / DAY;
    assert_eq!([days("slo:up", "dev", "a"), days("up", "dev", "a")], [90, 2]);
    assert_eq!(["a", "b", "c", "", "anonymous"].map(|of| days("up", "", of)), [5, 30, 9, 60, 60]);
}

#[test]
fn searches_agree_with_single_series_for_thousands_of_tenants() {
    let names = Vec::from_iter((0..5000).map(|n| format!("t.{n}|(")));
    let days = |n: i64| (n % 7 != 0).then_some(1 + n % 70);
    let mut tenants = Vec::from_iter(names.iter().zip(0..4900).map(|(of, n)| (&**of, days(n))));
    tenants.push(("anonymous", Some(4)));

    let mut all = Vec::new();
    for tenant in names.iter().map(String::as_str).chain(["", "anonymous"]) {
        all.extend(
            [("up", ""), ("up", "dev"), ("slo:a", "dev")].map(|of| series(of.0, of.1, tenant)),
        );
    }
    all.sort_by(|a, b| table_order(a.as_bytes(), b.as_bytes()));
    let mut builder = TableBuilder::new();
    all.iter().for_each(|labels| builder.push(labels.as_bytes()));
    let table = LabelTable::parse(builder.finish()).unwrap();
    let rows = Postings::range(0..table.row_count());

    for default in [None, Some(10)] {
        let cutoffs = cutoffs(policy(default, &tenants));
        for last_ns in [0, 3, 5, 20, 50, 80, 95].map(|days| -days * DAY) {
            let found = cutoffs.expired_rows(&table, &rows, last_ns).unwrap();
            for (labels, row) in all.iter().zip(0..) {
                let is_expired = last_ns < cutoffs.of(labels.as_bytes());
                assert_eq!(found.contains(SeriesOrdinal(row)), is_expired, "{labels:?}");
            }
        }
    }
}

#[test]
fn a_change_holds_only_the_tenants_that_it_concerns() {
    let first = policy(None, &[("a", Some(50)), ("b", Some(5))]);
    let second = policy(None, &[("b", Some(5))]);
    let kept = |holds: &mut Holds, wanted: &Policy, uptime_ms| {
        let policy = holds.freeable(wanted, uptime_ms, 100)?;
        Some(["a", "b"].map(|name| policy.tenants.of(name).map(|keep| (keep.0 / DAY).min(999))))
    };

    let mut holds = Holds::default();
    assert!(!holds.note(&Policy::default(), BASE, 0), "nothing is saved without a policy");
    assert!(holds.note(&first, BASE, 1000));
    assert_eq!(kept(&mut holds, &first, 1099), None);
    assert_eq!(kept(&mut holds, &first, 1100), Some([Some(50), Some(5)]));
    assert_eq!(kept(&mut holds, &second, 1100), Some([Some(999), Some(5)]));
    assert_eq!(kept(&mut holds, &Policy::default(), 1100), None);

    assert!(holds.note(&second, BASE, 2000));
    holds = serde_json::from_value(json!(holds)).unwrap();
    assert!(!holds.note(&second, BASE, 2050));
    assert_eq!(kept(&mut holds, &second, 2099), Some([Some(999), Some(5)]));
    assert_eq!(kept(&mut holds, &second, 2100), Some([None, Some(5)]));

    assert!(holds.note(&second, Span(DAY), 3000));
    assert_eq!(kept(&mut holds, &second, 3099), None);
}

fn settings(days: i64) -> RetentionSettings {
    RetentionSettings { namespaces: [(0, days * DAY)].into(), ..RetentionSettings::default() }
}

#[test]
fn a_change_is_remembered_while_it_hides_samples_and_can_be_undone() {
    let mut history = History::default();
    for (days, uptime_ms) in [(30, 0), (90, 10)] {
        assert!(history.note(settings(days), uptime_ms, true));
        assert_eq!(history.unmeasured(), None, "a first or a longer retention hides nothing");
    }
    assert!(!history.note(settings(90), 20, true));

    history.note(settings(7), 100, true);
    history = serde_json::from_value(json!(history)).unwrap();
    let change = history.unmeasured().unwrap();
    assert_eq!(change, Change { before: settings(90), after: settings(7) });
    history.set_losses(&change, vec!["most".to_owned()]);
    assert!(!history.expire(1099, 1000));
    assert_eq!(history.first_losses(), Some((&["most".to_owned()][..], 100)));
    assert!(history.clone().expire(1100, 1000));

    history.note(settings(60), 200, true);
    history.set_losses(&change, vec!["outdated".to_owned()]);
    let change = history.unmeasured().unwrap();
    assert_eq!(change, Change { before: settings(90), after: settings(60) });
    history.set_losses(&change, Vec::new());
    assert!(history.expire(300, 1000) && history.first_losses().is_none());
}

#[test]
fn the_history_is_bounded_and_outlasts_the_last_change() {
    let mut history = History::default();
    for step in 0..100 {
        history.note(settings(200 - step), step as u64, true);
    }
    assert!(json!(history).to_string().len() < 1000);

    history.expire(108, 10);
    assert_eq!(history.unmeasured().map(|change| change.before), Some(settings(197)));
}
