//! What the columns of a CSV file mean, by their names and their first cells.
//!
//! The long form has a column `value`, and all others but the time identify its series. In the wide
//! form each column of numbers is a series, and columns of text are labels of all of them.

use super::date;
use super::number::{has_unit, is_formula_error, is_missing, is_number};
use super::options::{Column, Options};
use super::row::{Row, text_of};
use super::time::{NamedZone, is_time};
use crate::import::jsonl;
use crate::import::record::{Fault, shown};
use crate::import::rows::Rows;
use crate::prometheus_text::braces;
use crate::sink::CommonLabels;
use m3_metric::labels::METRIC_NAME;
use std::collections::HashSet;
use std::net::Ipv4Addr;

/// The name of a time column has one of these words.
const TIME_WORDS: [&str; 15] = [
    "time",
    "timestamp",
    "timestamps",
    "date",
    "datetime",
    "ts",
    "epoch",
    "unixtime",
    "zeit",
    "zeitstempel",
    "datum",
    "uhrzeit",
    "fecha",
    "hora",
    "heure",
];
/// The other words in the name of a time column.
const TIME_DETAILS: [&str; 17] = [
    "stamp",
    "utc",
    "gmt",
    "local",
    "iso",
    "unix",
    "s",
    "sec",
    "seconds",
    "ms",
    "millis",
    "milliseconds",
    "us",
    "ns",
    "nanoseconds",
    "in",
    "and",
];
/// The names of the column with the metric's name; the first one that a header has counts.
const NAME_COLUMNS: [&str; 4] = ["metric name", "metric", "name", "series"];
/// The label that tells the columns of the wide form apart, if the user names their metric.
const SERIES_LABEL: &str = "series";
/// A column with fewer different numbers may be a label of the long form.
const DISTINCT_NUMBERS_MIN: usize = 20;
/// Names of columns in a note.
const LISTED_MAX: usize = 8;

pub(super) struct Meaning {
    pub(super) columns: Vec<Column>,
    pub(super) needs_name: bool,
    pub(super) named_zone: Option<NamedZone>,
}

/// The words of a column's name in lower case: `time utc` for `Time (UTC)`.
fn words(name: &str) -> String {
    let words = name.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(" ").to_lowercase()
}

/// The column that the user means by a name, or else by a number from 1.
fn position(header: &Row, wanted: &str) -> Option<usize> {
    let by_number = || wanted.parse::<usize>().ok()?.checked_sub(1).filter(|at| *at < header.len());
    let exact = header.cells().position(|name| text_of(name, false) == wanted);
    exact
        .or_else(|| header.cells().position(|name| name.eq_ignore_ascii_case(wanted)))
        .or_else(by_number)
}

/// The columns that may be the time, by their names.
pub(super) fn time_columns(header: &Row, options: &Options) -> Vec<usize> {
    if let Some((wanted, _)) = given_time(header, options) {
        let is_name = |at: &usize| !is_time(header.get(*at), &options.time_format);
        return Vec::from_iter(position(header, wanted).filter(is_name));
    }
    if let Some(at) = header.cells().position(|name| name.starts_with("__timestamp__")) {
        return vec![at];
    }

    // With the wrong separator, `time;ms` would be one such name.
    let is_one = |at: &usize| !header.get(*at).contains([',', ';', '\t', '|']);
    (0..header.len()).filter(is_one).filter(|at| is_time_name(header.get(*at))).collect()
}

fn is_time_name(name: &str) -> bool {
    let words = words(name);
    words.split(' ').any(|word| TIME_WORDS.contains(&word))
        && words.split(' ').all(|word| TIME_WORDS.contains(&word) || TIME_DETAILS.contains(&word))
}

/// The time column that the user names, and that with the time of day after a comma.
fn given_time<'a>(header: &Row, options: &'a Options) -> Option<(&'a str, Option<&'a str>)> {
    let given = options.time_column.as_deref()?;
    let both = given.split_once(',').filter(|_| position(header, given).is_none());
    Some(both.map_or((given, None), |(date, clock)| (date, Some(clock.trim()))))
}

pub(super) fn read(
    header: &Row,
    below: &[Row],
    options: &Options,
    notes: &mut Rows,
) -> Result<Meaning, String> {
    let guards_all = header.is_of_export();
    // Only in an export can blanks around a name be meant.
    let name = |cell| if guards_all { text_of(cell, true) } else { text_of(cell, false).trim() };
    let names: Vec<_> = header.cells().map(name).collect();
    let mut columns: Vec<Option<Column>> = vec![None; names.len()];

    for (option, list) in
        [("label-columns", &options.label_columns), ("skip-columns", &options.skip_columns)]
    {
        for wanted in list {
            let at = position(header, wanted).ok_or_else(|| {
                format!("{}: the header has no such column", options.hint(option, wanted))
            })?;
            let is_label = option == "label-columns";
            columns[at] =
                Some(if is_label { Column::Label(names[at].to_string()) } else { Column::Skipped });
        }
    }

    let time = place_time(header, below, options, &mut columns)?;
    let clock = columns.iter().position(|column| *column == Some(Column::Clock));
    let named_zone = clock.into_iter().chain([time]).find_map(|at| NamedZone::find(names[at]));
    let mut seen = HashSet::new();

    for (name, column) in names.iter().zip(&mut columns).filter(|(_, column)| column.is_none()) {
        if name.is_empty() {
            *column = Some(Column::Unnamed);
        } else if !seen.insert(name) {
            return Err(format!(
                "two columns have the name {}: rename one, or leave it out by its number with {}",
                shown(name),
                options.hint("skip-columns", "N")
            ));
        }
    }

    let mut free = Free { names: &names, columns, options };
    let has_time = |row: &&Row| row.get(time).contains(|c: char| c.is_ascii_digit());
    let rows: Vec<_> = below.iter().filter(has_time).collect();
    let needs_name = match free.long()? {
        Some(needs_name) if guards_all => needs_name,
        Some(needs_name) => free.check_labels(&rows, notes).map(|()| needs_name)?,
        None => free.wide(&rows, notes).map(|()| true)?,
    };

    let label = |(column, name): (Option<Column>, &&str)| {
        column.unwrap_or_else(|| Column::Label(name.to_string()))
    };
    let columns = free.columns.into_iter().zip(&names).map(label).collect();
    Ok(Meaning { columns, needs_name, named_zone })
}

/// Decides which columns have the time, and returns the one with the date.
fn place_time(
    header: &Row,
    below: &[Row],
    options: &Options,
    columns: &mut [Option<Column>],
) -> Result<usize, String> {
    let having = |among: &[usize], is: &dyn Fn(&str) -> bool| -> Vec<usize> {
        among.iter().copied().filter(|at| below.iter().any(|row| is(row.get(*at)))).collect()
    };
    let free = (0..header.len()).filter(|at| columns[*at].is_none()).collect::<Vec<_>>();
    let mut named = time_columns(header, options);
    named.retain(|at| columns[*at].is_none());

    let mut found = having(&named, &|cell| is_time(cell, &options.time_format));
    if found.is_empty() && options.time_column.is_none() {
        found = having(&free, &|cell| date::parse(cell).is_some());
    }

    let time = match if found.is_empty() { &named[..] } else { &found[..] } {
        [time] => *time,
        [] => {
            return Err(format!(
                "name the time column with {}",
                options.hint("time-column", "NAME")
            ));
        }
        [first, second, ..] => {
            return Err(format!(
                "both {} and {} could be the time: choose with {}, and leave the other out with {}",
                shown(header.get(*first)),
                shown(header.get(*second)),
                options.hint("time-column", "NAME"),
                options.hint("skip-columns", "NAME"),
            ));
        }
    };
    columns[time] = Some(Column::Time);

    let is_day = |cell: &str| date::parse(cell).is_some() && !cell.contains(':');
    if let Some((_, Some(wanted))) = given_time(header, options) {
        let missing = || format!("the header has no column {}", shown(wanted));
        columns[position(header, wanted).filter(|at| *at != time).ok_or_else(missing)?] =
            Some(Column::Clock);
    } else if !having(&[time], &is_day).is_empty() {
        let mut clocks = having(&free, &date::is_clock);
        clocks.retain(|at| *at != time);

        // A zone may follow the name.
        let name = |at: usize| header.get(at).split(['(', '[']).next().unwrap_or_default();
        match (clocks.iter().find(|at| is_time_name(name(**at))), clocks.first()) {
            (Some(clock), _) => columns[*clock] = Some(Column::Clock),
            (None, Some(other)) => {
                return Err(format!(
                    "the column {} could be the time of day or a duration: use {}, or {}",
                    shown(header.get(*other)),
                    options.hint("time-column", &format!("{},{}", time + 1, other + 1)),
                    options.hint("skip-columns", &(other + 1).to_string()),
                ));
            }
            (None, None) => {}
        }
    }
    Ok(time)
}

/// A header in which the columns that are `None` are undecided. They end up as labels.
struct Free<'a> {
    names: &'a [&'a str],
    columns: Vec<Option<Column>>,
    options: &'a Options,
}

impl Free<'_> {
    /// Makes `column` of the first undecided one whose name `is` right; says if there is one.
    fn assign(&mut self, column: Column, is: impl Fn(&str) -> bool) -> bool {
        let mut all = self.names.iter().zip(&mut self.columns);
        let found = all.find(|(name, column)| column.is_none() && is(name));
        found.map(|(_, free)| *free = Some(column)).is_some()
    }

    /// Reads the long form, and says whether rows need a name. `None` if the form is wide.
    fn long(&mut self) -> Result<Option<bool>, String> {
        let metric = self.options.metric.as_deref();
        let value = || metric.map_or(Column::Value(Vec::new()), Column::metric);
        // An export uses reserved names, so that a label may be called `name` or `value`.
        if self.assign(value(), |name| name == "__value__") {
            self.assign(Column::Labels, |name| name == "__labels__");
            return Ok(Some(false));
        }

        let is_value = |name: &str| {
            let without_unit = name.split(['(', '[', '（']).next().unwrap_or_default();
            matches!(words(without_unit).as_str(), "value" | "wert")
        };
        if !self.assign(value(), is_value) {
            return Ok(None);
        }

        let has_labels =
            self.assign(Column::Labels, |name| matches!(&*words(name), "labels" | "tags"));
        let has_name = self.assign(Column::Series, |name| name.eq_ignore_ascii_case(METRIC_NAME))
            || metric.is_some()
            || NAME_COLUMNS
                .iter()
                .any(|known| self.assign(Column::Series, |name| words(name) == *known));

        if !has_name && !has_labels {
            return Err(format!(
                "no column has the name of the metric: add a column \"name\", or use {}",
                self.options.hint("metric", "NAME")
            ));
        }

        Ok(Some(metric.is_none()))
    }

    /// Checks that the labels of the long form are no further values or row numbers, which would
    /// make a series of each row.
    fn check_labels(&self, rows: &[&Row], notes: &mut Rows) -> Result<(), String> {
        for (at, name) in self.names.iter().enumerate() {
            if self.columns[at].is_some() || ["le", "quantile"].contains(name) {
                continue;
            }
            let cells = rows.iter().map(|row| row.get(at).trim()).filter(|cell| !is_missing(cell));
            let distinct: HashSet<_> = cells.collect();
            let is_value = |cell: &&str| is_number(cell) && cell.parse::<Ipv4Addr>().is_err();
            if distinct.len() < 2 || !distinct.iter().all(is_value) {
                continue;
            }

            let number = (at + 1).to_string();
            let advice = format!(
                "use {} if it is a label, and otherwise {}; without a column \"value\", each \
                 column of numbers is a series",
                self.options.hint("label-columns", &number),
                self.options.hint("skip-columns", &number),
            );
            if distinct.len() >= DISTINCT_NUMBERS_MIN.max(rows.len() * 9 / 10) {
                return Err(format!(
                    "the column {} has another number in each row: {advice}",
                    shown(name)
                ));
            }
            if distinct.len() == rows.len() || distinct.iter().any(|cell| cell.contains(['.', ',']))
            {
                notes.note(&format!(
                    "the column {} has numbers and becomes a label: {advice}",
                    shown(name)
                ));
            }
        }
        Ok(())
    }

    /// Reads the wide form, with these first rows.
    fn wide(&mut self, rows: &[&Row], notes: &mut Rows) -> Result<(), String> {
        let mut values = Vec::new();
        let mut labels = Vec::new();

        for (at, name) in self.names.iter().enumerate() {
            if self.columns[at].is_some() {
                continue;
            }
            let cells =
                || rows.iter().map(|row| row.get(at).trim()).filter(|cell| !is_missing(cell));

            // A column with some numbers is taken for values, so that its other cells are errors.
            let is_value = |cell: &str| {
                is_formula_error(cell)
                    || (is_number(cell) || has_unit(cell)) && cell.parse::<Ipv4Addr>().is_err()
            };
            if name.ends_with('}') || cells().next().is_none() || cells().any(is_value) {
                self.columns[at] = Some(self.series(name)?);
                values.push(name);
            } else {
                labels.push(name);
            }
        }

        if values.is_empty() {
            return Err(format!(
                "no column has numbers: call the column of values \"value\", or use {}",
                self.options.hint("format", "1:time:unix_s,2:metric:load")
            ));
        }

        let list = |names: &[&&str]| {
            let listed: Vec<_> = names.iter().take(LISTED_MAX).map(|name| shown(name)).collect();
            listed.join(", ") + if names.len() > LISTED_MAX { ", ..." } else { "" }
        };
        if !labels.is_empty() {
            notes.note(&format!("these columns have text and become labels: {}", list(&labels)));
        }

        values.retain(|name| !name.ends_with('}'));
        if values.len() > 1 {
            notes.note(&format!(
                "these columns have numbers and become series: {}; {} makes labels of them",
                list(&values),
                self.options.hint("label-columns", "NAMES")
            ));
        }
        Ok(())
    }

    /// The column of the series that `name` names.
    fn series(&self, name: &str) -> Result<Column, String> {
        let wrong = |why: &str| format!("the column {}: {why}", shown(name));
        let mut labels = CommonLabels::default();
        match &self.options.metric {
            Some(_) if !name.ends_with('}') => labels.push(SERIES_LABEL, name),
            _ => push_series(name, &mut labels).map_err(|fault| wrong(&fault.why))?,
        }
        if !labels.has(METRIC_NAME) {
            let hint = self.options.hint("metric", "NAME");
            let missing = || wrong(&format!("it names no metric: use {hint}"));
            labels.push(METRIC_NAME, self.options.metric.as_deref().ok_or_else(missing)?);
        }

        labels.seal().map_err(|why| wrong(&why.to_string()))?;
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        Ok(Column::Value(labels.iter().map(owned).collect()))
    }
}

/// Adds the labels of `up`, `up{job="api"}` or `{job="api"}`.
pub(super) fn push_series(text: &str, labels: &mut CommonLabels) -> Result<(), Fault> {
    let brace = text.find('{').filter(|_| text.ends_with('}')).unwrap_or(text.len());
    labels.push(METRIC_NAME, text[..brace].trim_end());
    push_labels(&text[brace..], labels)
}

/// Adds labels that are written as in PromQL, with or without braces, as JSON, or as `a=b,c=d`.
pub(super) fn push_labels(text: &str, labels: &mut CommonLabels) -> Result<(), Fault> {
    let inside = text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
    let pairs = inside.unwrap_or(text).trim();
    let key_end = pairs.strip_prefix('"').and_then(|rest| rest.split_once('"'));
    if key_end.is_some_and(|(_, rest)| rest.trim_start().starts_with(':')) {
        return jsonl::read_labels(text, labels);
    }
    if pairs.contains('"') {
        let closed = format!("{pairs}}}");
        let mut rest = closed.as_str();
        braces(labels, &mut rest)?;
        let extra = || Fault::malformed(format!("text follows the labels in {}", shown(text)));
        return rest.is_empty().then_some(()).ok_or_else(extra);
    }

    for pair in pairs.split([',', ';']).filter(|pair| !pair.trim().is_empty()) {
        let pair = pair.split_once('=').filter(|(_, value)| !value.contains('='));
        let (name, value) = pair.ok_or_else(|| {
            Fault::malformed(format!("expected labels such as job=\"api\", found {}", shown(text)))
        })?;
        labels.push(name.trim(), value.trim());
    }

    Ok(())
}
