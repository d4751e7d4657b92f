//! What the results lack that a rule reads from other rules.
//!
//! A rule waits for a gap that is being filled. If its input is outdated for another reason, it
//! runs, but resolves no alert.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::compiled::CompiledRule;

/// What the results of a rule lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Lag {
    /// The rule fails or has not run yet, or a rule does that lies so many groups before it.
    Outdated(u8),
    /// The first turn that has yet to be recorded.
    Gap(i64),
}

impl Lag {
    pub(crate) const fn is_worse_than(self, other: Self) -> bool {
        match (self, other) {
            (Self::Gap(ms), Self::Gap(other_ms)) => ms < other_ms,
            (Self::Outdated(hops), Self::Outdated(other_hops)) => hops < other_hops,
            _ => matches!(self, Self::Gap(_)),
        }
    }
}

/// The rules of a group that lag, by the hash of their name and labels.
pub type Lags = BTreeMap<u64, Lag>;

/// The input that keeps a rule from having an exact result.
#[derive(Clone, Debug)]
pub(crate) struct LateInput {
    pub(crate) producer: Arc<CompiledRule>,
    pub(crate) lag: Lag,
}

/// The late inputs of one turn, by the hash of the query that reads them.
#[derive(Debug, Default)]
pub struct LateInputs(BTreeMap<u64, LateInput>);

impl LateInputs {
    pub(crate) fn add(&mut self, query_hash: u64, input: LateInput) {
        if self.of(query_hash).is_none_or(|known| input.lag.is_worse_than(known.lag)) {
            self.0.insert(query_hash, input);
        }
    }

    #[must_use]
    pub fn has_gaps(&self) -> bool {
        self.0.values().any(|input| matches!(input.lag, Lag::Gap(_)))
    }

    /// Lets the rules run that would wait.
    pub fn stop_waiting(&mut self) {
        for input in self.0.values_mut().filter(|input| matches!(input.lag, Lag::Gap(_))) {
            input.lag = Lag::Outdated(1);
        }
    }

    pub(crate) fn of(&self, query_hash: u64) -> Option<&LateInput> {
        self.0.get(&query_hash)
    }
}
