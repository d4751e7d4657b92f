//! Reads the configuration files of a running node again.

use crate::scrape::{GLOBAL_KEYS, JOB_FILES, JOBS, Jobs, document};
use crate::yaml::{self, Entry, Tree};
use crate::{Config, ConfigError, ruler, schema};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// The configuration files as they are now.
#[derive(Debug)]
pub struct Reloaded {
    pub jobs: Jobs,
    /// All values other than the scrape jobs, by their keys. A change of them needs a restart.
    pub others: BTreeMap<String, Json>,
}

impl Reloaded {
    pub fn read(
        files: &[PathBuf],
        env: impl Fn(&str) -> Option<String>,
        read_file: impl Fn(&Path) -> io::Result<String>,
    ) -> Result<Self, ConfigError> {
        let mut config = Config::default();
        let mut trees = Vec::new();
        for path in files {
            let text = read_file(path)
                .map_err(|reason| ConfigError::Read { file: path.clone(), reason })?;
            let tree = yaml::parse(path, &text, &env, &|_| false, &mut Vec::new())?;
            schema::apply(&mut config, &tree)?;
            trees.push(tree);
        }
        // The Alertmanager settings are validated but not applied here. A mistake in them would
        // prevent the node's next start.
        ruler::read_alertmanagers(&trees, &env)?;

        let mut others = BTreeMap::new();
        for Entry { key, value, .. } in trees.iter().flat_map(Tree::entries) {
            let nested =
                value.entries().iter().map(|inner| (format!("{key}.{}", inner.key), &inner.value));
            let whole = value.entries().is_empty().then(|| (key.clone(), value));
            others.extend(nested.chain(whole).map(|(key, value)| (key, document("", value))));
        }
        others.retain(|key, value| {
            !value.is_null() && ![JOBS, JOB_FILES].iter().chain(GLOBAL_KEYS).any(|of| of == key)
        });

        Ok(Self { jobs: Jobs::read(&trees, &config, &env, &read_file)?, others })
    }
}
