//! The shared files `~/.aws/config` and `~/.aws/credentials`.

use crate::error::RequestError;
use m3_io::blocking;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;

const FILE_BYTES_MAX: u64 = 16 << 20;

/// The settings of one section. A nested one has its parent before its name, as `s3.endpoint_url`.
pub(super) type Section = BTreeMap<String, String>;

/// Where the files are, and whether a variable has named each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Files {
    pub(super) config: Option<(PathBuf, bool)>,
    pub(super) credentials: Option<(PathBuf, bool)>,
}

/// The sections of both files, by names such as `profile default` and `services local`.
#[derive(Default)]
pub(super) struct Profiles(BTreeMap<String, Section>);

impl Profiles {
    /// Reads the files. Where both have a setting, that of the credentials file counts.
    pub(super) fn read(files: &Files) -> Result<Self, RequestError> {
        let mut profiles = Self::default();
        for (file, is_config) in [(&files.config, true), (&files.credentials, false)] {
            let Some((path, is_named)) = file else { continue };
            match blocking::read_file(path, FILE_BYTES_MAX) {
                Ok(bytes) => profiles.add(&String::from_utf8_lossy(&bytes), is_config),
                // A service often has a home that it may not read.
                Err(error) if error.kind() == ErrorKind::NotFound || !is_named => {}
                Err(error) => return Err(error.into()),
            }
        }

        Ok(profiles)
    }

    fn add(&mut self, text: &str, is_config: bool) {
        let mut section = String::new();
        let mut parent = None;

        for raw in text.trim_start_matches('\u{feff}').lines() {
            let line = without_comment(raw).trim();
            if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                let name = name.split_whitespace().collect::<Vec<_>>().join(" ");
                let is_bare = !is_config || name == "default";
                section = if is_bare { format!("profile {name}") } else { name };
                self.0.entry(section.clone()).or_default();
                parent = None;
            } else if let Some((key, value)) = line.split_once('=') {
                let mut key = key.trim().to_lowercase();
                let value = value.trim();
                match &parent {
                    Some(parent) if raw.starts_with([' ', '\t']) => key = format!("{parent}.{key}"),
                    _ => parent = value.is_empty().then(|| key.clone()),
                }
                if !value.is_empty() {
                    self.0.entry(section.clone()).or_default().insert(key, value.to_owned());
                }
            }
        }
    }

    /// The section `name` of a `kind`, which is `profile` or `services`.
    pub(super) fn section(&self, kind: &str, name: &str) -> Option<&Section> {
        self.0.get(&format!("{kind} {name}"))
    }
}

/// A comment begins a line or follows a blank.
fn without_comment(line: &str) -> &str {
    let is_comment = |at: &usize| *at == 0 || line[..*at].ends_with([' ', '\t']);
    line.match_indices(['#', ';']).map(|(at, _)| at).find(is_comment).map_or(line, |at| &line[..at])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_files_are_merged() {
        let mut profiles = Profiles::default();
        let config = "[default]\r\nregion=one\r\n[ profile  b ] ; note\nRegion = two # note\n\
                      s3 =\n  endpoint_url = nested\nkey = old\n# gone = 1\n[c]\nregion = three\n";
        profiles.add(config, true);
        profiles.add("[b]\nkey = a=b#c\n", false);
        assert_eq!(profiles.section("profile", "default").unwrap()["region"], "one");

        let found = profiles.section("profile", "b").unwrap().iter();
        let found: Vec<_> = found.map(|(key, value)| format!("{key} {value}")).collect();
        assert_eq!(found, ["key a=b#c", "region two", "s3.endpoint_url nested"]);
        assert!(profiles.section("profile", "c").is_none(), "the config file needs the word");
    }
}
