//! The body of a dry run of retention.

use super::findings::bad_value;
use super::retention::{KEY, read};
use super::tenants::OverridesFile;
use super::yaml::{self, Entry, Node, Tree};
use super::{Config, ConfigError, schema};
use m3_cluster::tenants::Overrides;
use m3_dbnode::retention::Rule;
use std::path::Path;

const MORE_THAN_COMMENTS: &str =
    "more than a comment: curl -d joins the lines of a file, so send it with --data-binary";

/// What a dry run is to try.
#[derive(Debug)]
pub enum Proposal {
    /// The node's own configuration.
    Configured,
    Rules(Vec<Rule>),
    Overrides(Overrides),
    /// Only its settings of retention and of tenants are valid.
    Config(Box<Config>),
}

impl Proposal {
    /// Reads a list of rules, an overrides file or a configuration file. The flags of the `running`
    /// node take precedence over the latter, as they would at a start.
    pub fn parse(text: &str, running: &Config) -> Result<Self, ConfigError> {
        let tree = yaml::parse_verbatim(Path::new("body"), text)?;
        let is_overrides = |entry: &Entry| ["defaults", "overrides"].contains(&entry.key.as_str());

        match &tree.node {
            Node::Null if text.trim_start().starts_with('#') => {
                Err(bad_value(&tree, "the body", MORE_THAN_COMMENTS))
            }
            Node::Null => Ok(Self::Configured),
            Node::Map(entries) if entries.is_empty() => Ok(Self::Configured),
            Node::Map(entries) if entries.iter().any(is_overrides) => {
                Ok(Self::Overrides(OverridesFile::of_tree(&tree)?.content.unwrap_or_default()))
            }
            Node::Map(_) => Ok(Self::Config(Box::new(read_config(&tree, running)?))),
            Node::Scalar(_) | Node::List(_) => read(KEY, &tree).map(Self::Rules),
        }
    }
}

fn read_config(tree: &Tree, running: &Config) -> Result<Config, ConfigError> {
    let is_relevant =
        |key: &str| ["retention", "storage", "tenants"].iter().any(|of| key.starts_with(of));
    let mut config = Config::default();
    (config.retention, config.retention_size) = running.default_retention;

    // Other settings may have variables, which only the node's environment defines.
    schema::check_top_keys(tree)?;
    for entry in tree.entries().iter().filter(|entry| is_relevant(&entry.key)) {
        schema::apply_in(&mut config, "", entry).map_err(|mut error| {
            if let ConfigError::BadValue { value, expected, .. } = &mut error
                && value.contains("${")
            {
                expected.push_str("; a dry run does not replace variables");
            }
            error
        })?;
    }

    for key in &running.flag_keys {
        match *key {
            "retention" => config.retention = running.retention,
            "retentionSize" => config.retention_size = running.retention_size,
            "tenants.label" => config.tenants.label.clone_from(&running.tenants.label),
            "tenants.file" => config.tenants.file.clone_from(&running.tenants.file),
            "tenants.enforce" => config.tenants.is_enforced = running.tenants.is_enforced,
            _ => {}
        }
    }

    config.tenants.check()?;
    if running.discovery.is_cluster() {
        config.check_for_cluster()?;
    }
    Ok(config)
}
