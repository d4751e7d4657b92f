//! What an overrides file means, and the errors of bad ones.

use super::*;
use m3_cluster::tenants::Tenancy;
use m3_metric::Span;

fn parse(text: &str) -> Result<OverridesFile, String> {
    OverridesFile::parse(Path::new("o.yml"), text).map_err(|error| error.to_string())
}

#[test]
fn a_tenant_has_the_defaults_unless_it_overrides_them() {
    let text = "
defaults: {max_global_series_per_user: 1e3, ingestion_rate: 0.5}
overrides:
  a: &large
    max_global_series_per_user: 0
    max_query_memory_bytes: 1MiB
    compactor_blocks_retention_period: 1y
    ingestion_tenant_shard_size: 3
  007: {<<: *large, enforce: false, ingestion_rate: 10_000, max_total_query_length: 0}
  c:
";
    let file = parse(text).unwrap();
    assert_eq!(Vec::from_iter(file.ignored), ["ingestion_tenant_shard_size"]);
    let tenancy = Tenancy::new(file.content.unwrap(), true);

    for (tenant, series, burst, is_enforced) in [
        ("a", None, 5, true),
        ("007", None, 100_000, false),
        ("c", Some(1000), 5, true),
        ("unlisted", Some(1000), 5, true),
    ] {
        let limits = tenancy.limits_of(tenant);
        let found = (limits.count(Limit::Series), limits.count(Limit::Burst), limits.is_enforced);
        assert_eq!(found, (series, Some(burst), is_enforced), "{tenant}");
    }
    assert_eq!(tenancy.limits_of("007").count(Limit::QueryMemory), Some(1 << 20));
    assert_eq!(tenancy.limits_of("a").retention, Some(Span::from_s(365 * 86_400)));
}

#[test]
fn errors_name_the_line_and_what_would_be_right() {
    for (text, words) in [
        ("\noverides: {}", "o.yml:2: unknown key overides: did you mean overrides?"),
        ("overrides: [a]", "expected keys with values"),
        ("overrides: {ingestion_rate: 5}", "expected keys with values"),
        ("defaults: {ingestion_rat: 5}", "did you mean ingestion_rate?"),
        ("defaults: {ingestion_rate: .inf}", "expected samples per second"),
        ("defaults: {max_global_series_per_user: -1}", "expected a whole number"),
        ("defaults: {max_global_series_per_user: }", "expected a whole number"),
        ("defaults: {compactor_blocks_retention_period: 30}", "expected a duration with a unit"),
        ("defaults: {query_weight: 0}", "from 0.01 to 1000"),
        ("overrides: {defaults: {}}", "under defaults, at the top level"),
        ("enforce: maybe", "expected true or false"),
        ("overrides: {a: {}, a: {}}", "appears twice"),
    ] {
        let error = parse(text).unwrap_err();
        assert!(error.contains(words), "{text}: {error}");
    }
}

#[test]
fn a_key_without_one_of_its_letters_is_not_taken_for_another_of_mimir() {
    for key in Limit::ALL.iter().map(|limit| limit.key()) {
        for at in 0..key.len() {
            let text = format!("defaults: {{{}{}: 0}}", &key[..at], &key[at + 1..]);
            assert!(parse(&text).expect_err(&text).contains(key), "{text}");
        }
    }
}

#[test]
fn a_file_that_ends_before_its_first_value_is_empty() {
    for (text, is_empty) in
        [("", true), ("overrides:\n", true), ("{}", false), ("overrides: {}", false)]
    {
        assert_eq!(parse(text).unwrap().content.is_none(), is_empty, "{text}");
    }
}

#[test]
fn thousands_of_tenants_can_share_a_section() {
    let others = (1..10_000).map(|number| format!("  t{number}: *all\n"));
    let text =
        format!("overrides:\n  t0: &all {{ingestion_rate: 1}}\n{}", String::from_iter(others));
    assert_eq!(parse(&text).unwrap().content.unwrap().overrides.len(), 10_000);
}
