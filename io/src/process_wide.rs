//! State of which a process has one copy. Each program of a simulated world has its own.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// A value for a `static`, which is created at its first use.
pub struct ProcessWide<T>(OnceLock<Arc<T>>);

impl<T: Default + 'static> ProcessWide<T> {
    #[must_use]
    #[expect(clippy::new_without_default, reason = "a static needs a constant function")]
    pub const fn new() -> Self {
        Self(OnceLock::new())
    }

    pub fn get(&self) -> Arc<T> {
        #[cfg(debug_assertions)]
        if let Some(world) = crate::sim::current() {
            return world.program_state(None);
        }
        Arc::clone(self.0.get_or_init(Arc::default))
    }
}

/// Locks a table whose changes cannot panic halfway, so that it is valid even if poisoned.
pub fn lock<T>(table: &Mutex<T>) -> MutexGuard<'_, T> {
    table.lock().unwrap_or_else(PoisonError::into_inner)
}
