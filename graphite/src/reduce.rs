//! The named ways to reduce many values to one: `sum`, `median`, `p95` and so on.

/// The names that editors offer. [`Reducer::parse`] accepts a few more.
pub const NAMES: &[&str] = &[
    "average", "avg", "avg_zero", "count", "current", "diff", "first", "last", "max", "median",
    "min", "multiply", "range", "rangeOf", "stddev", "sum", "total",
];

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Reducer {
    Average,
    /// Counts a null as 0.
    AverageZero,
    Median,
    Sum,
    Min,
    Max,
    /// The first value minus the others.
    Diff,
    /// Of the population.
    Stddev,
    Count,
    Range,
    Multiply,
    First,
    Last,
    /// From 0 to 100.
    Percentile(f64),
}

impl Reducer {
    /// Accepts [`NAMES`] and percentiles such as `p99.9`, also with the suffix `Series`.
    pub fn parse(name: &str) -> Option<Self> {
        Some(match name.strip_suffix("Series").unwrap_or(name) {
            "average" | "avg" => Self::Average,
            "avg_zero" => Self::AverageZero,
            "median" => Self::Median,
            "sum" | "total" => Self::Sum,
            "min" => Self::Min,
            "max" => Self::Max,
            "diff" => Self::Diff,
            "stddev" | "stdev" => Self::Stddev,
            "count" => Self::Count,
            "range" | "rangeOf" => Self::Range,
            "multiply" => Self::Multiply,
            "first" => Self::First,
            "last" | "current" => Self::Last,
            other => {
                let rank = other.strip_prefix('p')?.parse().ok();
                Self::Percentile(rank.filter(|rank| (0.0..=100.0).contains(rank))?)
            }
        })
    }

    /// Skips nulls. The result is null if all values are.
    pub fn reduce(self, values: &[f64]) -> f64 {
        let mut rest = present(values);
        let Some(first) = rest.next() else { return f64::NAN };

        match self {
            Self::Average => {
                let (sum, count) = rest.fold((first, 1_usize), |(sum, n), v| (sum + v, n + 1));
                sum / count as f64
            }
            Self::AverageZero => Self::Sum.reduce(values) / values.len() as f64,
            Self::Median => median(&mut present(values).collect::<Vec<_>>()),
            Self::Sum => rest.fold(first, |sum, value| sum + value),
            Self::Min => rest.fold(first, f64::min),
            Self::Max => rest.fold(first, f64::max),
            Self::Diff => rest.fold(first, |left, value| left - value),
            Self::Stddev => {
                let average = Self::Average.reduce(values);
                let squares: f64 = present(values).map(|v| (v - average) * (v - average)).sum();
                (squares / Self::Count.reduce(values)).sqrt()
            }
            Self::Count => (1 + rest.count()) as f64,
            Self::Range => Self::Max.reduce(values) - Self::Min.reduce(values),
            Self::Multiply => rest.fold(first, |product, value| product * value),
            Self::First => first,
            Self::Last => rest.next_back().unwrap_or(first),
            Self::Percentile(rank) => percentile(values, rank, false),
        }
    }
}

fn present(values: &[f64]) -> impl DoubleEndedIterator<Item = f64> {
    values.iter().copied().filter(|value| !value.is_nan())
}

/// The value that sorting would put at `index`.
fn select(values: &mut [f64], index: usize) -> f64 {
    *values.select_nth_unstable_by(index, f64::total_cmp).1
}

/// Reorders `values`, which are not empty.
pub(crate) fn median(values: &mut [f64]) -> f64 {
    let middle = values.len() / 2;
    let upper = select(values, middle);
    if values.len() % 2 == 1 {
        return upper;
    }
    (select(&mut values[..middle], middle - 1) + upper) / 2.0
}

/// The value at `percent` of the ranks 1 to n + 1, as NIST defines it, among those that are not
/// null. Without `interpolate`, a rank between two values gives the higher one.
pub fn percentile(values: &[f64], percent: f64, interpolate: bool) -> f64 {
    let mut values: Vec<f64> = present(values).collect();
    let count = values.len();
    if count == 0 {
        return f64::NAN;
    }

    let rank = percent / 100.0 * (count + 1) as f64;
    let mut at = |rank: f64| select(&mut values, (rank as usize).clamp(1, count) - 1);
    if !interpolate || rank.fract() == 0.0 {
        return at(rank.ceil());
    }

    let lower = at(rank.floor());
    lower + rank.fract() * (at(rank.ceil()) - lower)
}

/// Whether enough of `total` values are present for a result. None is never enough.
#[inline]
pub fn meets_factor(present: usize, total: usize, x_files_factor: f64) -> bool {
    present > 0 && present as f64 / total as f64 >= x_files_factor
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reducers_skip_nulls() {
        let values = [f64::NAN, 4.0, 1.0, f64::NAN, 7.0, 8.0];
        for (name, expected) in [
            ("avg", 5.0),
            ("avg_zero", 20.0 / 6.0),
            ("median", 5.5),
            ("sumSeries", 20.0),
            ("min", 1.0),
            ("max", 8.0),
            ("diff", -12.0),
            ("stddev", 7.5_f64.sqrt()),
            ("count", 4.0),
            ("rangeOf", 7.0),
            ("multiply", 224.0),
            ("first", 4.0),
            ("current", 8.0),
            ("p50", 7.0),
            ("p0", 1.0),
            ("p100", 8.0),
        ] {
            let reducer = Reducer::parse(name).unwrap();
            assert_eq!(reducer.reduce(&values), expected, "{name}");
            assert!(reducer.reduce(&[f64::NAN]).is_nan(), "{name}");
        }

        assert_eq!([1.0, 50.0, 100.0].map(|n| percentile(&values, n, true)), [1.0, 5.5, 8.0]);
        assert!(NAMES.iter().all(|name| Reducer::parse(name).is_some()));
        assert_eq!(["p101", "pnan", "p", ""].map(Reducer::parse), [None; 4]);
    }
}
