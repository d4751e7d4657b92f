//! Writes values so that YAML reads them back unchanged.

use serde::Serialize;
use std::fmt::Write as _;

/// Formats a document as JSON, which is valid YAML.
pub(super) fn json(document: &impl Serialize) -> String {
    let document = serde_json::to_string(document).expect("a document of texts is JSON");
    escaped(&document)
}

pub(super) fn quoted_always(value: &str) -> String {
    format!("\"{}\"", escaped(&value.replace('\\', "\\\\").replace('"', "\\\"")))
}

/// Escapes what cannot stand between YAML's double quotes, and `$`, which may begin a variable.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() || "$\u{feff}\u{fffe}\u{ffff}".contains(character) {
            let _ = write!(escaped, "\\u{:04x}", character as u32);
        } else {
            escaped.push(character);
        }
    }
    escaped
}
