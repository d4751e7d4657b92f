//! Configuration files: the result is a configuration, or an error that names a line of the file.
//! The configuration that the node prints gives the same configuration again.

use m3_config::{Config, ConfigError, Location, Sources};
use std::io;
use std::path::{Path, PathBuf};

pub(crate) const FILE: &str = "node.yml";

pub fn run(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let config = match load(text) {
        Ok(config) => config,
        Err(error) => return check(text, &error),
    };
    let printed = config.text();
    let again = load(&printed)
        .unwrap_or_else(|error| panic!("what is printed can be read: {error}\n{printed}"));

    // Ignored and unsupported keys are printed only in a comment, so they do not load back.
    let mut wanted = Config { ignored_keys: Vec::new(), unsupported_keys: Vec::new(), ..config };
    wanted.prometheus.problems.clear();
    // Default addresses are printed like given ones.
    wanted.given_addresses.clone_from(&again.given_addresses);
    // The secrets for connections to other data centers (`sites`) are not printed, so they do not
    // load back. This compares the `Debug` output, which hides the secrets too.
    assert_eq!(format!("{:?}", again.sites), format!("{:?}", wanted.sites), "{printed}");
    wanted.sites = again.sites.clone();
    assert_eq!(again, wanted, "{printed}");
}

fn load(text: &str) -> Result<Config, ConfigError> {
    let env = |name: &str| match name {
        "SET" => Some("1".to_owned()),
        "EMPTY" => Some(String::new()),
        _ => None,
    };

    let read = |path: &Path| -> io::Result<String> {
        if path == Path::new(FILE) {
            Ok(text.to_owned())
        } else {
            Ok("from another file".to_owned())
        }
    };
    Config::load(&Sources { files: vec![FILE.into()], ..Sources::default() }, env, read)
}

pub(crate) fn check(text: &str, error: &ConfigError) {
    let words = error.to_string();
    assert!(!words.is_empty() && words.len() <= 4 * text.len() + 1000, "{} bytes", words.len());

    let (ConfigError::Yaml { location, .. }
    | ConfigError::Variable { location, .. }
    | ConfigError::UnknownKey { location, .. }
    | ConfigError::BadValue { location, .. }
    | ConfigError::Rule { location, .. }) = error
    else {
        return;
    };
    let Location::File { file, line } = location else { panic!("no flag was given: {location}") };
    assert_eq!(file, &PathBuf::from(FILE));

    // The YAML parser may count any of YAML's line breaks, and one more line at the end.
    let breaks =
        text.chars().filter(|c| matches!(c, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}'));
    assert!((1..=breaks.count() as u64 + 2).contains(line), "{words} in {text:?}");
}
