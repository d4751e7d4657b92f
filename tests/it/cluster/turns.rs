//! Limits how many test clusters run at once.
//!
//! A cluster costs CPU for as long as it runs. With too many, each is slower and so costs more.

use std::sync::{Condvar, Mutex};

static RUNNING: Mutex<usize> = Mutex::new(0);
static ENDED: Condvar = Condvar::new();

struct Turn;

impl Turn {
    fn wait() -> Self {
        let most = 1 + 2 * std::thread::available_parallelism().map_or(1, usize::from);
        *ENDED.wait_while(RUNNING.lock().unwrap(), |running| *running >= most).unwrap() += 1;
        Self
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        *RUNNING.lock().unwrap() -= 1;
        ENDED.notify_one();
    }
}

/// Waits until this thread may run clusters, which it may until it ends. It should not wait for
/// another thread that starts one.
pub fn wait_for_turn() {
    thread_local!(static TURN: Turn = Turn::wait());
    TURN.with(|_| ());
}
