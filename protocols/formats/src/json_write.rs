//! One sample as a JSON document, M3's `/api/v1/json/write`:
//! `{"tags":{"__name__":"up"},"timestamp":"1534952005.5","value":1}`.
//!
//! The timestamp is text, in Unix seconds or RFC 3339; a number is accepted too.
//!
//! Always holds: labels are checked in the order of their names, as M3 checks them.
#![warn(clippy::arithmetic_side_effects)]

use crate::{FormatError, time};
use m3_metric::{LabelError, Labels, WriteBatch};
use serde_json::{Map, Value as Json};

/// Bytes of one document. It holds a single sample.
pub const JSON_WRITE_BYTES_MAX: usize = 1 << 20;
const TIME_HINT: &str =
    "send Unix seconds (1700000000.5) or RFC 3339 (2023-11-14T22:13:20Z), before the year 2262";

/// Why a JSON write is rejected. Where M3 has a text for the error, ours begins with it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JsonWriteError {
    #[error("unexpected end of JSON input")]
    Empty,
    /// Holds the JSON parser's message, since its error can be neither cloned nor compared.
    #[error("invalid JSON: {0}")]
    Syntax(String),
    #[error("invalid JSON document: expected {expected}, found {found}")]
    Type { expected: &'static str, found: &'static str },
    #[error("invalid JSON document: expected a string as value of tag {name:?}, found {found}")]
    TagType { name: String, found: &'static str },
    #[error("invalid timestamp for the sample: \"timestamp\" is missing or empty; {TIME_HINT}")]
    NoTimestamp,
    #[error("invalid timestamp for {0}: {TIME_HINT}")]
    Timestamp(String),
    #[error("missing value: a number is expected")]
    NoValue,
    #[error("value out of range")]
    ValueRange,
    #[error("no tags")]
    NoTags,
    #[error("too many labels")]
    TooManyLabels,
    #[error(transparent)]
    Labels(#[from] LabelError),
}

/// Decodes `body` and adds its sample to `batch`.
pub fn decode(body: &[u8], batch: &mut WriteBatch) -> Result<(), FormatError> {
    if body.len() > JSON_WRITE_BYTES_MAX {
        let bytes = body.len();
        let hint = "it holds one sample";
        return Err(FormatError::JsonTooLarge { bytes, limit: JSON_WRITE_BYTES_MAX, hint });
    }
    Ok(read(body, batch)?)
}

fn read(body: &[u8], batch: &mut WriteBatch) -> Result<(), JsonWriteError> {
    if body.is_empty() {
        return Err(JsonWriteError::Empty);
    }

    let json: Json =
        serde_json::from_slice(body).map_err(|e| JsonWriteError::Syntax(e.to_string()))?;
    let Json::Object(fields) = &json else {
        return Err(expected("an object with tags, timestamp and value", &json));
    };

    let timestamp = match field(fields, "timestamp") {
        Some(Json::String(text)) if !text.is_empty() => text.clone(),
        Some(Json::Number(number)) => number.to_string(),
        None | Some(Json::Null | Json::String(_)) => return Err(JsonWriteError::NoTimestamp),
        Some(other) => return Err(expected("a timestamp", other)),
    };
    let timestamp = time::parse_exact(&timestamp).ok_or(JsonWriteError::Timestamp(timestamp))?;
    let labels = labels_of(field(fields, "tags"))?;
    let value = match field(fields, "value") {
        Some(Json::Number(number)) => number.as_f64().ok_or(JsonWriteError::ValueRange)?,
        None | Some(Json::Null) => return Err(JsonWriteError::NoValue),
        Some(other) => return Err(expected("a number as value", other)),
    };

    let series = batch.series(&labels).ok_or(JsonWriteError::TooManyLabels)?;
    batch.append(series, timestamp, value);
    Ok(())
}

/// Finds a field by its name in lower case, or else in any case: Go, and so M3, accepts both.
fn field<'a>(fields: &'a Map<String, Json>, name: &str) -> Option<&'a Json> {
    fields.get(name).or_else(|| {
        fields.iter().find(|(given, _)| given.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    })
}

fn labels_of(tags: Option<&Json>) -> Result<Labels, JsonWriteError> {
    let pairs = match tags {
        None | Some(Json::Null) => return Err(JsonWriteError::NoTags),
        Some(Json::Object(pairs)) => pairs,
        Some(other) => return Err(expected("an object of strings as tags", other)),
    };
    let mut texts = Vec::with_capacity(pairs.len());
    for (name, value) in pairs {
        let value = match value {
            Json::String(value) => value.as_str(),
            Json::Null => "",
            _ => return Err(JsonWriteError::TagType { name: name.clone(), found: type_of(value) }),
        };
        texts.push((name.as_str(), value));
    }

    texts.sort_unstable();
    Ok(Labels::from_pairs(texts)?)
}

const fn expected(expected: &'static str, found: &Json) -> JsonWriteError {
    JsonWriteError::Type { expected, found: type_of(found) }
}

const fn type_of(value: &Json) -> &'static str {
    match value {
        Json::Null => "null",
        Json::Bool(_) => "a boolean",
        Json::Number(_) => "a number",
        Json::String(_) => "a string",
        Json::Array(_) => "a list",
        Json::Object(_) => "an object",
    }
}

#[cfg(test)]
mod tests;
