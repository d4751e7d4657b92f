//! Loads a configuration in tests. Those of the command line are in `tests/it/config_files.rs`.

use crate::{Config, SETTINGS, Sources};
use std::io;
use std::path::Path;

/// Loads `args`, which are pairs of `-f` and a file, or of a setting's flag and its value.
pub(crate) fn load_with(
    args: &[&str],
    files: &[(&str, &str)],
    env: &[(&str, &str)],
) -> Result<Config, String> {
    let mut sources = Sources::default();
    for [flag, value] in args.as_chunks().0 {
        match flag.strip_prefix("--") {
            None => sources.files.push(value.into()),
            Some(flag) => {
                let setting = SETTINGS.iter().find(|setting| setting.flag == flag);
                sources.flags.push((setting.expect("a setting's flag"), (*value).to_owned()));
            }
        }
    }

    let variable = |name: &str| {
        let found = env.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| (*value).to_owned())
    };
    let read = |path: &Path| {
        let found = files.iter().find(|(known, _)| Path::new(known) == path);
        found.map(|(_, text)| (*text).to_owned()).ok_or(io::ErrorKind::NotFound.into())
    };
    Config::load(&sources, variable, read).map_err(|error| error.to_string())
}
