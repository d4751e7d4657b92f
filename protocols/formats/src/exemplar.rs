//! Exemplars in remote writes.
//!
//! An invalid exemplar is dropped; it is no reason to reject the samples next to it.
//!
//! Format: `prometheus.Exemplar` (1 labels, 2 value, 3 timestamp in milliseconds), and that of
//! remote write 2.0, which has symbol references as field 1.

use crate::proto::{Reader, Value};
use m3_metric::{Exemplar, ExemplarBatch, Labels, Timestamp};

/// Adds an exemplar of version 1, whose series has the label fields `series`.
pub(crate) fn push(series: &[u8], message: &[u8], exemplars: &mut ExemplarBatch) {
    if exemplars.is_full() {
        return;
    }
    let Some(exemplar) = read(message) else { return };
    match Labels::parse(series) {
        Ok(series) => exemplars.push(series, exemplar),
        Err(_) => exemplars.leave_out(series.len()),
    }
}

fn read(message: &[u8]) -> Option<Exemplar> {
    let mut pairs = Vec::new();
    let mut reader = Reader::new(message);
    while let Some(field) = reader.next().ok()? {
        if let (1, Value::Bytes(label)) = (field.number, field.value) {
            pairs.push(pair(label)?);
            if pairs.len() > m3_metric::exemplar::EXEMPLAR_CHARS_MAX {
                return None;
            }
        }
    }

    read_with(message, pairs)
}

/// Reads the value and the time of an exemplar of either version, whose labels are `pairs`.
pub(crate) fn read_with<'a>(
    message: &[u8],
    pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Option<Exemplar> {
    let mut value = 0.0;
    let mut ms = 0;
    let mut reader = Reader::new(message);
    while let Some(field) = reader.next().ok()? {
        match (field.number, field.value) {
            (2, Value::Fixed64(bits)) => value = f64::from_bits(bits),
            (3, Value::Varint(varint)) => ms = varint.cast_signed(),
            _ => {}
        }
    }

    Exemplar::new(pairs, Timestamp::from_ms(ms)?, value)
}

fn pair(label: &[u8]) -> Option<(&str, &str)> {
    let mut name = "";
    let mut value = "";
    let mut reader = Reader::new(label);
    while let Some(field) = reader.next().ok()? {
        match (field.number, field.value) {
            (1, Value::Bytes(text)) => name = std::str::from_utf8(text).ok()?,
            (2, Value::Bytes(text)) => value = std::str::from_utf8(text).ok()?,
            _ => {}
        }
    }

    Some((name, value))
}
