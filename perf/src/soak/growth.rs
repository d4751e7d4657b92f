//! Tables of figures, and whether a figure has grown between two parts of a run.

use crate::report::median;

/// A figure's name, and a factor and an amount that limit its growth to `before * factor + amount`.
/// The amount absorbs the noise of small runs.
pub(super) struct Figure(pub(super) &'static str, pub(super) f64, pub(super) f64);

/// The values of a list of figures at one time.
pub(super) type Row = Vec<f64>;

/// Prints the head of a Markdown table with these columns.
pub(super) fn print_head<'a>(columns: impl IntoIterator<Item = &'a str>) {
    let columns = Vec::from_iter(columns);
    println!("| {} |", columns.join(" | "));
    println!("|{}", "---|".repeat(columns.len()));
}

pub(super) fn print_row(title: &str, row: &[f64]) {
    let cells = Vec::from_iter(row.iter().map(|value| format!("{value:.0}")));
    println!("| {title} | {} |", cells.join(" | "));
}

/// Describes each measurement of `figures`, such as memory, that has grown too much. Each part of
/// the run counts with its median, so that a spike does not count as growth. The highest of the
/// `earlier` parts is compared with the lowest of the `later` parts, so that a measurement that
/// rises and falls does not count either.
pub(super) fn growths(figures: &[Figure], earlier: &[&[Row]], later: &[&[Row]]) -> Vec<String> {
    let growth = |(at, Figure(name, factor, amount)): (usize, &Figure)| {
        let level = |rows: &&[Row]| {
            let mut values = Vec::from_iter(rows.iter().map(|row| row[at]));
            values.sort_by(f64::total_cmp);
            median(&values)
        };
        let before = earlier.iter().filter_map(level).reduce(f64::max);
        let after = later.iter().filter_map(level).reduce(f64::min);

        let Some((before, after)) = before.zip(after) else {
            return Some(format!("{name}: too few measurements"));
        };
        (after > before * factor + amount)
            .then(|| format!("{name}: from {before:.1} to {after:.1}"))
    };
    figures.iter().enumerate().filter_map(growth).collect()
}

#[cfg(test)]
mod tests {
    use super::{Figure, growths};

    #[test]
    fn a_figure_that_rises_and_falls_has_not_grown() {
        let failures = |earlier: &[f64], later: &[f64]| {
            let [earlier, later] =
                [earlier, later].map(|all| Vec::from_iter(all.iter().map(|one| vec![*one])));
            let [earlier, later] = [&earlier, &later].map(|rows| Vec::from_iter(rows.chunks(1)));
            growths(&[Figure("files", 1.5, 5.0)], &earlier, &later)
        };

        assert_eq!(failures(&[10.0, 50.0], &[500.0, 80.0]), [""; 0]);
        assert_eq!(failures(&[10.0, 50.0], &[500.0, 81.0]), ["files: from 50.0 to 81.0"]);
        assert_eq!(failures(&[], &[1.0]), ["files: too few measurements"]);
    }
}
