//! Finds the table in the beginning of a CSV file: its separator, and where its rows begin.
//!
//! Each separator is tried. The right one gives a header with a time column and times below it, or
//! rows that fit the columns that the user has described. What precedes them is a title.

use super::date;
use super::header::{self, time_columns};
use super::number::is_number;
use super::options::{Column, Options, is_separator};
use super::row::{Dialect, Flaw, Row, count_lines, each_row};
use super::time::{NamedZone, TimeFormat, Zone, is_time};
use crate::import::record::{BYTE_ORDER_MARK, shown};
use crate::import::rows::Rows;

const SEPARATORS: [(u8, &str); 4] =
    [(b',', "comma"), (b';', "semicolon"), (b'\t', "tab"), (b'|', "|")];
/// The rows and the cells from which the table is inferred.
const SAMPLE_ROWS_MAX: usize = 200;
const SAMPLE_CELLS_MAX: usize = 256 << 10;
/// Rows that may precede the header.
const TITLE_ROWS_MAX: usize = 50;
/// Rows below the header of which one must have a time. The first may hold units.
const FIRST_ROWS: usize = 3;

pub(super) struct Table {
    pub(super) dialect: Dialect,
    pub(super) columns: Vec<Column>,
    /// Concatenated files repeat it. `None` if the user has described the columns.
    pub(super) header: Option<Row>,
    /// Whether a row without a metric's name is an error.
    pub(super) needs_name: bool,
    /// In an export, every apostrophe at the beginning of a text is a guard, and every line ends.
    pub(super) is_of_export: bool,
    /// The zone of times that name none, if the user did not name one.
    pub(super) zone: Option<Zone>,
    pub(super) named_zone: Option<NamedZone>,
}

/// The first rows that are not blank, by one separator.
struct Sample {
    dialect: Dialect,
    rows: Vec<Row>,
    /// Where each row ends.
    ends: Vec<usize>,
}

impl Sample {
    fn new(text: &[u8], dialect: Dialect, is_last: bool) -> Self {
        let mut rows = Vec::new();
        let mut ends = Vec::new();
        let mut cells = 0;
        each_row(text, dialect, is_last, |row, end| {
            rows.push(row.clone());
            ends.push(end);
            cells += row.len();
            rows.len() < SAMPLE_ROWS_MAX && cells < SAMPLE_CELLS_MAX
        });
        Self { dialect, rows, ends }
    }

    /// Where the first `count` rows end.
    fn end_of(&self, count: usize) -> usize {
        count.checked_sub(1).map_or(0, |last| self.ends[last])
    }
}

/// Returns the table of a file that begins with `text`, and the bytes before its first row.
pub(super) fn find(
    text: &[u8],
    is_last: bool,
    options: &Options,
    notes: &mut Rows,
) -> Result<(Table, usize), String> {
    let (declared, start) = declared_separator(text).unzip();
    let start = start.unwrap_or(0);
    let text = &text[start..];
    let mut separators = Vec::from_iter(options.separator.or(declared));
    if separators.is_empty() {
        separators.extend(SEPARATORS.map(|(byte, _)| byte));
        separators.retain(|byte| memchr::memchr(*byte, text).is_some());
    }
    if separators.is_empty() {
        separators.push(b',');
    }

    let has_single_quotes = options.columns.is_some();
    let sample = |separator| Sample::new(text, Dialect { separator, has_single_quotes }, is_last);
    let samples: Vec<_> = separators.into_iter().map(sample).collect();
    let (table, len, title_len) = match &options.columns {
        Some(columns) => described(&samples, columns, options)?,
        None => by_header(&samples, options, notes)?,
    };
    match count_lines(&text[..title_len]) {
        0 => {}
        1 => notes.note("the line above the table is skipped"),
        lines => notes.note(&format!("the {lines} lines above the table are skipped")),
    }
    Ok((table, start + len))
}

/// Reads the line `sep=;` that tells Excel the separator. Returns that, and where the line ends.
fn declared_separator(text: &[u8]) -> Option<(u8, usize)> {
    let line = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
    let (word, rest) = line.strip_prefix(b"\"").unwrap_or(line).split_at_checked(4)?;
    let (separator, rest) = rest.split_first().filter(|_| word.eq_ignore_ascii_case(b"sep="))?;
    let (padding, rest) = rest.split_at(memchr::memchr2(b'\n', b'\r', rest)?);
    let is_line = padding.iter().all(|byte| byte == separator || b"\" ".contains(byte));
    let end = text.len() - rest.len() + if rest.starts_with(b"\r\n") { 2 } else { 1 };
    (is_line && is_separator(*separator)).then_some((*separator, end))
}

/// The candidate with the lowest rank; an error if another has the same.
fn best<'a, R: Ord + Copy, T>(
    candidates: impl Iterator<Item = (R, &'a Sample, T)>,
    options: &Options,
) -> Result<Option<(&'a Sample, T)>, String> {
    let mut all: Vec<_> = candidates.collect();
    all.sort_by_key(|(rank, ..)| *rank);

    if let [(rank, first, _), (same, second, _), ..] = &all[..]
        && rank == same
    {
        let [first, second] = [first, second].map(|sample| {
            let named = SEPARATORS.iter().find(|(byte, _)| *byte == sample.dialect.separator);
            options.hint("separator", named.map_or("", |(_, name)| name))
        });
        return Err(format!("the separator of the columns is ambiguous: use {first} or {second}"));
    }

    Ok(all.into_iter().next().map(|(_, sample, found)| (sample, found)))
}

/// The table whose columns the user has described, and the bytes before it, twice.
fn described(
    samples: &[Sample],
    columns: &[Column],
    options: &Options,
) -> Result<(Table, usize, usize), String> {
    // For each cell that should be a number or a time and is not empty, whether it is one.
    let checks = |row: &Row| -> Vec<bool> {
        let filled = columns.iter().zip(row.cells()).filter(|(_, cell)| !cell.is_empty());
        let check = |(column, cell): (&Column, &str)| match column {
            Column::Value(_) => Some(is_number(cell.trim())),
            Column::Time => Some(is_time(cell.trim(), &options.time_format)),
            _ => None,
        };
        filled.filter_map(check).collect()
    };

    let fits = |row: &Row| {
        let checks = checks(row);
        row.len() >= columns.len() && !checks.is_empty() && !checks.contains(&false)
    };

    let candidates = samples.iter().filter_map(|sample| {
        let first = sample.rows.iter().position(fits)?;
        // A separator that divides no row is only a character in some cell.
        let is_used = sample.rows.iter().any(|row| row.len() > 1);
        let count = sample.rows.iter().filter(|row| fits(row)).count();
        Some(((std::cmp::Reverse(count), !is_used), sample, first))
    });
    let found = best(candidates, options)?;
    let widest = || samples.iter().rev().max_by_key(|sample| sample.rows.first().map(Row::len));
    let Some((sample, first)) = found.or_else(|| Some((widest()?, 1))) else {
        return Err("there are no rows".to_owned());
    };

    // A row with a digit where a number belongs is no title or header, but invalid. Neither is a
    // second row with words there.
    let mut headers = 0;

    let is_above = |row: &&Row| {
        let checks = checks(row);
        let is_full = row.len() >= columns.len() && !checks.is_empty() && !row.is_comment();
        headers += usize::from(is_full);
        let is_data = |(column, cell): (&Column, &str)| {
            matches!(column, Column::Value(_) | Column::Time)
                && cell.starts_with(|c: char| c.is_ascii_digit())
        };
        let has_data = checks.contains(&true) || columns.iter().zip(row.cells()).any(is_data);
        !has_data && headers <= 1 && (is_full || found.is_some())
    };
    let above = sample.rows.iter().take(first.min(TITLE_ROWS_MAX)).take_while(is_above).count();

    // VictoriaMetrics reads times without a zone as UTC.
    let is_layout = matches!(options.time_format, TimeFormat::Layout(_));
    let zone = (is_layout && options.arrival_ms.is_some()).then(|| Zone::fixed(0));
    let dialect = sample.dialect;
    let columns = columns.to_vec();
    let len = sample.end_of(above);
    let is_of_export = sample.rows[..above].last().is_some_and(Row::is_of_export);
    let header = None;
    let named_zone = None;
    let table =
        Table { dialect, columns, header, needs_name: false, is_of_export, zone, named_zone };
    Ok((table, len, len))
}

/// The table that a header describes, the bytes before its first row, and those before the header.
fn by_header(
    samples: &[Sample],
    options: &Options,
    notes: &mut Rows,
) -> Result<(Table, usize, usize), String> {
    let candidates = samples.iter().filter_map(|sample| {
        let rows = 0..sample.rows.len().min(TITLE_ROWS_MAX + 1);
        let ranked = rows.filter_map(|at| Some((header_rank(&sample.rows[at..], options)?, at)));
        let (rank, at) = ranked.min()?;
        Some(((rank, sample.end_of(at)), sample, at))
    });

    let Some((sample, at)) = best(candidates, options)? else {
        let first = samples.first().and_then(|sample| sample.rows.first());
        let first = first.map(|row| row.cells().take(8).collect::<Vec<_>>().join(","));
        return Err(format!(
            "no header with a time column was found in the text that begins with {}: name the \
             column with {}, or describe all columns, as in {}",
            shown(&first.unwrap_or_default()),
            options.hint("time-column", "NAME"),
            options.hint("format", "1:time:unix_s,2:label:host,3:metric:load"),
        ));
    };

    let header = &sample.rows[at];
    let below = &sample.rows[at + 1..];
    if let Some(flaw) = header.flaw {
        return Err(describe(flaw, options));
    }

    let header::Meaning { columns, needs_name, named_zone } =
        header::read(header, below, options, notes)?;
    let is_of_export = header.is_of_export();
    let zone = named_zone.as_ref().and_then(NamedZone::zone);
    let dialect = sample.dialect;
    let header = Some(header.clone());
    let table = Table { dialect, columns, header, needs_name, is_of_export, zone, named_zone };
    Ok((table, sample.end_of(at + 1), sample.end_of(at)))
}

/// How much the first of `rows` looks like a header; the lower, the more.
fn header_rank(rows: &[Row], options: &Options) -> Option<u8> {
    let (header, below) = rows.split_first()?;
    if header.len() < 2 || header.cells().any(|cell| date::parse(cell).is_some()) {
        return None;
    }

    let named = time_columns(header, options);
    let first = &below[..below.len().min(FIRST_ROWS)];
    let has_time = |row: &Row| named.iter().any(|at| is_time(row.get(*at), &options.time_format));
    let is_filled = header.cells().filter(|cell| !cell.is_empty()).count() >= 2;
    if is_filled && first.iter().any(has_time) {
        // A column's number names a cell of every row, so there the row above the first time wins.
        let is_directly_above = first.first().is_some_and(has_time);
        return Some(u8::from(header.is_comment()) + u8::from(!is_directly_above));
    }

    let has_date = |row: &Row| row.cells().any(|cell| date::parse(cell).is_some());
    let is_table = first.iter().all(|row| row.len() == header.len());
    if options.time_column.is_none() && is_table && first.first().is_some_and(has_date) {
        return Some(if named.is_empty() { 4 } else { 3 });
    }
    (is_filled && !named.is_empty()).then_some(5)
}

pub(super) fn describe(flaw: Flaw, options: &Options) -> String {
    match flaw {
        Flaw::OpenQuote => "a quote is never closed".to_owned(),
        Flaw::TextAfterQuote => {
            "text follows a closing quote: write a quote within quotes as \"\"".to_owned()
        }
        Flaw::TooManyColumns => format!("there are more than {} columns", super::row::COLUMNS_MAX),
        Flaw::NotUtf8 => format!(
            "the text is not UTF-8: save it as CSV UTF-8, or use {}",
            options.hint("encoding", "windows-1252")
        ),
    }
}
