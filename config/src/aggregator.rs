//! M3's aggregator file: the keys that give an aggregator its etcd, its ID and its addresses.
//!
//! The file makes a node an aggregator if it names an etcd, and no file has a section `db` or
//! `coordinator`. Beside those it only adds the listener for `/health`, `/status` and `/resign`,
//! unless the role says otherwise. A setting that is given by its own key or flag wins.

use super::findings::{bad_value, push_once};
use super::role::{AGGREGATOR, AUTO, Role, Sections, below};
use super::schema;
use super::yaml::{Located, Tree};
use super::{Config, ConfigError, Setting};

const ETCD: &str = "m3aggregator.kvClient.etcd";
const HOST_ID: &str = "m3aggregator.aggregator.hostID";
/// Links between nodes get their TLS from the web configuration file.
const TLS: &str = "m3aggregator.rawtcp.tls";
const ID_TYPE: &str = "m3aggregator.aggregator.instanceID.type";

/// M3's listen addresses with the settings that they give. Of two for one setting the later wins,
/// as in M3's instance IDs.
const ADDRESSES: [(&str, &str); 3] = [
    ("m3aggregator.metrics.prometheus.listenAddress", "db.metrics.prometheus.listenAddress"),
    ("m3aggregator.m3msg.server.listenAddress", "db.listenAddress"),
    ("m3aggregator.rawtcp.listenAddress", "db.listenAddress"),
];

/// The sections that have an effect on an aggregator, and on no other node.
const USED: [&str; 6] = [
    "m3aggregator.aggregator.hostID",
    "m3aggregator.aggregator.instanceID",
    "m3aggregator.kvClient",
    "m3aggregator.m3msg",
    "m3aggregator.metrics",
    "m3aggregator.rawtcp",
];

/// Applies M3's keys if the node is an aggregator. Returns whether its ID is the host's ID with the
/// port, which is M3's default.
pub(super) fn apply(sections: &Sections, config: &mut Config) -> Result<bool, ConfigError> {
    let etcd = sections.find(ETCD).filter(|etcd| below(etcd, "etcdClusters").is_some());
    let is_alone = sections.find("db").is_none() && !sections.has_coordinator_file();
    if config.role.word == AUTO && is_alone && etcd.is_some() {
        config.role = Role { word: AGGREGATOR.to_owned(), is_by_clusters: true };
    }
    if !config.role.is_aggregator() {
        return Ok(false);
    }

    config.unsupported_keys.retain(|key| !USED.contains(&key.as_str()));
    if sections.find(TLS).is_some() {
        push_once(&mut config.unsupported_keys, TLS);
    }
    if let Some(etcd) = etcd.filter(|_| sections.find("db.discovery").is_none()) {
        // One etcd holds the keys of all services.
        for entry in etcd.entries().iter().filter(|entry| entry.key != "service") {
            schema::apply_in(config, "db.discovery.config.service.", entry)?;
        }
    }

    for (key, ours) in ADDRESSES {
        if let Some(value) = sections.find(key).filter(|_| !sections.has_setting(ours)) {
            let setting = Setting::of_key(ours).expect("the table has the key");
            setting.set(config, key, &value.describe(), value.location())?;
        }
    }

    let host = sections.find(HOST_ID);
    if sections.find("db.hostID").is_some() || etcd.or(host).is_none() {
        return Ok(false);
    }

    "hostname".clone_into(&mut config.host.resolver);
    for entry in host.iter().flat_map(|host| host.entries()) {
        schema::apply_in(config, "db.hostID.", entry)?;
    }

    sections.find(ID_TYPE).map_or(Ok(true), has_port)
}

fn has_port(id_type: &Tree) -> Result<bool, ConfigError> {
    match id_type.describe().as_str() {
        "host_id" => Ok(false),
        "host_id_port" => Ok(true),
        _ => Err(bad_value(id_type, ID_TYPE, "host_id or host_id_port")),
    }
}

#[cfg(test)]
mod tests {
    use crate::Config;
    use crate::testing::load_with;

    const FILE: &str = r"
metrics: {scope: {prefix: agg}, prometheus: {listenAddress: 0.0.0.0:6002}}
http: {listenAddress: 0.0.0.0:6001}
m3msg: {server: {listenAddress: 0.0.0.0:6000}}
kvClient:
  etcd:
    env: production
    zone: east
    service: m3aggregator
    etcdClusters: [{zone: east, endpoints: [etcd0:2379]}]
aggregator:
  hostID: {resolver: environment, envVarName: ID}
  instanceID: {type: host_id}
  inputRetention: 3h
  metricPrefix: stats.
  entryPool: {size: 16}
";

    fn load(text: &str, flags: &[&str]) -> Result<Config, String> {
        load_with(&[&["-f", "a.yml"], flags].concat(), &[("a.yml", text)], &[("ID", "agg1")])
    }

    #[test]
    fn the_file_of_m3aggregator_makes_an_aggregator() {
        let config = load(FILE, &[]).unwrap();
        assert!(config.role.is_aggregator() && config.discovery.is_cluster());
        assert_eq!(config.discovery.endpoints, ["etcd0:2379"]);
        assert_eq!((&*config.discovery.environment, &*config.host.id), ("production", "agg1"));
        assert_eq!((config.node_listen.port(), config.metrics_listen.port()), (6000, 6002));
        assert_eq!(config.input_retention.as_secs(), 3 * 3600);
        assert_eq!(config.unsupported_keys, ["m3aggregator.aggregator.metricPrefix"]);
        assert_eq!(config.ignored_keys, ["m3aggregator.aggregator.entryPool"]);

        let with_port = load(&FILE.replace("instanceID: {type: host_id}", ""), &[]).unwrap();
        let again = load(&with_port.text(), &[]).unwrap();
        assert!(again.role.is_aggregator());
        assert_eq!((&*with_port.host.id, &*again.host.id), ("agg1:6000", "agg1:6000"));
        let flagged = load(FILE, &["--metrics.listen", "127.0.0.1:1"]).unwrap();
        assert!(flagged.role.is_aggregator() && flagged.metrics_listen.port() == 1);
    }

    #[test]
    fn mistakes_of_an_aggregator_are_named() {
        let wrong = |from, to| load(&FILE.replace(from, to), &[]).unwrap_err();
        assert!(wrong("type: host_id", "type: host").contains("host_id or host_id_port"));
        let unknown = load(&FILE.replace("inputRetention", "inputRetension"), &[]).unwrap();
        assert!(
            unknown.unsupported_keys.contains(&"m3aggregator.aggregator.inputRetension".into())
        );
        let error = load("", &["--role", "aggregator"]).unwrap_err();
        assert!(error.contains("the role is aggregator, but the node belongs to no"), "{error}");
    }
}
