//! Converts OTLP's JSON encoding to its protobuf encoding.
//!
//! The JSON is protobuf's own mapping: names in lowerCamelCase, 64-bit integers as text. So a table
//! of names, numbers and types suffices, and there is one decoder for both forms. The values of
//! fields that the decoder does not use are not looked at.
//!
//! The document is never in memory as a tree, which would take twenty times its length: each value
//! is written as soon as it is read.
//!
//! Format: "JSON Protobuf Encoding" of OTLP 1.x.
#![warn(clippy::arithmetic_side_effects)]

use super::malformed;
use crate::FormatError;
use crate::proto::{put_bytes, put_fixed64, put_varint, zigzag};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::fmt::Formatter;

/// Bytes of a JSON document, as much as a Collector takes by default.
pub const JSON_BYTES_MAX: usize = 20 << 20;

/// How a field is written.
#[derive(Clone, Copy)]
enum Kind {
    Text,
    Double,
    /// An unsigned integer with a fixed length.
    Fixed,
    /// A signed integer with a fixed length.
    SignedFixed,
    Int,
    /// An integer of either sign, zigzagged.
    Signed,
    Bool,
    Temporality,
    /// Bytes in hex, as OTLP writes ids; others are omitted.
    Id,
    Message(&'static Schema),
}

/// Name, number and type.
type Field = (&'static str, u64, Kind);
/// The fields of a message.
type Schema = &'static [Field];

static REQUEST: Schema = &[("resourceMetrics", 1, Kind::Message(&RESOURCE_METRICS))];
static RESOURCE_METRICS: Schema = &[
    ("resource", 1, Kind::Message(&RESOURCE)),
    ("scopeMetrics", 2, Kind::Message(&SCOPE_METRICS)),
];
static RESOURCE: Schema = &[("attributes", 1, Kind::Message(&KEY_VALUE))];
static SCOPE_METRICS: Schema = &[
    ("scope", 1, Kind::Message(&SCOPE)),
    ("metrics", 2, Kind::Message(&METRIC)),
    ("schemaUrl", 3, Kind::Text),
];
static SCOPE: Schema = &[
    ("name", 1, Kind::Text),
    ("version", 2, Kind::Text),
    ("attributes", 3, Kind::Message(&KEY_VALUE)),
];
static METRIC: Schema = &[
    ("name", 1, Kind::Text),
    ("description", 2, Kind::Text),
    ("unit", 3, Kind::Text),
    ("gauge", 5, Kind::Message(&NUMBERS)),
    ("sum", 7, Kind::Message(&NUMBERS)),
    ("histogram", 9, Kind::Message(&HISTOGRAM)),
    ("exponentialHistogram", 10, Kind::Message(&EXPONENTIAL)),
    ("summary", 11, Kind::Message(&SUMMARY)),
];
static NUMBERS: Schema = &[
    ("dataPoints", 1, Kind::Message(&NUMBER_POINT)),
    ("aggregationTemporality", 2, Kind::Temporality),
    ("isMonotonic", 3, Kind::Bool),
];
static HISTOGRAM: Schema = &[
    ("dataPoints", 1, Kind::Message(&HISTOGRAM_POINT)),
    ("aggregationTemporality", 2, Kind::Temporality),
];
static EXPONENTIAL: Schema = &[
    ("dataPoints", 1, Kind::Message(&EXPONENTIAL_POINT)),
    ("aggregationTemporality", 2, Kind::Temporality),
];
static SUMMARY: Schema = &[("dataPoints", 1, Kind::Message(&SUMMARY_POINT))];
static NUMBER_POINT: Schema = &[
    ("startTimeUnixNano", 2, Kind::Fixed),
    ("timeUnixNano", 3, Kind::Fixed),
    ("asDouble", 4, Kind::Double),
    ("exemplars", 5, Kind::Message(&EXEMPLAR)),
    ("asInt", 6, Kind::SignedFixed),
    ("attributes", 7, Kind::Message(&KEY_VALUE)),
    ("flags", 8, Kind::Int),
];
static HISTOGRAM_POINT: Schema = &[
    ("startTimeUnixNano", 2, Kind::Fixed),
    ("timeUnixNano", 3, Kind::Fixed),
    ("count", 4, Kind::Fixed),
    ("sum", 5, Kind::Double),
    ("bucketCounts", 6, Kind::Fixed),
    ("explicitBounds", 7, Kind::Double),
    ("exemplars", 8, Kind::Message(&EXEMPLAR)),
    ("attributes", 9, Kind::Message(&KEY_VALUE)),
    ("flags", 10, Kind::Int),
];
static EXPONENTIAL_POINT: Schema = &[
    ("attributes", 1, Kind::Message(&KEY_VALUE)),
    ("startTimeUnixNano", 2, Kind::Fixed),
    ("timeUnixNano", 3, Kind::Fixed),
    ("count", 4, Kind::Fixed),
    ("sum", 5, Kind::Double),
    ("scale", 6, Kind::Signed),
    ("zeroCount", 7, Kind::Fixed),
    ("positive", 8, Kind::Message(&EXPONENTIAL_BUCKETS)),
    ("negative", 9, Kind::Message(&EXPONENTIAL_BUCKETS)),
    ("flags", 10, Kind::Int),
    ("exemplars", 11, Kind::Message(&EXEMPLAR)),
    ("zeroThreshold", 14, Kind::Double),
];
static EXEMPLAR: Schema = &[
    ("timeUnixNano", 2, Kind::Fixed),
    ("asDouble", 3, Kind::Double),
    ("spanId", 4, Kind::Id),
    ("traceId", 5, Kind::Id),
    ("asInt", 6, Kind::SignedFixed),
    ("filteredAttributes", 7, Kind::Message(&KEY_VALUE)),
];
static EXPONENTIAL_BUCKETS: Schema = &[("offset", 1, Kind::Signed), ("bucketCounts", 2, Kind::Int)];
static SUMMARY_POINT: Schema = &[
    ("startTimeUnixNano", 2, Kind::Fixed),
    ("timeUnixNano", 3, Kind::Fixed),
    ("count", 4, Kind::Fixed),
    ("sum", 5, Kind::Double),
    ("quantileValues", 6, Kind::Message(&QUANTILE)),
    ("attributes", 7, Kind::Message(&KEY_VALUE)),
    ("flags", 8, Kind::Int),
];
static QUANTILE: Schema = &[("quantile", 1, Kind::Double), ("value", 2, Kind::Double)];
static KEY_VALUE: Schema = &[("key", 1, Kind::Text), ("value", 2, Kind::Message(&ANY_VALUE))];
static ANY_VALUE: Schema = &[
    ("stringValue", 1, Kind::Text),
    ("boolValue", 2, Kind::Bool),
    ("intValue", 3, Kind::Int),
    ("doubleValue", 4, Kind::Double),
    ("arrayValue", 5, Kind::Message(&ARRAY)),
    ("kvlistValue", 6, Kind::Message(&MAP)),
    // Base64 is kept as a string, which is also what bytes become in a label.
    ("bytesValue", 1, Kind::Text),
];
static ARRAY: Schema = &[("values", 1, Kind::Message(&ANY_VALUE))];
static MAP: Schema = &[("values", 1, Kind::Message(&KEY_VALUE))];

/// Converts a JSON document to the protobuf message.
pub(super) fn to_protobuf(body: &[u8]) -> Result<Vec<u8>, FormatError> {
    if body.len() > JSON_BYTES_MAX {
        let bytes = body.len();
        let hint = "protobuf may be larger";
        return Err(FormatError::JsonTooLarge { bytes, limit: JSON_BYTES_MAX, hint });
    }

    let mut state = State::default();
    let mut reader = serde_json::Deserializer::from_slice(body);
    let request = Value { kind: Kind::Message(&REQUEST), is_element: true, state: &mut state };
    let read = request.deserialize(&mut reader).and_then(|()| reader.end());
    match (read, state.why) {
        (Ok(()), _) => Ok(state.out),
        (Err(_), Some(why)) if state.path.is_empty() => Err(malformed(why)),
        (Err(_), Some(why)) => Err(malformed(format_args!("{}: {why}", state.path.join(".")))),
        (Err(error), None) => Err(malformed(format_args!("invalid JSON: {error}"))),
    }
}

/// The state of reading a document.
#[derive(Default)]
struct State {
    /// The current message.
    out: Vec<u8>,
    /// Why the document is rejected although it is valid JSON.
    why: Option<&'static str>,
    /// The field names that lead to the rejected value, outermost first.
    path: Vec<&'static str>,
    /// The number of the current field.
    number: u64,
}

impl State {
    fn reject<E: Error>(&mut self, why: &'static str) -> E {
        self.why = Some(why);
        E::custom(why)
    }
}

/// A value for the current field, or a list of such values.
struct Value<'a> {
    kind: Kind,
    /// Whether the value is a list element, and so may be neither null nor a list.
    is_element: bool,
    state: &'a mut State,
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<(), D::Error> {
        reader.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = ();

    fn expecting(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str("a value of OTLP")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        if self.is_element { self.scalar(&Scalar::Null) } else { Ok(()) }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.scalar(&Scalar::Bool(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.scalar(&Scalar::Signed(value))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.scalar(&Scalar::Unsigned(value))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.scalar(&Scalar::Double(value))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<(), E> {
        self.scalar(&Scalar::Text(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        if self.is_element {
            return self.scalar(&Scalar::Null);
        }

        let number = self.state.number;
        loop {
            self.state.number = number;
            let value = Value { kind: self.kind, is_element: true, state: &mut *self.state };
            if list.next_element_seed(value)?.is_none() {
                return Ok(());
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Kind::Message(fields) = self.kind else { return self.scalar(&Scalar::Null) };
        let Self { state, .. } = self;
        let number = state.number;
        let outer = std::mem::take(&mut state.out);

        while let Some(field) = map.next_key_seed(Name(fields))? {
            let Some((name, number, kind)) = field else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };

            state.number = *number;
            let value = Value { kind: *kind, is_element: false, state: &mut *state };
            if let Err(error) = map.next_value_seed(value) {
                state.path.insert(0, name);
                return Err(error);
            }
        }

        // The request itself is no field.
        if number == 0 {
            return Ok(());
        }

        let inner = std::mem::replace(&mut state.out, outer);
        put_bytes(&mut state.out, number, &inner);
        Ok(())
    }
}

/// The name of a field, by which it is found.
struct Name(Schema);

impl<'de> DeserializeSeed<'de> for Name {
    type Value = Option<&'static Field>;

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<Self::Value, D::Error> {
        reader.deserialize_str(self)
    }
}

impl Visitor<'_> for Name {
    type Value = Option<&'static Field>;

    fn expecting(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str("a name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Self::Value, E> {
        Ok(self.0.iter().find(|field| is_same(name, field.0)))
    }
}

/// A value that is neither a list nor an object.
enum Scalar<'a> {
    /// Null, or a list or an object in a scalar's position.
    Null,
    Bool(bool),
    Signed(i64),
    Unsigned(u64),
    Double(f64),
    Text(&'a str),
}

impl Value<'_> {
    fn scalar<E: Error>(self, value: &Scalar<'_>) -> Result<(), E> {
        let Self { kind, state, .. } = self;
        field(state.number, kind, value, &mut state.out).map_err(|why| state.reject(why))
    }
}

/// Whether a name is that of the field, in lowerCamelCase or as in the protobuf: `as_double`.
fn is_same(given: &str, name: &str) -> bool {
    let plain = given.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase());
    plain.eq(name.bytes().map(|byte| byte.to_ascii_lowercase()))
}

fn field(
    number: u64,
    kind: Kind,
    value: &Scalar<'_>,
    out: &mut Vec<u8>,
) -> Result<(), &'static str> {
    match kind {
        Kind::Text => {
            let Scalar::Text(text) = value else { return Err("expected a string") };
            put_bytes(out, number, text.as_bytes());
        }
        Kind::Double => {
            put_fixed64(out, number, double(value).ok_or("expected a number")?.to_bits());
        }
        Kind::Fixed => {
            let integer = match value {
                Scalar::Text(text) => text.parse().ok(),
                Scalar::Unsigned(value) => Some(*value),
                _ => None,
            };
            put_fixed64(out, number, integer.ok_or("expected a whole number from 0")?);
        }
        Kind::SignedFixed => put_fixed64(out, number, integer(value)?.cast_unsigned()),
        Kind::Int => put_varint(out, number, integer(value)?.cast_unsigned()),
        Kind::Signed => {
            put_varint(out, number, zigzag(integer(value)?));
        }
        Kind::Bool => {
            let Scalar::Bool(value) = value else { return Err("expected true or false") };
            put_varint(out, number, u64::from(*value));
        }
        Kind::Temporality => {
            let by_name = match value {
                Scalar::Text("AGGREGATION_TEMPORALITY_DELTA") => Some(1),
                Scalar::Text("AGGREGATION_TEMPORALITY_CUMULATIVE") => Some(2),
                Scalar::Unsigned(value) => Some(*value),
                _ => None,
            };
            put_varint(out, number, by_name.ok_or("expected 1 (delta) or 2 (cumulative)")?);
        }
        Kind::Id => {
            if let Scalar::Text(text) = value
                && let Some(bytes) = from_hex(text)
            {
                put_bytes(out, number, &bytes);
            }
        }
        Kind::Message(_) => return Err("expected an object"),
    }
    Ok(())
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let (pairs, rest) = text.as_bytes().as_chunks::<2>();
    let byte = |pair: &[u8; 2]| {
        let digits = pair.map(|digit| char::from(digit).to_digit(16));
        let [high, low] = [digits[0]?, digits[1]?];
        u8::try_from(high << 4 | low).ok()
    };
    rest.is_empty().then(|| pairs.iter().map(byte).collect())?
}

fn integer(value: &Scalar<'_>) -> Result<i64, &'static str> {
    let integer = match value {
        Scalar::Text(text) => text.parse().ok(),
        Scalar::Signed(value) => Some(*value),
        Scalar::Unsigned(value) => i64::try_from(*value).ok(),
        _ => None,
    };
    integer.ok_or("expected a whole number")
}

#[allow(clippy::cast_precision_loss, reason = "a sample is a double")]
fn double(value: &Scalar<'_>) -> Option<f64> {
    match value {
        Scalar::Text("Infinity") => Some(f64::INFINITY),
        Scalar::Text("-Infinity") => Some(f64::NEG_INFINITY),
        Scalar::Text("NaN") => Some(f64::NAN),
        Scalar::Text(text) => text.parse().ok().filter(|value: &f64| value.is_finite()),
        Scalar::Signed(value) => Some(*value as f64),
        Scalar::Unsigned(value) => Some(*value as f64),
        Scalar::Double(value) => Some(*value),
        Scalar::Null | Scalar::Bool(_) => None,
    }
}
