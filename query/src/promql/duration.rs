//! Evaluates durations: literals, and the expressions between brackets and after `offset`, once the
//! query's step and range are known.

use super::{BinaryOp, DurationExpr, DurationNode, Pos, group};
use m3_metric::promql_duration::{self, BadDuration};

/// Seconds at which a duration no longer fits Prometheus' i64 nanoseconds.
const SECONDS_MAX: f64 = 9_223_372_036.854_776;

/// Why a duration expression gives no usable duration at a query's step and range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}:{}: {what}", .pos.start, .pos.end)]
pub struct DurationError {
    pub pos: Pos,
    what: DurationProblem,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum DurationProblem {
    #[error("division by zero")]
    DivisionByZero,
    #[error("modulo by zero")]
    ModuloByZero,
    #[error("operator not allowed in a duration expression")]
    Operator,
    #[error("duration is NaN or infinite")]
    NotFinite,
    #[error("duration must be greater than 0")]
    NotPositive,
    #[error("duration is out of range")]
    OutOfRange,
}

pub(super) fn parse_seconds(text: &str) -> Result<f64, BadDuration> {
    let ms = promql_duration::parse_ms(text)?;
    // Whole seconds and the rest apart, as Prometheus does, so that the sum rounds once.
    Ok((ms / 1000) as f64 + (ms % 1000) as f64 / 1e3)
}

/// Milliseconds of a literal's seconds: rounded to the nanosecond, the rest of a millisecond cut
/// off, both as Prometheus does.
pub(super) fn literal_ms(seconds: f64) -> i64 {
    (seconds * 1e9).round() as i64 / 1_000_000
}

/// Whether a literal is beyond what Prometheus' durations hold.
pub(super) fn out_of_range(seconds: f64) -> bool {
    !(-SECONDS_MAX..=SECONDS_MAX).contains(&seconds) && !seconds.is_nan()
}

impl DurationExpr {
    /// Milliseconds at a query's `step_ms` and `range_ms` (its end minus its start; both 0 for an
    /// instant query). May be negative or zero, as an offset may.
    ///
    /// # Errors
    /// The expression divides by zero, or its value is not finite or out of range.
    pub fn eval(&self, step_ms: i64, range_ms: i64) -> Result<i64, DurationError> {
        self.eval_checked(step_ms, range_ms, true)
    }

    /// Like [`Self::eval`], but fails unless the value is greater than 0, as for a range or a
    /// subquery's step.
    pub fn eval_positive(&self, step_ms: i64, range_ms: i64) -> Result<i64, DurationError> {
        self.eval_checked(step_ms, range_ms, false)
    }

    fn eval_checked(&self, step: i64, range: i64, signed: bool) -> Result<i64, DurationError> {
        let (node, pos) = match self {
            Self::Ms(ms) => return Ok(*ms),
            Self::Computed(node, pos) => (node, *pos),
        };
        let fail = |what| Err(DurationError { pos, what });
        let seconds = match node.seconds(step as f64 / 1e3, range as f64 / 1e3) {
            Ok(seconds) => seconds,
            Err(what) => return fail(what),
        };
        if !seconds.is_finite() {
            return fail(DurationProblem::NotFinite);
        }
        if seconds <= 0.0 && !signed {
            return fail(DurationProblem::NotPositive);
        }
        if out_of_range(seconds) {
            return fail(DurationProblem::OutOfRange);
        }

        Ok((seconds * 1e3) as i64)
    }
}

impl DurationNode {
    fn seconds(&self, step: f64, range: f64) -> Result<f64, DurationProblem> {
        let value = |node: &Self| node.seconds(step, range);
        Ok(match self {
            Self::Seconds(seconds) | Self::WithUnit(seconds) => *seconds,
            Self::Paren(inner) => value(inner)?,
            Self::Step => step,
            Self::Range => range,
            Self::Negate(inner) => -inner.seconds(step, range)?,
            Self::Min(a, b) => extreme(value(a)?, value(b)?, f64::min),
            Self::Max(a, b) => extreme(value(a)?, value(b)?, f64::max),
            Self::Binary(first, rest) => {
                let from_right = rest.iter().any(|(op, _)| op.groups_from_right());
                let operand = |(): &mut (), (op, node): &(BinaryOp, Self)| {
                    Ok((*op, node.seconds(step, range)?))
                };
                let combine = |(): &mut (), a, op, b| compute(a, op, b);
                group(&mut (), first.seconds(step, range)?, rest, from_right, operand, combine)?
            }
        })
    }
}

fn compute(a: f64, op: BinaryOp, b: f64) -> Result<f64, DurationProblem> {
    Ok(match op {
        BinaryOp::Add => a + b,
        BinaryOp::Sub => a - b,
        BinaryOp::Mul => a * b,
        BinaryOp::Div if b == 0.0 => return Err(DurationProblem::DivisionByZero),
        BinaryOp::Div => a / b,
        BinaryOp::Mod if b == 0.0 => return Err(DurationProblem::ModuloByZero),
        BinaryOp::Mod => a % b,
        BinaryOp::Pow => a.powf(b),
        _ => return Err(DurationProblem::Operator),
    })
}

/// The smaller or larger; NaN if either is, which [`f64::min`] would ignore.
fn extreme(a: f64, b: f64, pick: fn(f64, f64) -> f64) -> f64 {
    if a.is_nan() || b.is_nan() { f64::NAN } else { pick(a, b) }
}
