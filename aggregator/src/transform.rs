//! The transformations of a series of window values: rates, increases, running sums.
//!
//! A stage of a rule has a sequence of them; [`run`] applies it.

use m3_metric::Span;
use m3_metric::time::NS_PER_S;
use std::fmt;
use std::str::FromStr;

/// A transformation of a window's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Transform {
    Absolute,
    /// The increase since the previous window, per second. The first window has no value, nor has
    /// one whose input is smaller than the previous one.
    PerSecond,
    /// The increase since the previous window. The first window's input counts in full, and a
    /// window whose input is smaller than the previous one has no value.
    Increase,
    /// The sum of all values so far. A window in which an earlier transformation left nothing
    /// repeats the sum.
    Add,
    /// The value itself; half a resolution later a 0 is written ([`zero_after`]).
    Reset,
}

impl Transform {
    pub const ALL: [Self; 5] =
        [Self::Absolute, Self::PerSecond, Self::Increase, Self::Add, Self::Reset];

    /// The name in rules.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Absolute => "Absolute",
            Self::PerSecond => "PerSecond",
            Self::Increase => "Increase",
            Self::Add => "Add",
            Self::Reset => "Reset",
        }
    }

    /// Whether it compares a window with the one before.
    #[must_use]
    pub const fn is_rate(self) -> bool {
        matches!(self, Self::PerSecond | Self::Increase)
    }

    /// Transforms `value`, the value of the window that ends at `end_ns`. `None` means that the
    /// window has no value. Windows must come in order; one that is not later than the previous one
    /// has no rate and no increase.
    pub fn apply(self, state: &mut TransformState, end_ns: i64, value: f64) -> Option<f64> {
        match self {
            Self::Absolute => Some(value.abs()),
            Self::Reset => Some(value),
            Self::Add => {
                let sum = state.previous.map_or(0.0, |(_, sum)| sum) + value;
                state.previous = Some((end_ns, sum));
                Some(sum)
            }
            Self::Increase | Self::PerSecond => {
                let previous = state.previous.replace((end_ns, value));
                let Some((before_ns, before)) = previous else {
                    return (self == Self::Increase && value >= 0.0).then_some(value);
                };

                let increase = value - before;
                let elapsed_ns = end_ns.saturating_sub(before_ns);
                if elapsed_ns <= 0 || increase < 0.0 {
                    return None;
                }

                let is_rate = self == Self::PerSecond;
                // Multiplied first, as M3 does it, so that the same bits come out.
                let rate = increase * NS_PER_S as f64 / elapsed_ns as f64;
                Some(if is_rate { rate } else { increase })
            }
        }
    }
}

impl fmt::Display for Transform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown transformation {0:?}; there are: {all}",
    all = Transform::ALL.map(Transform::name).join(" ")
)]
pub struct UnknownTransform(String);

/// Parses a name, case-sensitively as in M3.
impl FromStr for Transform {
    type Err = UnknownTransform;

    fn from_str(text: &str) -> Result<Self, UnknownTransform> {
        let found = Self::ALL.into_iter().find(|transform| transform.name() == text);
        found.ok_or_else(|| UnknownTransform(text.to_owned()))
    }
}

/// What a transformation remembers between two windows of one series.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TransformState {
    /// The end of the last window that had a value, and for `Increase` and `PerSecond` that value,
    /// for `Add` the sum up to it.
    previous: Option<(i64, f64)>,
}

impl TransformState {
    /// The state after the window that ended at `end_ns`, for resuming a series. For `Increase` and
    /// `PerSecond`, `value` is that window's input; for `Add` it is the output, which was stored.
    #[must_use]
    pub const fn after(end_ns: i64, value: f64) -> Self {
        Self { previous: Some((end_ns, value)) }
    }

    /// The end of the last window that had a value, and what is remembered of it.
    #[must_use]
    pub const fn previous(&self) -> Option<(i64, f64)> {
        self.previous
    }
}

/// Applies `transforms` in a row to the value of the window that ends at `end_ns`. `states` has a
/// state for each.
///
/// # Panics
/// If there are fewer states than transformations.
pub fn run(
    transforms: &[Transform],
    states: &mut [TransformState],
    end_ns: i64,
    value: f64,
) -> Option<f64> {
    assert!(states.len() >= transforms.len(), "every transformation has a state");
    let mut current = Some(value);
    for (transform, state) in transforms.iter().zip(states) {
        current = match current {
            Some(value) => transform.apply(state, end_ns, value),
            // A counter's running sum does not change in the window of a counter reset.
            None if *transform == Transform::Add => state.previous.map(|(_, sum)| sum),
            None => None,
        };
    }

    current
}

/// How long after a window's end a 0 is written. Only a `Reset` in the last stage causes one.
#[must_use]
pub fn zero_after(transforms: &[Transform], resolution: Span) -> Option<Span> {
    transforms.contains(&Transform::Reset).then(|| Span((resolution.0 / 2).max(1)))
}

#[cfg(test)]
mod tests;
