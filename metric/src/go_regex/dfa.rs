//! Runs a lazy DFA and counts its work.
//!
//! A known transition is a table lookup. A new one takes time in proportion to the sizes of its two
//! states, which are sets of NFA states. Ordinary patterns soon know all their transitions, however
//! long they are. One like `.*a.{999}` builds a large state for every byte. The `regex` crate can
//! neither report that work nor stop it, so the loop over the bytes is here.

use super::{Budget, TooExpensive};
use foldhash::{HashMap, HashSet};
use regex_automata::Anchored;
use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::util::start;

/// The work of a known transition.
const BYTE_WORK: usize = 2;
/// The work of a new transition, and in addition for each byte of its two states.
const TRANSITION_WORK: usize = 100;
const STATE_BYTE_WORK: usize = 5;
/// What the cache keeps for a state besides the state and its transitions.
const ENTRY_BYTES: usize = 36;
const NEVER_FAILS: &str = "the DFA has no quit bytes, and may clear its cache any number of times";

/// The states of a DFA that were built so far.
#[derive(Debug)]
pub(super) struct States {
    cache: Cache,
    /// How often the cache was cleared when `start` and `sizes` were recorded.
    clears: usize,
    start: Option<LazyStateID>,
    /// The bytes of each state.
    sizes: HashMap<LazyStateID, usize>,
    /// The bytes of the largest state so far.
    pub(super) largest: usize,
}

impl States {
    pub(super) fn new(dfa: &DFA) -> Self {
        let cache = dfa.create_cache();
        Self { cache, clears: 0, start: None, sizes: HashMap::default(), largest: 0 }
    }

    /// Whether a match begins at the start of `text`.
    pub(super) fn is_match(
        &mut self,
        dfa: &DFA,
        text: &[u8],
        budget: &Budget,
    ) -> Result<bool, TooExpensive> {
        budget.spend(text.len() * BYTE_WORK)?;
        let mut state = self.start(dfa, budget)?;
        for &byte in text {
            if state.is_tagged() {
                return Ok(state.is_match());
            }
            let next = dfa.next_state_untagged(&self.cache, state, byte);
            state = if next.is_unknown() { self.follow(dfa, state, byte, budget)? } else { next };
        }

        if !state.is_tagged() {
            state = dfa.next_eoi_state(&mut self.cache, state).expect(NEVER_FAILS);
        }
        Ok(state.is_match())
    }

    /// Builds every transition. Fails unless they all fit into the budget and the cache.
    pub(super) fn complete(&mut self, dfa: &DFA, budget: &Budget) -> Result<(), TooExpensive> {
        let classes = dfa.byte_classes().representatives(..);
        let bytes: Vec<u8> = classes.filter_map(|class| class.as_u8()).collect();
        let mut pending = vec![self.start(dfa, budget)?];
        let mut seen = HashSet::default();

        while let Some(state) = pending.pop() {
            if state.is_tagged() || !seen.insert(state) {
                continue;
            }
            for &byte in &bytes {
                pending.push(self.follow(dfa, state, byte, budget)?);
                if self.clears > 0 {
                    return Err(TooExpensive);
                }
            }
        }

        Ok(())
    }

    fn start(&mut self, dfa: &DFA, budget: &Budget) -> Result<LazyStateID, TooExpensive> {
        self.forget_if_cleared();
        if let Some(state) = self.start {
            return Ok(state);
        }
        let anchored = start::Config::new().anchored(Anchored::Yes);
        let state =
            self.build(dfa, budget, |cache| dfa.start_state(cache, &anchored).expect(NEVER_FAILS))?;
        self.start = Some(state);
        Ok(state)
    }

    /// Builds a transition.
    #[cold]
    fn follow(
        &mut self,
        dfa: &DFA,
        from: LazyStateID,
        byte: u8,
        budget: &Budget,
    ) -> Result<LazyStateID, TooExpensive> {
        let size = self.sizes.get(&from).copied().unwrap_or(self.largest);
        budget.spend(TRANSITION_WORK + size * STATE_BYTE_WORK)?;
        self.build(dfa, budget, |cache| dfa.next_state(cache, from, byte).expect(NEVER_FAILS))
    }

    /// Spends the work for the state that `make` returns. Its size shows in the cache's growth.
    fn build(
        &mut self,
        dfa: &DFA,
        budget: &Budget,
        make: impl FnOnce(&mut Cache) -> LazyStateID,
    ) -> Result<LazyStateID, TooExpensive> {
        let row_bytes = size_of::<LazyStateID>() << dfa.byte_classes().stride2();
        let before = self.cache.memory_usage() + row_bytes + ENTRY_BYTES;
        let state = make(&mut self.cache);
        self.forget_if_cleared();
        if state.is_dead() {
            return Ok(state);
        }

        let grown = self.cache.memory_usage().checked_sub(before);
        let size = *self.sizes.entry(state).or_insert(grown.unwrap_or(self.largest));
        self.largest = self.largest.max(size);
        budget.spend(size * STATE_BYTE_WORK)?;
        Ok(state)
    }

    /// A full cache is cleared, which makes the ids of its states invalid.
    fn forget_if_cleared(&mut self) {
        if self.cache.clear_count() != self.clears {
            self.clears = self.cache.clear_count();
            self.start = None;
            self.sizes.clear();
        }
    }
}
