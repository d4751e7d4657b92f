//! CSV as programs write it and as people save it.
//!
//! `table` finds the separator and the header, `header` what the columns mean, and `row` the cells.
//! `number` and `time` read those.
//!
//! Always holds: nothing is guessed silently. A cell with two readings, such as `1,234` or
//! `03/04/2026`, gets the one that another cell of the file shows to be right, also a later one.
//! Without such a cell the import ends with an error that names the option to set.

mod conflicts;
mod date;
mod header;
mod number;
mod options;
mod row;
mod table;
mod time;

pub use options::{OPTIONS, Options};
pub(super) use row::count_lines;
pub use time::Zone;

use super::record::{Fault, Step, shown};
use super::rows::{NOTE_ROUNDED, Rows};
use crate::sink::CommonLabels;
use conflicts::Conflicts;
use m3_metric::labels::METRIC_NAME;
use m3_metric::time::NS_PER_MS;
use number::{Mark, NumberError};
use options::Column;
use row::{Row, each_row, text_of};
use table::Table;
use time::{Order, TimeError};

/// Bytes of a row. A quote that is never closed makes one row of the rest of the file.
pub const ROW_BYTES_MAX: usize = 4 << 20;
/// Bytes of the labels of all series of one row, which may repeat its labels for every column.
const ROW_LABEL_BYTES_MAX: usize = 16 << 20;
/// An export ends every line, and what is left of a number that was cut would look valid.
const NO_LINE_END: &str = "the last line has no line end, which an export always writes: if \
                           nothing is missing, append one";
/// How a spreadsheet's row of sums or averages begins.
const TOTALS: [&str; 13] = [
    "total",
    "totals",
    "subtotal",
    "grand total",
    "sum",
    "average",
    "mean",
    "min",
    "max",
    "count",
    "summe",
    "gesamt",
    "mittelwert",
];

/// Why a row is not read.
enum RowError {
    Fault(Fault),
    /// The decimal mark is unknown, and this is the error if no other cell shows it.
    NoMark {
        fault: Fault,
        has_point: bool,
    },
    /// The order of dates is unknown, and this is the error if no other cell shows it.
    NoOrder {
        fault: Fault,
        has_dots: bool,
    },
}

impl From<Fault> for RowError {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

pub(super) struct Parser {
    /// Its decimal mark and order of dates are also set by the cells that show them.
    options: Options,
    lookahead_bytes: usize,
    table: Option<Table>,
    has_samples: bool,
    row: Row,
    labels: CommonLabels,
    /// The column and the value of each sample of the row.
    values: Vec<(usize, f64)>,
    /// The label bytes of those samples, and where each ends.
    series: Vec<u8>,
    series_ends: Vec<usize>,
    scratch: Vec<u8>,
    conflicts: Conflicts,
    /// The last time that was read, and its cell: rows of one time follow each other.
    last_time: Option<i64>,
    last_time_cell: String,
}

impl Parser {
    pub(super) fn new(options: Options, lookahead_bytes: usize) -> Self {
        Self {
            options,
            lookahead_bytes,
            table: None,
            has_samples: false,
            row: Row::default(),
            labels: CommonLabels::default(),
            values: Vec::new(),
            series: Vec::new(),
            series_ends: Vec::new(),
            scratch: Vec::new(),
            conflicts: Conflicts::default(),
            last_time: None,
            last_time_cell: String::new(),
        }
    }

    /// `line` is the number of the line with which `text` begins.
    pub(super) fn read(&mut self, text: &[u8], is_last: bool, line: u64, rows: &mut Rows) -> Step {
        // The same bytes decide, however many more have arrived.
        let ahead = match text.get(..self.lookahead_bytes) {
            Some(ahead) if ahead.len() < text.len() => Some((ahead, false)),
            _ => is_last.then_some((text, true)),
        };
        let Some(table) = self.table.take() else {
            let Some((ahead, is_last)) = ahead else { return Step::Lookahead };
            return self.begin(ahead, is_last, rows);
        };

        let step = match self.row.read(text, table.dialect, is_last) {
            None => Step::Incomplete,
            Some(len) if table.is_of_export && !self.row.has_line_end => {
                Step::Done(len, Err(Fault::corrupt(NO_LINE_END)))
            }
            Some(len) => match (self.read_row(&table, line, rows), ahead) {
                (Ok(()), _) => Step::Done(len, Ok(())),
                (Err(RowError::Fault(fault)), _) => {
                    Step::Done(len, if self.skips_row(&table, rows) { Ok(()) } else { Err(fault) })
                }
                (Err(_), None) => Step::Lookahead,
                // The row is read again if that succeeds.
                (Err(open), Some(ahead)) => Step::Done(0, self.resolve(open, &table, ahead, rows)),
            },
        };

        self.table = Some(table);
        step
    }

    /// Reads what precedes the first row.
    fn begin(&mut self, text: &[u8], is_last: bool, rows: &mut Rows) -> Step {
        if text.strip_prefix(super::record::BYTE_ORDER_MARK).unwrap_or(text).trim_ascii().is_empty()
        {
            return Step::Done(text.len(), Ok(()));
        }
        match table::find(text, is_last, &self.options, rows) {
            Ok((table, len)) if table.is_of_export && count_lines(&text[..len]) == 0 => {
                Step::Done(len, Err(Fault::corrupt(NO_LINE_END)))
            }
            Ok((table, len)) => {
                self.table = Some(table);
                Step::Done(len, Ok(()))
            }
            Err(why) => Step::Done(0, Err(Fault::unsuitable(why))),
        }
    }

    /// Searches the following rows for a cell that shows the decimal mark or the order of dates.
    fn resolve(
        &mut self,
        open: RowError,
        table: &Table,
        (ahead, is_last): (&[u8], bool),
        rows: &mut Rows,
    ) -> Result<(), Fault> {
        let Options { mark, order, time_format, .. } = &mut self.options;
        let needs_mark = matches!(open, RowError::NoMark { .. });
        each_row(ahead, table.dialect, is_last, |row, _| {
            for (column, cell) in table.columns.iter().zip(row.cells()) {
                match column {
                    Column::Value(_) if needs_mark => _ = number::parse(cell.trim(), mark),
                    Column::Time if !needs_mark => _ = time::parse(cell, time_format, order, None),
                    _ => {}
                }
            }
            if needs_mark { mark.is_none() } else { order.is_none() }
        });

        match open {
            RowError::NoMark { .. } if mark.is_some() => {}
            RowError::NoOrder { .. } if order.is_some() => {}
            // Programs that write a decimal comma do not separate columns by commas.
            RowError::NoMark { has_point: true, .. } if table.dialect.separator == b',' => {
                *mark = Some(Mark::Point);
            }
            RowError::NoOrder { has_dots: true, .. } => {
                *order = Some(Order::Dmy);
                let hint = self.options.hint("date-order", "mdy");
                rows.note(&format!("dates with dots are read as day.month.year, unless {hint}"));
            }
            RowError::NoMark { fault, .. }
            | RowError::NoOrder { fault, .. }
            | RowError::Fault(fault) => return Err(fault),
        }
        Ok(())
    }

    /// Whether a row that is not valid was not meant to have samples.
    fn skips_row(&self, table: &Table, rows: &mut Rows) -> bool {
        let row = &self.row;
        let Some(at) = table.columns.iter().position(|column| *column == Column::Time) else {
            return row.is_comment();
        };

        let has_digit = |cell: &str| cell.contains(|c: char| c.is_ascii_digit());
        let first = row.cells().find(|cell| !cell.is_empty()).unwrap_or_default();
        let is_total = |word: &&str| first.trim_end_matches(':').eq_ignore_ascii_case(word);

        let what = if row.flaw.is_some() || time::is_time(row.get(at), &self.options.time_format) {
            return false;
        } else if row.is_comment() {
            "lines that begin with # are skipped"
        } else if table.header.as_ref().is_some_and(|header| header.cells().eq(row.cells())) {
            "a repeated header is skipped"
        } else if has_digit(row.get(at)) {
            return false;
        } else if TOTALS.iter().any(is_total) {
            "rows of totals are skipped"
        } else if !self.has_samples && table.header.is_some() && !row.cells().any(number::is_number)
        {
            "a row without numbers below the header is skipped"
        } else {
            return false;
        };

        rows.note(what);
        true
    }

    fn read_row(&mut self, table: &Table, line: u64, rows: &mut Rows) -> Result<(), RowError> {
        if self.row.is_blank() {
            return Ok(());
        }

        self.check_shape(table)?;
        let ns = self.read_time(table)?;
        self.labels.clear();
        self.values.clear();

        for (at, column) in table.columns.iter().enumerate() {
            let cell = self.row.get(at);
            match column {
                Column::Label(name) => self.labels.push(name, text_of(cell, table.is_of_export)),
                Column::Series => {
                    header::push_series(text_of(cell, table.is_of_export), &mut self.labels)?
                }
                Column::Labels => {
                    header::push_labels(text_of(cell, table.is_of_export), &mut self.labels)?
                }
                Column::Value(_) => match number::parse(cell.trim(), &mut self.options.mark) {
                    Ok(value) => self.values.push((at, value)),
                    Err(_) if cell.trim().is_empty() => {}
                    Err(_) if number::is_missing(cell.trim()) => {
                        rows.note(&format!("cells with {} have no sample", shown(cell)));
                    }
                    Err(error) => return Err(self.number_error(table, at, error)),
                },
                Column::Skipped | Column::Unnamed | Column::Time | Column::Clock => {}
            }
        }

        self.write_series(table)?;
        let ms = ns.div_euclid(NS_PER_MS);
        let mut start = 0;

        for ((_, value), end) in self.values.iter().zip(&self.series_ends) {
            let series = &self.series[start..*end];
            rows.push(series, &[ms], &[*value]);

            if self.conflicts.is_first(series, ms, *value) {
                rows.note(&format!(
                    "line {line} is the first with a second value for the same series and time, \
                     and only the last value is kept: the times may have lost their seconds, or a \
                     column of numbers may be a label, which needs {}",
                    self.options.hint("label-columns", "NAMES")
                ));
            }
            start = *end;
        }

        if ns % NS_PER_MS != 0 {
            rows.note(NOTE_ROUNDED);
        }
        if !self.row.has_line_end {
            rows.note(
                "the last line has no line end: if the file is truncated, so is its last cell",
            );
        }

        self.has_samples = true;
        Ok(())
    }

    /// Checks that the row has the table's columns.
    fn check_shape(&self, table: &Table) -> Result<(), Fault> {
        let row = &self.row;
        let options = &self.options;
        if let Some(flaw) = row.flaw {
            return Err(Fault::malformed(table::describe(flaw, options)));
        }

        let is_named = |column: &Column| *column != Column::Unnamed;
        let wanted = table.columns.iter().rposition(is_named).map_or(0, |at| at + 1);
        let found = row.len();
        if found < wanted {
            return Err(Fault::malformed(format!("expected {wanted} columns, found {found}")));
        }

        // As in VictoriaMetrics, a format need not describe the last columns.
        let is_extra = |at: &usize| {
            !row.get(*at).is_empty()
                && table.header.is_some()
                && !table.columns.get(*at).is_some_and(is_named)
        };
        let Some(at) = (0..found).find(is_extra) else { return Ok(()) };
        let advice = if at < table.columns.len() {
            format!("name it, or use {}", options.hint("skip-columns", &(at + 1).to_string()))
        } else {
            "a cell with a separator or a decimal comma in it needs quotes".to_owned()
        };

        let number = at + 1;
        let cell = shown(row.get(at));
        Err(Fault::malformed(format!(
            "column {number} has {cell}, but no name in the header: {advice}"
        )))
    }

    /// The row's time in nanoseconds.
    fn read_time(&mut self, table: &Table) -> Result<i64, RowError> {
        let cell_of = |wanted| {
            let at = table.columns.iter().position(|column| *column == wanted)?;
            Some(self.row.get(at).trim())
        };
        let Some(cell) = cell_of(Column::Time) else {
            return Ok(self.options.arrival_ms.unwrap_or_default().saturating_mul(NS_PER_MS));
        };

        let joined = cell_of(Column::Clock).map(|clock| format!("{cell} {clock}"));
        let cell = joined.as_deref().unwrap_or(cell);
        if let Some(ns) = self.last_time.filter(|_| self.last_time_cell == cell) {
            return Ok(ns);
        }

        let Options { time_format, order, zone, .. } = &mut self.options;
        let ns = time::parse(cell, time_format, order, zone.as_ref().or(table.zone.as_ref()));
        let ns = ns.map_err(|error| time_error(cell, error, &self.options))?;
        check_zones(cell, ns, table, &self.options)?;
        self.last_time = Some(ns);
        cell.clone_into(&mut self.last_time_cell);
        Ok(ns)
    }

    /// Writes the label bytes of all samples of the row.
    fn write_series(&mut self, table: &Table) -> Result<(), Fault> {
        let Self { labels, values, series, series_ends, scratch, .. } = self;
        series.clear();
        series_ends.clear();

        let rejected = |why| Fault::rejected(values.len(), &why);
        labels.seal().map_err(rejected)?;

        for (at, _) in values.iter() {
            let Column::Value(own) = &table.columns[*at] else { continue };
            let written = match &own[..] {
                [] if table.needs_name && !labels.has(METRIC_NAME) => {
                    return Err(Fault::malformed("the name of the metric is missing"));
                }
                [] => labels.write(&[], scratch),
                [(name, value)] => labels.write(&[(name, value)], scratch),
                _ => labels.write(&Vec::from_iter(own.iter().map(|(n, v)| (&**n, &**v))), scratch),
            };

            written.map_err(rejected)?;
            series.extend_from_slice(scratch);
            series_ends.push(series.len());
            if series.len() > ROW_LABEL_BYTES_MAX {
                return Err(Fault::unsuitable(format!(
                    "the labels of the row's series take more than {ROW_LABEL_BYTES_MAX} bytes"
                )));
            }
        }

        Ok(())
    }

    fn number_error(&self, table: &Table, at: usize, error: NumberError) -> RowError {
        let text = self.row.get(at).trim();
        let hint = |value| self.options.hint("decimal", value);
        let name = table.header.as_ref().map(|header| shown(header.get(at)));
        let cell = format!("{} in column {}", shown(text), name.unwrap_or((at + 1).to_string()));

        match error {
            NumberError::Ambiguous(point, comma) => {
                let fault = Fault::unsuitable(format!(
                    "{cell} is ambiguous: use {} if it is {point}, or {} if it is {comma}",
                    hint("point"),
                    hint("comma")
                ));
                RowError::NoMark { fault, has_point: text.contains('.') }
            }
            NumberError::OtherMark => {
                let is_point = self.options.mark == Some(Mark::Point);
                let (mark, other) = if is_point { ("point", "comma") } else { ("comma", "point") };
                RowError::Fault(Fault::unsuitable(format!(
                    "{cell} is no number with a decimal {mark}, with which the file is read: \
                     correct it, or use {}",
                    hint(other)
                )))
            }
            NumberError::Invalid if number::is_formula_error(text) => Fault::malformed(format!(
                "{cell} is not a number, but a spreadsheet's error: correct or empty the cell"
            ))
            .into(),
            NumberError::Invalid => {
                let mut why = format!("{cell} is not a number");
                if number::has_unit(text) {
                    why += ": save values without units and formatting";
                }
                if table.header.is_some() && table.columns[at] != Column::Value(Vec::new()) {
                    let hint = self.options.hint("label-columns", &(at + 1).to_string());
                    why += &format!("; if the column is a label, use {hint}");
                }
                Fault::malformed(why).into()
            }
        }
    }
}

/// Rejects a time that the user's zone has made `ns`, if the header names another zone.
fn check_zones(cell: &str, ns: i64, table: &Table, options: &Options) -> Result<(), Fault> {
    let (Some(given), Some(named)) = (&options.zone, &table.named_zone) else { return Ok(()) };
    let mut order = options.order;
    if named.agrees_with(given, ns.div_euclid(NS_PER_MS))
        || time::parse(cell, &options.time_format, &mut order, None) != Err(TimeError::NoZone)
    {
        return Ok(());
    }

    Err(Fault::unsuitable(format!(
        "the column {} names another time zone than {}: correct one of them",
        shown(&named.column),
        options.hint("timezone", &options.zone_name)
    )))
}

fn time_error(cell: &str, error: TimeError, options: &Options) -> RowError {
    let cell = shown(cell);
    let hint = |name, value| options.hint(name, value);
    let format = |value| match options.columns {
        Some(_) => hint("format", "...") + ",N:time:" + value,
        None => hint("time-format", value),
    };
    let orders = format!("{} or {}", hint("date-order", "dmy"), hint("date-order", "mdy"));

    let fault = match error {
        TimeError::Invalid => Fault::malformed(format!(
            "{cell} is not a time in the expected format: write 2026-03-04T12:00:00Z, or describe \
             it, as in {}",
            format("custom:20060102-1504")
        )),
        TimeError::OutOfRange => Fault::malformed(format!(
            "the time {cell} is not between the years 1678 and 2262: is its unit right?"
        )),
        TimeError::NoUnit => Fault::unsuitable(format!(
            "{cell} is no Unix time since 1989 in any unit: say what it is, as in {} or {}",
            format("unix_s"),
            format("custom:20060102")
        )),
        TimeError::OtherUnit => Fault::unsuitable(format!(
            "{cell} would be in 1970: say its real unit, as in {}",
            format("unix_s")
        )),
        TimeError::LikelySerial => Fault::unsuitable(format!(
            "the time {cell} may be a spreadsheet's count of days or a Unix time: use {} or {}",
            format("excel"),
            format("unix_s")
        )),
        TimeError::Rounded => Fault::malformed(format!(
            "the time {cell} is in scientific notation, which drops digits: format the column as \
             whole numbers and save it again"
        )),
        TimeError::NoOrder { has_dots } => {
            let why =
                format!("{cell} is ambiguous: the day or the month may be first; use {orders}");
            return RowError::NoOrder { fault: Fault::unsuitable(why), has_dots };
        }
        TimeError::ShortYear => Fault::unsuitable(format!(
            "{cell} is ambiguous, since its year has two digits: use {}, {orders}",
            hint("date-order", "ymd")
        )),
        TimeError::OtherOrder => Fault::unsuitable(format!(
            "{cell} is no date in the order of day and month with which the file is read: correct \
             it, or use {orders}"
        )),
        TimeError::NoZone => Fault::unsuitable(format!(
            "{cell} is ambiguous, since it has no time zone: use {}, or the zone in which it was \
             saved, as in {}",
            hint("timezone", "UTC"),
            hint("timezone", "Europe/Berlin")
        )),
        TimeError::Repeated => Fault::unsuitable(format!(
            "{cell} is ambiguous, since clocks were put back in that hour: save the times in UTC, \
             or split the file there and give each part its offset, as in {}",
            hint("timezone", "+02:00")
        )),
        TimeError::Skipped => Fault::unsuitable(format!(
            "{cell} does not exist, since clocks were put forward in that hour: check {}",
            hint("timezone", "ZONE")
        )),
    };
    fault.into()
}

#[cfg(test)]
mod tests;
