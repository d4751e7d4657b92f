//! Storage policies: how densely and how long a namespace keeps aggregated samples.
//!
//! As text `resolution:retention`, each a duration as [`crate::go_duration`] reads it. M3's
//! `10s@1s:2d` names a precision, too. It is read and has no effect, because samples are stored
//! with the precision that they have.
#![warn(clippy::arithmetic_side_effects)]

use crate::go_duration;
use crate::time::{NS_PER_MS, NS_PER_S};
use std::fmt;
use std::str::FromStr;

/// A resolution and a retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct StoragePolicy {
    /// Nanoseconds between samples, not negative.
    pub resolution_ns: i64,
    /// Nanoseconds for which they are kept, not negative.
    pub retention_ns: i64,
}

/// The text of an invalid storage policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a storage policy; expected resolution:retention, as in 1m:48h")]
pub struct BadPolicy(String);

impl FromStr for StoragePolicy {
    type Err = BadPolicy;

    fn from_str(text: &str) -> Result<Self, BadPolicy> {
        let length = |part| go_duration::parse(part).ok().filter(|ns| *ns >= 0);
        let parse = || {
            let (resolution, retention) = text.split_once(':')?;
            let (window, precision) = resolution.split_once('@').unwrap_or((resolution, "1s"));
            length(precision)?;
            Some(Self { resolution_ns: length(window)?, retention_ns: length(retention)? })
        };
        parse().ok_or_else(|| BadPolicy(text.to_owned()))
    }
}

/// As M3 writes it, in the largest units that divide it: `1m30s:2d`.
impl fmt::Display for StoragePolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_in_units(f, self.resolution_ns)?;
        f.write_str(":")?;
        write_in_units(f, self.retention_ns)
    }
}

#[expect(clippy::arithmetic_side_effects, reason = "a unit is not zero")]
fn write_in_units(f: &mut fmt::Formatter<'_>, ns: i64) -> fmt::Result {
    const DAY: i64 = 24 * 3600 * NS_PER_S;
    const UNITS: [(i64, &str); 8] = [
        (365 * DAY, "y"),
        (DAY, "d"),
        (3600 * NS_PER_S, "h"),
        (60 * NS_PER_S, "m"),
        (NS_PER_S, "s"),
        (NS_PER_MS, "ms"),
        (1_000, "us"),
        (1, "ns"),
    ];

    if ns <= 0 {
        return f.write_str("0s");
    }

    let mut rest = ns;
    for (unit, name) in UNITS {
        if rest >= unit {
            write!(f, "{}{name}", rest / unit)?;
            rest %= unit;
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests;
