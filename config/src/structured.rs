//! The settings that need their own reader, mostly because their values are lists or maps.

use super::findings::{bad_value, push_once, unknown_in};
use super::quoting::{json, quoted_always};
use super::yaml::{Entry, Node, Tree};
use super::{
    Config, ConfigError, RestrictMatcher, RestrictTags, document, graphite, lines, m3msg, relabel,
    retention, retention_size, ruler, rules, scrape, sites,
};
use std::collections::BTreeMap;

/// The HTTP listen address of a storage node.
pub(super) const STORAGE_LISTEN: &str = "db.httpNodeListenAddress";

pub(super) const DEFAULTS: &str = "coordinator.statsd.defaults";
/// The key is that of Prometheus' configuration.
pub(super) const EXTERNAL_LABELS: &str = "global.external_labels";

/// A setting with its own reader. It has no flag, and is not set by default.
pub struct Structured {
    pub key: &'static str,
    pub(super) about: &'static str,
    /// Describes the valid values.
    pub(super) expected: &'static str,
    /// Applies a value. The second argument is the key as it was written.
    pub(super) read: fn(&mut Config, &str, &Tree) -> Result<(), ConfigError>,
    /// The value as YAML; `None` if it is not set, or if loading converts it into other settings.
    pub(super) print: fn(&Config) -> Option<String>,
}

pub static STRUCTURED: &[Structured] = &[
    Structured {
        key: "coordinator.downsample.rules",
        about: "Downsampling rules. If this key is not set, the rules that were created through \
                the API apply.",
        expected: "a map with the lists mappingRules and rollupRules",
        read: |config, key, tree| rules::read(key, tree).map(|rules| config.rules = Some(rules)),
        print: |config| config.rules.as_ref().map(json),
    },
    Structured {
        key: retention::KEY,
        about: "How long the raw samples of some series are kept, and what they are downsampled \
                to. The first rule that matches a series applies.",
        expected: "a list of {selector, keep, then, force}",
        read: |config, key, tree| {
            // A key without a value, as an empty template leaves it, counts as not set. Only `[]`
            // removes a cluster's retention rules.
            let has_value = !matches!(tree.node, Node::Null);
            config.retention_rules = has_value.then(|| retention::read(key, tree)).transpose()?;
            Ok(())
        },
        print: |config| config.retention_rules.as_ref().map(json),
    },
    Structured {
        key: "coordinator.query.restrictTags",
        about: "Label matchers (match) that are added to every query, and labels (strip) that are \
                removed from its results. A request with the header M3-Restrict-By-Tags-JSON uses \
                that header instead.",
        expected: "a map with match, a list of {name, type, value}, and strip, a list of label \
                   names",
        read: |config, key, tree| read_restriction(&mut config.query.restrict, key, tree),
        print: |config| config.query.restrict.as_ref().map(print_restriction),
    },
    Structured {
        key: "coordinator.carbon.ingester.rules",
        about: "Rules that choose the aggregation and the storage policies of carbon (Graphite) \
                metrics by their paths.",
        expected: "a list of {pattern or contains, aggregation, policies, continue}",
        read: |config, key, tree| {
            lines::read_rules(key, tree).map(|rules| config.carbon.rules = rules)
        },
        print: |config| (!config.carbon.rules.is_empty()).then(|| json(&config.carbon.rules)),
    },
    Structured {
        key: graphite::LIMITS_FIND,
        about: "Limits for Graphite's searches for paths and tags. Each overrides the limit of the \
                same name in coordinator.limits.perQuery.",
        expected: graphite::LIMITS,
        read: |config, _, tree| {
            let limits = graphite::read_limits(config, graphite::LIMITS_FIND, tree);
            config.graphite.find_limits = limits;
            Ok(())
        },
        print: |config| config.graphite.find_limits.print(),
    },
    Structured {
        key: graphite::LIMITS_RENDER,
        about: "Limits for Graphite's render queries. Each overrides the limit of the same name in \
                coordinator.limits.perQuery.",
        expected: graphite::LIMITS,
        read: |config, _, tree| {
            let limits = graphite::read_limits(config, graphite::LIMITS_RENDER, tree);
            config.graphite.render_limits = limits;
            Ok(())
        },
        print: |config| config.graphite.render_limits.print(),
    },
    Structured {
        key: "coordinator.statsd.mappings",
        about: "Mappings from StatsD metric names to Prometheus names and labels.",
        expected: "a list of mappings in statsd_exporter's format",
        read: |config, key, tree| lines::read_mappings(&mut config.statsd, key, tree),
        print: |config| (!config.statsd.mappings.is_empty()).then(|| json(&config.statsd.mappings)),
    },
    Structured {
        key: DEFAULTS,
        about: "Defaults for coordinator.statsd.mappings.",
        expected: "a map in statsd_exporter's format",
        read: |config, key, tree| lines::read_defaults(&mut config.statsd, key, tree),
        print: |Config { statsd, .. }| {
            (statsd.defaults != Default::default()).then(|| json(&statsd.defaults))
        },
    },
    Structured {
        key: "coordinator.ingest.m3msg.handler.blackholePolicies",
        about: "Values that M3's aggregators send by m3msg are acknowledged and discarded if \
                their storage policy is in this list.",
        expected: m3msg::POLICIES,
        read: |config, key, tree| {
            m3msg::read_policies(key, tree).map(|all| config.m3msg.blackhole_policies = all)
        },
        print: |Config { m3msg, .. }| {
            let all: Vec<_> = m3msg.blackhole_policies.iter().map(ToString::to_string).collect();
            (!all.is_empty()).then(|| json(&all))
        },
    },
    Structured {
        key: "coordinator.rpc.remotes",
        about: "Other sites that reads fan out to: m3ring, M3, or any server with Prometheus' \
                remote read.",
        expected: "a list of {name, url, remoteListenAddresses, remoteReadUrl, errorBehavior, \
                   owns, timeout, headers, basicAuth, bearerToken, bearerTokenFile, tls}",
        read: sites::read_remotes,
        print: sites::print_remotes,
    },
    Structured {
        key: "coordinator.rpc.remoteListenAddresses",
        about: "The addresses of one remote site, in M3's older syntax. It is equivalent to an \
                entry of coordinator.rpc.remotes with the name default.",
        expected: "a list of hosts and ports, as in [eu:7202]",
        read: sites::read_unnamed,
        print: |_| None,
    },
    Structured {
        key: "coordinator.writeForwarding.promRemoteWrite.targets",
        about: "Remote write endpoints that stored samples are forwarded to.",
        expected: "a list of {url, name, selector, method, noRetry, partialWrites, shadow, \
                   headers, basicAuth, bearerToken, bearerTokenFile, tls}",
        read: sites::read_targets,
        print: sites::print_targets,
    },
    Structured {
        key: scrape::JOBS,
        about: "The jobs to scrape, with static, file, DNS, HTTP or Kubernetes discovery. As in \
                Prometheus, global has their defaults, such as scrape_interval. A change takes \
                effect within seconds.",
        expected: "a list of jobs in Prometheus' format",
        // Jobs are read after all files, since any file may have their defaults under `global`.
        read: |_, _, _| Ok(()),
        print: |config| config.scrape.jobs.print(),
    },
    Structured {
        key: scrape::JOB_FILES,
        about: "Files with more scrape_configs.",
        expected: "a list of paths, whose last parts may have wildcards",
        read: |_, _, _| Ok(()),
        print: |_| None,
    },
    Structured {
        key: "storage.tsdb.retention.size",
        about: "Prometheus' form of retentionSize, in which 1KB is 1024 bytes.",
        expected: retention_size::SIZE,
        read: retention_size::read_prometheus_size,
        print: |_| None,
    },
    Structured {
        key: "storage.tsdb.retention.percentage",
        about: "Prometheus' form of retentionSize as a percentage of the file system. It overrides \
                a limit that is given as a size.",
        expected: retention_size::PERCENTAGE,
        read: retention_size::read_prometheus_percentage,
        print: |_| None,
    },
    Structured {
        key: "rule_files",
        about: "Files with recording and alerting rules. As in Prometheus, relative paths start at \
                the directory of the configuration file. A change of the rule files takes effect \
                within seconds.",
        expected: "a list of paths, which may have wildcards",
        read: ruler::read_rule_files,
        print: |Config { ruler, .. }| {
            let all: Vec<_> = ruler.rule_files.iter().map(|path| path.to_string_lossy()).collect();
            (!all.is_empty()).then(|| json(&all))
        },
    },
    Structured {
        key: ruler::ALERTMANAGERS,
        about: "The Alertmanagers, each of which gets all alerts. An entry takes the same service \
                discovery and HTTP client settings as a scrape job, but follows only redirects \
                with status 307 or 308.",
        expected: "a list of {static_configs, file_sd_configs, dns_sd_configs, http_sd_configs, \
                   kubernetes_sd_configs, relabel_configs, scheme, path_prefix, timeout, \
                   basic_auth, authorization, oauth2, tls_config, proxy_url, http_headers, \
                   headers, alert_relabel_configs}",
        // The entries are read later, because their proxy settings need the environment variables.
        read: |_, _, _| Ok(()),
        print: ruler::print_alertmanagers,
    },
    Structured {
        key: "alerting.alert_relabel_configs",
        about: "Relabeling rules for alerts, applied after the external labels.",
        expected: "a list of rules in Prometheus' format",
        read: |config, key, tree| {
            config.ruler.alert_relabeling = relabel::read_list(rules::items(key, tree)?)?;
            Ok(())
        },
        print: |Config { ruler, .. }| {
            let all = &ruler.alert_relabeling;
            (!all.is_empty()).then(|| json(&relabel::print_list(all)))
        },
    },
    Structured {
        key: EXTERNAL_LABELS,
        about: "Labels that are added to alerts and to federated series, and that a Thanos \
                sidecar in front of this node reads as its external labels. If there are none, \
                the sidecar sees the label m3ring_node with the host name.",
        expected: "a map of label names to values, as in {cluster: a}",
        read: |config, key, tree| {
            read_labels(key, tree).map(|labels| config.external_labels = labels)
        },
        print: |_| None,
    },
    Structured {
        key: STORAGE_LISTEN,
        about: "HTTP listen address of a storage node that has no coordinator section; if it is \
                not set, port 9002 on loopback is used. A cluster node that has that section serves \
                only the health probes of m3db-operator on this address.",
        expected: "an IP address and a port",
        read: |config, _, _| {
            // The value is read in `role` once the node's role is known, which then removes this
            // warning.
            push_once(&mut config.unsupported_keys, STORAGE_LISTEN);
            Ok(())
        },
        print: |_| None,
    },
    Structured {
        key: "db.discovery.config.service.etcdClusters",
        about: "The addresses of etcd in M3's longer syntax, an alternative to \
                db.discovery.m3dbCluster. The node uses the entry whose zone equals \
                db.discovery.config.service.zone.",
        expected: "a list of {zone, endpoints, tls, auth}",
        read: |config, key, tree| {
            config.discovery.clusters = document::read_items(key, rules::items(key, tree)?)?;
            Ok(())
        },
        print: |_| None,
    },
    Structured {
        key: "db.discovery.config.seedNodes.initialCluster",
        about: "In M3's files, the nodes that run an embedded etcd. With one entry, the node is \
                standalone and needs no etcd. With more, it logs a warning: m3ring embeds no \
                etcd, so run etcd separately.",
        expected: "a list of {hostID, endpoint}",
        read: |config, key, tree| {
            rules::items(key, tree).map(|seeds| config.discovery.seeds = seeds.len())
        },
        print: |_| None,
    },
];

const MATCHER_KINDS: [&str; 6] =
    ["EQUAL", "NOTEQUAL", "REGEXP", "NOTREGEXP", "EXISTS", "NOTEXISTS"];

pub(super) fn read_labels(key: &str, tree: &Tree) -> Result<BTreeMap<String, String>, ConfigError> {
    let entries = match &tree.node {
        Node::Null => return Ok(BTreeMap::new()),
        Node::Map(entries) => entries,
        _ => return Err(bad_value(tree, key, "labels, as in {cluster: a}")),
    };
    let label = |entry: &Entry| match &entry.value.node {
        Node::Scalar(value) => Ok((entry.key.clone(), value.to_string())),
        Node::Null => Ok((entry.key.clone(), String::new())),
        _ => Err(bad_value(&entry.value, &format!("{key}.{}", entry.key), "a text")),
    };
    entries.iter().map(label).collect()
}

fn read_restriction(
    restriction: &mut Option<RestrictTags>,
    key: &str,
    tree: &Tree,
) -> Result<(), ConfigError> {
    let entries = match &tree.node {
        Node::Null => return Ok(()),
        Node::Map(entries) => entries,
        _ => return Err(bad_value(tree, key, "the keys match and strip")),
    };

    let restriction = restriction.get_or_insert_default();
    for entry in entries.iter() {
        match (entry.key.as_str(), &entry.value.node) {
            ("match", Node::List(items)) => {
                let key = format!("{key}.match");
                restriction.matchers =
                    items.iter().map(|item| read_matcher(&key, item)).collect::<Result<_, _>>()?;
            }
            ("strip", Node::List(items)) => {
                let name = |item: &Tree| {
                    let wrong = || bad_value(item, &format!("{key}.strip"), "a label name");
                    item.text().map(str::to_owned).ok_or_else(wrong)
                };
                restriction.strip = Some(items.iter().map(name).collect::<Result<_, _>>()?);
            }
            ("match" | "strip", Node::Null) => {}
            ("match" | "strip", _) => {
                let key = format!("{key}.{}", entry.key);
                return Err(bad_value(&entry.value, &key, "a list"));
            }
            _ => return Err(unknown_in(key, entry, &["match", "strip"])),
        }
    }

    Ok(())
}

fn read_matcher(key: &str, tree: &Tree) -> Result<RestrictMatcher, ConfigError> {
    let expected = "a matcher with name, type and value";
    let Node::Map(entries) = &tree.node else { return Err(bad_value(tree, key, expected)) };
    let mut matcher = RestrictMatcher {
        name: String::new(),
        kind: MATCHER_KINDS[0].to_string(),
        value: String::new(),
    };

    for entry in entries.iter() {
        let Node::Scalar(text) = &entry.value.node else {
            return Err(bad_value(&entry.value, &format!("{key}.{}", entry.key), "a text"));
        };
        match entry.key.as_str() {
            "name" => matcher.name = text.to_string(),
            "value" => matcher.value = text.to_string(),
            "type" if MATCHER_KINDS.contains(&text.to_ascii_uppercase().as_str()) => {
                matcher.kind = text.to_ascii_uppercase();
            }
            "type" => {
                let words = format!("one of {}", MATCHER_KINDS.join(", "));
                return Err(bad_value(&entry.value, &format!("{key}.type"), &words));
            }
            _ => return Err(unknown_in(key, entry, &["name", "type", "value"])),
        }
    }

    if matcher.name.is_empty() {
        return Err(bad_value(tree, key, expected));
    }
    Ok(matcher)
}

fn print_restriction(restriction: &RestrictTags) -> String {
    let matchers = restriction.matchers.iter().map(|RestrictMatcher { name, kind, value }| {
        format!("{{name: {}, type: {kind}, value: {}}}", quoted_always(name), quoted_always(value))
    });
    let strip = restriction.strip.as_ref().map(|labels| {
        let labels: Vec<_> = labels.iter().map(|label| quoted_always(label)).collect();
        format!(", strip: [{}]", labels.join(", "))
    });
    format!("{{match: [{}]{}}}", matchers.collect::<Vec<_>>().join(", "), strip.unwrap_or_default())
}
