//! Decodes attributes, and writes their values of any type as the text of a label.
//!
//! Prometheus writes doubles as JavaScript does, and so do its strategies here. The strategy `auto`
//! spells a few of them differently, and must keep that: another spelling is another series.
#![warn(clippy::arithmetic_side_effects)]

use super::messages::{Any, AnyValue, KeyValue};
use super::{Translation, text};
use crate::number::push_number;
use crate::proto::{Field, Reader, Value};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use m3_metric::LabelError;
use prost::Message;
use serde::Serialize;
use serde_json::Value as Json;
use serde_json::ser::{Formatter, Serializer};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;

/// The fast path of [`pair`] for a short key and a short string, as in most attributes: every
/// length is one byte.
fn short_pair(attribute: &[u8]) -> Option<(&[u8], &[u8])> {
    let [0x0a, len @ ..0x80, rest @ ..] = attribute else { return None };
    let (key, rest) = rest.split_at_checked(usize::from(*len))?;
    let [0x12, any_len @ ..0x80, 0x0a, len @ ..0x80, value @ ..] = rest else { return None };
    let is_whole = value.len() == usize::from(*len) && *any_len == len.saturating_add(2);
    is_whole.then_some((key, value))
}

/// Key and value of an encoded [`KeyValue`].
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
        Some(nested) => json_text(&json(nested, translation)?, translation),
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

/// The decoder of protobuf limits the depth of the recursion.
fn json(value: &Any, translation: Translation) -> Result<Json, LabelError> {
    let of = |any: &AnyValue| any.value.as_ref().map_or(Ok(Json::Null), |v| json(v, translation));
    let is_integer =
        |value: f64| !translation.follows_prometheus && value.fract() == 0.0 && value.abs() < 1e15;

    Ok(match value {
        Any::Text(bytes) => text(bytes)?.into(),
        Any::Bool(value) => (*value).into(),
        Any::Int(value) => (*value).into(),
        #[allow(clippy::cast_possible_truncation, reason = "the value is whole and small")]
        Any::Double(value) if is_integer(*value) => (*value as i64).into(),
        Any::Double(value) => (*value).into(),
        Any::Bytes(bytes) => BASE64.encode(bytes).into(),
        Any::List(list) => Json::Array(list.values.iter().map(of).collect::<Result<_, _>>()?),
        Any::Map(map) => {
            let pair = |pair: &KeyValue| {
                let value = pair.value.as_ref().map_or(Ok(Json::Null), of)?;
                Ok((text(&pair.key)?.to_owned(), value))
            };
            // Sorted, so that a map has the same text in any order.
            let sorted = map.values.iter().map(pair).collect::<Result<BTreeMap<_, _>, _>>()?;
            Json::Object(sorted.into_iter().collect())
        }
    })
}

fn json_text(json: &Json, translation: Translation) -> String {
    if !translation.follows_prometheus {
        return json.to_string();
    }

    let mut serializer = Serializer::with_formatter(Vec::new(), Doubles(translation));
    json.serialize(&mut serializer).expect("writing to a Vec succeeds");
    let text = String::from_utf8(serializer.into_inner()).expect("JSON is UTF-8");

    // Go's encoder escapes the separators of lines and paragraphs.
    text.replace('\u{2028}', r"\u2028").replace('\u{2029}', r"\u2029")
}

/// Compact JSON whose doubles are spelled by [`double_text`].
struct Doubles(Translation);

impl Formatter for Doubles {
    fn write_f64<W: ?Sized + io::Write>(&mut self, writer: &mut W, value: f64) -> io::Result<()> {
        writer.write_all(double_text(value, self.0).as_bytes())
    }
}
