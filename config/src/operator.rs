//! Reads the configuration that the Prometheus operator writes for a `Prometheus` object.
//!
//! Its jobs come from the objects of many teams, so it is read differently from the node's files:
//! environment variables are not replaced, and the module `trust` limits which files a job may
//! read.
//!
//! Always holds: a mistake in one job affects no other job.

#[cfg(test)]
mod tests;
mod trust;

use crate::relabel::read_list;
use crate::ruler::{ALERTMANAGERS, AlertmanagerConfig, rule_patterns};
use crate::scrape::{GLOBAL_KEYS, JOBS, Job, check_globals};
use crate::sites::fields::Fields;
use crate::structured::read_labels;
use crate::yaml::{self, Node, Tree};
use crate::{Config, ConfigError, prometheus};
use flate2::read::GzDecoder;
use m3_io::blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The most bytes of the file, both before and after decompression.
const TEXT_BYTES_MAX: u64 = 32 << 20;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// This and the next constants are variables that the operator leaves for each Prometheus pod to
/// fill in.
const SHARD: &str = "$(SHARD)";
const SHARD_IN_ZONE: &str = "$(INZONE_SHARD)";
const OF_POD: [&str; 2] = ["$(POD_NAME)", "$(STATEFULSET_ORDINAL_NUMBER)"];

const SECTIONS: [&str; 4] = ["global", "alerting", "rule_files", JOBS];
const OWN_GLOBALS: [&str; 3] = ["evaluation_interval", "external_labels", "rule_query_offset"];
/// Sections that are ignored although they affect data, each with advice on what to use instead.
const DATA_SECTIONS: [(&str, &str); 2] = [
    ("remote_write", "put it into the node's own configuration"),
    ("remote_read", "use coordinator.rpc.remotes"),
];

#[derive(Clone, Debug, Default, PartialEq)]
pub struct OperatorConfig {
    pub file: Option<PathBuf>,
    /// The Kubernetes namespaces whose objects may read the node's files, separated by commas.
    pub trusted_namespaces: String,
    /// The contents of the operator's file when the node started.
    pub at_start: Arc<Output>,
}

/// What the node takes from the operator's file.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Output {
    /// Whether the file has been read. Until then the other fields are empty.
    pub is_loaded: bool,
    pub jobs: Vec<Arc<Job>>,
    pub rule_files: Vec<PathBuf>,
    /// The default interval of the groups in `rule_files`. The next field is their default query
    /// offset.
    pub evaluation_interval: Option<Duration>,
    pub query_offset: Option<Duration>,
    /// The Alertmanagers. Each entry's relabeling begins with the file's global
    /// `alert_relabel_configs`.
    pub alertmanagers: Vec<AlertmanagerConfig>,
    /// Whether no entry was left out, so that positions in `alertmanagers` match those in the file.
    pub has_all_alertmanagers: bool,
    pub external_labels: BTreeMap<String, String>,
    /// The keys that have no effect.
    pub ignored_keys: Vec<String>,
    /// Messages about parts of the file that are not applied although they matter, such as an
    /// invalid job.
    pub faults: Vec<String>,
}

/// An item of `scrape_configs`.
struct JobItem {
    name: String,
    tree: Result<Tree, ConfigError>,
}

/// The text of the operator's file, which may be compressed. Blocks.
pub fn read_text(path: &Path) -> Result<String, ConfigError> {
    let read = || {
        let mut bytes = blocking::read_file(path, TEXT_BYTES_MAX)?;
        if bytes.starts_with(&GZIP_MAGIC) {
            let packed = std::mem::take(&mut bytes);
            GzDecoder::new(&packed[..]).take(TEXT_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        }

        if bytes.len() as u64 > TEXT_BYTES_MAX {
            return Err(io::Error::other(format!("it has over {} MiB", TEXT_BYTES_MAX >> 20)));
        }
        if bytes.trim_ascii().is_empty() {
            return Err(io::Error::other("it is empty"));
        }
        String::from_utf8(bytes).map_err(io::Error::other)
    };
    read().map_err(|reason| ConfigError::Read { file: path.to_owned(), reason })
}

/// Replaces Unicode's line and paragraph separators with `\n`. Go's YAML library, which has written
/// the file, treats them as line breaks. This crate's parser treats them as text, so one of them in
/// a value would make it misread the rest of the file.
#[must_use]
pub fn with_plain_line_breaks(text: &str) -> String {
    text.replace(['\u{2028}', '\u{2029}'], "\n")
}

impl Config {
    /// Reads `operator.configFile`, and adds its external labels to the node's. Blocks.
    pub fn load_operator_file(&mut self, env: m3_s3::Env<'_>) -> Result<(), ConfigError> {
        let Some(path) = &self.operator.file else { return Ok(()) };
        let output = self.operator.parse(&read_text(path)?, &Output::default(), env)?;

        for (name, value) in &output.external_labels {
            self.external_labels.entry(name.clone()).or_insert_with(|| value.clone());
        }
        self.operator.at_start = Arc::new(output);
        Ok(())
    }
}

impl OperatorConfig {
    /// Parses `text`, the configuration file that the Prometheus operator has generated. An invalid
    /// scrape job keeps its version from `before`, the result of the previous parse.
    pub fn parse(
        &self,
        text: &str,
        before: &Output,
        env: m3_s3::Env<'_>,
    ) -> Result<Output, ConfigError> {
        let path = self.file.as_deref().expect("the text is that of the file");
        let (tree, items) = parse_yaml(path, &with_plain_line_breaks(text))?;
        let file = Fields::new("operator.configFile".to_owned(), &tree)?;
        let globals = Vec::from_iter(file.map("global")?);
        check_globals(&globals, &Config::default())?;

        if !file.entries().iter().any(|entry| SECTIONS.contains(&entry.key.as_str())) {
            return Err(file.error("", format!("expected the keys {}", SECTIONS.join(", "))));
        }

        let mut output = Output { is_loaded: true, ..Output::default() };
        output.read_rules(&file)?;
        output.read_external_labels(&globals, env)?;
        output.read_alertmanagers(&file, before, env)?;
        output.note_variables("alerting", file.get("alerting"));
        output.note_ignored(&file, &globals);

        let mut names = BTreeSet::new();
        for JobItem { name, tree } in items {
            if !names.insert(name.clone()) {
                output.faults.push(format!("a second job named {name:?} is left out"));
                continue;
            }

            let subject = format!("the job {name:?}");
            output.note_variables(&subject, tree.as_ref().ok());

            let old = before.jobs.iter().find(|job| job.name == name);
            match tree.and_then(|tree| self.read_job(tree, &globals, env)) {
                Ok(job) => {
                    let same = old.filter(|old| ***old == job).cloned();
                    output.jobs.push(same.unwrap_or_else(|| Arc::new(job)));
                }
                Err(error) => {
                    output.note_fault(&subject, old.is_some(), &error);
                    output.jobs.extend(old.cloned());
                }
            }
        }
        Ok(output)
    }

    fn read_job(
        &self,
        mut tree: Tree,
        globals: &[Fields<'_>],
        env: m3_s3::Env<'_>,
    ) -> Result<Job, ConfigError> {
        check_one_shard(&Fields::new(JOBS.to_owned(), &tree)?)?;
        fill_in_shard(&mut tree);
        rename_old_key(&mut tree);

        let fields = Fields::new(JOBS.to_owned(), &tree)?.with_paths_from(tree.directory());
        let mut job = Job::read(&fields, globals, env)?;
        trust::restrict(&mut job, self).map_err(|why| fields.error("", why.to_string()))?;
        Ok(job)
    }
}

impl Output {
    /// A log line that lists the keys of the Prometheus operator's file that the node ignores, if
    /// there are any.
    #[must_use]
    pub fn ignored_keys_line(&self) -> Option<String> {
        crate::list_keys("the node ignores these keys of the operator's file", &self.ignored_keys)
    }

    fn read_rules(&mut self, file: &Fields<'_>) -> Result<(), ConfigError> {
        if let Some(list) = file.get("rule_files") {
            self.rule_files = rule_patterns("rule_files", list)?;
        }
        if let Some(global) = file.map("global")? {
            self.evaluation_interval = prometheus::duration(&global, "evaluation_interval")?;
            self.query_offset = prometheus::duration(&global, "rule_query_offset")?;
        }
        Ok(())
    }

    /// Reads the external labels of the Prometheus operator's file. They come from the cluster's
    /// administrator and are trusted, so `$(NAME)` is replaced with the node's environment
    /// variable, as in a Prometheus pod.
    fn read_external_labels(
        &mut self,
        globals: &[Fields<'_>],
        env: m3_s3::Env<'_>,
    ) -> Result<(), ConfigError> {
        let Some(labels) = globals.first().and_then(|global| global.get("external_labels")) else {
            return Ok(());
        };

        for (name, value) in read_labels("global.external_labels", labels)? {
            // A label with the pod's name or number is left out. It would differ between nodes, so
            // an alert would change its labels when its rule group moves to another node.
            if OF_POD.contains(&value.as_str()) {
                continue;
            }

            let is_of_pod = OF_POD.iter().any(|variable| value.contains(variable));
            let fault = match expand(&value.replace(SHARD, "0"), env) {
                _ if is_of_pod => "is left out: it differs between nodes".to_owned(),
                Err(variable) => format!("is left out: the node has no variable {variable}"),
                Ok(expanded) => {
                    self.external_labels.insert(name.clone(), expanded);
                    if !value.replace("$(", "").contains('$') {
                        continue;
                    }
                    "has a $ that stays text: only $(NAME) is replaced".to_owned()
                }
            };
            self.faults.push(format!("the external label {name:?} {fault}"));
        }
        Ok(())
    }

    fn read_alertmanagers(
        &mut self,
        file: &Fields<'_>,
        before: &Self,
        env: m3_s3::Env<'_>,
    ) -> Result<(), ConfigError> {
        let Some(alerting) = file.map("alerting")? else { return Ok(()) };
        let common = read_list(alerting.list("alert_relabel_configs")?)?;

        // Alertmanager entries have no names. So an invalid entry can keep its previous version
        // only if the list has kept its length, and is matched by position.
        let items = alerting.list("alertmanagers")?;
        let is_aligned = before.has_all_alertmanagers && before.alertmanagers.len() == items.len();

        for (index, item) in items.iter().enumerate() {
            match AlertmanagerConfig::read(ALERTMANAGERS, item, env) {
                Ok(mut entry) => {
                    entry.alert_relabeling.splice(..0, common.iter().cloned());
                    self.alertmanagers.push(entry);
                }
                Err(error) => {
                    let old = before.alertmanagers.get(index).filter(|_| is_aligned);
                    self.note_fault(&format!("Alertmanager {}", index + 1), old.is_some(), &error);
                    self.alertmanagers.extend(old.cloned());
                }
            }
        }

        self.has_all_alertmanagers = self.alertmanagers.len() == items.len();
        Ok(())
    }

    /// Reports a `$(NAME)` in `tree`. The operator's sidecar would replace it anywhere in the file,
    /// but the node does so only in external labels.
    fn note_variables(&mut self, subject: &str, tree: Option<&Tree>) {
        if tree.is_some_and(has_variable) {
            let words = "has a variable of the form $(NAME), which stays text: write its value";
            self.faults.push(format!("{subject} {words}"));
        }
    }

    fn note_fault(&mut self, subject: &str, has_last_version: bool, error: &ConfigError) {
        let fate = if has_last_version { "keeps its last version" } else { "is left out" };
        self.faults.push(format!("{subject} {fate}: {:.500}", error.to_string()));
    }

    fn note_ignored(&mut self, file: &Fields<'_>, globals: &[Fields<'_>]) {
        let sections = file.entries().iter().map(|entry| entry.key.clone());
        self.ignored_keys.extend(sections.filter(|key| !SECTIONS.contains(&key.as_str())));

        for entry in globals.iter().flat_map(Fields::entries) {
            let key = format!("global.{}", entry.key);
            if !GLOBAL_KEYS.contains(&key.as_str()) && !OWN_GLOBALS.contains(&entry.key.as_str()) {
                self.ignored_keys.push(key);
            }
        }

        for (key, advice) in DATA_SECTIONS {
            if file.list(key).is_ok_and(|items| !items.is_empty()) {
                self.faults.push(format!("{key} is ignored: {advice}"));
            }
        }
    }
}

/// Parses the Prometheus operator's file, and also returns its scrape jobs one by one.
///
/// One Kubernetes object can make the whole file invalid YAML, for example with a password that is
/// not UTF-8. The text is then split into jobs, each of which the operator begins with a dash in
/// the first column, and each job is parsed separately.
fn parse_yaml(path: &Path, text: &str) -> Result<(Tree, Vec<JobItem>), ConfigError> {
    let mut texts: Vec<String> = Vec::new();
    let tree = yaml::parse_any_length(path, text).or_else(|_| {
        let mut rest = String::new();
        let mut is_in_jobs = false;
        for line in text.split_inclusive('\n') {
            if line.starts_with(|first: char| first.is_ascii_alphabetic()) {
                is_in_jobs = line.trim_end().strip_suffix(':') == Some(JOBS);
            } else if is_in_jobs && line.starts_with("- ") {
                texts.push(String::new());
            }

            match texts.last_mut().filter(|_| is_in_jobs) {
                Some(job) => job.push_str(line),
                None => rest.push_str(line),
            }
        }
        yaml::parse_any_length(path, &rest)
    })?;

    let of_tree = |tree: &Tree| {
        let name = tree.child(&["job_name"]).and_then(Tree::text).unwrap_or_default();
        JobItem { name: name.to_owned(), tree: Ok(tree.clone()) }
    };
    let list = tree.child(&[JOBS]).map_or(Ok(&[][..]), |list| crate::rules::items(JOBS, list))?;
    let mut items = Vec::from_iter(list.iter().map(of_tree));

    for text in texts {
        match yaml::parse_any_length(path, &text) {
            Ok(list) => items.extend(crate::rules::items(JOBS, &list)?.iter().map(of_tree)),
            Err(error) => {
                let name = text.lines().find_map(|line| line.get(2..)?.strip_prefix("job_name: "));
                items.push(JobItem { name: name.unwrap_or_default().into(), tree: Err(error) });
            }
        }
    }
    Ok((tree, items))
}

/// Rejects a job of a `Prometheus` object with several shards. Such a job keeps only the targets
/// whose hash belongs to the pod's shard. Every node would act as shard 0, so the other targets
/// would never be scraped.
fn check_one_shard(job: &Fields<'_>) -> Result<(), ConfigError> {
    for pair in job.items("relabel_configs")?.windows(2) {
        let regex = pair[1].text("regex")?.unwrap_or_default();
        let is_divided = pair[0].text("modulus")?.is_some_and(|modulus| modulus != "1");
        if regex.contains(SHARD_IN_ZONE) || regex.contains(SHARD) && is_divided {
            let words = "set shards: 1 in the Prometheus object; the nodes divide the targets";
            return Err(pair[0].error("modulus", words));
        }
    }
    Ok(())
}

/// Replaces each `$(NAME)`. Fails with the name of a variable that is not set.
fn expand(mut rest: &str, env: m3_s3::Env<'_>) -> Result<String, String> {
    let mut expanded = String::new();
    while let Some((before, after)) = rest.split_once("$(")
        && let Some((name, after)) = after.split_once(')')
    {
        expanded.extend([before, &env(name).ok_or(name)?]);
        rest = after;
    }
    Ok(expanded + rest)
}

/// Renames `scrape_classic_histograms` to its name in Prometheus 3. The operator writes the old key
/// if the `Prometheus` object names a version 2.
fn rename_old_key(job: &mut Tree) {
    let Node::Map(entries) = &mut job.node else { return };
    for entry in Rc::make_mut(entries) {
        if entry.key == "scrape_classic_histograms" {
            entry.key.insert_str(0, "always_");
        }
    }
}

/// Whether any value in `tree` contains a `$(NAME)` other than `$(SHARD)`.
fn has_variable(tree: &Tree) -> bool {
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    match &tree.node {
        Node::Scalar(text) => text.split("$(").skip(1).any(|after| {
            after.split_once(')').is_some_and(|(name, _)| is_name(name) && name != "SHARD")
        }),
        Node::List(items) => items.iter().any(has_variable),
        Node::Map(entries) => entries.iter().any(|entry| has_variable(&entry.value)),
        Node::Null => false,
    }
}

fn fill_in_shard(tree: &mut Tree) {
    match &mut tree.node {
        Node::Scalar(text) if text.contains(SHARD) => *text = text.replace(SHARD, "0").into(),
        Node::List(items) => Rc::make_mut(items).iter_mut().for_each(fill_in_shard),
        Node::Map(entries) => {
            Rc::make_mut(entries).iter_mut().for_each(|entry| fill_in_shard(&mut entry.value));
        }
        Node::Scalar(_) | Node::Null => {}
    }
}
