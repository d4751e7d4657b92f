//! Weighted fair queuing of the queries on a core.
//!
//! Each tenant has a queue, whose clock advances by the time that its queries run, divided by its
//! weight. The queue with the earliest clock is next, and in it the oldest ticket. So the number of
//! a tenant's queries does not change its share.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

/// How far the clock of a queue that was idle may be behind the others. A tenant that uses less
/// than its share can run for so long without waiting for them.
const CREDIT_NS: u64 = 20_000_000;
/// The least that a turn costs, so that queues take turns on a coarse clock too.
const COST_MIN: Duration = Duration::from_micros(1);
/// Beyond this many idle queues, their clocks are forgotten.
const IDLE_MAX: usize = 4096;

/// The number of a tenant, and whether the queue is for its rules. `None` is for no tenant.
pub(super) type QueueId = Option<(u32, bool)>;

#[derive(Default)]
struct Queue {
    clock_ns: u64,
    /// By number, including the one that runs.
    tickets: BTreeMap<u64, Option<Waker>>,
}

#[derive(Default)]
struct State {
    queues: BTreeMap<QueueId, Queue>,
    /// The queues that have tickets, by their clocks.
    busy: BTreeSet<(u64, QueueId)>,
    /// The latest clock with which a queue has got the core.
    clock_ns: u64,
    /// The ticket that has the core.
    running: Option<u64>,
    last_ticket: u64,
}

impl State {
    fn queue(&mut self, id: QueueId) -> &mut Queue {
        self.queues.get_mut(&id).expect("a queue stays while it has tickets")
    }

    /// The ticket that is to run next.
    fn first(&self) -> Option<(&u64, &Option<Waker>)> {
        self.queues[&self.busy.first()?.1].tickets.first_key_value()
    }

    fn is_first(&self, ticket: u64) -> bool {
        self.first().is_some_and(|(first, _)| *first == ticket)
    }

    fn wake_first(&self) {
        if let (None, Some((_, Some(waker)))) = (self.running, self.first()) {
            waker.wake_by_ref();
        }
    }
}

/// The queues of one core. Cloning shares them.
#[derive(Clone, Default)]
pub(super) struct Queues(Rc<RefCell<State>>);

impl Queues {
    /// A place at the end of a queue.
    pub(super) fn enter(&self, id: QueueId) -> Ticket {
        let state = &mut *self.0.borrow_mut();
        if state.queues.len() > state.busy.len() + IDLE_MAX {
            state.queues.retain(|_, queue| !queue.tickets.is_empty());
        }

        let queue = state.queues.entry(id).or_default();
        if queue.tickets.is_empty() {
            queue.clock_ns = queue.clock_ns.max(state.clock_ns.saturating_sub(CREDIT_NS));
            state.busy.insert((queue.clock_ns, id));
        }
        state.last_ticket += 1;
        queue.tickets.insert(state.last_ticket, None);
        Ticket { queues: self.clone(), id, number: state.last_ticket, cost_ns: 0 }
    }
}

/// A place in a queue, and then the core. Dropping it gives either up.
pub(super) struct Ticket {
    queues: Queues,
    id: QueueId,
    number: u64,
    cost_ns: u64,
}

impl Ticket {
    /// Waits until this ticket has the core.
    pub(super) fn acquire(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            let state = &mut *self.queues.0.borrow_mut();
            if state.running.is_some() || !state.is_first(self.number) {
                state.queue(self.id).tickets.insert(self.number, Some(context.waker().clone()));
                return Poll::Pending;
            }

            state.running = Some(self.number);
            state.clock_ns = state.clock_ns.max(state.queue(self.id).clock_ns);
            Poll::Ready(())
        })
    }

    /// Gives the core to a queue with an earlier clock, if there is one now.
    pub(super) fn release_if_overtaken(&self) -> bool {
        let state = &mut *self.queues.0.borrow_mut();
        debug_assert_eq!(state.running, Some(self.number), "the ticket has the core");
        if state.is_first(self.number) {
            return false;
        }

        state.running = None;
        state.wake_first();
        true
    }

    /// Ends a turn, and charges it to the queue.
    pub(super) fn finish(mut self, used: Duration, weight: f64) {
        self.cost_ns = (used.max(COST_MIN).as_nanos() as f64 / weight) as u64;
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let state = &mut *self.queues.0.borrow_mut();
        let queue = state.queues.get_mut(&self.id).expect("a queue stays while it has tickets");
        state.busy.remove(&(queue.clock_ns, self.id));
        queue.tickets.remove(&self.number);
        queue.clock_ns = queue.clock_ns.saturating_add(self.cost_ns);
        if !queue.tickets.is_empty() {
            state.busy.insert((queue.clock_ns, self.id));
        }

        state.running.take_if(|running| *running == self.number);
        state.wake_first();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::Context;

    const SLICE: Duration = Duration::from_micros(200);

    fn try_acquire(ticket: &Ticket) -> bool {
        pin!(ticket.acquire()).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    /// Runs `count` slices of endless queries, and returns how many each tenant has had.
    fn run(queues: &Queues, queries: &mut Vec<(u32, Ticket)>, count: usize) -> [usize; 3] {
        const WEIGHTS: [f64; 3] = [1.0, 1.0, 3.0];
        let mut slices = [0; 3];
        for _ in 0..count {
            let next = queries.iter().position(|(_, ticket)| try_acquire(ticket)).unwrap();
            let (tenant, ticket) = queries.remove(next);
            ticket.finish(SLICE, WEIGHTS[tenant as usize]);
            slices[tenant as usize] += 1;
            queries.push((tenant, queues.enter(Some((tenant, false)))));
        }
        slices
    }

    #[test]
    fn tenants_share_a_core_by_weight_whatever_the_number_of_their_queries() {
        let queues = Queues::default();
        let query = |tenant| (tenant, queues.enter(Some((tenant, false))));
        let mut queries = Vec::from_iter([0; 100].into_iter().chain([1, 2]).map(query));

        let slices = run(&queues, &mut queries, 1000);
        for (got, wanted) in slices.into_iter().zip([200, 200, 600]) {
            assert!(got.abs_diff(wanted) <= 1, "{slices:?}");
        }
    }

    #[test]
    fn an_idle_tenant_runs_at_once_but_saves_up_little() {
        let queues = Queues::default();
        let query = |tenant| (tenant, queues.enter(Some((tenant, false))));
        let mut queries = Vec::from([0; 100].map(query));
        run(&queues, &mut queries, 10_000);

        queries.push(query(1));
        assert_eq!(run(&queues, &mut queries, 101), [0, 101, 0]);
        assert_eq!(run(&queues, &mut queries, 100), [50, 50, 0]);
    }
}
