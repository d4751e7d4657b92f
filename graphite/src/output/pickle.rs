//! Python's pickle, protocol 2. Only plain values are written, so reading them imports nothing.

/// The protocol's version, and the start of a list.
pub(super) const BEGIN: &[u8] = b"\x80\x02](";
/// The end of that list and of the pickle.
pub(super) const END: &[u8] = b"e.";
pub(super) const BEGIN_LIST: &[u8] = b"](";
pub(super) const END_LIST: &[u8] = b"e";
pub(super) const BEGIN_DICT: &[u8] = b"}(";
pub(super) const END_DICT: &[u8] = b"u";
/// Joins the two values before it into a tuple.
pub(super) const PAIR: &[u8] = b"\x86";
pub(super) const FLOAT_BYTES_MAX: usize = 9;

pub(super) fn push_text(out: &mut Vec<u8>, text: &str) {
    let length = u32::try_from(text.len()).expect("names are limited to far less than 4 GiB");
    out.push(b'X');
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(text.as_bytes());
}

pub(super) fn push_integer(out: &mut Vec<u8>, value: i64) {
    if let Ok(small) = i32::try_from(value) {
        out.push(b'J');
        out.extend_from_slice(&small.to_le_bytes());
    } else {
        out.extend_from_slice(b"\x8a\x08");
        out.extend_from_slice(&value.to_le_bytes());
    }
}

/// NaN becomes `None`.
#[inline]
pub(super) fn push_float(out: &mut Vec<u8>, value: f64) {
    if value.is_nan() {
        out.push(b'N');
    } else {
        out.push(b'G');
        out.extend_from_slice(&value.to_be_bytes());
    }
}

pub(super) fn push_bool(out: &mut Vec<u8>, value: bool) {
    out.push(if value { 0x88 } else { 0x89 });
}
