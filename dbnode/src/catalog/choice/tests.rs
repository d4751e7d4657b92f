//! The choice as a table.

use super::*;
use m3_shard::StoreOptions;

const HOUR_MS: i64 = 3_600_000;
/// Half past an hour.
const NOW_MS: i64 = 500_000 * HOUR_MS + HOUR_MS / 2;

/// `raw 48h`, `1m 720h`, `1m 720h some`: an aggregated namespace of which rules choose the metrics.
fn catalog(namespaces: &[&str]) -> Catalog {
    let namespace = |(number, text): (usize, &&str)| {
        let mut words = text.split(' ');
        let kind = words.next().unwrap();
        let hours: i64 = words.next().unwrap().trim_end_matches('h').parse().unwrap();
        let minutes = kind.trim_end_matches('m').parse().ok();

        Namespace {
            id: NamespaceId(number as u32),
            name: (*text).to_owned(),
            options: StoreOptions {
                retention: Span::from_s(hours * 3600),
                block: Span::from_s(3600),
                window: None,
            },
            resolution: minutes.map(|minutes: i64| Span::from_s(60 * minutes)),
            holds_all: words.next().is_none(),
            registered: true,
            has_m3_dialect: true,
        }
    };

    let namespaces = namespaces.iter().enumerate().map(namespace).collect();
    Catalog { namespaces, ..Catalog::default() }
}

/// The sources for the hours from `start` to `end`, counted back from now. `raw@30`: the last 30
/// minutes.
fn chosen(namespaces: &[&str], start: i64, end: i64) -> String {
    let catalog = catalog(namespaces);
    let at = |hours_ago: i64| NOW_MS - hours_ago * HOUR_MS;
    let shown = |source: &Source| {
        let name = &catalog.namespaces[source.namespace.0 as usize].name;
        let kind = name.split(' ').next().unwrap();
        if source.from_ms == i64::MIN {
            return kind.to_owned();
        }
        format!("{kind}@{}", (NOW_MS - source.from_ms) / 60_000)
    };

    let sources = catalog.sources(&[], at(start), at(end), NOW_MS);
    sources.iter().map(shown).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_range_selects_the_namespaces() {
    let all: &[&str] = &["raw 48h", "60m 8760h", "5m 720h", "1m 720h some", "10m 9000h some"];
    for (namespaces, start, end, wanted) in [
        // The unaggregated namespace serves alone while its retention covers the range.
        (&["raw 48h"][..], 1, 0, "raw"),
        (all, 48, 0, "raw"),
        // Nothing else is there.
        (&["raw 48h"], 49, 0, "raw"),
        // The finest that covers the range and has all metrics, and finer ones that have some.
        (all, 49, 0, "raw@10 1m 5m"),
        (all, 720, 0, "raw@10 1m 5m"),
        (all, 721, 0, "raw@30 10m 60m"),
        // The newest samples are wanted only if the range holds them.
        (all, 721, 2, "10m 60m"),
        (all, 100, 1, "1m 5m"),
        // None covers it: the one that keeps most, and partial ones that keep more.
        (all, 9001, 0, "raw@30 10m 60m"),
        (&["raw 48h", "5m 720h", "1m 720h"], 721, 0, "raw@10 1m"),
        (&["raw 48h", "5m 720h", "1m 720h some"], 721, 0, "raw@10 1m 5m"),
        // An aggregated namespace that keeps less than the unaggregated one is of no use.
        (&["raw 720h", "5m 48h"], 721, 0, "raw"),
        // Without a complete one, what was sent has all metrics, and the others are older.
        (&["raw 48h", "5m 720h some", "1m 24h some"], 100, 0, "raw 5m"),
    ] {
        assert_eq!(
            chosen(namespaces, start, end),
            wanted,
            "{namespaces:?}, {start}h to {end}h ago"
        );
    }
}

#[test]
fn recent_samples_come_from_the_unaggregated_namespace() {
    // At half past, the window of an hour that ended at the full hour is there.
    assert_eq!(chosen(&["raw 48h", "60m 720h"], 49, 0), "raw@30 60m");
    // Windows of 20 minutes: the one that ended 10 minutes ago is there.
    assert_eq!(chosen(&["raw 48h", "20m 720h"], 49, 0), "raw@10 20m");
    let extremes = catalog(&["raw 48h", "60m 720h"]).sources(&[], i64::MIN, i64::MAX, NOW_MS);
    assert_eq!(extremes.len(), 2);
}

#[test]
fn graphite_prefers_namespaces_as_m3_does() {
    let order = |namespaces: &[&str], hours_ago: i64, all_data| {
        let catalog = catalog(namespaces);
        let order = catalog.graphite_order(NOW_MS - hours_ago * HOUR_MS, NOW_MS, all_data);
        order.iter().map(|namespace| namespace.name.as_str()).collect::<Vec<_>>().join(", ")
    };

    let all = ["raw 48h", "60m 900h", "1m 24h", "5m 90h", "2m 90h some", "10m 999h some"];
    assert_eq!(order(&all, 1, false), "1m 24h, 2m 90h some, 5m 90h, 10m 999h some, 60m 900h");
    assert_eq!(order(&all, 30, false), "10m 999h some, 60m 900h, 2m 90h some, 5m 90h, 1m 24h");
    assert_eq!(order(&all, 1, true), "1m 24h");
    assert_eq!(order(&all, 30, true), "2m 90h some, 5m 90h");
    assert_eq!(order(&all, 950, true), "10m 999h some, 60m 900h");
    assert_eq!(order(&["raw 48h", "2m 9h some", "1m 9h some"], 1, true), "1m 9h some, 2m 9h some");
    assert_eq!(order(&["raw 48h"], 1, false), "");
}
