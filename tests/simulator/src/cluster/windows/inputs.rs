//! The samples that are downsampled. Their values are chosen so that a sum tells which of them it
//! includes, since dropped samples cannot be read.
//!
//! Each sample of a group and a long window has a bit of its own. The higher bits grow from window
//! to window, like a counter that is reset now and then.

use super::super::ledger::{Ledger, SampleRange};
use super::model::{LONG_S, SERIES_PER_GROUP};
use crate::ledger::SampleKey;
use m3_io::sim::Rng;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// The most samples of a group in a long window, corrections included.
const BITS: usize = 28;
/// The higher bits fall back after so many seconds.
pub(super) const RESET_EVERY_S: i64 = 14;

type Sample = (SampleKey, u64);
pub(super) type Values = BTreeMap<SampleKey, u64>;

/// A request that changes inputs.
pub(super) enum Change {
    Write(Values),
    Delete(SampleRange),
}

pub(in crate::cluster) struct Inputs {
    pub(super) ledger: RefCell<Ledger>,
    /// The samples of each group and long window, in the order of their bits.
    sent: RefCell<BTreeMap<(u32, i64), Vec<Sample>>>,
    /// The failed requests, if these have to be repeated.
    pub(super) failed: RefCell<Vec<Change>>,
    /// The samples whose last request has failed.
    pub(super) unacknowledged: RefCell<Values>,
    /// A stream of its own, so that choices about downsampling do not shift the others.
    rng: RefCell<Rng>,
    /// By then all nodes have the rules. Older samples test what a new rule makes of them.
    pub(super) begin_ms: Cell<i64>,
}

const fn place(series: u32, ms: i64) -> (u32, i64) {
    (series / SERIES_PER_GROUP, ms / 1000 / LONG_S)
}

impl Inputs {
    pub(in crate::cluster) fn new(seed: u64, time_error_ms: i64) -> Self {
        let ledger = RefCell::new(Ledger::new(time_error_ms));
        Self {
            ledger,
            sent: RefCell::default(),
            failed: RefCell::default(),
            unacknowledged: RefCell::default(),
            rng: RefCell::new(Rng::new(seed.wrapping_add(0xa66))),
            begin_ms: Cell::new(0),
        }
    }

    pub(in crate::cluster) fn below(&self, bound: u64) -> u64 {
        self.rng.borrow_mut().below(bound)
    }

    pub(in crate::cluster) fn chance(&self, per_mille: u32) -> bool {
        self.rng.borrow_mut().chance(per_mille)
    }

    /// A value that no other sample has; `None` if its window has no bit left.
    pub(super) fn new_value(&self, key @ (series, ms): SampleKey) -> Option<u64> {
        let mut all = self.sent.borrow_mut();
        let sent = all.entry(place(series, ms)).or_default();
        if sent.len() == BITS {
            return None;
        }
        let value = ((ms / 1000 % RESET_EVERY_S) as u64) << BITS | 1 << sent.len();
        sent.push((key, value));
        Some(value)
    }

    pub(super) fn has_value(&self, key @ (series, ms): SampleKey) -> bool {
        let all = self.sent.borrow();
        all.get(&place(series, ms)).is_some_and(|sent| sent.iter().any(|(own, _)| *own == key))
    }

    /// The samples whose sum is `value`. They must be in `range`, which is within one group and
    /// long window.
    pub(super) fn decode(&self, range: &SampleRange, value: f64) -> Result<Values, String> {
        let all = self.sent.borrow();
        let sent = all.get(&place(*range.series.start(), *range.times_ms.start()));
        let is_included = |(key, own): &&Sample| {
            range.contains(*key) && own & value as u64 & ((1 << BITS) - 1) != 0
        };
        let found: Values = sent.into_iter().flatten().filter(is_included).copied().collect();
        if found.is_empty() || found.values().sum::<u64>() as f64 != value {
            return Err(format!("{value} is no sum of samples in {range:?}: {sent:?}"));
        }

        Ok(found)
    }
}
