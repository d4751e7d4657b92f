//! The largest documents of the admin API and of rules.

use super::Scenario;
use super::input::{Input, bare, form, text};

pub(super) fn scenarios() -> Vec<Scenario> {
    let stateful = [namespaces(), placement(), topic(), downsampling(), rule_groups(), commands()];
    let documents = documents().into_iter().map(|input| vec![aggregated(), input]);
    stateful.into_iter().chain(documents).collect()
}

/// The namespace that downsampling rules write to.
fn aggregated() -> Input {
    text(
        "POST /api/v1/database/create",
        r#"{"type":"local","namespaceName":"default","retentionTime":"48h",
        "aggregatedNamespace":{"name":"long","resolution":"1m","retentionTime":"48h"}}"#,
    )
}

fn namespaces() -> Scenario {
    vec![
        aggregated(),
        text(
            "POST /api/v1/namespace",
            r#"{"name":"n","options":{"retentionOptions":{"retentionPeriodDuration":"48h",
            "blockSizeDuration":"2h"},"extendedOptions":{"type":"t","options":{«"§":1,»"a":1}}}}"#,
        )
        .rejected(400)
        .stalling(16),
        text(
            "POST /api/v1/namespace",
            r#"{"name":"n","options":{"retentionOptions":{"retentionPeriodDuration":"48h",
            "blockSizeDuration":"2h"}}}"#,
        ),
        text(
            "PUT /api/v1/namespace",
            r#"{"name":"n","options":{"retentionOptions":{"retentionPeriodDuration":"72h"}}}"#,
        ),
        text("POST /api/v1/services/m3db/namespace/ready", r#"{"name":"n","force":true}"#),
        bare("GET /api/v1/namespace"),
        text("POST /api/v1/services/m3db/schema", r#"{"name":"n","protoMap":{«"§":"",»"a":""}}"#)
            .rejected(400),
        text("DELETE /api/v1/services/m3db/schema", r#"{"name":"n"}"#).headers("Force: true\r\n"),
        bare("DELETE /api/v1/namespace/{id}"),
    ]
}

fn placement() -> Scenario {
    let forced = |endpoint, template| text(endpoint, template).headers("Force: true\r\n");
    // A standalone node checks a change against the placement, but moves no shards.
    let change = |endpoint, template| forced(endpoint, template).rejected(400);
    vec![
        forced(
            "POST /api/v1/services/m3db/placement/init",
            r#"{"num_shards":8192,"replication_factor":3,"instances":[
            «511×{"id":"a§","isolation_group":"§","zone":"embedded","weight":1,"endpoint":"a§:1"},»
            {"id":"n","isolation_group":"n","zone":"embedded","weight":1,"endpoint":"n:1"}]}"#,
        )
        .stalling(2),
        change(
            "POST /api/v1/services/m3db/placement",
            r#"{"force":true,"instances":[
            «500×{"id":"b§","isolation_group":"§","zone":"embedded","weight":1,"endpoint":"b§:1"},»
            {"id":"b","isolation_group":"b","zone":"embedded","weight":1,"endpoint":"b:1"}]}"#,
        ),
        bare("GET /api/v1/services/m3db/placement"),
        change("POST /api/v1/services/m3db/placement/cancel", "{}"),
        change(
            "POST /api/v1/services/m3db/placement/update",
            r#"{"force":true,"instances":[«500×{"id":"a§","weight":2},»{"id":"n","weight":2}]}"#,
        ),
        change(
            "POST /api/v1/services/m3db/placement/replace",
            r#"{"force":true,"leavingInstanceIDs":["a510"],"candidates":[
            {"id":"c","isolation_group":"c","zone":"embedded","weight":1,"endpoint":"c:1"}]}"#,
        ),
        change(
            "POST /api/v1/services/m3db/placement/remove",
            r#"{"force":true,"instanceIds":[«250×"a§",»"a509"]}"#,
        ),
        change("DELETE /api/v1/services/m3db/placement/{id}", ""),
        change(
            "POST /api/v1/services/m3db/placement/replication",
            r#"{"force":true,"replicationFactor":4}"#,
        ),
        forced("DELETE /api/v1/services/m3db/placement", ""),
        forced(
            "POST /api/v1/services/m3db/placement/set",
            r#"{"confirm":true,"placement":{"numShards":8192,"replicaFactor":1,"isSharded":true,
            "instances":{"a":{"id":"a","shards":[«8191×{"id":§},»{"id":8191}]}}}}"#,
        )
        .stalling(2),
    ]
}

fn topic() -> Scenario {
    vec![
        text("POST /api/v1/topic/init", r#"{"numberOfShards":8192}"#),
        text(
            "PUT /api/v1/topic",
            r#"{"version":1,"consumerServices":[
            «3000×{"serviceId":{"name":"§"},"consumptionType":"SHARED"},»
            {"serviceId":{"name":"a"},"consumptionType":"SHARED"}]}"#,
        ),
        text(
            "POST /api/v1/topic",
            r#"{"consumerService":{"serviceId":{"name":"b«65536×b»"},"consumptionType":"SHARED"}}"#,
        ),
        bare("GET /api/v1/topic"),
        bare("DELETE /api/v1/topic"),
    ]
}

fn downsampling() -> Scenario {
    const MAPPING: &str = r#"{"name":"m","filter":"«1000×l§:* »a:b","storagePolicies":["1m:48h"]}"#;
    let inputs = [
        aggregated(),
        text("POST /r2/v1/namespaces", r#"{"id":"default"}"#),
        text(
            "POST /r2/v1/namespaces/{namespace}/ruleset/update",
            r#"{"rulesetVersion":1,"rulesetChanges":{"mappingRuleChanges":[
            «6000×{"op":"add","ruleData":{"name":"§","filter":"a:§*","dropPolicy":1}},»
            {"op":"add","ruleData":{"name":"a","filter":"a:b","dropPolicy":1}}]}}"#,
        ),
        text(
            "POST /r2/v1/namespaces/{namespace}/ruleset/validate",
            r#"{"id":"default","mappingRules":[«9999×{"name":"§","filter":"a:§*","dropPolicy":1},»
            {"name":"a","filter":"a:b","dropPolicy":1}]}"#,
        ),
        text("POST /r2/v1/namespaces/{namespace}/mapping-rules", MAPPING).creating(),
        text("PUT /r2/v1/namespaces/{namespace}/mapping-rules/{rule}", MAPPING).of_created(),
        bare("GET /r2/v1/namespaces/{namespace}/mapping-rules/{rule}").of_created(),
        bare("GET /r2/v1/namespaces/{namespace}/mapping-rules/{rule}/history").of_created(),
        bare("DELETE /r2/v1/namespaces/{namespace}/mapping-rules/{rule}").of_created(),
        text(
            "POST /r2/v1/namespaces/{namespace}/rollup-rules",
            r#"{"name":"r","filter":"a:b","targets":[{"storagePolicies":["1m:48h"],"pipeline":
            [{"rollup":{"newName":"r","tags":[«10000×"l§",»"a"],"aggregation":["Sum"]}}]}]}"#,
        ),
        form("GET /api/v1/rules/explain", "a=1234«127×&l§=v»"),
        form("POST /api/v1/downsample/backfill", "start=0&end=NOW"),
        bare("GET /api/v1/downsample/backfill"),
        bare("GET /r2/v1/namespaces"),
        bare("GET /r2/v1/namespaces/{namespace}"),
        bare("DELETE /r2/v1/namespaces/{namespace}"),
    ];
    // Each request reads or compiles all rules.
    inputs.map(|input| input.stalling(5)).to_vec()
}

fn rule_groups() -> Scenario {
    let group = |template| text("POST /config/v1/rules/{namespace}", template);
    vec![
        group("name: n\ninterval: 1d\nrules:\n«20000×- {record: r§, expr: m}\n»"),
        group(
            "name: o\ninterval: 1d\nlabels: {«100×l§: '{{$value}}', »}\n\
               rules:\n«1000×- {alert: a§, expr: m}\n»",
        ),
        bare("GET /api/v1/rules"),
        bare("GET /api/v1/alerts"),
        bare("GET /config/v1/rules"),
        bare("GET /config/v1/rules/{namespace}"),
        bare("GET /config/v1/rules/{namespace}/{group}"),
        bare("POST /-/reload"),
        bare("DELETE /config/v1/rules/{namespace}/{group}"),
        bare("DELETE /config/v1/rules/{namespace}"),
    ]
}

fn commands() -> Scenario {
    vec![
        form("POST /query", "q=CREATE+DATABASE+«d»"),
        form("GET /query", "q=SHOW+DATABASES"),
        form("PUT /debug/log/level", "level=«l»").rejected(400),
        form("POST /debug/log/level", "level=«l»").rejected(400),
        form("POST /api/v1/admin/queries/cancel", "id=«1»").rejected(400),
        form("POST /api/v1/admin/bucket/forget", "object=«o»").rejected(400),
        bare("POST /api/v1/admin/bucket/download").rejected(409),
        bare("DELETE /api/v1/admin/bucket/download").rejected(409),
        bare("POST /api/v1/admin/cluster/accept_loss").rejected(409),
        bare("POST /api/v1/admin/status/metric_names_stats/reset"),
        bare("POST /api/v1/retention/force").rejected(409),
    ]
}

/// Among them are the documents with the most values, which are parsed before they are rejected.
fn documents() -> Vec<Input> {
    vec![
        text("POST /api/v1/database/create", r#"{"hosts":[«{"":0},»0]}"#)
            .rejected(400)
            .stalling(24),
        text("POST /api/v1/kvstore", r#"{"key":"m3db.query.limits","value":[«0,»0]}"#)
            .rejected(400)
            .stalling(6),
        text("POST /api/v1/rules/explain", r#"{"labels":{«"l§":"v",»"a":"b"}}"#)
            .rejected(400)
            .stalling(12),
        text(
            "POST /api/v1/rules/dry-run",
            "mappingRules:\n«100×- {name: r§, filter: 'a:§*', drop: true}\n»",
        ),
        text("POST /api/v1/retention/dry-run", "«256×- {selector: '{a=~\"§.*b\"}', keep: 1d}\n»"),
        text("POST /api/v1/retention/dry-run", "- &a [«490×a,»]\n«490×- *a\n»").rejected(400),
        form(
            "POST /api/v1/relabel/dry-run",
            "series=«100×m§\n»&rules=«1000×- {target_label: l, regex: '(.*)|§', replacement: v}\n»",
        ),
    ]
}
