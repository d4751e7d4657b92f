//! Reads the rule files that the Prometheus operator generates from `PrometheusRule` objects.
//!
//! Always holds: a file with a mistake keeps its last valid version, and affects no other file.

use m3_config::expand_glob;
use m3_config::operator::{Output, with_plain_line_breaks};
use m3_io::external::{self, FILE_TIMEOUT};
use m3_io::{blocking, run_blocking};
use m3_ruler::file::{parse_file, write_file};
use m3_ruler::limits::FILE_BYTES_MAX;
use m3_state::settings::rule_files::Namespace;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The Prometheus operator always lists this many `ConfigMap` directories, even if only the first
/// exists.
const RESERVED_DIRECTORIES: usize = 3;
/// The characters of a UID, as in `0a1b2c3d-0a1b-0a1b-0a1b-0a1b2c3d4e5f`.
const UID_CHARS: usize = 36;

#[derive(Default)]
pub(crate) struct OperatorFiles {
    /// The Prometheus operator's configuration from which the other fields were computed.
    output: Arc<Output>,
    contents: Contents,
    pub valid: Vec<Namespace>,
    /// The names of the files that have never been valid while this node has run.
    pub invalid: Vec<String>,
    pub faults: Vec<String>,
}

#[derive(Default, PartialEq)]
struct Contents {
    /// Each file's text, or why it cannot be read. The keys omit the directory of the `ConfigMap`,
    /// since the operator moves a file to another `ConfigMap` when other files grow.
    files: BTreeMap<PathBuf, Result<String, String>>,
    missing_directories: Vec<PathBuf>,
}

impl OperatorFiles {
    /// Reads the rule files that are listed in `output`, the Prometheus operator's parsed
    /// configuration. Returns `None` if nothing has changed.
    pub(crate) async fn read_again(
        self: Arc<Self>,
        output: Arc<Output>,
    ) -> io::Result<Option<Self>> {
        let mut contents = Contents::default();
        if !output.rule_files.is_empty() {
            let patterns = output.rule_files.clone();
            let subject = external::subject_of(&patterns);
            contents = external::run(&subject, FILE_TIMEOUT, move || read(&patterns)).await??;
        }

        if contents == self.contents && defaults_of(&output) == defaults_of(&self.output) {
            return Ok(None);
        }
        Ok(Some(run_blocking(move || self.updated(output, contents)).await))
    }
}

const fn defaults_of(output: &Output) -> [Option<Duration>; 2] {
    [output.evaluation_interval, output.query_offset]
}

/// Reads the files that match `patterns`, with blocking I/O.
fn read(patterns: &[PathBuf]) -> io::Result<Contents> {
    let mut contents = Contents::default();
    let mut bytes_left = FILE_BYTES_MAX;

    for (index, pattern) in patterns.iter().enumerate() {
        let directory = pattern.parent().unwrap_or(pattern);
        let paths = expand_glob(pattern)?;
        let is_reserved = (1..RESERVED_DIRECTORIES).contains(&index);
        if paths.is_empty() && !is_reserved && !directory.try_exists()? {
            // The operator always creates the first directory. If it is missing, the mount is
            // broken, and going on would treat all rules as deleted.
            if index == 0 {
                return Err(io::Error::other(format!("{} is not mounted", directory.display())));
            }
            contents.missing_directories.push(directory.to_owned());
        }

        for path in paths {
            let text = match blocking::read_file(&path, bytes_left as u64) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(error) => Err(error.to_string()),
                Ok(bytes) => String::from_utf8(bytes).map_err(|_| "it is not UTF-8".to_owned()),
            };
            bytes_left -= text.as_ref().map_or(0, String::len);

            let root = path.parent().and_then(Path::parent).unwrap_or(directory);
            contents.files.insert(root.join(path.file_name().unwrap_or_default()), text);
        }
    }
    Ok(contents)
}

/// Removes the UID from a name of the form `NAMESPACE-NAME-UID.yaml`; `None` for any other name. An
/// object that is deleted and created again gets a new UID, but this way it keeps the identity of
/// its groups, and so their alerts.
fn without_uid(path: &str) -> Option<String> {
    let stem = path.strip_suffix(".yaml")?;
    let (object, uid) = stem.split_at_checked(stem.len().checked_sub(UID_CHARS)?)?;
    let is_uid = uid.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    Some(format!("{}.yaml", object.strip_suffix('-').filter(|_| is_uid)?))
}

impl OperatorFiles {
    /// Validates the new `contents`, keeping the last valid version of each invalid file. This is
    /// slow, so call it on a helper thread.
    fn updated(&self, output: Arc<Output>, contents: Contents) -> Self {
        let mut valid = Vec::new();
        let mut invalid = Vec::new();
        let mut faults = Vec::from_iter(contents.missing_directories.iter().map(|directory| {
            format!("those in {} are missing: mount that ConfigMap", directory.display())
        }));

        // Names can collide without the UID: namespace `a-b` with name `c`, and namespace `a` with
        // name `b-c`. Such files keep their UIDs.
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        for (path, text) in &contents.files {
            let path = path.display().to_string();
            by_name
                .entry(without_uid(&path).unwrap_or(path.clone()))
                .or_default()
                .push((path, text));
        }

        for (short, files) in by_name {
            let is_unique = files.len() == 1;
            for (path, text) in files {
                let name = if is_unique { short.clone() } else { path };
                match text.clone().and_then(|text| with_defaults(&text, &output)) {
                    Ok(yaml) => valid.push(Namespace { name, yaml }),
                    Err(why) => {
                        let old = self.valid.iter().find(|old| old.name == name);
                        let fate = old.map_or("is left out", |_| "keeps its last version");
                        faults.push(format!("{name} {fate}: {why:.500}"));
                        valid.extend(old.cloned());
                        invalid.extend(old.is_none().then_some(name));
                    }
                }
            }
        }
        Self { output, contents, valid, invalid, faults }
    }
}

/// Validates a rule file, and returns it with the Prometheus operator's default interval and query
/// offset written into each group that sets none. The node's own defaults must not apply to it.
fn with_defaults(text: &str, output: &Output) -> Result<String, String> {
    let [interval_ms, offset_ms] = defaults_of(output).map(|span| Some(span?.as_millis() as i64));
    let mut groups =
        parse_file(&with_plain_line_breaks(text)).map_err(|why| why.to_string())?.value;
    for group in &mut groups {
        group.interval_ms = group.interval_ms.or(interval_ms);
        group.query_offset_ms = group.query_offset_ms.or(offset_ms);
    }

    // The result is validated again: the defaults may conflict with other keys, and may push the
    // file over its size limit.
    let written = write_file(&groups);
    parse_file(&written).map_err(|why| why.to_string())?;
    Ok(written)
}
