//! Operators with a native histogram on at least one side.

use super::{compute, holds};
use crate::annotation::{Note, Notes};
use crate::histogram::{Incompatible, Sum, divided, is_same, scaled, trim};
use crate::matrix::Sample;
use crate::operator::BinaryOp;
use m3_metric::{Histogram, ResetHint};

/// The result of `op`, and for a comparison whether it holds: its result is the left side. `None`,
/// with an annotation, if the operator is not defined for these samples.
pub(crate) fn combine(
    op: BinaryOp,
    left: &Sample,
    right: &Sample,
    notes: &mut Notes,
) -> Option<(Sample, bool)> {
    let result = match (left, right) {
        (Sample::Float(_), Sample::Float(_)) if op.is_trim() => Err(Note::FloatAndFloat),
        (Sample::Float(left), Sample::Float(right)) => {
            let left = *left;
            let right = *right;
            return Some((Sample::Float(compute(op, left, right)), holds(op, left, right)));
        }
        (Sample::Float(factor), Sample::Histogram(histogram)) => match op {
            BinaryOp::Mul => Ok(scaled(histogram, *factor)),
            _ => Err(Note::FloatAndHistogram),
        },
        (Sample::Histogram(histogram), Sample::Float(number)) => match op {
            BinaryOp::Mul => Ok(scaled(histogram, *number)),
            BinaryOp::Div => Ok(divided(histogram, *number)),
            BinaryOp::TrimUpper => Ok(trim(histogram, *number, true)),
            BinaryOp::TrimLower => Ok(trim(histogram, *number, false)),
            _ => Err(Note::HistogramAndFloat),
        },
        (Sample::Histogram(a), Sample::Histogram(b)) => match op {
            BinaryOp::Eql => return Some((left.clone(), is_same(a, b))),
            BinaryOp::Neq => return Some((left.clone(), !is_same(a, b))),
            BinaryOp::Add => added(a, b, notes),
            BinaryOp::Sub => subtracted(a, b, notes),
            _ => Err(Note::HistogramAndHistogram),
        },
    };
    match result {
        Ok(histogram) => Some((Sample::from(histogram), true)),
        Err(note) => {
            notes.add(note);
            None
        }
    }
}

fn added(a: &Histogram, b: &Histogram, notes: &mut Notes) -> Result<Histogram, Note> {
    let mut sum = Sum::new(a);
    let added = sum.add(b, 1.0).map_err(|Incompatible| Note::Incompatible)?;
    notes.add_if(added.is_reconciled, Note::ReconciledInSum);
    // Prometheus has no result either, although it could.
    if added.collides { Err(Note::CollidedInSum) } else { Ok(sum.finish()) }
}

fn subtracted(a: &Histogram, b: &Histogram, notes: &mut Notes) -> Result<Histogram, Note> {
    let mut difference = Sum::new(a);
    let added = difference.add(b, -1.0).map_err(|Incompatible| Note::Incompatible)?;
    notes.add_if(added.is_reconciled, Note::ReconciledInDifference);
    if added.collides {
        return Err(Note::CollidedInDifference);
    }
    Ok(Histogram { reset_hint: ResetHint::Gauge, ..difference.finish() })
}
