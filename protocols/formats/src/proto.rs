//! A small protobuf reader and writer. No code generation; reading copies nothing.
//!
//! Always holds: a reader never reads past its bytes and never panics; the deprecated groups are
//! rejected.
//!
//! Format: the protobuf wire format.

use m3_metric::labels::write_varint;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field<'a> {
    pub number: u64,
    pub value: Value<'a>,
}

/// What a field holds, by wire type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// Wire type 0.
    Varint(u64),
    /// Wire type 1.
    Fixed64(u64),
    /// Wire type 2.
    Bytes(&'a [u8]),
    /// Wire type 5.
    Fixed32(u32),
}

/// Reads the fields of a message, one after the other.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    #[must_use]
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// Bytes read so far.
    #[must_use]
    pub const fn position(&self) -> usize {
        self.at
    }

    /// The next field, or `None` at the end.
    #[inline(always)]
    #[allow(clippy::should_implement_trait, reason = "an iterator of results cannot use `?`")]
    pub fn next(&mut self) -> Result<Option<Field<'a>>, &'static str> {
        if self.at >= self.bytes.len() {
            return Ok(None);
        }

        let tag = self.varint()?;
        let number = tag >> 3;
        if number == 0 || number >= 1 << 29 {
            return Err("illegal field number");
        }

        let value = match tag & 7 {
            0 => Value::Varint(self.varint()?),
            1 => Value::Fixed64(u64::from_le_bytes(self.array()?)),
            2 => {
                let len = self.varint()?;
                let left = self.bytes.len() - self.at;
                let len = usize::try_from(len).ok().filter(|len| *len <= left);
                let start = self.at;
                self.at += len.ok_or("length past the end")?;
                Value::Bytes(&self.bytes[start..self.at])
            }
            5 => Value::Fixed32(u32::from_le_bytes(self.array()?)),
            _ => return Err("illegal wire type"),
        };
        Ok(Some(Field { number, value }))
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<u64, &'static str> {
        let (value, len) = match self.bytes[self.at..] {
            [low @ ..0x80, ..] => (u64::from(low), 1),
            [low, high @ ..0x80, ..] => (u64::from(low & 0x7f) | u64::from(high) << 7, 2),
            _ => return self.long_varint(),
        };
        self.at += len;
        Ok(value)
    }

    fn long_varint(&mut self) -> Result<u64, &'static str> {
        let rest = &self.bytes[self.at..];
        let mut value = 0u64;
        for (place, &byte) in rest.iter().take(10).enumerate() {
            if place == 9 && byte > 1 {
                return Err("varint over 64 bits");
            }
            value |= u64::from(byte & 0x7f) << (7 * place);
            if byte < 0x80 {
                self.at += place + 1;
                return Ok(value);
            }
        }

        Err("unterminated varint")
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], &'static str> {
        let bytes = self.bytes[self.at..].first_chunk().ok_or("field past the end")?;
        self.at += N;
        Ok(*bytes)
    }
}

/// Appends a varint field; zero too.
pub fn put_varint(out: &mut Vec<u8>, number: u64, value: u64) {
    write_varint(out, number << 3);
    write_varint(out, value);
}

/// Appends a fixed 64-bit field.
pub fn put_fixed64(out: &mut Vec<u8>, number: u64, value: u64) {
    write_varint(out, number << 3 | 1);
    out.extend_from_slice(&value.to_le_bytes());
}

/// Appends a field of bytes.
pub fn put_bytes(out: &mut Vec<u8>, number: u64, bytes: &[u8]) {
    write_varint(out, number << 3 | 2);
    write_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// The zigzag encoding of `sint` fields, in which numbers near zero are short.
#[must_use]
pub const fn zigzag(number: i64) -> u64 {
    (number.wrapping_shl(1) ^ (number >> 63)).cast_unsigned()
}

/// The inverse of [`zigzag`].
#[must_use]
pub const fn unzigzag(varint: u64) -> i64 {
    (varint >> 1).cast_signed() ^ (varint & 1).cast_signed().wrapping_neg()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_read_as_written() {
        let mut out = Vec::new();
        put_varint(&mut out, 1, u64::MAX);
        put_fixed64(&mut out, 2, 7);
        put_bytes(&mut out, 300, b"xy");
        out.extend_from_slice(&[5 << 3 | 5, 1, 0, 0, 0]);

        let mut reader = Reader::new(&out);
        let mut fields = Vec::new();
        while let Some(field) = reader.next().unwrap() {
            fields.push((field.number, field.value));
        }

        let wanted = [
            (1, Value::Varint(u64::MAX)),
            (2, Value::Fixed64(7)),
            (300, Value::Bytes(b"xy")),
            (5, Value::Fixed32(1)),
        ];
        assert_eq!(fields, wanted);
        assert_eq!(Reader::new(&[0x1b]).next(), Err("illegal wire type"));
        assert_eq!(Reader::new(&[0x09, 1]).next(), Err("field past the end"));
    }
}
