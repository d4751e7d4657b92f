//! Writes JSON by hand, straight into one `String`.

use crate::api::Notes;
pub use m3_formats::export::push_seconds;
pub use m3_formats::number::push_number;
use m3_metric::{Labels, slices};
use std::fmt::{Display, Write};

/// Appends `text` as a JSON string.
pub fn push_string(out: &mut String, text: &str) {
    out.push('"');
    if !may_need_escapes(text.as_bytes()) {
        out.push_str(text);
        return out.push('"');
    }

    let mut plain = 0;
    for (at, byte) in text.bytes().enumerate() {
        let escape = match byte {
            b'"' => "\\\"",
            b'\\' => "\\\\",
            b'\n' => "\\n",
            b'\r' => "\\r",
            b'\t' => "\\t",
            0..0x20 => "",
            _ => continue,
        };

        out.push_str(&text[plain..at]);
        plain = at + 1;
        if escape.is_empty() {
            write!(out, "\\u{byte:04x}").expect("writing to a String succeeds");
        } else {
            out.push_str(escape);
        }
    }

    out.push_str(&text[plain..]);
    out.push('"');
}

/// Looks at eight bytes at once: one that is below a bound borrows its highest bit when the bound
/// is subtracted.
fn may_need_escapes(bytes: &[u8]) -> bool {
    const EACH: u64 = 0x0101_0101_0101_0101;
    let below = |word: u64, bound: u64| word.wrapping_sub(EACH * bound) & !word & (EACH * 0x80);
    let equal = |word: u64, byte: u8| below(word ^ (EACH * u64::from(byte)), 1);
    let has_any = |word: &[u8; 8]| {
        let word = u64::from_le_bytes(*word);
        below(word, 0x20) | equal(word, b'"') | equal(word, b'\\') != 0
    };
    match bytes.last_chunk() {
        Some(last) => has_any(last) || bytes.as_chunks().0.iter().any(has_any),
        None => bytes.iter().any(|byte| matches!(byte, b'"' | b'\\' | ..0x20)),
    }
}

/// Appends `"name":`, after a comma unless it is the first.
pub fn push_key(out: &mut String, index: usize, name: &str) {
    if index > 0 {
        out.push(',');
    }
    push_string(out, name);
    out.push(':');
}

/// An object that is being appended, one key after the other.
#[derive(Debug)]
pub struct Object<'a> {
    out: &'a mut String,
    keys: usize,
}

impl<'a> Object<'a> {
    /// Begins an object at the end of `out`.
    pub fn begin(out: &'a mut String) -> Self {
        out.push('{');
        Self { out, keys: 0 }
    }

    /// Appends `name`; its value is to be appended to the result.
    pub fn key(&mut self, name: &str) -> &mut String {
        push_key(self.out, self.keys, name);
        self.keys += 1;
        self.out
    }

    /// Appends a string field.
    pub fn text(&mut self, name: &str, value: &str) -> &mut Self {
        push_string(self.key(name), value);
        self
    }

    /// Appends a value whose text is its JSON: a number, a flag, `null`.
    pub fn plain(&mut self, name: &str, value: impl Display) -> &mut Self {
        write!(self.key(name), "{value}").expect("writing to a String succeeds");
        self
    }

    pub fn end(&mut self) {
        self.out.push('}');
    }
}

/// Appends a list, each item by `push`.
pub fn push_list<T>(out: &mut String, items: &[T], mut push: impl FnMut(&mut String, &T)) {
    out.push('[');
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        push(out, item);
    }
    out.push(']');
}

/// Like [`push_list`], in [`slices`].
pub async fn push_long_list<T>(
    out: &mut String,
    items: impl IntoIterator<Item = T>,
    push: impl FnMut(&mut String, T),
) {
    out.push('[');
    push_items(out, items, push).await;
    out.push(']');
}

/// Like [`push_long_list`], without the brackets.
pub(super) async fn push_items<T>(
    out: &mut String,
    items: impl IntoIterator<Item = T>,
    mut push: impl FnMut(&mut String, T),
) {
    slices::write_each(out, items.into_iter().enumerate(), |out, (index, item)| {
        if index > 0 {
            out.push(',');
        }
        push(out, item);
    })
    .await;
}

/// Like [`push_strings`], in [`slices`]. It frees the strings.
pub async fn push_many_strings(out: &mut String, items: impl IntoIterator<Item = String>) {
    push_long_list(out, items, |out, item| push_string(out, &item)).await;
}

/// Appends a list of strings.
pub fn push_strings<'a>(out: &mut String, items: impl Iterator<Item = &'a str>) {
    out.push('[');
    for (index, item) in items.enumerate() {
        if index > 0 {
            out.push(',');
        }
        push_string(out, item);
    }
    out.push(']');
}

/// Appends labels as an object.
pub fn push_labels(out: &mut String, labels: &Labels) {
    out.push('{');
    for (index, (name, value)) in labels.iter().enumerate() {
        push_key(out, index, name);
        push_string(out, value);
    }
    out.push('}');
}

/// Appends `,"warnings":[...]` and `,"infos":[...]` where there are any.
pub fn push_notes(out: &mut String, notes: &Notes) {
    for (name, texts) in [("warnings", &notes.warnings), ("infos", &notes.infos)] {
        if !texts.is_empty() {
            push_key(out, 1, name);
            push_strings(out, texts.iter().map(String::as_str));
        }
    }
}

/// JSON with everything beyond ASCII escaped.
#[must_use]
pub fn to_ascii(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for letter in json.chars() {
        if letter.is_ascii() {
            out.push(letter);
        } else {
            for unit in letter.encode_utf16(&mut [0; 2]) {
                write!(out, "\\u{unit:04x}").expect("writing to a String succeeds");
            }
        }
    }

    out
}

#[cfg(test)]
mod tests;
