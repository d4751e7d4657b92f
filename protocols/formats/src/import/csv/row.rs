//! Splits CSV into rows and cells: RFC 4180 with any separator and any line end.
//!
//! Blanks around a cell are no part of it, unless they are within its quotes.

use crate::import::record::BYTE_ORDER_MARK;

/// Columns of a row; VictoriaMetrics' limit.
pub(super) const COLUMNS_MAX: usize = 64 << 10;
/// Bytes of a cell in single quotes. Each apostrophe costs a search of so many.
const SINGLE_QUOTED_BYTES_MAX: usize = 4 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Dialect {
    pub(super) separator: u8,
    /// Whether a cell may be in single quotes, as VictoriaMetrics allows.
    pub(super) has_single_quotes: bool,
}

/// What is wrong with a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    OpenQuote,
    TextAfterQuote,
    TooManyColumns,
    /// The cells have `?` in place of all bytes beyond ASCII.
    NotUtf8,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Row {
    /// The cells without their quotes, each followed by a comma.
    text: String,
    ends: Vec<usize>,
    pub(super) flaw: Option<Flaw>,
    pub(super) has_line_end: bool,
}

impl Row {
    /// Reads the first row of `text` and returns its length; `None` if it is incomplete.
    pub(super) fn read(&mut self, text: &[u8], dialect: Dialect, is_last: bool) -> Option<usize> {
        let mut cells = std::mem::take(&mut self.text).into_bytes();
        cells.clear();
        self.ends.clear();
        self.flaw = None;

        let mut rest = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
        loop {
            rest = self.cell(rest, dialect, &mut cells);
            if self.ends.len() < COLUMNS_MAX {
                self.ends.push(cells.len());
                cells.push(b',');
            } else {
                self.flaw = Some(Flaw::TooManyColumns);
            }

            match rest {
                [] | [b'\r'] if !is_last => return None,
                [first, after @ ..] if *first == dialect.separator => rest = after,
                _ => break,
            }
        }

        self.has_line_end = !rest.is_empty();
        self.text = String::from_utf8(cells).unwrap_or_else(|invalid| {
            self.flaw.get_or_insert(Flaw::NotUtf8);
            let ascii = |byte: &u8| if byte.is_ascii() { char::from(*byte) } else { '?' };
            invalid.as_bytes().iter().map(ascii).collect()
        });

        let end = if rest.starts_with(b"\r\n") { 2 } else { rest.len().min(1) };
        Some(text.len() - rest.len() + end)
    }

    /// Appends the first cell of `text` to `out`, and returns the rest from its separator on.
    fn cell<'a>(&mut self, text: &'a [u8], dialect: Dialect, out: &mut Vec<u8>) -> &'a [u8] {
        let Dialect { separator, has_single_quotes } = dialect;
        let blanks = text.iter().take_while(|byte| b" \t".contains(byte) && **byte != separator);
        let text = &text[blanks.count()..];
        let split = |text: &'a [u8]| {
            text.split_at(memchr::memchr3(separator, b'\n', b'\r', text).unwrap_or(text.len()))
        };

        if let [b'"', inside @ ..] = text {
            let Some(after) = unquote(inside, b'"', out) else {
                self.flaw = Some(Flaw::OpenQuote);
                return &[];
            };
            let (extra, rest) = split(after);
            if !extra.trim_ascii().is_empty() {
                self.flaw = Some(Flaw::TextAfterQuote);
            }
            return rest;
        }

        if let ([b'\'', inside @ ..], true) = (text, has_single_quotes)
            && !inside.first().is_some_and(is_guarded)
        {
            // An apostrophe may also just begin a word, so its match must end a cell of this line.
            let near = &inside[..inside.len().min(SINGLE_QUOTED_BYTES_MAX)];
            let line = &near[..memchr::memchr2(b'\n', b'\r', near).unwrap_or(near.len())];
            let start = out.len();
            if let Some(after) = unquote(line, b'\'', out)
                && let rest = &inside[line.len() - after.len()..]
                && rest.first().is_none_or(|next| [separator, b'\n', b'\r'].contains(next))
            {
                return rest;
            }

            out.truncate(start);
        }

        let (cell, rest) = split(text);
        out.extend_from_slice(cell.trim_ascii_end());
        rest
    }

    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    /// The cell of a column; empty if the row is shorter.
    pub(super) fn get(&self, column: usize) -> &str {
        let Some(end) = self.ends.get(column) else { return "" };
        &self.text[column.checked_sub(1).map_or(0, |before| self.ends[before] + 1)..*end]
    }

    pub(super) fn cells(&self) -> impl Iterator<Item = &str> {
        (0..self.len()).map(|column| self.get(column))
    }

    pub(super) fn is_blank(&self) -> bool {
        self.flaw.is_none() && self.text.len() == self.ends.len()
    }

    /// Whether this is the header of an export, which has reserved names for its columns.
    pub(super) fn is_of_export(&self) -> bool {
        self.cells().any(|name| name == "__value__")
    }

    pub(super) fn is_comment(&self) -> bool {
        self.text.starts_with('#')
    }
}

/// Appends what precedes the closing `quote`, and returns what follows it.
fn unquote<'a>(mut text: &'a [u8], quote: u8, out: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let end = memchr::memchr(quote, text)?;
        out.extend_from_slice(&text[..end]);
        text = &text[end + 1..];
        if text.first() != Some(&quote) {
            return Some(text);
        }
        out.push(quote);
        text = &text[1..];
    }
}

/// Calls `visit` with each complete row of `text` that is not blank and where it ends, until that
/// returns false.
pub(super) fn each_row(
    text: &[u8],
    dialect: Dialect,
    is_last: bool,
    mut visit: impl FnMut(&Row, usize) -> bool,
) {
    let mut row = Row::default();
    let mut end = 0;
    while end < text.len()
        && let Some(len) = row.read(&text[end..], dialect, is_last)
    {
        end += len;
        if !row.is_blank() && !visit(&row, end) {
            return;
        }
    }
}

/// The line ends in `text`: LF, CR LF or CR.
pub(in crate::import) fn count_lines(text: &[u8]) -> u64 {
    let is_end = |at: &usize| text[*at] == b'\n' || text.get(at + 1) != Some(&b'\n');
    memchr::memchr2_iter(b'\n', b'\r', text).filter(is_end).count() as u64
}

/// The text that a cell stands for. An export puts an apostrophe before a text that a spreadsheet
/// would take for a formula. One that `guards_all` also does before what would become a number or a
/// date. Other programs write `="007"` for that.
pub(super) fn text_of(cell: &str, guards_all: bool) -> &str {
    if let Some(text) = cell.strip_prefix('\'') {
        return if guards_all || text.as_bytes().first().is_some_and(is_guarded) {
            text
        } else {
            cell
        };
    }
    let constant = cell.strip_prefix("=\"").and_then(|rest| rest.strip_suffix('"'));
    constant.filter(|text| !text.contains('"')).unwrap_or(cell)
}

/// Whether a text that begins with this byte is guarded in every export.
fn is_guarded(first: &u8) -> bool {
    b"=+-@\t\r'".contains(first)
}
