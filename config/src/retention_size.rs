//! `retentionSize`, and Prometheus' keys for it.

use crate::findings::bad_value;
use crate::values::{RETENTION_BYTES_MIN, print_size, read_size};
use crate::yaml::Tree;
use crate::{Config, ConfigError, prometheus};
use std::fmt;

pub(super) const SIZE: &str = "a size from 1MB, as in 500GB";
pub(super) const PERCENTAGE: &str = "a number from 0 to 100";

/// The disk space that a node may use.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum SizeLimit {
    Bytes(u64),
    /// A percentage of the size of the data directory's file system.
    Percent(f64),
}

impl SizeLimit {
    #[must_use]
    pub fn bytes(self, file_system_bytes: u64) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Percent(percent) => (file_system_bytes as f64 * percent / 100.0) as u64,
        }
    }

    /// Parses a size or a percentage. Returns `Some(None)` for no limit, which zero also means, and
    /// `None` if `text` is invalid.
    pub(super) fn read(text: &str) -> Option<Option<Self>> {
        if let Some(number) = text.strip_suffix('%') {
            let percent = number.trim().parse().ok().filter(|one| (0.0..=100.0).contains(one))?;
            return Some((percent > 0.0).then_some(Self::Percent(percent)));
        }

        match if matches!(text, "" | "none") { 0 } else { read_size(text)? } {
            0 => Some(None),
            bytes => (bytes >= RETENTION_BYTES_MIN).then_some(Some(Self::Bytes(bytes))),
        }
    }
}

impl fmt::Display for SizeLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(bytes) => f.write_str(&print_size(*bytes)),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

pub(super) fn read_prometheus_size(
    config: &mut Config,
    key: &str,
    tree: &Tree,
) -> Result<(), ConfigError> {
    let bytes = tree.text().and_then(prometheus::read_retention_size);
    let limit = bytes.and_then(|bytes| SizeLimit::read(&bytes.to_string()));
    let limit = limit.ok_or_else(|| bad_value(tree, key, SIZE))?;
    if !matches!(config.retention_size, Some(SizeLimit::Percent(_))) {
        config.retention_size = limit;
    }
    Ok(())
}

pub(super) fn read_prometheus_percentage(
    config: &mut Config,
    key: &str,
    tree: &Tree,
) -> Result<(), ConfigError> {
    if tree.text() == Some("") {
        return Ok(());
    }

    let limit = SizeLimit::read(&format!("{}%", tree.canonical()));
    let limit = limit.ok_or_else(|| bad_value(tree, key, PERCENTAGE))?;
    config.retention_size = limit.or(config.retention_size);
    Ok(())
}
