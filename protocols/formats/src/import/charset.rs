//! Converts text to UTF-8. Windows programs save UTF-16, and Excel the code page of its language.

use super::record::{BYTE_ORDER_MARK, Fault};

/// Bytes that tell the charset, or that the input is no text.
const SIGNATURE_BYTES: usize = 4;
/// The characters of Windows-1252 from 0x80 to 0x9f. All others are those of Latin-1.
const WINDOWS_1252: [char; 32] = [
    '€', '\u{81}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{8d}', 'Ž', '\u{8f}',
    '\u{90}', '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{9d}', 'ž', 'Ÿ',
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Charset {
    /// UTF-8, unless the first bytes say otherwise.
    Unknown,
    /// Windows-1252, unless the first bytes say otherwise.
    UnknownOr1252,
    /// UTF-8, or no text at all.
    Unchanged,
    Utf16 {
        is_big_endian: bool,
    },
    Windows1252,
}

impl Charset {
    pub(super) const fn is_converted(self) -> bool {
        matches!(self, Self::Utf16 { .. } | Self::Windows1252)
    }

    /// Moves the complete characters of `raw` to `out`.
    pub(super) fn convert(
        &mut self,
        raw: &mut Vec<u8>,
        is_last: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        match *self {
            Self::Unknown | Self::UnknownOr1252 => {
                if raw.len() >= SIGNATURE_BYTES || is_last {
                    *self = self.recognize(raw)?;
                    return self.convert(raw, is_last, out);
                }
            }
            Self::Unchanged => out.append(raw),
            Self::Windows1252 => raw.drain(..).for_each(|byte| {
                let special = byte.checked_sub(0x80).and_then(|at| WINDOWS_1252.get(at as usize));
                push(out, special.copied().unwrap_or(char::from(byte)));
            }),
            Self::Utf16 { is_big_endian } => {
                let taken = convert_utf16(raw, is_big_endian, out)?;
                raw.drain(..taken);
                if is_last && !raw.is_empty() {
                    return Err(Fault::corrupt("the UTF-16 text ends within a character"));
                }
            }
        }
        Ok(())
    }

    fn recognize(self, first: &[u8]) -> Result<Self, Fault> {
        let other = |what| Err(Fault::unsuitable(format!("this is not text, but {what}")));
        match first {
            [b'P', b'K', 3, 4, ..] => {
                other("a zip file or a workbook: unzip it, or save it as CSV")
            }
            [0xd0, 0xcf, 0x11, 0xe0, ..] => other("a workbook: save it as CSV"),
            [0xfd, b'7', b'z', b'X', ..] | [b'B', b'Z', b'h', b'1'..=b'9', ..] => {
                other("compressed with xz or bzip2: decompress it, or use gzip or zstd")
            }
            [0xff, 0xfe, ..] | [1..=0xff, 0, 1..=0xff, 0, ..] => {
                Ok(Self::Utf16 { is_big_endian: false })
            }
            [0xfe, 0xff, ..] | [0, 1..=0xff, 0, 1..=0xff, ..] => {
                Ok(Self::Utf16 { is_big_endian: true })
            }
            _ if self == Self::Unknown || first.starts_with(BYTE_ORDER_MARK) => Ok(Self::Unchanged),
            _ => Ok(Self::Windows1252),
        }
    }
}

/// Returns how many bytes were complete characters.
fn convert_utf16(raw: &[u8], is_big_endian: bool, out: &mut Vec<u8>) -> Result<usize, Fault> {
    let unit = if is_big_endian { u16::from_be_bytes } else { u16::from_le_bytes };
    let mut pairs = raw.as_chunks::<2>().0;
    if let [before @ .., last] = pairs
        && (0xd800..0xdc00).contains(&unit(*last))
    {
        pairs = before;
    }

    for c in char::decode_utf16(pairs.iter().copied().map(unit)) {
        push(out, c.map_err(|_| Fault::corrupt("the UTF-16 text has half of a character"))?);
    }

    Ok(pairs.len() * 2)
}

fn push(out: &mut Vec<u8>, c: char) {
    out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
}
