//! Decodes attributes, and writes their values of any type as the text of a label.
//!
//! Prometheus writes doubles as JavaScript does, and so do its strategies here. The strategy `auto`
//! spells a few of them differently, and must keep that: another spelling is another series.
#![warn(clippy::arithmetic_side_effects)]

use super::messages::{Any, AnyValue};
use super::{Translation, text};
use crate::number::push_number;
use crate::proto::{Field, Reader, Value};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use m3_metric::LabelError;
use prost::Message;
use serde_json::Value as Json;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The fast path of [`pair`] for a short key and a short string, as in most attributes: every
/// length is one byte.
fn short_pair(attribute: &[u8]) -> Option<(&[u8], &[u8])> {
    let [0x0a, len @ ..0x80, rest @ ..] = attribute else { return None };
    let (key, rest) = rest.split_at_checked(usize::from(*len))?;
    let [0x12, any_len @ ..0x80, 0x0a, len @ ..0x80, value @ ..] = rest else { return None };
    let is_whole = value.len() == usize::from(*len) && *any_len == len.saturating_add(2);
    is_whole.then_some((key, value))
}

/// Key and value of an encoded `KeyValue`.
pub(super) fn pair(
    attribute: &[u8],
    translation: Translation,
) -> Result<(&str, Cow<'_, str>), LabelError> {
    if let Some((key, value)) = short_pair(attribute) {
        return Ok((text(key)?, text(value)?.into()));
    }

    let mut key = "";
    let mut value = Cow::Borrowed("");
    let mut reader = Reader::new(attribute);

    while let Some(field) = reader.next().map_err(LabelError::Malformed)? {
        match (field.number, field.value) {
            (1, Value::Bytes(bytes)) => key = text(bytes)?,
            (2, Value::Bytes(any)) => {
                let plain = Reader::new(any).next().map_err(LabelError::Malformed)?;
                value = match plain {
                    None => Cow::Borrowed(""),
                    Some(Field { number: 1, value: Value::Bytes(bytes) }) => text(bytes)?.into(),
                    Some(_) => {
                        let any = AnyValue::decode(any)
                            .map_err(|_| LabelError::Malformed("the value of an attribute"))?;
                        value_text(&any, translation)?.into()
                    }
                };
            }
            _ => {}
        }
    }

    Ok((key, value))
}

/// The value of an attribute as the value of a label: lists and maps are JSON.
fn value_text(value: &AnyValue, translation: Translation) -> Result<String, LabelError> {
    Ok(match &value.value {
        None => String::new(),
        Some(Any::Text(bytes)) => text(bytes)?.to_owned(),
        Some(Any::Bool(value)) => value.to_string(),
        Some(Any::Int(value)) => value.to_string(),
        Some(Any::Double(value)) => double_text(*value, translation),
        Some(Any::Bytes(bytes)) => BASE64.encode(bytes),
        Some(Any::List(_) | Any::Map(_)) => {
            let mut json = String::new();
            push_json(&mut json, Some(value), translation)?;
            json
        }
    })
}

fn double_text(value: f64, translation: Translation) -> String {
    let mut text = String::new();
    push_number(&mut text, value);
    if !translation.follows_prometheus {
        return text;
    }

    match text.as_str() {
        "+Inf" => "Infinity".to_owned(),
        "-Inf" => "-Infinity".to_owned(),
        _ => text.replace("e-0", "e-"),
    }
}

/// Appends a value as JSON. The decoder of protobuf limits the depth of the recursion.
fn push_json(
    out: &mut String,
    value: Option<&AnyValue>,
    translation: Translation,
) -> Result<(), LabelError> {
    match value.and_then(|value| value.value.as_ref()) {
        None => out.push_str("null"),
        Some(Any::Text(bytes)) => out.push_str(&json_string(text(bytes)?, translation)),
        Some(Any::Bool(value)) => out.push_str(&value.to_string()),
        Some(Any::Int(value)) => out.push_str(&value.to_string()),
        Some(Any::Double(value)) => out.push_str(&json_double(*value, translation)),
        Some(Any::Bytes(bytes)) => out.push_str(&json_string(&BASE64.encode(bytes), translation)),
        Some(Any::List(list)) => {
            out.push('[');
            for (at, item) in list.values.iter().enumerate() {
                out.extend((at > 0).then_some(','));
                push_json(out, Some(item), translation)?;
            }
            out.push(']');
        }
        Some(Any::Map(map)) => {
            // Sorted, so that a map has the same text in any order.
            let sorted: BTreeMap<_, _> =
                map.values.iter().map(|member| (&member.key, member.value.as_ref())).collect();

            out.push('{');
            for (at, (key, member)) in sorted.into_iter().enumerate() {
                out.extend((at > 0).then_some(','));
                out.push_str(&json_string(text(key)?, translation));
                out.push(':');
                push_json(out, member, translation)?;
            }
            out.push('}');
        }
    }

    Ok(())
}

fn json_double(value: f64, translation: Translation) -> String {
    if translation.follows_prometheus && value.is_finite() {
        return double_text(value, translation);
    }

    #[allow(clippy::cast_possible_truncation, reason = "the value is whole and small")]
    if value.fract() == 0.0 && value.abs() < 1e15 {
        return (value as i64).to_string();
    }
    Json::from(value).to_string()
}

fn json_string(text: &str, translation: Translation) -> String {
    let quoted = Json::from(text).to_string();
    if !translation.follows_prometheus {
        return quoted;
    }

    // Go's encoder escapes the separators of lines and paragraphs.
    quoted.replace('\u{2028}', r"\u2028").replace('\u{2029}', r"\u2029")
}
