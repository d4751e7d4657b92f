//! What all JSON responses share: JSONP, indentation, and escapes that make them safe to run as a
//! script or to embed in a page.

use m3_metric::slices::{self, Pace};
use serde_json::Value;
use std::io::Write as _;

pub const CALLBACK_BYTES_MAX: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutputError {
    #[error(
        "the JSONP callback must be a JavaScript name such as app.draw, of at most \
         {CALLBACK_BYTES_MAX} letters, digits, '_', '$' and '.'"
    )]
    Callback,
}

/// The name of a JavaScript function, and nothing that could run by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Callback(String);

impl Callback {
    pub fn parse(text: &str) -> Result<Self, OutputError> {
        let is_name = |part: &str| {
            part.starts_with(|first: char| !first.is_ascii_digit())
                && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_$".contains(&byte))
        };
        let is_valid = text.len() <= CALLBACK_BYTES_MAX && text.split('.').all(is_name);
        is_valid.then(|| Self(text.to_owned())).ok_or(OutputError::Callback)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Json {
    pub callback: Option<Callback>,
    pub pretty: bool,
}

impl Json {
    #[must_use]
    pub fn content_type(&self) -> &'static str {
        if self.callback.is_some() { "text/javascript; charset=utf-8" } else { "application/json" }
    }

    #[must_use]
    pub fn write(&self, value: &Value) -> Vec<u8> {
        slices::complete(self.write_in_slices(value.clone()))
    }

    /// Writes a value and frees it, in [`slices`].
    pub async fn write_in_slices(&self, value: Value) -> Vec<u8> {
        let mut out = Vec::new();
        self.begin(&mut out, "");
        self.push_value(&mut out, 0, value, &mut Pace::default()).await;
        self.end(&mut out, "");
        out
    }

    async fn push_value(&self, out: &mut Vec<u8>, depth: usize, value: Value, pace: &mut Pace) {
        pace.count(1).await;
        slices::make_room(out, 0).await;

        match value {
            Value::Array(items) if !items.is_empty() => {
                out.push(b'[');
                for item in items {
                    self.element(out, depth + 1);
                    Box::pin(self.push_value(out, depth + 1, item, pace)).await;
                }
                self.close(out, depth, b']');
            }
            Value::Object(fields) if !fields.is_empty() => {
                out.push(b'{');
                for (key, field) in fields {
                    self.key(out, depth + 1, &key);
                    Box::pin(self.push_value(out, depth + 1, field, pace)).await;
                }
                self.close(out, depth, b'}');
            }
            // In JSON, these characters occur only within strings.
            other => push_escaped(out, &other.to_string(), is_unsafe_in_script),
        }
    }

    pub(super) fn begin(&self, out: &mut Vec<u8>, opening: &str) {
        if let Some(Callback(name)) = &self.callback {
            out.extend_from_slice(name.as_bytes());
            out.push(b'(');
        }
        out.extend_from_slice(opening.as_bytes());
    }

    pub(super) fn end(&self, out: &mut Vec<u8>, closing: &str) {
        if !closing.is_empty() {
            self.line(out, 0);
            out.extend_from_slice(closing.as_bytes());
        }
        out.extend(self.callback.as_ref().map(|_| b')'));
    }

    /// Starts a line if the output is pretty.
    #[inline]
    pub(super) fn line(&self, out: &mut Vec<u8>, depth: usize) {
        if self.pretty {
            out.push(b'\n');
            out.resize(out.len() + 2 * depth, b' ');
        }
    }

    /// Starts an element of an array or an object, with a comma unless it is the first.
    #[inline]
    pub(super) fn element(&self, out: &mut Vec<u8>, depth: usize) {
        if !matches!(out.last(), Some(b'[' | b'{')) {
            out.push(b',');
        }
        self.line(out, depth);
    }

    pub(super) fn key(&self, out: &mut Vec<u8>, depth: usize, key: &str) {
        self.element(out, depth);
        push_string(out, key);
        out.extend_from_slice(if self.pretty { b": " } else { b":" });
    }

    pub(super) fn open(&self, out: &mut Vec<u8>, depth: usize, bracket: u8) {
        self.element(out, depth);
        out.push(bracket);
    }

    pub(super) fn close(&self, out: &mut Vec<u8>, depth: usize, bracket: u8) {
        self.line(out, depth);
        out.push(bracket);
    }

    pub(super) fn text(&self, out: &mut Vec<u8>, depth: usize, key: &str, value: &str) {
        self.key(out, depth, key);
        push_string(out, value);
    }

    pub(super) fn integer(&self, out: &mut Vec<u8>, depth: usize, key: &str, value: i64) {
        self.key(out, depth, key);
        super::number::push_integer(out, value);
    }
}

/// `</script>` ends a script even within a string, and older JavaScript ends lines at U+2028.
fn is_unsafe_in_script(character: char) -> bool {
    matches!(character, '<' | '>' | '&' | '\u{2028}' | '\u{2029}')
}

pub(super) fn push_string(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    push_escaped(out, text, |character| {
        matches!(character, ..' ' | '"' | '\\') || is_unsafe_in_script(character)
    });
    out.push(b'"');
}

fn push_escaped(out: &mut Vec<u8>, text: &str, needs_escape: impl Fn(char) -> bool) {
    let mut written = 0;
    for (index, character) in text.char_indices().filter(|(_, character)| needs_escape(*character))
    {
        out.extend_from_slice(&text.as_bytes()[written..index]);
        written = index + character.len_utf8();
        match character {
            '"' | '\\' => write!(out, "\\{character}"),
            _ => write!(out, "\\u{:04x}", u32::from(character)),
        }
        .expect("writing to a vector cannot fail");
    }

    out.extend_from_slice(&text.as_bytes()[written..]);
}
