//! Helpers of the text formats: valid bytes of names, and quotes.

/// Whether `byte` is valid in a classic Prometheus label name; a digit only after the first byte.
pub(crate) const fn is_label_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// Whether `byte` is valid in a classic Prometheus metric name.
#[inline]
pub(crate) const fn is_metric_byte(byte: u8) -> bool {
    const TABLE: [bool; 256] = {
        let mut table = [false; 256];
        let mut byte = 0;
        while byte < 0x80 {
            table[byte as usize] = is_label_byte(byte) || byte == b':';
            byte += 1;
        }
        table
    };
    TABLE[byte as usize]
}

/// Splits `text` at the first quote that has no backslash before it. `None` if there is none.
pub(crate) fn split_at_quote(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    let end = text.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    })?;
    Some((text.get(..end)?, text.get(end.saturating_add(1)..)?))
}
