//! Breadth-first search over all states of a model.
//!
//! Every state is checked for safety (no violation) and liveness (the nodes' own work leads from it
//! to a settled state). States are compared in full, so no hash collision hides one.

use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::rc::Rc;

/// A model with more states has lost one of its bounds.
const STATES_MAX: usize = 20_000_000;
/// The violation of a state from which no work leads to a settled one.
pub const STUCK: Violation = "it never settles";

/// What is wrong in a state.
pub type Violation = &'static str;

pub trait Model: Debug {
    type State: Eq + Hash;
    type Step: Copy + Debug;

    fn first(&self) -> Self::State;
    /// What the nodes do by themselves, sooner or later.
    fn work(&self) -> Vec<Self::Step>;
    /// What may happen or not: faults, and what clients and operators do.
    fn events(&self) -> Vec<Self::Step>;
    /// `None` if the step cannot happen in this state.
    fn after(&self, state: &Self::State, step: Self::Step) -> Option<Self::State>;
    fn violation(&self, state: &Self::State) -> Option<Violation>;
    fn is_settled(&self, state: &Self::State) -> bool;
}

/// Lets a step go on only if `condition` holds.
#[inline(always)]
pub const fn only_if(condition: bool) -> Option<()> {
    if condition { Some(()) } else { None }
}

/// Lets a step go on only if it may happen once more.
pub fn spend(left: &mut u8) -> Option<()> {
    *left = left.checked_sub(1)?;
    Some(())
}

/// Asserts that no violation is reachable. Returns the number of states.
#[track_caller]
pub fn assert_holds(model: &impl Model) -> usize {
    search(model)
        .unwrap_or_else(|found| panic!("{model:?}: {} after {:?}", found.violation, found.way))
}

/// Asserts that `violation` is the first violation found in a model with `bug`.
#[track_caller]
pub fn assert_found(bug: impl Debug, model: &impl Model, violation: Violation) {
    match search(model) {
        Ok(states) => panic!("{model:?} does no harm in {states} states"),
        Err(found) => {
            let SearchResult { states, way, .. } = &found;
            println!("{bug:?}, in {states} states: {} after {way:?}", found.violation);
            assert_eq!(found.violation, violation, "{model:?}");
        }
    }
}

struct SearchResult<Step> {
    violation: Violation,
    way: Vec<Step>,
    states: usize,
}

struct Visit<M: Model> {
    state: Rc<M::State>,
    /// The visit before it on a shortest way, and the step from there.
    reached_by: Option<(usize, M::Step)>,
    /// The visits from which work leads here.
    worked_from: Vec<u32>,
}

fn search<M: Model>(model: &M) -> Result<usize, SearchResult<M::Step>> {
    let work = model.work();
    let steps = [&work[..], &model.events()].concat();
    let first = Rc::new(model.first());
    let mut numbers = HashMap::with_hasher(foldhash::fast::FixedState::default());
    numbers.insert(Rc::clone(&first), 0);

    let mut visits = vec![Visit::<M> { state: first, reached_by: None, worked_from: vec![] }];
    let mut at = 0;

    while let Some(state) = visits.get(at).map(|visit| Rc::clone(&visit.state)) {
        assert!(visits.len() <= STATES_MAX, "{model:?} has more than {STATES_MAX} states");
        if let Some(violation) = model.violation(&state) {
            return Err(SearchResult { violation, way: way_to(&visits, at), states: visits.len() });
        }

        for (place, step) in steps.iter().enumerate() {
            let Some(next) = model.after(&state, *step) else { continue };
            let number = *numbers.entry(Rc::new(next)).or_insert_with_key(|next| {
                let state = Rc::clone(next);
                let reached_by = Some((at, *step));
                visits.push(Visit { state, reached_by, worked_from: vec![] });
                visits.len() - 1
            });
            if place < work.len() {
                visits[number].worked_from.push(at as u32);
            }
        }

        at += 1;
    }

    match first_stuck(model, &visits) {
        Some(at) => {
            Err(SearchResult { violation: STUCK, way: way_to(&visits, at), states: visits.len() })
        }
        None => Ok(visits.len()),
    }
}

/// Walks all work backwards from the settled states; what that does not reach is stuck.
fn first_stuck<M: Model>(model: &M, visits: &[Visit<M>]) -> Option<usize> {
    let mut settles: Vec<_> = visits.iter().map(|visit| model.is_settled(&visit.state)).collect();
    let mut open: Vec<_> = (0..visits.len()).filter(|at| settles[*at]).collect();
    while let Some(at) = open.pop() {
        for before in visits[at].worked_from.iter().map(|before| *before as usize) {
            if !std::mem::replace(&mut settles[before], true) {
                open.push(before);
            }
        }
    }

    settles.iter().position(|settles| !settles)
}

fn way_to<M: Model>(visits: &[Visit<M>], at: usize) -> Vec<M::Step> {
    let back = std::iter::successors(visits[at].reached_by, |(at, _)| visits[*at].reached_by);
    let mut way: Vec<_> = back.map(|(_, step)| step).collect();
    way.reverse();
    way
}
