//! Labels: a series' identity, as one block of bytes.
//!
//! The block is the label fields of a remote-write `TimeSeries` message, exactly as they are on the
//! wire: for each label `0A <len> 0A <name len> <name> 12 <value len> <value>`, lengths as protobuf
//! varints. It is *canonical* when names ascend bytewise without repetition, no name or value is
//! empty, all are UTF-8 and every length has its shortest form. A well-behaved sender's bytes are
//! canonical already, so identity is byte equality and nothing is decoded for a known series.
//!
//! Always holds: a [`Labels`] is canonical. Two `Labels` are equal if and only if their bytes are.
//!
//! Format: the `Label` and `TimeSeries` messages of Prometheus' remote write 1.0
//! (fields 1 and 2 of `Label`, field 1 of `TimeSeries`).

mod changes;
mod id;

pub use changes::{LabelChange, LabelEditor, changes};
pub use id::{QUOTED_ID_VERSION, id_hash, quoted_id};

use crate::limits::{LABEL_BLOCK_BYTES_MAX, LABEL_LITERAL_BYTES_MAX, LABELS_PER_SERIES_MAX};
use std::cmp::Ordering;
use std::fmt;

pub const METRIC_NAME: &str = "__name__";
/// With the value [`DELTA`], this label marks a series whose samples each count what has happened
/// since their writer's previous sample.
pub const TEMPORALITY: &str = "__temporality__";
pub const DELTA: &str = "delta";
/// The [`TEMPORALITY`] of other aggregates of deltas than their sums. They count nothing.
pub const DELTA_STATISTIC: &str = "statistic";
/// The most labels that [`sort_fields`] takes, so that it allocates nothing. VictoriaMetrics allows
/// as many by default. [`Labels::parse`] sorts any number.
pub const SORTED_FIELDS_MAX: usize = 40;

/// Why label bytes do not identify a series. The messages are M3's where M3 has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LabelError {
    #[error("malformed labels: {0}")]
    Malformed(&'static str),
    #[error("label names and values must be UTF-8")]
    NotUtf8,
    #[error("tag name empty: index={index}")]
    NameEmpty { index: usize },
    #[error("tag value empty: index={index}, name={name}")]
    ValueEmpty { index: usize, name: String },
    /// `labels` lists all labels as `name=value` pairs.
    #[error("tags duplicate: '{name}' appears more than once in '{labels}'")]
    Duplicate { name: String, labels: String },
    /// `max` is the limit of whichever of name and value is too long.
    #[error(
        "label literal is too long: nameLength={name_bytes}, valueLength={value_bytes}, \
         maxLength={max}"
    )]
    LiteralTooLong { name_bytes: usize, value_bytes: usize, max: usize },
    #[error("too many labels: count={count}, max={max}")]
    TooMany { count: usize, max: usize },
    #[error("labels too long: bytes={bytes}, max={LABEL_BLOCK_BYTES_MAX}")]
    BlockTooLong { bytes: usize },
    #[error("no tags")]
    None,
}

/// The limits on the labels of a new series, within what a [`Labels`] can hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LabelLimits {
    /// Labels of a series.
    pub count: usize,
    pub name_bytes: usize,
    pub value_bytes: usize,
}

impl Default for LabelLimits {
    fn default() -> Self {
        let name_bytes = LABEL_LITERAL_BYTES_MAX;
        let value_bytes = LABEL_LITERAL_BYTES_MAX;
        Self { count: LABELS_PER_SERIES_MAX, name_bytes, value_bytes }
    }
}

impl LabelLimits {
    /// Checks the canonical block of a series.
    pub fn check(&self, canonical: &[u8]) -> Result<(), LabelError> {
        // Limits that every block satisfies need no check.
        if *self == Self::default() {
            return Ok(());
        }

        let mut count = 0;
        for (name, value) in iter_canonical(canonical) {
            count += 1;
            let over_name = (name.len() > self.name_bytes).then_some(self.name_bytes);
            let over_value = (value.len() > self.value_bytes).then_some(self.value_bytes);
            if let Some(max) = over_name.or(over_value) {
                let name_bytes = name.len();
                let value_bytes = value.len();
                return Err(LabelError::LiteralTooLong { name_bytes, value_bytes, max });
            }
        }

        if count > self.count {
            return Err(LabelError::TooMany { count, max: self.count });
        }
        Ok(())
    }
}

/// A series' labels, canonical.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct Labels(Box<[u8]>);

impl Labels {
    /// The labels whose canonical block is `bytes`, which another `Labels` gave out.
    ///
    /// # Panics
    /// Iterating panics if the bytes are not a canonical block.
    #[must_use]
    pub fn from_canonical(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    /// Reads label fields as a sender wrote them, in any order, and makes them canonical. A label
    /// without a value is left out: to Prometheus it does not exist.
    pub fn parse(bytes: &[u8]) -> Result<Self, LabelError> {
        // Rejected before anything is copied: a block over the limit may be a body of label bytes.
        if bytes.len() > LABEL_BLOCK_BYTES_MAX {
            return Err(LabelError::BlockTooLong { bytes: bytes.len() });
        }
        if bytes.is_ascii() && is_canonical_ascii(bytes) {
            return Ok(Self::from_canonical(bytes));
        }

        let mut builder = LabelsBuilder::default();
        let mut rest = bytes;
        let mut index = 0;

        while !rest.is_empty() {
            if index == LABELS_PER_SERIES_MAX {
                return Err(LabelError::TooMany { count: index + 1, max: LABELS_PER_SERIES_MAX });
            }

            let (name, value) = read_label(&mut rest)?;
            let name = std::str::from_utf8(name).map_err(|_| LabelError::NotUtf8)?;
            let value = std::str::from_utf8(value).map_err(|_| LabelError::NotUtf8)?;
            index += 1;
            if value.is_empty() && !name.is_empty() {
                continue;
            }

            check_label(index, name, value)?;
            builder.pairs.push((name.to_owned(), value.to_owned()));
        }

        builder.finish_checked()
    }

    /// Labels from pairs in any order, by the rules of a write.
    pub fn from_pairs<'a>(
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, LabelError> {
        let mut builder = LabelsBuilder::default();
        for (index, (name, value)) in pairs.into_iter().enumerate() {
            check_label(index, name, value)?;
            builder.pairs.push((name.to_owned(), value.to_owned()));
        }
        builder.finish_checked()
    }

    /// The canonical block.
    #[must_use]
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Names and values, names ascending.
    #[must_use]
    #[inline]
    pub fn iter(&self) -> LabelsIter<'_> {
        iter_canonical(&self.0)
    }

    /// The value of label `name`, if the series has it.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        fields(&self.0).find(|field| field.name == name.as_bytes()).map(|field| text(field.value))
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A builder that starts from these labels.
    #[must_use]
    pub fn to_builder(&self) -> LabelsBuilder {
        LabelsBuilder { pairs: self.iter().map(|(n, v)| (n.to_owned(), v.to_owned())).collect() }
    }

    /// Only the labels for which `keep` holds. The bytes are copied, not encoded again.
    #[must_use]
    pub fn filtered(&self, mut keep: impl FnMut(&str) -> bool) -> Self {
        let mut out = Vec::with_capacity(self.0.len());
        let mut labels = self.iter();
        let mut kept_from = 0;
        let mut begin = 0;
        while let Some((name, _)) = labels.next() {
            let end = self.0.len() - labels.rest.len();
            if !keep(name) {
                out.extend_from_slice(&self.0[kept_from..begin]);
                kept_from = end;
            }
            begin = end;
        }

        out.extend_from_slice(&self.0[kept_from..]);
        Self(out.into())
    }

    /// M3's series id in its default scheme `quoted`: `{name="value",…}`, names ascending.
    #[must_use]
    pub fn quoted_id(&self) -> String {
        quoted_id(&self.0)
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.quoted_id())
    }
}

impl PartialOrd for Labels {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Prometheus' order of label sets: label by label, name before value, the shorter set first.
impl Ord for Labels {
    fn cmp(&self, other: &Self) -> Ordering {
        let at = equal_labels_len(&self.0, &other.0);
        let pairs = |bytes| fields(bytes).map(|one| (one.name, one.value));
        pairs(&self.0[at..]).cmp(pairs(&other.0[at..]))
    }
}

/// The length of the whole labels with which the canonical block `a` and `b` both begin. Series
/// share most labels with their neighbors, and comparing words is faster than parsing.
#[inline]
#[must_use]
pub fn equal_labels_len(a: &[u8], b: &[u8]) -> usize {
    let equal = equal_bytes_len(a, b);
    let mut at = 0;
    while at < equal {
        let len = match a[at + 1] {
            len @ ..0x80 => 2 + usize::from(len),
            _ => fields(&a[at..]).next().map_or(a.len(), |field| field.bytes.len()),
        };
        if at + len > equal {
            break;
        }
        at += len;
    }

    at
}

/// The number of bytes with which both begin.
#[inline]
#[must_use]
pub fn equal_bytes_len(a: &[u8], b: &[u8]) -> usize {
    let len = a.len().min(b.len());
    let a = &a[..len];
    let b = &b[..len];
    let first_difference = |a: &[u8; 16], b: &[u8; 16]| {
        (u128::from_le_bytes(*a) ^ u128::from_le_bytes(*b)).trailing_zeros() as usize / 8
    };
    let (Some(last_a), Some(last_b)) = (a.last_chunk(), b.last_chunk()) else {
        return a.iter().zip(b).take_while(|(a, b)| a == b).count();
    };

    for (at, (a, b)) in a.as_chunks().0.iter().zip(b.as_chunks().0).enumerate() {
        if a != b {
            return 16 * at + first_difference(a, b);
        }
    }

    len - 16 + first_difference(last_a, last_b)
}

/// A label field of a canonical block.
#[derive(Clone, Copy, Debug)]
pub struct Field<'a> {
    pub name: &'a [u8],
    pub value: &'a [u8],
    /// The whole label field.
    pub bytes: &'a [u8],
}

/// The labels of the canonical block `bytes`, names ascending, without checking that they are
/// UTF-8.
#[inline]
pub fn fields(bytes: &[u8]) -> impl Iterator<Item = Field<'_>> {
    Fields(bytes)
}

/// The value of [`TEMPORALITY`] in canonical labels.
#[must_use]
#[inline]
pub fn temporality(canonical: &[u8]) -> Option<&[u8]> {
    for field in fields(canonical) {
        // Most names begin with a lowercase letter, which sorts after the underscore.
        if field.name.first() > Some(&b'_') {
            break;
        }
        if field.name == TEMPORALITY.as_bytes() {
            return Some(field.value);
        }
    }
    None
}

/// Whether canonical labels are those of a series of deltas.
#[must_use]
#[inline]
pub fn is_delta(canonical: &[u8]) -> bool {
    temporality(canonical) == Some(DELTA.as_bytes())
}

struct Fields<'a>(&'a [u8]);

impl<'a> Iterator for Fields<'a> {
    type Item = Field<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Field<'a>> {
        let before = self.0;
        let (name, value) = match short_label(before) {
            Some((name, value, rest)) => {
                self.0 = rest;
                (name, value)
            }
            None if before.is_empty() => return None,
            None => read_label(&mut self.0).expect("the block is canonical"),
        };
        Some(Field { name, value, bytes: &before[..before.len() - self.0.len()] })
    }
}

/// Replaces the content of `out` by the label fields of `bytes`, in the order of their names.
/// Checks no name or value, so the result is only for comparison with canonical bytes.
///
/// # Errors
/// `Malformed` unless `bytes` are whole label fields, and at most [`SORTED_FIELDS_MAX`].
pub fn sort_fields(mut bytes: &[u8], out: &mut Vec<u8>) -> Result<(), LabelError> {
    let mut all = [(&[][..], &[][..]); SORTED_FIELDS_MAX];
    let mut count = 0;
    while !bytes.is_empty() {
        let place = all.get_mut(count).ok_or(LabelError::Malformed("too many labels"))?;
        let before = bytes;
        let (name, _) = read_label(&mut bytes)?;
        *place = (name, &before[..before.len() - bytes.len()]);
        count += 1;
    }
    let all = &mut all[..count];
    all.sort_unstable_by(|(a, _), (b, _)| compare_names(a, b));

    out.clear();
    all.iter().for_each(|(_, field)| out.extend_from_slice(field));
    Ok(())
}

/// The order of two names. Their first bytes mostly decide, which saves a call.
#[inline]
#[must_use]
pub fn compare_names(a: &[u8], b: &[u8]) -> Ordering {
    a.first().cmp(&b.first()).then_with(|| a.cmp(b))
}

/// Name and value of a canonical block's first label, and the rest of the block; `None` if a length
/// takes more than one byte.
#[inline]
fn short_label(block: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let [0x0a, len @ ..0x80, 0x0a, name_len, ..] = *block else { return None };
    let (label, rest) = block.split_at_checked(usize::from(len) + 2)?;
    let (name, value) = label.get(4..)?.split_at_checked(usize::from(name_len))?;
    Some((name, value.get(2..)?, rest))
}

/// Iterates over the names and values of a canonical block.
#[derive(Clone)]
pub struct LabelsIter<'a> {
    rest: &'a [u8],
    /// The remaining bytes as a string, or empty. Most blocks are valid UTF-8 as a whole, which is
    /// checked far faster than each name and value.
    text: &'a str,
}

/// Names and values of the canonical block `bytes`, names ascending.
#[must_use]
#[inline]
pub fn iter_canonical(bytes: &[u8]) -> LabelsIter<'_> {
    LabelsIter { rest: bytes, text: std::str::from_utf8(bytes).unwrap_or_default() }
}

impl<'a> Iterator for LabelsIter<'a> {
    type Item = (&'a str, &'a str);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if let Some((name, value, rest)) = short_label(self.text.as_bytes()) {
            let (label, after) = self.text.split_at(self.text.len() - rest.len());
            self.rest = rest;
            self.text = after;
            return Some((&label[4..4 + name.len()], &label[label.len() - value.len()..]));
        }

        let field = fields(self.rest).next()?;
        self.rest = &self.rest[field.bytes.len()..];
        self.text = "";
        Some((text(field.name), text(field.value)))
    }
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("the block is canonical")
}

/// Collects labels and makes them canonical. Unlike a write, a builder leaves out empty values:
/// in PromQL a label without a value does not exist.
#[derive(Clone, Debug, Default)]
pub struct LabelsBuilder {
    pairs: Vec<(String, String)>,
}

impl LabelsBuilder {
    /// Sets `name` to `value`; an empty value removes it.
    pub fn set(&mut self, name: &str, value: &str) -> &mut Self {
        self.remove(name);
        if !value.is_empty() {
            self.pairs.push((name.to_owned(), value.to_owned()));
        }
        self
    }

    pub fn remove(&mut self, name: &str) -> &mut Self {
        self.pairs.retain(|(n, _)| n != name);
        self
    }

    #[must_use]
    pub fn finish(mut self) -> Labels {
        self.pairs.sort_unstable();
        self.encode()
    }

    fn finish_checked(mut self) -> Result<Labels, LabelError> {
        if self.pairs.is_empty() {
            return Err(LabelError::None);
        }
        if self.pairs.len() > LABELS_PER_SERIES_MAX {
            return Err(LabelError::TooMany {
                count: self.pairs.len(),
                max: LABELS_PER_SERIES_MAX,
            });
        }

        self.pairs.sort_by(|a, b| a.0.cmp(&b.0));
        if let Some(two) = self.pairs.windows(2).find(|two| two[0].0 == two[1].0) {
            let labels: Vec<_> = self.pairs.iter().map(|(n, v)| format!("{n}: {v}")).collect();
            return Err(LabelError::Duplicate {
                name: two[0].0.clone(),
                labels: labels.join(", "),
            });
        }

        let labels = self.encode();
        if labels.0.len() > LABEL_BLOCK_BYTES_MAX {
            return Err(LabelError::BlockTooLong { bytes: labels.0.len() });
        }
        Ok(labels)
    }

    fn encode(&self) -> Labels {
        let mut out =
            Vec::with_capacity(self.pairs.iter().map(|(n, v)| n.len() + v.len() + 12).sum());
        for (name, value) in &self.pairs {
            write_label(&mut out, name, value);
        }
        Labels(out.into())
    }
}

/// Whether `bytes` are a canonical block as they stand: one pass, no allocation.
#[must_use]
pub fn is_canonical(bytes: &[u8]) -> bool {
    // Before they are walked: a block over the limit may be a body of label bytes.
    if bytes.len() > LABEL_BLOCK_BYTES_MAX {
        return false;
    }
    if bytes.is_ascii() { is_canonical_ascii(bytes) } else { is_canonical_text(bytes) }
}

/// In a block of ASCII every length takes one byte, and all is text.
fn is_canonical_ascii(mut rest: &[u8]) -> bool {
    let mut previous: &[u8] = &[];
    let mut count = 0;
    while let Some((name, value, after)) = short_label(rest) {
        let between = [rest[4 + name.len()], rest[5 + name.len()]];
        let has_value = !value.is_empty() && between.map(usize::from) == [0x12, value.len()];
        if !has_value || compare_names(previous, name).is_ge() {
            return false;
        }
        previous = name;
        rest = after;
        count += 1;
    }

    rest.is_empty() && count > 0 && count <= LABELS_PER_SERIES_MAX
}

fn is_canonical_text(mut rest: &[u8]) -> bool {
    let mut previous: &[u8] = &[];
    let mut count = 0;

    while !rest.is_empty() {
        let before = rest;
        let Ok((name, value)) = read_label(&mut rest) else { return false };
        let inner = 2 + varint_len(name.len()) + name.len() + varint_len(value.len()) + value.len();
        let shortest = 1 + varint_len(inner) + inner == before.len() - rest.len();
        let ordered = previous < name && !value.is_empty();
        let short = name.len() <= LABEL_LITERAL_BYTES_MAX && value.len() <= LABEL_LITERAL_BYTES_MAX;
        let utf8 = std::str::from_utf8(name).is_ok() && std::str::from_utf8(value).is_ok();

        // A field of the shortest length that does not begin with the name's tag has name and value
        // swapped.
        let name_first = before.get(1 + varint_len(inner)) == Some(&0x0a);
        if !(shortest && ordered && short && utf8 && name_first) {
            return false;
        }

        previous = name;
        count += 1;
    }

    count > 0 && count <= LABELS_PER_SERIES_MAX
}

fn check_label(index: usize, name: &str, value: &str) -> Result<(), LabelError> {
    if name.is_empty() {
        // M3 counts in the order of names, where an empty one is the first.
        return Err(LabelError::NameEmpty { index: 0 });
    }
    if value.is_empty() {
        return Err(LabelError::ValueEmpty { index, name: name.to_owned() });
    }
    if name.len() > LABEL_LITERAL_BYTES_MAX || value.len() > LABEL_LITERAL_BYTES_MAX {
        return Err(LabelError::LiteralTooLong {
            name_bytes: name.len(),
            value_bytes: value.len(),
            max: LABEL_LITERAL_BYTES_MAX,
        });
    }

    Ok(())
}

/// Appends one label field to `out`.
#[inline]
pub fn write_label(out: &mut Vec<u8>, name: &str, value: &str) {
    write_field(out, name.as_bytes(), value.as_bytes());
}

/// [`write_label`] of bytes that are UTF-8.
fn write_field(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    let inner = 2 + varint_len(name.len()) + name.len() + varint_len(value.len()) + value.len();
    if let (Ok(inner @ ..0x80), Ok(name_len), Ok(value_len)) =
        (u8::try_from(inner), u8::try_from(name.len()), u8::try_from(value.len()))
    {
        // Most labels are short: all lengths take one byte.
        out.reserve(usize::from(inner) + 2);
        out.extend_from_slice(&[0x0a, inner, 0x0a, name_len]);
        out.extend_from_slice(name);
        out.extend_from_slice(&[0x12, value_len]);
        out.extend_from_slice(value);
        return;
    }

    out.push(0x0a);
    write_varint(out, inner as u64);
    out.push(0x0a);
    write_varint(out, name.len() as u64);
    out.extend_from_slice(name);
    out.push(0x12);
    write_varint(out, value.len() as u64);
    out.extend_from_slice(value);
}

/// Reads one label field from the front of `rest`: name and value, either possibly empty.
///
/// # Errors
/// `Malformed` when the bytes are no label field. Unknown fields inside are skipped.
pub fn read_label<'a>(rest: &mut &'a [u8]) -> Result<(&'a [u8], &'a [u8]), LabelError> {
    if rest.first() != Some(&0x0a) {
        return Err(LabelError::Malformed("expected a label field"));
    }

    *rest = &rest[1..];
    let mut inner = take(rest)?;
    let mut name: &[u8] = &[];
    let mut value: &[u8] = &[];

    while !inner.is_empty() {
        let tag = read_varint(&mut inner)?;
        match (tag >> 3, tag & 7) {
            (1, 2) => name = take(&mut inner)?,
            (2, 2) => value = take(&mut inner)?,
            (0, _) => return Err(LabelError::Malformed("field number 0")),
            (_, 0) => drop(read_varint(&mut inner)?),
            (_, 1) => skip(&mut inner, 8)?,
            (_, 2) => drop(take(&mut inner)?),
            (_, 5) => skip(&mut inner, 4)?,
            _ => return Err(LabelError::Malformed("unknown wire type")),
        }
    }

    Ok((name, value))
}

fn take<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], LabelError> {
    let len = read_varint(rest)?;
    let len = usize::try_from(len).map_err(|_| LabelError::Malformed("length over 2^63"))?;
    if len > rest.len() {
        return Err(LabelError::Malformed("length past the end"));
    }
    let (head, tail) = rest.split_at(len);
    *rest = tail;
    Ok(head)
}

fn skip(rest: &mut &[u8], count: usize) -> Result<(), LabelError> {
    if count > rest.len() {
        return Err(LabelError::Malformed("field past the end"));
    }
    *rest = &rest[count..];
    Ok(())
}

/// Reads a protobuf varint from the front of `rest`.
///
/// # Errors
/// `Malformed` when it does not end within ten bytes or the input.
#[inline]
pub fn read_varint(rest: &mut &[u8]) -> Result<u64, LabelError> {
    if let [byte @ ..0x80, after @ ..] = *rest {
        *rest = after;
        return Ok(u64::from(*byte));
    }

    let mut value = 0u64;
    for (i, &byte) in rest.iter().take(10).enumerate() {
        if i == 9 && byte > 1 {
            break;
        }
        value |= u64::from(byte & 0x7f) << (7 * i);
        if byte < 0x80 {
            *rest = &rest[i + 1..];
            return Ok(value);
        }
    }

    Err(LabelError::Malformed("unterminated varint"))
}

/// Appends `value` as a protobuf varint.
#[inline]
pub fn write_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        #[allow(clippy::cast_possible_truncation, reason = "the low seven bits are meant")]
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    #[allow(clippy::cast_possible_truncation, reason = "under 0x80")]
    out.push(value as u8);
}

/// Bytes that [`write_varint`] takes for `value`.
#[must_use]
pub const fn varint_len(value: usize) -> usize {
    let bits = usize::BITS - value.leading_zeros();
    if bits == 0 { 1 } else { bits.div_ceil(7) as usize }
}

#[cfg(test)]
mod tests;
