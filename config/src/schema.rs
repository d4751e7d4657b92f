//! The known keys, and how a file is applied to the configuration.
//!
//! A key is a setting, a structured setting, an ignored key of M3, or a prefix of one of these. Any
//! other key is rejected.
//!
//! M3 has three kinds of files, which the top-level keys tell apart. A node's file has the sections
//! `db` and `coordinator`. The file of a coordinator, a query service or an aggregator has no
//! enclosing section: `lookbackDuration` there is our `coordinator.lookbackDuration`. Our own keys
//! are valid in every kind of file.

use super::findings::{bad_value, push_once, warn_of};
use super::foreign::{IGNORED, NOT_OURS, UNSUPPORTED};
use super::prometheus::remotes;
use super::structured::{DEFAULTS, STRUCTURED};
use super::yaml::{self, Entry, Located, Node, Tree};
use super::{Config, ConfigError, SETTINGS, Setting, lines, prometheus, scrape};
use m3_yaml::nearest;

/// A section that enables its listener even if it is empty.
const CARBON: &str = "coordinator.carbon.ingester";

/// The top-level sections of a node's file. A file with any of them cannot also have the top-level
/// keys of M3's separate coordinator or aggregator files.
const NODE_SECTIONS: &[&str] = &["coordinator", "db", "m3aggregator"];
/// Keys that only an aggregator's file has at its top.
const AGGREGATOR_KEYS: &[&str] = &["aggregator", "kvClient", "m3msg", "rawtcp", "runtimeOptions"];

/// M3's keys for which only one value is supported. Another value causes a warning instead of an
/// error, because M3's files often have one.
pub(super) const FIXED: [(&str, &str); 3] = [
    ("db.client.shardsLeavingCountTowardsConsistency", "true"),
    ("db.client.writeShardsInitializing", "true"),
    ("db.discovery.config.service.service", "m3db"),
];

/// Sections in which an unknown key causes a warning instead of an error, because existing files
/// may have arbitrary keys there.
const OPEN: [&str; 5] = [
    "coordinator.filter.",
    "coordinator.ingest.",
    "coordinator.rpc.",
    "coordinator.writeForwarding.",
    "m3aggregator.aggregator.",
];

/// Prefixes of the settings whose invalid values cause a warning instead of an error, because M3
/// accepts values that cannot work here, or because existing files may have arbitrary values.
const LENIENT: [&str; 10] = [
    "coordinator.carbon.aggregate",
    "coordinator.carbon.compile",
    "coordinator.carbon.find",
    "coordinator.carbon.render",
    "coordinator.carbon.shift",
    "coordinator.filter.",
    "coordinator.rpc.listenAddress",
    "coordinator.writeForwarding.promRemoteWrite.maxConcurrency",
    "coordinator.writeForwarding.promRemoteWrite.retry.",
    "coordinator.writeForwarding.promRemoteWrite.timeout",
];

fn keys() -> impl Iterator<Item = &'static str> {
    let settings = SETTINGS.iter().flat_map(|setting| setting.names.iter());
    let fixed = FIXED.iter().map(|(key, _)| *key);
    settings
        .chain(IGNORED)
        .chain(UNSUPPORTED)
        .chain(scrape::GLOBAL_KEYS)
        .chain(&[remotes::READ, remotes::WRITE])
        .copied()
        .chain(STRUCTURED.iter().map(|one| one.key))
        .chain(fixed)
        .chain(prometheus::UNFOLLOWED.iter().map(|one| one.key))
}

/// Whether a key is known, or is a prefix of known keys.
fn is_known(key: &str) -> bool {
    keys().any(|known| {
        known.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    })
}

pub(super) fn apply(config: &mut Config, tree: &Tree) -> Result<(), ConfigError> {
    Section { default_prefix: default_prefix(tree), prefix: String::new() }.apply(config, tree)
}

/// Rejects unknown top-level keys of a file, without validating the values of the known keys.
pub(super) fn check_top_keys(tree: &Tree) -> Result<(), ConfigError> {
    let top = Section { default_prefix: default_prefix(tree), prefix: String::new() };
    let is_unknown = |entry: &&Entry| {
        !is_known(&entry.key) && !is_known(&format!("{}{}", top.default_prefix, entry.key))
    };
    let mut unknown = tree.entries().iter().filter(is_unknown);
    unknown.try_for_each(|entry| top.apply_entry(&mut Config::default(), entry))
}

/// Applies `entry` as if it were in the section `prefix`, which ends in a dot.
pub(super) fn apply_in(
    config: &mut Config,
    prefix: &str,
    entry: &Entry,
) -> Result<(), ConfigError> {
    Section { default_prefix: "", prefix: prefix.to_owned() }.apply_entry(config, entry)
}

/// Whether a file has the section `coordinator`, or has that section's keys at its top level.
pub(super) fn has_coordinator(tree: &Tree) -> bool {
    let entries = tree.entries();
    let is_separate = default_prefix(tree) == "coordinator.";
    entries.iter().any(|entry| entry.key == "coordinator" || is_separate && !is_known(&entry.key))
}

/// The prefix that the file's top-level keys imply, such as `coordinator.` for M3's separate
/// coordinator file. It is not applied to m3ring's own keys.
fn default_prefix(tree: &Tree) -> &'static str {
    let Node::Map(entries) = &tree.node else { return "" };
    let has = |keys: &[&str]| entries.iter().any(|entry| keys.contains(&entry.key.as_str()));
    if has(NODE_SECTIONS) {
        ""
    } else if has(AGGREGATOR_KEYS) {
        "m3aggregator."
    } else {
        "coordinator."
    }
}

/// The top level of a file, or a nested section of it.
struct Section {
    /// The prefix for keys that are unknown as they are written.
    default_prefix: &'static str,
    /// The enclosing keys as they are written in the file, each followed by a dot.
    prefix: String,
}

/// Applies m3ring's settings that are nested under `key`, an M3 key that is otherwise ignored.
/// Returns whether `key` contains such settings and nothing else.
fn apply_settings_below(config: &mut Config, key: &str, tree: &Tree) -> Result<bool, ConfigError> {
    let mut are_all_ours = !tree.entries().is_empty();
    for entry in tree.entries() {
        let key = format!("{key}.{}", entry.key);
        match Setting::of_key(&key) {
            Some(setting) => apply_setting(config, setting, &key, &entry.value)?,
            None => are_all_ours &= apply_settings_below(config, &key, &entry.value)?,
        }
    }
    Ok(are_all_ours)
}

impl Section {
    fn apply(&self, config: &mut Config, tree: &Tree) -> Result<(), ConfigError> {
        let entries = match &tree.node {
            Node::Map(entries) => entries,
            Node::Null => return Ok(()),
            Node::Scalar(_) | Node::List(_) => {
                let key = self.prefix.trim_end_matches('.');
                let key = if key.is_empty() { "the file" } else { key };
                let expected = format!("keys such as {}", self.children().join(", "));
                return Err(bad_value(tree, key, &expected));
            }
        };

        // The StatsD key `defaults` is applied first, because the mappings beside it are validated
        // against it.
        let is_default = |entry: &&Entry| DEFAULTS.rsplit('.').next() == Some(&entry.key);
        let first = entries.iter().filter(is_default);
        let others = entries.iter().filter(|entry| !is_default(entry));
        first.chain(others).try_for_each(|entry| self.apply_entry(config, entry))
    }

    fn apply_entry(&self, config: &mut Config, entry: &Entry) -> Result<(), ConfigError> {
        let written = format!("{}{}", self.prefix, entry.key);
        let prefixed = format!("{}{written}", self.default_prefix);
        let Some(key) = [&written, &prefixed].into_iter().find(|key| is_known(key)) else {
            let is_open = |key: &&String| OPEN.iter().any(|section| key.starts_with(section));
            let Some(key) = [&written, &prefixed].into_iter().find(is_open) else {
                return Err(self.unknown(entry, written));
            };
            push_once(&mut config.unsupported_keys, key);
            return Ok(());
        };

        prometheus::check_shared(&written, &entry.value)?;
        if let Some(setting) = Setting::of_key(key) {
            let value = prometheus::adapt(config, setting, &written, &entry.value);
            return match apply_setting(config, setting, &written, &value) {
                Err(error) if setting.is_under(&LENIENT) => {
                    warn_of(&mut config.unsupported_keys, key, &error);
                    Ok(())
                }
                applied => applied,
            };
        }

        if let Some(structured) = STRUCTURED.iter().find(|one| one.key == key) {
            let mut value = entry.value.clone();
            if key == yaml::EXTERNAL_LABELS {
                for name in yaml::blank_unset(&mut value) {
                    let note =
                        format!("${{{name}}} in {key} (the variable is not set, and is empty)");
                    push_once(&mut config.unsupported_keys, &note);
                }
            }
            return (structured.read)(config, &written, &value);
        }
        if scrape::GLOBAL_KEYS.contains(&key.as_str()) {
            // These keys are defaults for scrape jobs, and are read together with the jobs.
            return Ok(());
        }
        if [remotes::READ, remotes::WRITE].contains(&key.as_str()) {
            // These keys are read later, since their meaning depends on settings that may follow.
            return Ok(());
        }
        if prometheus::is_tracing(&written, &entry.value) {
            push_once(&mut config.unsupported_keys, "tracing (the node sends no traces)");
            return Ok(());
        }
        if let Some(unfollowed) = prometheus::UNFOLLOWED.iter().find(|one| one.key == key) {
            return unfollowed.note(config, &entry.value);
        }

        if let Some((_, value)) = FIXED.iter().find(|(fixed, _)| fixed == key) {
            if entry.value.canonical() != *value {
                push_once(&mut config.unsupported_keys, key);
            }
            return Ok(());
        }
        if IGNORED.contains(&key.as_str()) && apply_settings_below(config, key, &entry.value)? {
            return Ok(());
        }

        for (kind, named) in
            [(IGNORED, &mut config.ignored_keys), (UNSUPPORTED, &mut config.unsupported_keys)]
        {
            if kind.contains(&key.as_str()) {
                push_once(named, key);
                return Ok(());
            }
        }

        if key == CARBON {
            config.carbon.listen.get_or_insert(lines::CARBON_LISTEN);
        }
        let inside = Section { default_prefix: self.default_prefix, prefix: format!("{written}.") };
        inside.apply(config, &entry.value)
    }

    fn unknown(&self, entry: &Entry, key: String) -> ConfigError {
        let location = entry.location();
        match NOT_OURS.iter().find(|(known, _)| *known == key) {
            Some((_, words)) => ConfigError::NotOurs { location, key, words },
            None => ConfigError::UnknownKey { location, nearest: self.suggest(&entry.key), key },
        }
    }

    /// The keys that are valid directly in this section.
    fn children(&self) -> Vec<&'static str> {
        let prefixed = format!("{}{}", self.default_prefix, self.prefix);
        let below = |known: &'static str| {
            [&self.prefix, &prefixed].map(|prefix| known.strip_prefix(prefix.as_str()))
        };
        let mut names: Vec<&str> =
            keys().flat_map(below).flatten().filter_map(|rest| rest.split('.').next()).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// A known key that `name` may stand for: a sibling with a similar spelling, or a key of the
    /// same name elsewhere, such as a coordinator's key at the top of a node's file.
    fn suggest(&self, name: &str) -> Option<String> {
        if let Some(name) = nearest(name, self.children()) {
            return Some(format!("{}{name}", self.prefix));
        }
        keys().find_map(|known| {
            let mut end = 0;
            for part in known.split('.') {
                end += part.len();
                if part.eq_ignore_ascii_case(name) {
                    return Some(known[..end].to_string());
                }
                end += 1;
            }
            None
        })
    }
}

fn apply_setting(
    config: &mut Config,
    setting: &Setting,
    key: &str,
    value: &Tree,
) -> Result<(), ConfigError> {
    let text = match &value.node {
        Node::Null => return Ok(()),
        Node::Scalar(text) if setting.is_text() => text.to_string(),
        Node::Scalar(_) => value.canonical(),
        // `cores: [0, 1]` is the same as `cores: 0,1`.
        Node::List(items) if setting.takes_list() => {
            let items: Vec<String> = items.iter().map(Tree::canonical).collect();
            items.join(",")
        }
        Node::List(_) | Node::Map(_) => {
            return Err(bad_value(value, key, &setting.expected()));
        }
    };
    setting.set(config, key, &text, value.location()).map_err(|mut error| {
        if let (ConfigError::BadValue { value: shown, .. }, Some(written)) =
            (&mut error, value.text())
        {
            written.clone_into(shown);
        }
        error
    })
}
