//! Blocking calls of a simulated program, and the state that its threads share.
//!
//! A call's closure runs at once. If the closure has read a file that is set to hang, its result is
//! withheld until the file no longer hangs. Meanwhile the call keeps its resources, such as a
//! permit of the pool, as a real thread would.

use std::any::{Any, TypeId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::{Activity, Host, World};
use crate::{CoreId, Notify, spawn_join};

/// The key of a piece of simulated global state: its type, and its core if it is thread-local.
type StateKey = (TypeId, Option<CoreId>);

/// What one host knows about blocking calls.
pub(super) struct Threads {
    hangs: Cell<fn(&Path) -> bool>,
    hangs_changed: Notify,
    /// A file that hangs, which the current call has read.
    blocked_on: RefCell<Option<PathBuf>>,
    state: RefCell<BTreeMap<StateKey, Box<dyn Any>>>,
}

impl Threads {
    pub(super) fn new() -> Self {
        Self {
            hangs: Cell::new(|_| false),
            hangs_changed: Notify::new(),
            blocked_on: RefCell::default(),
            state: RefCell::default(),
        }
    }

    /// Called when a blocking call reads `path`. If the test has made reads of that path hang,
    /// records the path, so that the call does not return until they work again.
    pub(super) fn note_read(&self, path: &Path) {
        if self.hangs.get()(path) {
            self.blocked_on.replace(Some(path.to_owned()));
        }
    }

    /// Waits for as long as the test makes reads of `path` hang, with [`Host::hang_reads`].
    pub(super) async fn wait_for(&self, path: &Path) {
        while self.hangs.get()(path) {
            self.hangs_changed.notified().await;
        }
    }

    /// Drops the state of a program that has ended.
    pub(super) fn reset(&self) {
        self.state.take();
    }
}

impl Host {
    /// From now on reads of the files and directories that `which` selects do not return, as on a
    /// network file system whose server is down. Reads of all others return.
    pub fn hang_reads(&self, which: fn(&Path) -> bool) {
        self.threads.hangs.set(which);
        self.threads.hangs_changed.notify_waiters();
    }
}

impl World {
    /// The simulated program's instance of the global state `T`, which a real process keeps in a
    /// `static`. With a `core`, it is that core's instance, like a thread-local variable.
    pub(crate) fn program_state<T: Clone + Default + 'static>(&self, core: Option<CoreId>) -> T {
        let mut all = self.here().threads.state.borrow_mut();
        let state = all.entry((TypeId::of::<T>(), core)).or_insert_with(|| Box::new(T::default()));
        state.downcast_ref::<T>().expect("the key has its type").clone()
    }

    /// Runs `work` as if on another thread. `held` is dropped when that thread would finish, even
    /// if the caller is dropped while `work` hangs.
    pub(crate) async fn run_blocking<T>(
        self: Rc<Self>,
        held: impl Any,
        work: impl FnOnce() -> T,
    ) -> T {
        self.take(2_000, 200_000).await;
        self.here().threads.blocked_on.take();
        let result = self.charge(Activity::Pool, work);

        if let Some(path) = self.here().threads.blocked_on.take() {
            let thread = spawn_join(async move {
                let _held = held;
                self.here().threads.wait_for(&path).await;
            });
            thread.await;
        }
        result
    }
}
