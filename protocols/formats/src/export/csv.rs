//! Writes samples as rows of CSV (RFC 4180).
//!
//! Always holds: no text becomes a formula in a spreadsheet. A cell that would be misread gets an
//! apostrophe in front, and so does one that begins with an apostrophe. The import removes it.

use super::layout::Layout;
use crate::go_layout::MONTHS;
use crate::number::push_number;
use m3_metric::{Labels, is_stale};

/// The most columns of a `format`.
pub const COLUMNS_MAX: usize = 1024;
/// The most bytes of a column's name, which may have a layout.
const COLUMN_BYTES_MAX: usize = 1024;

/// The names of the columns that are no labels.
pub const TIME: &str = "__timestamp__";
pub const VALUE: &str = "__value__";

/// An invalid list of columns.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ColumnsError {
    #[error("at most {COLUMNS_MAX} columns of {COLUMN_BYTES_MAX} bytes each are allowed")]
    TooLarge,
    #[error(
        "unknown time format {0:?}: use unix_s, unix_ms, unix_ns, rfc3339, or custom: and a layout \
         of Go"
    )]
    TimeFormat(String),
}

#[derive(Clone, Debug)]
enum Column {
    Label(String),
    Value,
    /// Milliseconds times the first number, divided by the second.
    UnixTime(i64, i64),
    Time(Layout),
}

/// Writes the rows of one series after the other.
#[derive(Clone, Debug)]
pub struct CsvWriter {
    /// With their names.
    columns: Vec<(String, Column)>,
    /// Whether the file is for a spreadsheet rather than for clients of VictoriaMetrics.
    is_for_spreadsheet: bool,
    /// The current series' columns that differ between rows, each with the text before it.
    cells: Vec<(String, usize)>,
    /// The text after the last of them.
    end: String,
}

impl CsvWriter {
    /// A writer for VictoriaMetrics' parameter `format`, such as `job,__value__,__timestamp__`.
    /// Programs read it, so only formulas get an apostrophe.
    pub fn of_format(format: &str) -> Result<Self, ColumnsError> {
        let names: Vec<_> = format.split(',').take(COLUMNS_MAX + 1).collect();
        if names.len() > COLUMNS_MAX || names.iter().any(|name| name.len() > COLUMN_BYTES_MAX) {
            return Err(ColumnsError::TooLarge);
        }
        let columns = names.into_iter().map(|name| Ok((name.to_owned(), column_of(name)?)));
        Ok(Self::new(columns.collect::<Result<_, _>>()?, false))
    }

    /// A writer of these labels, the time and the value. Labels that look like numbers or dates get
    /// an apostrophe too, and a staleness marker is the value `stale`.
    pub fn for_spreadsheet(labels: impl Iterator<Item = String>) -> Self {
        let time = Column::Time(Layout::parse("2006-01-02T15:04:05.000Z"));
        let others = [(TIME.to_owned(), time), (VALUE.to_owned(), Column::Value)];
        let labels = labels.map(|name| (name.clone(), Column::Label(name)));
        Self::new(labels.chain(others).collect(), true)
    }

    const fn new(columns: Vec<(String, Column)>, is_for_spreadsheet: bool) -> Self {
        Self { columns, is_for_spreadsheet, cells: Vec::new(), end: String::new() }
    }

    pub fn push_header(&self, out: &mut String) {
        if self.is_for_spreadsheet {
            // Excel takes a file for UTF-8 only if it has a byte order mark.
            out.push('\u{feff}');
        }
        for (at, (name, _)) in self.columns.iter().enumerate() {
            out.extend((at > 0).then_some(','));
            push_text(out, name, self.is_for_spreadsheet);
        }
        out.push('\n');
    }

    /// Sets the series of the next rows.
    pub fn set_series(&mut self, labels: &Labels) {
        self.cells.clear();
        self.end.clear();

        for (at, (_, column)) in self.columns.iter().enumerate() {
            self.end.extend((at > 0).then_some(','));
            if let Column::Label(name) = column {
                let value = labels.get(name).unwrap_or_default();
                push_text(&mut self.end, value, self.is_for_spreadsheet);
            } else {
                self.cells.push((std::mem::take(&mut self.end), at));
            }
        }

        self.end.push('\n');
    }

    pub fn push_row(&self, out: &mut String, ms: i64, value: f64) {
        for (before, at) in &self.cells {
            out.push_str(before);
            match &self.columns[*at].1 {
                Column::Label(_) => {}
                Column::Value if self.is_for_spreadsheet && is_stale(value) => {
                    out.push_str("stale");
                }
                // A spreadsheet would take the sign for the start of a formula.
                Column::Value if self.is_for_spreadsheet && value == f64::INFINITY => {
                    out.push_str("Inf");
                }
                Column::Value => push_number(out, value),
                Column::UnixTime(factor, divisor) => {
                    out.push_str(itoa::Buffer::new().format(ms.saturating_mul(*factor) / divisor));
                }
                Column::Time(layout) => {
                    let begin = out.len();
                    layout.push(out, ms);
                    quote_if_needed(out, begin);
                }
            }
        }
        out.push_str(&self.end);
    }
}

fn column_of(name: &str) -> Result<Column, ColumnsError> {
    let Some(format) = name.strip_prefix(TIME).and_then(|rest| rest.strip_prefix(':')) else {
        return Ok(match name {
            TIME => Column::UnixTime(1, 1),
            VALUE => Column::Value,
            _ => Column::Label(name.to_owned()),
        });
    };
    Ok(match (format, format.strip_prefix("custom:")) {
        ("unix_s", _) => Column::UnixTime(1, 1000),
        ("unix_ms", _) => Column::UnixTime(1, 1),
        ("unix_ns", _) => Column::UnixTime(1_000_000, 1),
        ("rfc3339", _) => Column::Time(Layout::parse("2006-01-02T15:04:05.999Z")),
        (_, Some(layout)) => Column::Time(Layout::parse(layout)),
        _ => return Err(ColumnsError::TimeFormat(format.to_owned())),
    })
}

fn push_text(out: &mut String, text: &str, guards_values: bool) {
    const FORMULA: [char; 7] = ['=', '+', '-', '@', '\t', '\r', '\''];
    let begin = out.len();
    // A spreadsheet may trim a cell before it looks at it.
    let is_formula = text.starts_with(FORMULA) || text.trim_start().starts_with(FORMULA);
    if is_formula || guards_values && looks_like_a_value(text.trim()) {
        out.push('\'');
    }
    out.push_str(text);
    quote_if_needed(out, begin);
}

/// Quotes the cell from `begin` on. In many countries a spreadsheet splits lines at semicolons.
fn quote_if_needed(out: &mut String, begin: usize) {
    let cell = &out[begin..];
    if cell.contains(['"', ',', ';', '\t', '\r', '\n']) || cell.trim().len() < cell.len() {
        let quoted = format!("\"{}\"", cell.replace('"', "\"\""));
        out.replace_range(begin.., &quoted);
    }
}

/// Whether a spreadsheet may read `text` as a number, a date, a time, a Boolean or an error.
fn looks_like_a_value(text: &str) -> bool {
    let is_one_of = |word: &str, all: &[&str]| all.iter().any(|one| one.eq_ignore_ascii_case(word));
    if text.starts_with('#') || is_one_of(text, &["true", "false"]) {
        return true;
    }

    let is_month = |word: &str| {
        let begins =
            |month: &&str| month.get(..word.len()).is_some_and(|at| is_one_of(word, &[at]));
        word.len() >= 3 && MONTHS.iter().any(begins)
    };
    let mut words = text.split(|letter: char| !letter.is_alphabetic());
    text.contains(char::is_numeric)
        && words.all(|word| is_one_of(word, &["", "e", "t", "z", "am", "pm"]) || is_month(word))
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_metric::STALE_NAN_BITS;

    fn rows(mut writer: CsvWriter, label: &str, values: &[f64]) -> String {
        let mut out = String::new();
        writer.push_header(&mut out);
        writer.set_series(&Labels::from_pairs([("__name__", "up"), ("a", label)]).unwrap());
        values.iter().for_each(|value| writer.push_row(&mut out, 1500, *value));
        out
    }

    #[test]
    fn a_format_names_the_columns() {
        let format = "__value__,a,none,__timestamp__,__timestamp__:unix_s,__timestamp__:unix_ns,\
                      __timestamp__:rfc3339,__timestamp__:custom:2006,__name__";
        assert_eq!(
            rows(CsvWriter::of_format(format).unwrap(), "007", &[-0.5]),
            format!("{format}\n-0.5,007,,1500,1,1500000000,1970-01-01T00:00:01.5Z,1970,up\n")
        );
        assert_eq!(rows(CsvWriter::of_format("a").unwrap(), "=1", &[1.0]), "a\n'=1\n");
        assert!(CsvWriter::of_format("__timestamp__:iso").is_err());
        assert!(CsvWriter::of_format(&",".repeat(COLUMNS_MAX)).is_err());
    }

    #[test]
    fn a_spreadsheet_gets_markers_and_exact_times() {
        let writer = CsvWriter::for_spreadsheet(["__name__", "a"].map(str::to_owned).into_iter());
        assert_eq!(
            rows(writer, "007", &[f64::from_bits(STALE_NAN_BITS), f64::NAN]),
            "\u{feff}__name__,a,__timestamp__,__value__\n\
             up,'007,1970-01-01T00:00:01.500Z,stale\nup,'007,1970-01-01T00:00:01.500Z,NaN\n"
        );
    }

    #[test]
    fn text_stays_text() {
        let cell = |text: &str| {
            let mut out = String::new();
            push_text(&mut out, text, true);
            out
        };
        let guarded = "=1+1|+Inf|-x|@a|'a| =a|007|1e5|200|0.5|50%|$3|(1)|1/2|12:30|3 PM|SEPT2|\
                       1-Mar|2024-02-29T00:00:00Z|TRUE|#N/A";
        guarded.split('|').for_each(|text| assert_eq!(cell(text), format!("'{text}")));
        "|api|host-1|e|may|v1.2|a=b|é1".split('|').for_each(|text| assert_eq!(cell(text), text));

        for (text, want) in [
            ("a,b", "\"a,b\""),
            ("a;=b", "\"a;=b\""),
            ("=\"a\"", "\"'=\"\"a\"\"\""),
            ("a\nb", "\"a\nb\""),
            ("\ta", "\"'\ta\""),
            ("a ", "\"a \""),
        ] {
            assert_eq!(cell(text), want);
        }
    }
}
