//! State of a core's thread: its number, its driver, its tasks.

use std::cell::{Cell, OnceCell, RefCell};
use std::task::Waker;

use crate::CoreId;
use crate::driver::Driver;

thread_local! {
    static CORE: Cell<Option<CoreId>> = const { Cell::new(None) };
    static DRIVER: Cell<Driver> = const { Cell::new(Driver::Epoll) };
    static LIVE: Cell<usize> = const { Cell::new(0) };
    static TASKS_MAX: Cell<usize> = const { Cell::new(usize::MAX) };
    static PANICKED: Cell<bool> = const { Cell::new(false) };
    static ROOT: RefCell<Option<Waker>> = const { RefCell::new(None) };
    static TURN_OBSERVER: OnceCell<Box<dyn Fn()>> = const { OnceCell::new() };
}

/// Marks the thread as one of the node's cores.
pub(super) fn become_core(core: CoreId) {
    CORE.set(Some(core));
}

/// The core of this thread; `None` if it is not a core.
pub(crate) fn current() -> Option<CoreId> {
    // While a thread ends, its locals may be gone already.
    CORE.try_with(Cell::get).unwrap_or(None)
}

/// Records the options of the thread's runtime.
pub(super) fn note_runtime(driver: Driver, tasks_max: usize) {
    DRIVER.set(driver);
    TASKS_MAX.set(tasks_max);
    PANICKED.set(false);
}

/// From now on calls `observer` in each iteration of this thread's event loop.
pub(crate) fn observe_turns(observer: impl Fn() + 'static) {
    let is_first = TURN_OBSERVER.with(|slot| slot.set(Box::new(observer)).is_ok());
    assert!(is_first, "a core has one observer");
}

/// Calls the observer, if there is one, for an iteration of the event loop.
pub(super) fn note_turn() {
    TURN_OBSERVER.with(|slot| {
        if let Some(observer) = slot.get() {
            observer();
        }
    });
}

/// The driver of this thread's runtime.
pub(crate) fn driver() -> Driver {
    DRIVER.get()
}

/// The number of live tasks on this thread.
pub(crate) fn live_tasks() -> usize {
    LIVE.get()
}

/// Registers the waker of the root future, which also wakes the driver. It is used when a task
/// panics, and by [`skip_next_wait`].
pub(super) fn note_root(root: &Waker) {
    ROOT.with_borrow_mut(|slot| {
        if !slot.as_ref().is_some_and(|old| old.will_wake(root)) {
            *slot = Some(root.clone());
        }
    });
}

/// Makes the next poll of the driver return at once. Call this if a task is ready although no waker
/// was called, as after a spawn.
///
/// Otherwise the driver asks the kernel to wait for no time, which arms a real timer. It then
/// counts as asleep, so that the next wakeup takes two more system calls. Both are costly in a
/// virtual machine.
pub(crate) fn skip_next_wait() {
    ROOT.with_borrow(|root| root.iter().for_each(Waker::wake_by_ref));
}

/// Whether a task of this thread has panicked since its runtime was built.
pub(super) fn panicked() -> bool {
    PANICKED.get()
}

/// Counts one live task of this thread until it is dropped.
pub(crate) struct TaskGuard(());

impl TaskGuard {
    pub(crate) fn enter() -> Self {
        LIVE.set(LIVE.get() + 1);
        TaskGuard(())
    }

    /// Counts a new task, or returns the limit on tasks as an error if that is reached.
    pub(crate) fn try_enter() -> Result<Self, usize> {
        let max = TASKS_MAX.get();
        if LIVE.get() >= max { Err(max) } else { Ok(TaskGuard::enter()) }
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        LIVE.set(LIVE.get() - 1);
        if std::thread::panicking() {
            PANICKED.set(true);
            let root = ROOT.with_borrow_mut(Option::take);
            root.into_iter().for_each(Waker::wake);
        }
    }
}
