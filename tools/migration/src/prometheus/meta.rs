//! A block's `meta.json`, with the additions of Thanos and Mimir, and the ULIDs that name blocks.
//!
//! The file has no checksum. So its times only choose blocks, and never cut off samples.

use super::file::{corrupt, io_error};
use crate::MigrationError;
use m3_io::blocking;
use serde_json::Value;
use std::ops::Range;
use std::path::Path;

pub(super) const FILE: &str = "meta.json";
/// Enough for a block that was compacted from 400,000 others.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// Crockford's base 32.
const ULID_DIGITS: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
const ULID_LEN: usize = 26;
/// External labels by which Mimir and Cortex organize blocks. Their queries do not show them.
const INTERNAL_LABELS: [&str; 5] =
    ["__org_id__", "__ingester_id__", "__shard_id__", "__compactor_shard_id__", "__out_of_order__"];

#[derive(Debug)]
pub(super) struct Meta {
    pub(super) ulid: String,
    pub(super) times_ms: Range<i64>,
    /// The blocks from which this one was compacted.
    pub(super) parents: Vec<String>,
    /// The blocks in which its samples were first stored, sorted.
    pub(super) sources: Vec<String>,
    /// The external labels, sorted by name.
    labels: Vec<(String, String)>,
    pub(super) has_tombstones: bool,
    pub(super) is_deletable: bool,
    pub(super) is_downsampled: bool,
    /// Whether it has only some of the samples of its time: late ones, or those of ended series.
    pub(super) is_partial: bool,
    /// Changes with the file.
    pub(super) checksum: u32,
}

impl Meta {
    pub(super) fn read(dir: &Path) -> Result<Self, MigrationError> {
        let path = dir.join(FILE);
        let bytes = blocking::read_file(&path, FILE_BYTES_MAX).map_err(io_error("read", &path))?;
        let json = serde_json::from_slice(&bytes).map_err(|error| {
            let lines = bytes.split_inclusive(|byte| *byte == b'\n');
            let before: usize = lines.take(error.line().saturating_sub(1)).map(<[u8]>::len).sum();
            corrupt(&path, (before + error.column()) as u64, error.to_string())
        })?;

        Self::from_json(&json, crc32c::crc32c(&bytes)).map_err(|(key, expected)| {
            let key = format!("\"{key}\"");
            let offset = memchr::memmem::find(&bytes, key.as_bytes()).unwrap_or(0);
            corrupt(&path, offset as u64, format!("{key} must be {expected}"))
        })
    }

    /// The error is a key and what its value must be.
    fn from_json(json: &Value, checksum: u32) -> Result<Self, (&'static str, &'static str)> {
        if json["version"] != 1 {
            return Err(("version", "1"));
        }

        let ulid_of = |json: &Value| json.as_str().filter(|text| is_ulid(text)).map(str::to_owned);
        let time = |key| json[key].as_i64().ok_or((key, "a time in milliseconds"));
        let times_ms = time("minTime")?..time("maxTime")?;
        if times_ms.start > times_ms.end {
            return Err(("maxTime", "after \"minTime\""));
        }

        let compaction = &json["compaction"];
        let thanos = &json["thanos"];
        let list = |key| compaction[key].as_array().into_iter().flatten();
        let parents = list("parents").map(|parent| ulid_of(&parent["ulid"]));
        let sources = list("sources").map(ulid_of).collect::<Option<Vec<_>>>();
        let mut sources = sources.ok_or(("sources", "a list of ULIDs"))?;
        sources.sort_unstable();
        sources.dedup();

        let label = |(name, value): (&String, &Value)| Some((name.clone(), value.as_str()?.into()));
        let labels = match &thanos["labels"] {
            Value::Null => Some(Vec::new()),
            other => other.as_object().and_then(|labels| labels.iter().map(label).collect()),
        };
        let mut labels = labels.ok_or(("labels", "an object of strings"))?;
        labels.sort_unstable();

        let resolution = match &thanos["downsample"]["resolution"] {
            Value::Null => 0,
            other => other.as_u64().ok_or(("resolution", "a number of milliseconds"))?,
        };

        Ok(Self {
            ulid: ulid_of(&json["ulid"]).ok_or(("ulid", "a ULID"))?,
            times_ms,
            parents: parents.collect::<Option<_>>().ok_or(("parents", "a list of blocks"))?,
            sources,
            labels,
            has_tombstones: json["stats"]["numTombstones"].as_u64().is_some_and(|count| count > 0),
            is_deletable: compaction["deletable"] == true,
            is_downsampled: resolution > 0,
            is_partial: list("hints")
                .filter_map(Value::as_str)
                .any(|hint| hint.starts_with("from-")),
            checksum,
        })
    }

    /// The labels that Thanos adds to all series of the block, sorted by name.
    pub(super) fn external_labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let labels = self.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        labels.filter(|(name, value)| !value.is_empty() && !INTERNAL_LABELS.contains(name))
    }

    /// Whether all of `other` was compacted into this block, perhaps in several steps. A block with
    /// other labels may be one of Mimir's shards, which has only some of the series.
    pub(super) fn replaces(&self, other: &Self) -> bool {
        let has_sources = (1..self.sources.len()).contains(&other.sources.len())
            && other.sources.iter().all(|source| self.sources.binary_search(source).is_ok());
        let is_child = self.ulid != other.ulid && self.parents.contains(&other.ulid);
        self.labels == other.labels && (is_child || has_sources)
    }
}

pub(super) fn is_ulid(text: &str) -> bool {
    let is_digit = |byte: u8| ULID_DIGITS.contains(&byte.to_ascii_uppercase());
    text.len() == ULID_LEN && text.bytes().all(is_digit) && text < "8"
}

/// The ULID of 48 bits of time and 80 random ones.
pub(super) fn ulid(now_ms: u64, random: &[u8]) -> String {
    let bits =
        random[..10].iter().fold(u128::from(now_ms), |bits, byte| bits << 8 | u128::from(*byte));
    let digit = |at: usize| char::from(ULID_DIGITS[(bits >> (5 * at)) as usize % 32]);
    (0..ULID_LEN).rev().map(digit).collect()
}
