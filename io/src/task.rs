//! Tasks of one core: start them, join them, yield, and race two futures.
//!
//! A task stays on the core that spawned it and need not be `Send`. A panic in a task is never
//! ignored: on a core of the node it ends the process (see [`crate::runtime::run_cores`]); under
//! [`crate::runtime::run_here`] it ends that call.

mod stretch;
#[cfg(test)]
mod tests;

pub use stretch::longest_stretch;

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use crate::runtime::core;
use crate::time::{self, Monotonic};

/// The future of a [`macro@crate::boxed`] function, or of the method of a trait object.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Starts a task that runs by itself. If the node must wait for it before it stops, use a
/// [`crate::Gate`].
pub fn spawn(future: impl Future<Output = ()> + 'static) {
    start(core::TaskGuard::enter(), Box::pin(future));
}

/// A task was not spawned because the core has reached its task limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this core has reached its limit of {max} tasks (tasks_max)")]
pub struct TooManyTasks {
    /// The `tasks_max` of the runtime's options.
    pub max: usize,
}

/// Starts a task unless the core already runs `tasks_max`. For tasks that clients cause:
/// connections and requests.
pub fn try_spawn(future: impl Future<Output = ()> + 'static) -> Result<(), TooManyTasks> {
    let live = core::TaskGuard::try_enter().map_err(|max| TooManyTasks { max })?;
    start(live, Box::pin(future));
    Ok(())
}

/// Takes a boxed future, so that the executor's code is compiled once, not for each kind of task.
fn start(live: core::TaskGuard, mut future: Pin<Box<dyn Future<Output = ()>>>) {
    let task = async move {
        // Counted until the future is gone, whether it ended, was dropped or panicked.
        let _live = live;
        poll_fn(move |cx| stretch::measure(|| future.as_mut().poll(cx))).await;
    };

    #[cfg(debug_assertions)]
    if let Some(world) = crate::sim::current() {
        return world.start(Box::pin(task));
    }
    compio::runtime::spawn(task).detach();
    core::skip_next_wait();
}

/// The number of live tasks on this core.
pub fn live_tasks() -> usize {
    core::live_tasks()
}

/// Starts a task and returns a handle for its result. The task runs whether or not the handle is
/// awaited or kept.
pub fn spawn_join<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let slot = Rc::new(RefCell::new(JoinSlot { value: None, waker: None }));
    let theirs = Rc::clone(&slot);
    spawn(async move {
        let value = future.await;
        let mut slot = theirs.borrow_mut();
        slot.value = Some(value);
        if let Some(waker) = slot.waker.take() {
            waker.wake();
        }
    });
    JoinHandle { slot }
}

struct JoinSlot<T> {
    value: Option<T>,
    waker: Option<Waker>,
}

/// Resolves to the result of a task. Dropping it does not stop the task.
pub struct JoinHandle<T> {
    slot: Rc<RefCell<JoinSlot<T>>>,
}

impl<T> JoinHandle<T> {
    /// Whether the task has ended and its result can be taken.
    pub fn is_finished(&self) -> bool {
        self.slot.borrow().value.is_some()
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let mut slot = self.slot.borrow_mut();
        match slot.value.take() {
            Some(value) => Poll::Ready(value),
            None => {
                slot.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl<T> fmt::Debug for JoinHandle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinHandle").field("finished", &self.is_finished()).finish()
    }
}

/// Shortest time between two polls of the driver that yields cause.
const POLL_INTERVAL_MIN: Duration = Duration::from_micros(200);

thread_local! {
    static LAST_POLL: Cell<Monotonic> = const { Cell::new(Monotonic(0)) };
}

/// Yields once: every ready task runs before this one continues, including those whose socket, file
/// or timer became ready. Long work should call it about every millisecond.
pub fn yield_now() -> impl Future<Output = ()> {
    let mut yielded = false;
    poll_fn(move |cx| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }

        #[cfg(debug_assertions)]
        if crate::sim::current().is_some() {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        // The executor polls the driver only after dozens of task polls, which take dozens of
        // milliseconds when several long tasks alternate. So the driver is polled here, but not for
        // every short slice.
        let now = time::now();
        if now.since(LAST_POLL.get()) >= POLL_INTERVAL_MIN {
            LAST_POLL.set(now);
            core::skip_next_wait();
            compio::runtime::Runtime::with_current(|runtime| {
                runtime.poll_with(Some(Duration::ZERO));
            });
        }

        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

/// How long [`in_slices`] works before it yields.
const SLICE: Duration = Duration::from_micros(500);

/// Runs a computation of `m3_metric::slices`, and yields at a pause once it has used up a time
/// slice. `work` must wait for nothing else.
pub async fn in_slices<F: Future>(work: F) -> F::Output {
    let mut work = pin!(work);
    // Most work never pauses, and then needs no clock.
    let mut begun = None;
    loop {
        if let Poll::Ready(output) = work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }

        let now = time::now();
        if now.since(*begun.get_or_insert(now)) >= SLICE {
            yield_now().await;
            begun = Some(time::now());
        }
    }
}

/// A turn of the event loop that took less time than this had nothing to do.
const IDLE_TURN: Duration = Duration::from_micros(30);

/// Yields to other tasks, turn after turn with a poll of the driver each, until a turn had nothing
/// to do or `most` has passed. For work of low priority: a request needs several turns to get
/// through, and a single yield per slice would give it one.
pub async fn give_way(most: Duration) {
    let begun = time::now();
    let mut turn = begun;
    loop {
        LAST_POLL.set(Monotonic(0));
        yield_now().await;
        let now = time::now();
        if now.since(turn) < IDLE_TURN || now.since(begun) >= most {
            return;
        }
        turn = now;
    }
}

/// Operations that did not wait, in a row on this core, before one yields.
const OPERATIONS_MAX: u32 = 128;

thread_local! {
    static SPENT: Cell<u32> = const { Cell::new(0) };
}

/// Resets the count of this thread, for the start of a simulated world.
#[cfg(debug_assertions)]
pub(crate) fn reset_spent() {
    SPENT.set(0);
}

/// Counts finished operations and sometimes yields. One that is ready at once may not wait, so a
/// peer or a page cache that always has more data could keep a task running forever.
pub(crate) async fn spend(operations: u32) {
    let spent = SPENT.get() + operations;
    if spent < OPERATIONS_MAX {
        return SPENT.set(spent);
    }
    SPENT.set(0);
    yield_now().await;
}

/// The result of whichever future ended first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Either<A, B> {
    Left(A),
    Right(B),
}

/// Runs two futures until one ends, and drops the other. The left one wins a tie. The warning of
/// [`crate::time::timeout`] about futures that must not be dropped applies here too.
pub async fn race<A: Future, B: Future>(left: A, right: B) -> Either<A::Output, B::Output> {
    let mut left = pin!(left);
    let mut right = pin!(right);
    poll_fn(|cx| {
        if let Poll::Ready(value) = left.as_mut().poll(cx) {
            return Poll::Ready(Either::Left(value));
        }
        right.as_mut().poll(cx).map(Either::Right)
    })
    .await
}

/// Runs at most `at_once` of the futures at a time, in the calling task, and returns their results
/// in order. The first error drops the others, so the warning of [`race`] applies.
pub async fn try_join_all<T, E, F: Future<Output = Result<T, E>>>(
    at_once: usize,
    futures: impl IntoIterator<Item = F>,
) -> Result<Vec<T>, E> {
    assert!(at_once > 0, "at least one future runs");
    let mut waiting = futures.into_iter();
    let mut running: Vec<(usize, Pin<Box<F>>)> = Vec::new();
    let mut results: Vec<Option<T>> = Vec::new();

    let all_done = poll_fn(|cx| {
        let mut at = 0;
        loop {
            if at == running.len() {
                let next = (running.len() < at_once).then(|| waiting.next()).flatten();
                let Some(next) = next else { break };
                running.push((results.len(), Box::pin(next)));
                results.push(None);
            }

            let (position, future) = &mut running[at];
            match future.as_mut().poll(cx)? {
                Poll::Ready(value) => {
                    results[*position] = Some(value);
                    drop(running.remove(at));
                }
                Poll::Pending => at += 1,
            }
        }
        if running.is_empty() { Poll::Ready(Ok(())) } else { Poll::Pending }
    });

    all_done.await?;
    Ok(results.into_iter().flatten().collect())
}

/// Runs all futures at the same time, in the calling task, and returns their results in order.
pub async fn join_all<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let futures = futures.into_iter().map(|future| async { Ok::<_, Infallible>(future.await) });
    let Ok(results) = try_join_all(usize::MAX, futures).await;
    results
}
