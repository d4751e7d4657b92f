//! M3's series id in its default scheme `quoted`: `{name="value",…}`, names ascending.
//!
//! The id decides the shard of a series, here and in M3, so it is M3's byte for byte
//! (`src/query/models` there). M3 escapes a name or value only if it holds a double quote or a byte
//! that is no printable ASCII; so a backslash stands for itself in a text that needs no escapes,
//! and is doubled in one that does. A name is escaped like a value and gets no quotes. The escapes
//! are Go's ([`crate::quote`]), except for DEL, which M3 writes as `\u007f`.

use super::{iter_canonical, short_label};
use crate::murmur3::murmur3_32;
use crate::quote::push_escaped;

/// Incremented whenever the encoding of series ids changes, so that replay can tell whether the
/// shards in a commit log are still valid. Version 0 used the escapes of Rust's `{:?}`.
pub const QUOTED_ID_VERSION: u32 = 1;

/// Few ids are longer.
const USUAL_ID_BYTES: usize = 1024;
/// Few labels are longer. Copying a fixed number of bytes takes no call.
const COPIED_BYTES: usize = 48;

/// M3's quoted series id of a canonical block.
#[must_use]
pub fn quoted_id(canonical: &[u8]) -> String {
    let mut id = String::with_capacity(canonical.len() + 2);
    id.push('{');

    for (i, (name, value)) in iter_canonical(canonical).enumerate() {
        if i > 0 {
            id.push(',');
        }
        push_literal(&mut id, name);
        id.push_str("=\"");
        push_literal(&mut id, value);
        id.push('"');
    }

    id.push('}');
    id
}

/// The murmur3 hash of [`quoted_id`].
#[must_use]
pub fn id_hash(seed: u32, canonical: &[u8]) -> u32 {
    let mut buffer = [0; USUAL_ID_BYTES];
    match usual_id(canonical, &mut buffer) {
        Some(id) => murmur3_32(seed, id),
        None => murmur3_32(seed, quoted_id(canonical).as_bytes()),
    }
}

/// Writes the id to `buffer` if it fits, all labels are short, and nothing needs an escape.
#[inline]
fn usual_id<'a>(mut rest: &[u8], buffer: &'a mut [u8; USUAL_ID_BYTES]) -> Option<&'a [u8]> {
    let mut end = 0;
    let mut quotes = 0_u16;

    while !rest.is_empty() {
        let (name, value, after) = short_label(rest)?;
        // The two bytes between name and value are copied with them, and overwritten.
        let from = &rest[4..];
        let len = name.len() + 2 + value.len();
        let to = buffer.get_mut(end..)?.first_chunk_mut::<{ 1 + 128 }>()?;
        match from.first_chunk::<COPIED_BYTES>() {
            Some(bytes) if len <= COPIED_BYTES => to[1..=COPIED_BYTES].copy_from_slice(bytes),
            _ => to[1..=len].copy_from_slice(&from[..len]),
        }

        (to[0], to[1 + name.len()], to[2 + name.len()], to[1 + len]) = (b',', b'=', b'"', b'"');
        end = end + len + 2;
        quotes += 2;
        rest = after;
    }

    buffer[0] = b'{';
    *buffer.get_mut(end.max(1))? = b'}';
    let id = &buffer[..=end.max(1)];

    // Counted in bytes, which a vector has most of.
    let count = |odd: u8, byte: &u8| odd.wrapping_add(u8::from(is_odd(*byte)));
    let odd: u16 = id.chunks(224).map(|some| u16::from(some.iter().fold(0, count))).sum();
    (odd == quotes).then_some(id)
}

/// Whether a text with this byte needs escapes.
const fn is_odd(byte: u8) -> bool {
    (byte.wrapping_sub(b' ') > b'~' - b' ') | (byte == b'"')
}

/// Whether a text needs no escapes.
fn is_plain(text: &[u8]) -> bool {
    // Without a branch for each byte.
    !text.iter().fold(false, |found, byte| found | is_odd(*byte))
}

fn push_literal(id: &mut String, text: &str) {
    if is_plain(text.as_bytes()) {
        return id.push_str(text);
    }
    for c in text.chars() {
        match c {
            '\x7f' => id.push_str("\\u007f"),
            c => push_escaped(id, c, '"'),
        }
    }
}
