//! Writes values into the names of series.

use crate::call::Call;
use crate::error::Result;
use crate::functions::sort::statistic;
use crate::reduce::Reducer;
use crate::series::SeriesList;
use crate::series::names::{fixed, general};

/// The largest width or precision in a format.
const FORMAT_DIGITS_MAX: usize = 100;

/// With two decimals, and the prefix of `system` (`si`, `binary` or none) and `units` after them.
fn with_units(value: f64, system: &str, units: &str) -> String {
    let (base, prefixes): (f64, &[&str]) = match system {
        "si" => (1000.0, &["k", "M", "G", "T", "P"]),
        "binary" => (1024.0, &["Ki", "Mi", "Gi", "Ti", "Pi"]),
        _ => (1.0, &[]),
    };
    let sizes = prefixes.iter().zip(1..).map(|(prefix, power)| (*prefix, base.powi(power)));
    let (prefix, size) = sizes.filter(|(_, size)| value.abs() >= *size).last().unwrap_or(("", 1.0));
    let space = if units.is_empty() { "" } else { " " };
    let number = if value.is_finite() { format!("{:.2}", value / size) } else { fixed(value) };
    format!("{number}{space}{prefix}{units}")
}

/// Appends `text` and fills it up with spaces. `format!` rejects widths above 65,535.
fn push_padded(out: &mut String, text: &str, width: usize) {
    out.push_str(text);
    out.extend(std::iter::repeat_n(' ', width.saturating_sub(text.chars().count())));
}

pub(super) async fn legend_value(call: &Call<'_>) -> Result<SeriesList> {
    let reducer = call.reducer("valueType")?;
    let label = call.text("valueType");
    let system = call.text("system");
    call.map_input(|series| {
        let name = &series.name;
        let value = statistic(reducer, &series.values);
        series.name = match system {
            "" => format!("{name} ({label}: {})", fixed(value)),
            _ if value.is_nan() => format!("{name:<20}{label:<5}{:<10}", "None"),
            _ => format!("{name:<20}{label:<5}{:<10}", with_units(value, system, "")),
        };
        Ok(())
    })
    .await
}

pub(super) async fn cacti_style(call: &Call<'_>) -> Result<SeriesList> {
    const COLUMNS: [(&str, Reducer); 3] =
        [(" Current:", Reducer::Last), (" Max:", Reducer::Max), (" Min:", Reducer::Min)];

    let system = call.text("system");
    let units = call.text("units");
    // The width of a value is that of its integer part. M3 and graphite-web differ for a null.
    let width = |value: f64| match system.is_empty() && units.is_empty() {
        true => (value as i64).to_string().len() + 3,
        false if value.is_nan() || value == 0.0 => with_units(3.0, system, units).chars().count(),
        false => with_units(value.trunc() + 0.0, system, units).chars().count(),
    };

    let list = call.input().await?;
    let mut name_width = 0;
    let mut widths = [0; 3];
    for series in &list.series {
        call.work(3 * (series.values.len() + units.len()) + series.name.len()).await?;
        name_width = name_width.max(series.name.chars().count());
        for ((_, reducer), widest) in COLUMNS.iter().zip(&mut widths) {
            *widest = (width(reducer.reduce(&series.values)) + 3).max(*widest);
        }
    }

    call.map(list, |series| {
        let mut name = String::new();
        push_padded(&mut name, &series.name, name_width);
        for ((label, reducer), width) in COLUMNS.iter().zip(widths) {
            let value = reducer.reduce(&series.values);
            let text = if value.is_nan() { "nan".into() } else { with_units(value, system, units) };
            name.push_str(label);
            push_padded(&mut name, &text, width);
        }

        series.name = name + " ";
        Ok(())
    })
    .await
}

/// Python's `format % value`. `None` unless `format` has at most one conversion, and a known one.
pub(super) fn format_value(format: &str, value: f64) -> Option<String> {
    let mut out = String::new();
    let mut rest = format;
    let mut value = Some(value);
    while let Some((plain, after)) = rest.split_once('%') {
        let end = after.find(|c: char| !c.is_ascii_digit() && !"-+ .".contains(c))?;
        let options = &after[..end];
        let conversion = after.get(end..=end)?;
        out.push_str(plain);
        match (options, conversion) {
            ("", "%") => out.push('%'),
            _ => out.push_str(&convert(value.take()?, options, conversion)?),
        }
        rest = &after[end + 1..];
    }

    Some(out + rest)
}

/// `options` are the flags, the width and the precision.
fn convert(value: f64, options: &str, conversion: &str) -> Option<String> {
    let number = |text: &str| match text {
        "" => Some(0),
        _ => text.parse().ok().filter(|number| *number <= FORMAT_DIGITS_MAX),
    };
    let sizes = options.trim_start_matches(['-', '+', ' ', '0']);
    let flags = &options[..options.len() - sizes.len()];
    let (width, precision) = match sizes.split_once('.') {
        Some((width, precision)) => (number(width)?, Some(number(precision)?)),
        None => (number(sizes)?, None),
    };
    let value = if matches!(conversion, "d" | "i") { value.trunc() } else { value };
    let size = value.abs();

    let digits = match (conversion, precision) {
        ("d" | "i", None) => format!("{size:.0}"),
        ("f", _) => format!("{size:.*}", precision.unwrap_or(6)),
        ("g", None) => general(size),
        ("s", None) => format!("{size:?}"),
        _ => return None,
    };

    let sign = ["+", " "].into_iter().find(|sign| flags.contains(sign)).unwrap_or("");
    let sign = if value < 0.0 { "-" } else { sign };
    let width = width.saturating_sub(sign.len());
    Some(match (flags.contains('-'), flags.contains('0')) {
        (true, _) => format!("{sign}{digits:<width$}"),
        (false, true) => format!("{sign}{digits:0>width$}"),
        (false, false) => format!("{:>1$}", format!("{sign}{digits}"), width + sign.len()),
    })
}
