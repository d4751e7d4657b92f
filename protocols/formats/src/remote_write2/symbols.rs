//! The symbol table of a request, and the labels that are assembled from it.
#![warn(clippy::arithmetic_side_effects)]

use crate::FormatError;
use crate::proto::{Field, Reader, Value};
use crate::remote_write::malformed;
use m3_metric::labels::{read_varint, write_label};
use m3_metric::limits::{LABEL_BLOCK_BYTES_MAX, LABEL_LITERAL_BYTES_MAX, LABELS_PER_SERIES_MAX};
use m3_metric::{LabelError, Labels};

/// Symbols of one request: each takes 32 bytes here, and as little as two in the request.
pub(super) const SYMBOLS_MAX: usize = 1 << 20;

/// Bytes of encoded labels that are remembered within a request.
const ENCODED_BYTES_MAX: usize = 1 << 20;

/// The symbol table of a request.
///
/// Most labels of a series are also those of its neighbors. So a label is encoded when its value
/// first appears, and copied from then on.
#[derive(Debug)]
pub(super) struct Symbols<'a> {
    symbols: Vec<Symbol<'a>>,
    /// Label fields, one after the other.
    encoded: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
struct Symbol<'a> {
    /// `None` is not UTF-8.
    text: Option<&'a str>,
    /// The index of a symbol that is known to be greater than this one.
    smaller_than: u32,
    /// The name of the label that has this symbol as its value and is in `encoded`, from `start`
    /// on.
    name: u32,
    start: u32,
    len: u32,
}

/// An absent symbol index.
const NONE: u32 = u32::MAX;

/// Why the label references of a series are invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadLabels {
    #[error("invalid labels_refs: an odd number of them, names and values")]
    Odd,
    #[error("invalid labels_refs: {reference} in a request with {symbols} symbols")]
    NoSuchSymbol { reference: u64, symbols: usize },
    #[error(transparent)]
    Rule(#[from] LabelError),
}

impl<'a> Symbols<'a> {
    /// Collects the symbols of a message, wherever they are in it.
    pub(super) fn read(message: &'a [u8]) -> Result<Self, FormatError> {
        let mut symbols = Vec::new();
        let mut reader = Reader::new(message);

        loop {
            let at = reader.position();
            let malformed = |why| malformed(why, at);

            match reader.next().map_err(malformed)? {
                None => return Ok(Self { symbols, encoded: Vec::new() }),
                Some(Field { number: 4, value: Value::Bytes(text) }) => {
                    if symbols.len() == SYMBOLS_MAX {
                        return Err(malformed("more than a million symbols"));
                    }
                    let text = std::str::from_utf8(text).ok();
                    let smaller_than = NONE;
                    let name = NONE;
                    let start = 0;
                    let len = 0;
                    symbols.push(Symbol { text, smaller_than, name, start, len });
                }
                Some(Field { number: 5, value: Value::Bytes(_) }) => {}
                Some(Field { number: 1..=3, .. }) => {
                    return Err(malformed(
                        "a field of prometheus.WriteRequest, though the content type announces \
                         io.prometheus.write.v2.Request,",
                    ));
                }
                Some(Field { number: 4 | 5, .. }) => return Err(malformed("wrong wire type")),
                Some(_) => {}
            }
        }
    }

    /// The symbol with this index, if there is one.
    pub(super) fn get(&self, reference: u64) -> Option<&'a str> {
        self.symbols.get(usize::try_from(reference).ok()?)?.text
    }

    /// The names and values that `refs` denote. An invalid reference gives an empty name.
    pub(super) fn pairs<'r>(
        &'r self,
        refs: &'r [u8],
    ) -> impl Iterator<Item = (&'a str, &'a str)> + use<'r, 'a> {
        let mut rest = refs;
        std::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let texts = self.pair(&mut rest);
            let texts = texts.and_then(|(name, value)| Ok((self.text(name)?, self.text(value)?)));
            Some(texts.unwrap_or_default())
        })
    }

    /// The value of label `name` in good `refs`.
    pub(super) fn value_of(&self, refs: &[u8], name: &str) -> Option<&'a str> {
        let mut rest = refs;
        while !rest.is_empty() {
            let (found, value) = self.pair(&mut rest).ok()?;
            if self.text(found).ok()? == name {
                return self.text(value).ok();
            }
        }
        None
    }

    /// Writes the canonical labels that `refs` mean to `out`.
    pub(super) fn write_labels(&mut self, refs: &[u8], out: &mut Vec<u8>) -> Result<(), BadLabels> {
        out.clear();
        let mut rest = refs;
        let mut before = None;
        let mut count = 0_usize;

        while !rest.is_empty() {
            let (name, value) = self.pair(&mut rest)?;
            let is_usual = count < LABELS_PER_SERIES_MAX
                && before.map_or(Ok(true), |before| self.is_ascending(before, name))?
                && self.write_label(name, value, out)?;
            if !is_usual {
                return self.write_unusual(refs, out);
            }
            before = Some(name);
            count = count.saturating_add(1);
        }

        if count == 0 {
            return Err(LabelError::None.into());
        }
        if out.len() > LABEL_BLOCK_BYTES_MAX {
            return Err(LabelError::BlockTooLong { bytes: out.len() }.into());
        }
        Ok(())
    }

    /// Whether the second name is greater than the first.
    fn is_ascending(&mut self, first: usize, second: usize) -> Result<bool, BadLabels> {
        let second_number = u32::try_from(second).unwrap_or(NONE);
        if self.symbols[first].smaller_than == second_number {
            return Ok(true);
        }
        let is_ascending = self.text(first)? < self.text(second)?;
        if is_ascending {
            self.symbols[first].smaller_than = second_number;
        }
        Ok(is_ascending)
    }

    /// Writes one label. Returns false if it is invalid.
    fn write_label(
        &mut self,
        name: usize,
        value: usize,
        out: &mut Vec<u8>,
    ) -> Result<bool, BadLabels> {
        let number = u32::try_from(name).unwrap_or(NONE);
        let Symbol { name: known, start, len, .. } = self.symbols[value];
        if known == number {
            let start = start as usize;
            out.extend_from_slice(&self.encoded[start..start.saturating_add(len as usize)]);
            return Ok(true);
        }

        let name = self.text(name)?;
        let text = self.text(value)?;
        if name.is_empty()
            || text.is_empty()
            || name.len().max(text.len()) > LABEL_LITERAL_BYTES_MAX
        {
            return Ok(false);
        }

        let before = out.len();
        write_label(out, name, text);

        let field = &out[before..];
        // A value that several names have is remembered for the first only.
        if known == NONE && self.encoded.len().saturating_add(field.len()) <= ENCODED_BYTES_MAX {
            let narrow = |n: usize| u32::try_from(n).unwrap_or(NONE);
            let start = narrow(self.encoded.len());
            let len = narrow(field.len());
            self.encoded.extend_from_slice(field);
            self.symbols[value] = Symbol { name: number, start, len, ..self.symbols[value] };
        }
        Ok(true)
    }

    /// The slow path of [`Self::write_labels`], for labels that are unsorted or invalid.
    fn write_unusual(&self, refs: &[u8], out: &mut Vec<u8>) -> Result<(), BadLabels> {
        let mut rest = refs;
        let mut pairs = Vec::new();

        while !rest.is_empty() {
            if pairs.len() > LABELS_PER_SERIES_MAX {
                let count = pairs.len();
                let max = LABELS_PER_SERIES_MAX;
                return Err(LabelError::TooMany { count, max }.into());
            }

            let (name, value) = self.pair(&mut rest)?;
            let name = self.text(name)?;
            let value = self.text(value)?;
            // A label without a value does not exist, as in version 1.
            if name.is_empty() || !value.is_empty() {
                pairs.push((name, value));
            }
        }

        let labels = Labels::from_pairs(pairs)?;
        out.clear();
        out.extend_from_slice(labels.as_bytes());
        Ok(())
    }

    /// The indices of a name and its value, both within the table.
    #[inline]
    fn pair(&self, rest: &mut &[u8]) -> Result<(usize, usize), BadLabels> {
        let name = self.next(rest)?;
        if rest.is_empty() {
            return Err(BadLabels::Odd);
        }
        Ok((name, self.next(rest)?))
    }

    #[inline]
    fn next(&self, rest: &mut &[u8]) -> Result<usize, BadLabels> {
        let reference = match **rest {
            [one @ ..0x80, ref after @ ..] => {
                *rest = after;
                u64::from(one)
            }
            _ => read_varint(rest)?,
        };
        let symbols = self.symbols.len();
        let number = usize::try_from(reference).ok().filter(|number| *number < symbols);
        number.ok_or(BadLabels::NoSuchSymbol { reference, symbols })
    }

    fn text(&self, number: usize) -> Result<&'a str, BadLabels> {
        self.symbols[number].text.ok_or(BadLabels::Rule(LabelError::NotUtf8))
    }
}
