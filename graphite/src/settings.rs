//! What a request asks for, M3's `carbon.*` settings, and the steps of a fetch that follow from
//! both.

use crate::error::Result;
use crate::series::{Grid, Range};
use crate::time::Zone;

/// The parameters of `render`.
#[derive(Clone, Default)]
pub struct Request {
    pub targets: Vec<String>,
    pub range: Range,
    pub now_ms: i64,
    pub zone: Zone,
    pub max_data_points: Option<usize>,
    /// Whether a series with more than `max_data_points` points is reduced by averaging, as in
    /// graphite-web. Otherwise some of its points are picked, as in M3.
    pub averages_points: bool,
    /// The default `xFilesFactor`: the fraction of values that must be present for an aggregate to
    /// have a value.
    pub x_files_factor: f64,
    /// The variables of `template()`.
    pub template: Vec<(String, String)>,
    /// For the functions that return random values.
    pub seed: u64,
}

impl Request {
    /// Whether a target uses a function that expects a cumulative counter, such as `perSecond`.
    #[must_use]
    pub fn expects_totals(&self) -> bool {
        let functions = ["derivative", "nonNegativeDerivative", "perSecond"];
        let mut words = self.targets.iter().flat_map(|of| of.split(|c: char| !c.is_alphanumeric()));
        words.any(|word| functions.contains(&word))
    }
}

/// M3's `carbon.*` settings. In their names, a boundary is a time that is a multiple of the step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Moves the start of the range that is read, but not the steps.
    pub shift_time_start_ms: i64,
    /// Moves the end of the range that is read, but not the steps.
    pub shift_time_end_ms: i64,
    pub shift_steps_start: i64,
    pub shift_steps_end: i64,
    /// Replaces `shift_steps_start` if the start is at a boundary.
    pub shift_steps_start_when_at_boundary: Option<i64>,
    /// Replaces `shift_steps_end` if the end is at a boundary.
    pub shift_steps_end_when_at_boundary: Option<i64>,
    /// Replaces `shift_steps_start` if only the end is at a boundary.
    pub shift_steps_start_when_end_at_boundary: Option<i64>,
    /// Replaces `shift_steps_end` if only the start is at a boundary.
    pub shift_steps_end_when_start_at_boundary: Option<i64>,
    /// Starts with the step that contains the start, and not with the next one.
    pub render_partial_start: bool,
    /// Rounds the number of steps up, and not down.
    pub render_partial_end: bool,
    /// A backslash in a string escapes every character, and not only quotes.
    pub escape_all: bool,
}

impl Settings {
    /// The time range in which samples are read for a Graphite query of `range`: both ends are
    /// moved by the configured offsets.
    pub(crate) fn read_range(&self, range: Range) -> Range {
        Range {
            start_ms: range.start_ms.saturating_add(self.shift_time_start_ms),
            end_ms: range.end_ms.saturating_add(self.shift_time_end_ms),
        }
    }

    /// The timestamps, `step_ms` apart, of the values that are fetched for `range`. Unless the
    /// settings shift the first or last step, their number depends only on the length of the range,
    /// so that a dashboard gets equally many at every refresh.
    pub(crate) fn grid(&self, range: Range, step_ms: i64) -> Result<Grid> {
        let is_boundary = |ms: i64| ms.rem_euclid(step_ms) == 0;
        let (start_shift, end_shift) =
            match (is_boundary(range.start_ms), is_boundary(range.end_ms)) {
                (true, true) => {
                    (self.shift_steps_start_when_at_boundary, self.shift_steps_end_when_at_boundary)
                }
                (true, false) => (
                    self.shift_steps_start_when_at_boundary,
                    self.shift_steps_end_when_start_at_boundary,
                ),
                (false, true) => (
                    self.shift_steps_start_when_end_at_boundary,
                    self.shift_steps_end_when_at_boundary,
                ),
                (false, false) => (None, None),
            };

        let steps = |ms: i64, round_up: bool| {
            ms.div_euclid(step_ms).saturating_add(i64::from(round_up && !is_boundary(ms)))
        };
        let first = steps(range.start_ms, !self.render_partial_start);
        let end = first.saturating_add(steps(range.duration_ms(), self.render_partial_end));
        let first = first.saturating_add(start_shift.unwrap_or(self.shift_steps_start));
        let end = end.saturating_add(end_shift.unwrap_or(self.shift_steps_end));
        Grid::new(first.saturating_mul(step_ms), step_ms, end.saturating_sub(first))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(settings: &Settings, start_ms: i64, end_ms: i64) -> (i64, usize) {
        let grid = settings.grid(Range { start_ms, end_ms }, 10).unwrap();
        (grid.start_ms, grid.count)
    }

    #[test]
    fn partial_steps_are_left_out_unless_asked_for() {
        let mut settings = Settings::default();
        assert_eq!(steps(&settings, 100, 150), (100, 5));
        assert_eq!(steps(&settings, 101, 150), (110, 4));
        assert_eq!(steps(&settings, -19, 31), (-10, 5));
        assert_eq!(steps(&settings, 101, 102), (110, 0));
        settings.render_partial_start = true;
        assert_eq!(steps(&settings, 101, 150), (100, 4));
        settings.render_partial_end = true;
        assert_eq!(steps(&settings, 101, 150), (100, 5));
    }

    #[test]
    fn shifts_at_boundaries_replace_the_constant_ones() {
        let settings = Settings {
            shift_steps_start: -1,
            shift_steps_end: 1,
            shift_steps_start_when_at_boundary: Some(-2),
            shift_steps_end_when_at_boundary: Some(20),
            shift_steps_start_when_end_at_boundary: Some(-3),
            shift_steps_end_when_start_at_boundary: Some(30),
            ..Settings::default()
        };
        assert_eq!(steps(&settings, 101, 151), (100, 7));
        assert_eq!(steps(&settings, 100, 150), (80, 27));
        assert_eq!(steps(&settings, 100, 151), (80, 37));
        assert_eq!(steps(&settings, 99, 150), (70, 28));

        let crossed = Settings { shift_steps_start: 9, ..Settings::default() };
        assert_eq!(steps(&crossed, 100, 150).1, 0);
    }
}
