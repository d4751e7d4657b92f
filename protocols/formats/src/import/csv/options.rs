//! What a user can say about a CSV file: the flags of `m3ring import csv`, which are also the
//! parameters of `/api/v1/import/csv`.

use super::date;
use super::number::Mark;
use super::row::COLUMNS_MAX;
use super::time::{Order, TimeFormat, Zone};
use crate::import::record::shown;
use m3_metric::labels::METRIC_NAME;

/// The names of all options, as flags without their dashes. Parameters have `_` in place of `-`.
pub const OPTIONS: [&str; 11] = [
    "format",
    "separator",
    "decimal",
    "encoding",
    "time-column",
    "time-format",
    "date-order",
    "timezone",
    "metric",
    "label-columns",
    "skip-columns",
];

/// What a column holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Column {
    Skipped,
    /// Nothing: it has no name.
    Unnamed,
    /// The time, or its date if there is a [`Self::Clock`].
    Time,
    /// The time of day.
    Clock,
    /// The value of the label with this name.
    Label(String),
    /// A metric's name, which labels in braces may follow.
    Series,
    /// Several labels.
    Labels,
    /// The value of the series that has the row's labels and these, which are sorted by name.
    Value(Vec<(String, String)>),
}

impl Column {
    pub(super) fn metric(name: &str) -> Self {
        Self::Value(vec![(METRIC_NAME.to_owned(), name.to_owned())])
    }
}

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The columns, if the header does not decide them.
    pub(super) columns: Option<Vec<Column>>,
    pub(super) separator: Option<u8>,
    pub(super) mark: Option<Mark>,
    pub(in crate::import) is_windows_1252: bool,
    pub(super) time_column: Option<String>,
    pub(super) time_format: TimeFormat,
    pub(super) order: Option<Order>,
    pub(super) zone: Option<Zone>,
    /// What the user has called `zone`.
    pub(super) zone_name: String,
    pub(super) metric: Option<String>,
    pub(super) label_columns: Vec<String>,
    pub(super) skip_columns: Vec<String>,
    /// When the request arrived, which is the time of rows without one. A file has none.
    pub(super) arrival_ms: Option<i64>,
}

impl Options {
    /// The defaults for a request, whose errors name parameters instead of flags.
    #[must_use]
    pub fn of_request(arrival_ms: i64) -> Self {
        Self { arrival_ms: Some(arrival_ms), ..Self::default() }
    }

    /// Sets one of [`OPTIONS`]. `zones` finds a time zone by its name.
    ///
    /// # Errors
    /// What would be a valid value.
    pub fn set(
        &mut self,
        name: &str,
        value: &str,
        zones: impl FnOnce(&str) -> Option<Zone>,
    ) -> Result<(), String> {
        let wrong = |right: &str| Err(format!("{} is not valid: {right}", shown(value)));
        let list = || value.split(',').map(|name| name.trim().to_owned());

        match (name, value.to_ascii_lowercase().as_str()) {
            ("format", _) => self.set_format(value)?,
            ("separator", "tab" | "\\t") => self.separator = Some(b'\t'),
            ("separator", "comma") => self.separator = Some(b','),
            ("separator", "semicolon") => self.separator = Some(b';'),
            ("separator", _) => match value.as_bytes() {
                [byte] if is_separator(*byte) => self.separator = Some(*byte),
                _ => return wrong("use comma, semicolon, tab, or one character such as |"),
            },
            ("decimal", "point" | ".") => self.mark = Some(Mark::Point),
            ("decimal", "comma" | ",") => self.mark = Some(Mark::Comma),
            ("decimal", _) => return wrong("use point or comma"),
            ("encoding", "utf-8" | "utf8" | "utf-16") => self.is_windows_1252 = false,
            ("encoding", "windows-1252" | "cp1252" | "latin1" | "iso-8859-1") => {
                self.is_windows_1252 = true;
            }
            ("encoding", _) => return wrong("use utf-8 or windows-1252, or convert with iconv"),
            ("time-column", _) => self.time_column = Some(value.to_owned()),
            ("time-format", _) => match TimeFormat::parse(value) {
                Ok(format) => self.time_format = format,
                Err(right) => return wrong(&right),
            },
            ("date-order", "dmy") => self.order = Some(Order::Dmy),
            ("date-order", "mdy") => self.order = Some(Order::Mdy),
            ("date-order", "ymd") => self.order = Some(Order::Ymd),
            ("date-order", _) => return wrong("use dmy, mdy or ymd"),
            ("timezone", _) => {
                // In a URL, a plus that is not escaped arrives as a space.
                let offset = || date::parse_offset(&value.replace(' ', "+")).map(Zone::fixed);
                self.zone = zones(value).or_else(offset);
                value.clone_into(&mut self.zone_name);
                if self.zone.is_none() {
                    return wrong(
                        "use UTC, an offset such as +02:00, or a name such as Asia/Tokyo",
                    );
                }
            }
            ("metric", "") => return wrong("name a metric"),
            ("metric", _) => self.metric = Some(value.to_owned()),
            ("label-columns", _) => self.label_columns.extend(list()),
            ("skip-columns", _) => self.skip_columns.extend(list()),
            _ => return Err(format!("{name} is not an option of CSV")),
        }
        Ok(())
    }

    /// Reads VictoriaMetrics' `1:label:host,2:metric:load,3:time:unix_s`.
    fn set_format(&mut self, format: &str) -> Result<(), String> {
        let mut columns = Vec::new();
        for entry in format.split(',') {
            let wrong = |right: &str| format!("the entry {} is not valid: {right}", shown(entry));
            let parts: Vec<_> = entry.splitn(3, ':').collect();

            let (position, column) = match parts[..] {
                [position, "label", name] if !name.is_empty() => {
                    (position, Column::Label(name.to_owned()))
                }
                [position, "metric", name] if !name.is_empty() => (position, Column::metric(name)),
                [_, "time", _] if columns.contains(&Column::Time) => {
                    return Err(wrong("there is a time column already"));
                }
                [position, "time", format] => {
                    self.time_format = TimeFormat::parse(format).map_err(|right| wrong(&right))?;
                    (position, Column::Time)
                }
                _ => return Err(wrong("use N:metric:NAME, N:label:NAME or N:time:FORMAT")),
            };

            let position = position.trim().parse().ok().filter(|n| (1..=COLUMNS_MAX).contains(n));
            let position =
                position.ok_or_else(|| wrong(&format!("columns are from 1 to {COLUMNS_MAX}")))?;
            columns.resize(columns.len().max(position), Column::Skipped);
            if std::mem::replace(&mut columns[position - 1], column) != Column::Skipped {
                return Err(wrong("another entry has the same column"));
            }
        }

        if !columns.iter().any(|column| matches!(column, Column::Value(_))) {
            return Err("no entry is a metric: add one such as 2:metric:temperature".to_owned());
        }
        if self.arrival_ms.is_none() && !columns.contains(&Column::Time) {
            return Err("no entry is the time: add one such as 1:time:rfc3339".to_owned());
        }

        self.columns = Some(columns);
        Ok(())
    }

    /// How the user sets an option, for an error.
    pub(super) fn hint(&self, name: &str, value: &str) -> String {
        match self.arrival_ms {
            Some(_) => format!("{}={value}", name.replace('-', "_")),
            None => format!("--{name} {value}"),
        }
    }
}

pub(super) const fn is_separator(byte: u8) -> bool {
    byte.is_ascii_punctuation() && byte != b'"' || matches!(byte, b'\t' | b' ')
}
