//! Which parts of the Prometheus operator's file the node uses if it cannot support all of them.

use super::*;

fn parse(text: &str, before: &Output) -> Output {
    let config = OperatorConfig { file: Some("prometheus.yaml".into()), ..Default::default() };
    let env = |name: &str| (name == "CLUSTER").then(|| "prod".to_owned());
    config.parse(text, before, &env).unwrap()
}

#[test]
fn an_unusable_alertmanager_keeps_only_its_own_last_version() {
    const UNUSABLE: &str = "{consul_sd_configs: [{server: consul}]}";
    const USABLE: &str = "{static_configs: [{targets: [pager]}]}";
    let with = |entries: &[&str], before: &Output| {
        parse(&format!("alerting: {{alertmanagers: [{}]}}", entries.join(", ")), before)
    };

    let first = with(&[UNUSABLE, USABLE], &Output::default());
    assert_eq!(with(&[UNUSABLE, USABLE], &first).alertmanagers.len(), 1);
    assert_eq!(with(&[UNUSABLE], &first).alertmanagers, []);

    let valid = with(&[USABLE], &first);
    let broken = with(&[UNUSABLE], &valid);
    assert_eq!(with(&[UNUSABLE], &broken).alertmanagers, valid.alertmanagers);
}

#[test]
fn a_variable_is_replaced_or_reported() {
    let text = "
global:
  external_labels:
    cluster: $(CLUSTER)
    host: pod-$(POD_NAME)
    replica: $(STATEFULSET_ORDINAL_NUMBER)
    site: $CLUSTER
alerting:
  alert_relabel_configs: [{target_label: cluster, replacement: $(CLUSTER)}]
scrape_configs:
- {job_name: plain, relabel_configs: [{target_label: shard, replacement: $(SHARD)$1}]}
- {job_name: variable, relabel_configs: [{action: keep, regex: $(CLUSTER)}]}
";
    let output = parse(text, &Output::default());

    assert_eq!(Vec::from_iter(output.external_labels.values()), ["prod", "$CLUSTER"]);
    let subjects = ["\"host\" is left out", "\"site\" has a $", "alerting has", "\"variable\" has"];
    assert_eq!(output.faults.len(), subjects.len(), "{:?}", output.faults);
    for (fault, subject) in output.faults.iter().zip(subjects) {
        assert!(fault.contains(subject), "{fault}");
    }
}
