//! M3's setting `m3db.query.limits`: how much all queries of a node may read per lookback period.
//!
//! Invariant: a stored document was validated when it was set. One that is invalid anyway sets no
//! limit, so that it never keeps a node from starting.

use m3_io::boxed;
use serde_json::{Map, Value};

use m3_metric::Span;

use crate::Error;
use crate::documents::{QUERY_LIMITS_SETTING, Scope};
use crate::jsonpb::{self, Canonical};
use crate::kv::Kv;
use crate::topic::setting_message;

/// M3's default lookback period.
pub const LOOKBACK: Span = Span::from_s(15);

/// How much of one kind all queries may read per lookback period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueryLimit {
    /// Queries are rejected from this count on; 0 is no limit.
    pub most: u64,
    /// The lookback period; positive.
    pub lookback: Span,
    /// Whether all queries are rejected (`forceExceeded`), for testing how clients react.
    pub is_forced: bool,
    /// Whether all queries report that they waited (`forceWaited`).
    pub is_wait_forced: bool,
}

impl Default for QueryLimit {
    fn default() -> Self {
        Self { most: 0, lookback: LOOKBACK, is_forced: false, is_wait_forced: false }
    }
}

/// The configured limits; `None` where one is not set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueryLimits {
    /// Series times blocks that matched (`maxRecentlyQueriedSeriesBlocks`).
    pub blocks: Option<QueryLimit>,
    /// Bytes that were read from disk (`maxRecentlyQueriedSeriesDiskBytesRead`).
    pub disk_bytes: Option<QueryLimit>,
    /// Series that were read (`maxRecentlyQueriedSeriesDiskRead`).
    pub series: Option<QueryLimit>,
    /// Label names and values that were listed (`maxRecentlyQueriedMetadataRead`).
    pub metadata: Option<QueryLimit>,
}

/// Why a value of the setting is invalid.
#[derive(Debug, thiserror::Error)]
pub enum BadLimits {
    #[error(transparent)]
    Document(#[from] jsonpb::BadDocument),
    #[error("{name}: query limit requires {field} >= 0 ({value}); 0 is the default")]
    Negative { name: &'static str, field: &'static str, value: i64 },
}

impl QueryLimits {
    /// Reads the canonical form of the setting's value. Fails if a limit or lookback is negative.
    pub fn read(canonical: &Map<String, Value>) -> Result<Self, BadLimits> {
        let limit = |name| canonical.object(name).map(|found| read(name, found)).transpose();
        Ok(Self {
            blocks: limit("maxRecentlyQueriedSeriesBlocks")?,
            disk_bytes: limit("maxRecentlyQueriedSeriesDiskBytesRead")?,
            series: limit("maxRecentlyQueriedSeriesDiskRead")?,
            metadata: limit("maxRecentlyQueriedMetadataRead")?,
        })
    }

    /// Loads the limits of the environment that the node serves.
    #[boxed]
    pub async fn load(kv: &dyn Kv) -> Result<Self, Error> {
        let key = Scope::default().setting_key(QUERY_LIMITS_SETTING);
        let Some(found) = kv.get(&key).await? else { return Ok(Self::default()) };
        let read = parse(&found.value);
        Ok(read.unwrap_or_else(|why| {
            tracing::warn!(
                key,
                %why,
                "ignoring invalid query limits in the KV store: set them again"
            );
            Self::default()
        }))
    }
}

fn parse(document: &[u8]) -> Result<QueryLimits, BadLimits> {
    let message = setting_message(QUERY_LIMITS_SETTING).expect("the setting is known");
    let value = jsonpb::parse(document)?;
    QueryLimits::read(&jsonpb::read(&value, message)?)
}

fn read(name: &'static str, limit: &Map<String, Value>) -> Result<QueryLimit, BadLimits> {
    let count = |field| {
        let value = limit.int(field);
        u64::try_from(value).map_err(|_| BadLimits::Negative { name, field, value })
    };
    let lookback = match limit.int("lookbackSeconds") {
        0 => LOOKBACK,
        seconds => Span::from_s(seconds),
    };
    count("lookbackSeconds")?;

    Ok(QueryLimit {
        most: count("limit")?,
        lookback,
        is_forced: limit.flag("forceExceeded"),
        is_wait_forced: limit.flag("forceWaited"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_with_and_without_defaults() {
        let set = parse(
            br#"{"maxRecentlyQueriedSeriesBlocks":{"limit":"7","lookbackSeconds":3},
                 "max_recently_queried_metadata_read":{"forceExceeded":true,"forceWaited":true}}"#,
        );
        let blocks = QueryLimit { most: 7, lookback: Span::from_s(3), ..QueryLimit::default() };
        let metadata =
            QueryLimit { is_forced: true, is_wait_forced: true, ..QueryLimit::default() };
        let blocks = Some(blocks);
        let metadata = Some(metadata);
        assert_eq!(set.unwrap(), QueryLimits { blocks, metadata, ..QueryLimits::default() });
        assert_eq!(parse(b"{}").unwrap(), QueryLimits::default());
    }

    #[test]
    fn negative_limits_are_rejected() {
        for (text, part) in [
            (r#"{"limit":-1}"#, "limit >= 0 (-1)"),
            (r#"{"lookbackSeconds":-5}"#, "lookbackSeconds >= 0 (-5)"),
        ] {
            let text = format!(r#"{{"maxRecentlyQueriedSeriesDiskRead":{text}}}"#);
            let why = parse(text.as_bytes()).unwrap_err().to_string();
            assert!(why.contains(part), "{why}");
        }

        let forever =
            r#"{"maxRecentlyQueriedSeriesDiskRead":{"lookbackSeconds":"9223372036854775807"}}"#;
        let series = parse(forever.as_bytes()).unwrap().series.unwrap();
        assert_eq!(series.lookback, Span(i64::MAX));
    }
}
