//! The series of a response, as the text format spells them.
//!
//! A key is a byte of flags and the text of a series. In a list it has its length before it.

use crate::FormatError;
use crate::number::{self, bound_text};
use crate::prometheus_text::{LabelList, expected, read_series};
use crate::sink::Rejection;
use m3_metric::limits::LABEL_BLOCK_BYTES_MAX;

pub(super) const HAS_TIME: u8 = 1;
/// The syntax is that of OpenMetrics, which allows no blanks and needs commas.
pub(super) const IS_STRICT: u8 = 2;
/// The label `le` is a number.
pub(super) const OF_HISTOGRAM: u8 = 4;
/// The label `quantile` is a number.
pub(super) const OF_SUMMARY: u8 = 8;
/// A longer text cannot be that of a valid series, even if all its characters are escaped.
pub(super) const TEXT_BYTES_MAX: usize = 2 * LABEL_BLOCK_BYTES_MAX;

#[derive(Debug, Default)]
pub struct Keys(Vec<u8>);

/// Compressed [`Keys`].
#[derive(Debug)]
pub struct PackedKeys(Box<[u8]>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Key<'a> {
    pub(super) flags: u8,
    pub(super) text: &'a [u8],
}

impl Keys {
    pub(super) fn reserve(&mut self, bytes: usize) {
        self.0.reserve(bytes);
    }

    #[inline]
    pub(super) fn push(&mut self, flags: u8, text: &[u8]) {
        let [a, b, c, d] = u32::try_from(text.len()).expect("a body has under 4 GiB").to_le_bytes();
        self.0.extend_from_slice(&[a, b, c, d, flags]);
        self.0.extend_from_slice(text);
    }

    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn iter(&self) -> impl Iterator<Item = Key<'_>> {
        let mut rest = self.as_bytes();
        std::iter::from_fn(move || {
            let (&[a, b, c, d, flags], after) = rest.split_first_chunk()?;
            let text;
            (text, rest) = after.split_at(u32::from_le_bytes([a, b, c, d]) as usize);
            Some(Key { flags, text })
        })
    }

    #[must_use]
    pub fn pack(&self) -> PackedKeys {
        let packed = snap::raw::Encoder::new().compress_vec(&self.0);
        PackedKeys(packed.expect("a piece has under 4 GiB").as_slice().into())
    }
}

impl PackedKeys {
    #[must_use]
    pub fn unpack(&self) -> Keys {
        Keys(snap::raw::Decoder::new().decompress_vec(&self.0).expect("pack has written them"))
    }

    #[must_use]
    pub const fn memory_bytes(&self) -> usize {
        self.0.len()
    }
}

impl LabelList for Vec<(String, String)> {
    const NEEDS_COMMAS: bool = false;

    fn clear(&mut self) {
        self.clear();
    }

    fn push(&mut self, name: &str, value: &str) {
        self.push((name.to_owned(), value.to_owned()));
    }

    fn has(&self, name: &str) -> bool {
        self.iter().any(|(given, _)| given == name)
    }
}

impl Key<'_> {
    /// Whether the target has given the sample a timestamp.
    #[must_use]
    pub const fn has_time(self) -> bool {
        self.flags & HAS_TIME != 0
    }

    /// The labels by name. Empty values are among them, since `honor_labels` honors those too.
    pub fn labels(self) -> Result<Vec<(String, String)>, FormatError> {
        self.read().map_err(|rejection| match rejection {
            Rejection::Request(error) => error,
            Rejection::Part(why) => {
                let shown = String::from_utf8_lossy(&self.text[..self.text.len().min(100)]);
                let why = format!("{why}, in {shown}").into();
                FormatError::Message { message: "series", why, at: None }
            }
        })
    }

    pub(super) fn read(self) -> Result<Vec<(String, String)>, Rejection> {
        let text = checked_text(self.text, self.flags & IS_STRICT != 0)?;
        let mut labels = Vec::new();
        let (_, rest) = read_series(&mut labels, text)?;
        if !rest.is_empty() {
            return Err(expected("a number as value", rest));
        }

        labels.sort_unstable();
        if let Some([(name, _), _]) = labels.array_windows().find(|[a, b]| a.0 == b.0) {
            return Err(format!("the label {name:.100} is given twice").into());
        }

        for (name, value) in &mut labels {
            let is_bound = name == "le" && self.flags & OF_HISTOGRAM != 0
                || name == "quantile" && self.flags & OF_SUMMARY != 0;
            if is_bound && let Some(bound) = number::parse(value.as_bytes()) {
                *value = bound_text(bound);
            }
        }
        Ok(labels)
    }
}

/// Checks the length and the encoding of labels, and the separators of OpenMetrics.
pub(super) fn checked_text(bytes: &[u8], is_strict: bool) -> Result<&str, Rejection> {
    if bytes.len() > TEXT_BYTES_MAX {
        return Err(format!("the labels have more than {TEXT_BYTES_MAX} bytes").into());
    }

    let is_wrong = |(at, byte): (usize, u8)| {
        matches!(byte, b' ' | b'\t') || bytes[..at].ends_with(b"\"") && !b",=}".contains(&byte)
    };
    if is_strict && unquoted(bytes).any(is_wrong) {
        return Err("OpenMetrics needs commas between labels, and allows no blanks".into());
    }
    std::str::from_utf8(bytes).map_err(|_| "labels must be UTF-8".into())
}

/// The bytes that are not inside quotes, with their positions. Opening quotes are among them.
pub(super) fn unquoted(text: &[u8]) -> impl Iterator<Item = (usize, u8)> {
    let mut is_inside = false;
    let mut is_escaped = false;
    text.iter().copied().enumerate().filter(move |(_, byte)| {
        let was_inside = is_inside;
        is_inside ^= *byte == b'"' && !is_escaped;
        is_escaped = is_inside && *byte == b'\\' && !is_escaped;
        !was_inside
    })
}

/// Appends a label to the text of a series, between its braces.
pub(super) fn write_label(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    for (mut text, end) in [(name, b"\"="), (value, b"\",")] {
        out.push(b'"');
        while let Some(at) = memchr::memchr2(b'"', b'\\', text) {
            out.extend_from_slice(&text[..at]);
            out.extend_from_slice(&[b'\\', text[at]]);
            text = &text[at + 1..];
        }
        out.extend_from_slice(text);
        out.extend_from_slice(end);
    }
}
