//! Compresses sequences of integers by predicting each from its predecessors.
//!
//! A predictor leaves a difference for each integer: to nothing, to the integer before, to the
//! step before, or to a line. The differences are made non-negative, and [`layers`] stores them.
//! All ways to do so are priced first, and only the cheapest is written.

mod layers;

use super::bits::{Source, unzigzag, width, write_varint, zigzag};
use super::{CorruptColumn, PAGE_LEN};
use layers::Widths;

/// The integers themselves.
const ZERO: u8 = 0;
/// Differences to the integer before; the first integer is stored apart.
const LAST: u8 = 1;
/// Differences between steps; the first integer and the first step are stored apart.
const LAST_STEP: u8 = 2;
/// Differences to a multiple of the index: for times on a schedule, each a little late.
const LINE: u8 = 3;
/// Flag: differences are [`zigzag`]-encoded, not stored relative to their minimum.
const ZIGZAG: u8 = 4;

/// How many differences choose the predictor, at most about twice as many.
const SAMPLE_LEN: usize = 64;

/// The residuals of a predictor.
#[derive(Clone, Copy)]
struct Predicted<'a> {
    predictor: u8,
    /// The initial integers, followed by the differences.
    numbers: &'a [i64],
}

/// How differences are stored.
struct Plan {
    /// The least difference. Few may be below it: they wrap around to huge numbers. `None` stands
    /// for zigzag.
    least: Option<i64>,
    widths: Widths,
    cost_bits: usize,
}

impl Predicted<'_> {
    fn differences(&self) -> &[i64] {
        &self.numbers[starts(self.predictor)..]
    }

    /// The cheapest plan for each `step`th difference.
    fn plan(&self, step: usize) -> Plan {
        let differences = || self.differences().iter().copied().step_by(step);
        let least = differences().min().unwrap_or(0);
        let best = self.plan_with(step, Some(least));
        if least >= 0 {
            return best;
        }

        let best = best.or(self.plan_with(step, None));
        // A counter reset must not widen all other steps.
        let rising = differences().filter(|&difference| difference >= 0);
        let (count, least) = rising.fold((0, i64::MAX), |(n, least), d| (n + 1, least.min(d)));
        let falling = differences().len() - count;
        if falling * 32 <= count { best.or(self.plan_with(step, Some(least))) } else { best }
    }

    fn plan_with(&self, step: usize, least: Option<i64>) -> Plan {
        let (apart, differences) = self.numbers.split_at(starts(self.predictor));
        let differences = differences.iter().step_by(step);
        let widths = Widths::of(differences.map(|&difference| positive(difference, least)));
        let varints = apart.iter().copied().chain(least);
        let varint_bits: usize = varints.map(|n| 8 * width(zigzag(n)).div_ceil(7).max(1)).sum();
        let cost_bits = varint_bits + step * widths.cost_bits();
        Plan { least, widths, cost_bits }
    }
}

impl Plan {
    fn or(self, other: Self) -> Self {
        if other.cost_bits < self.cost_bits { other } else { self }
    }
}

/// How many integers are stored apart.
const fn starts(predictor: u8) -> usize {
    match predictor {
        LAST => 1,
        LAST_STEP => 2,
        _ => 0,
    }
}

fn positive(difference: i64, least: Option<i64>) -> u64 {
    least.map_or_else(|| zigzag(difference), |least| difference.wrapping_sub(least) as u64)
}

/// Replaces each integer but the first by its difference to the one before.
fn subtract_last(numbers: &[i64], into: &mut [i64]) {
    into[0] = numbers[0];
    for (to, pair) in into[1..].iter_mut().zip(numbers.windows(2)) {
        *to = pair[1].wrapping_sub(pair[0]);
    }
}

fn add_last(numbers: &mut [i64]) {
    let mut last = 0_i64;
    for number in numbers {
        last = last.wrapping_add(*number);
        *number = last;
    }
}

/// Appends `numbers`, 1 to [`PAGE_LEN`] of them. `is_schedule` says that a line may fit.
pub(super) fn encode(numbers: &[i64], is_schedule: bool, out: &mut Vec<u8>) {
    // Clearing the buffers for a whole page takes longer than encoding a few numbers.
    if numbers.len() <= SAMPLE_LEN {
        encode_within::<SAMPLE_LEN>(numbers, is_schedule, out);
    } else {
        encode_within::<PAGE_LEN>(numbers, is_schedule, out);
    }
}

fn encode_within<const LEN: usize>(numbers: &[i64], is_schedule: bool, out: &mut Vec<u8>) {
    let count = numbers.len();
    let mut steps;
    let mut turns;
    let mut lags;
    let mut ways = [Predicted { predictor: ZERO, numbers }; 4];
    let mut known = 1;
    let mut slope = 0;

    if count > 2 {
        steps = [0; LEN];
        subtract_last(numbers, &mut steps[..count]);
        turns = [0; LEN];
        turns[0] = steps[0];
        subtract_last(&steps[1..count], &mut turns[1..count]);
        ways[1] = Predicted { predictor: LAST, numbers: &steps[..count] };
        ways[2] = Predicted { predictor: LAST_STEP, numbers: &turns[..count] };
        known = 3;

        if is_schedule {
            slope = numbers[count - 1].wrapping_sub(numbers[0]) / (count as i64 - 1);
            lags = [0; LEN];
            for ((lag, number), index) in lags.iter_mut().zip(numbers).zip(0..) {
                *lag = number.wrapping_sub(slope.wrapping_mul(index));
            }
            ways[3] = Predicted { predictor: LINE, numbers: &lags[..count] };
            known = 4;
        }
    }

    // An odd stride avoids aliasing with events that recur every minute.
    let step = (count / SAMPLE_LEN) | 1;
    let mut best = &ways[0];
    let mut plan = ways[0].plan(step);
    for way in &ways[1..known] {
        let other = way.plan(step);
        if other.cost_bits < plan.cost_bits {
            best = way;
            plan = other;
        }
    }

    if step > 1 {
        plan = best.plan(1);
    }
    write(best, &plan, slope, &mut [0; LEN], out);
}

fn write(best: &Predicted, plan: &Plan, slope: i64, positives: &mut [u64], out: &mut Vec<u8>) {
    out.push(best.predictor | if plan.least.is_none() { ZIGZAG } else { 0 });
    if best.predictor == LINE {
        write_varint(zigzag(slope), out);
    }

    for &number in best.numbers[..starts(best.predictor)].iter().chain(&plan.least) {
        write_varint(zigzag(number), out);
    }

    let differences = best.differences();
    for (to, &difference) in positives.iter_mut().zip(differences) {
        *to = positive(difference, plan.least);
    }
    plan.widths.write(&mut positives[..differences.len()], out);
}

/// Reads as many integers as `into` has room for, at most [`PAGE_LEN`].
pub(super) fn decode(source: &mut Source, into: &mut [i64]) -> Result<(), CorruptColumn> {
    let head = source.byte()?;
    let predictor = head & 3;
    let apart = starts(predictor);
    if head > (LINE | ZIGZAG) || apart > into.len() {
        return Err(CorruptColumn);
    }

    let slope = if predictor == LINE { source.signed()? } else { 0 };
    for number in &mut into[..apart] {
        *number = source.signed()?;
    }

    let least = if head & ZIGZAG == 0 { Some(source.signed()?) } else { None };
    let differences = &mut into[apart..];
    layers::read(source, differences)?;
    match least {
        Some(0) => {}
        Some(least) => differences.iter_mut().for_each(|n| *n = n.wrapping_add(least)),
        None => differences.iter_mut().for_each(|n| *n = unzigzag(*n as u64)),
    }

    match predictor {
        LAST => add_last(into),
        LAST_STEP => {
            add_last(&mut into[1..]);
            add_last(into);
        }
        LINE => {
            for (number, index) in into.iter_mut().zip(0..) {
                *number = number.wrapping_add(slope.wrapping_mul(index));
            }
        }
        _ => {}
    }
    Ok(())
}
