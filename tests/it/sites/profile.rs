//! What a node concludes from the configuration that a remote reports.

use m3_remotes::Profile;
use serde_json::json;

#[test]
fn only_a_prometheus_has_external_labels() {
    let parse =
        |yaml: &str| Profile::parse(json!({ "data": { "yaml": yaml } }).to_string().as_bytes());
    let global = "global:\n  scrape_interval: 1m\n  external_labels:\n    dc: eu\n    n: \"1\"\n";
    let profile = parse(&format!("{global}scrape_configs:\n- job_name: a\n"));
    let labels = [("dc", "eu"), ("n", "1")].map(|(name, value)| (name.into(), value.into()));
    assert_eq!((profile.external.0, profile.may_send_copies), (labels.into(), false));

    assert_eq!(parse(&format!("coordinator:\n  a: 1\n{global}")), Profile::default());
    assert_eq!(parse(""), Profile::default());
}
