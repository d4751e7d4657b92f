//! Global state of the process. In a simulated world, each simulated program has its own copy.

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

/// Locks `table`, ignoring poisoning. Only for data that a panic cannot leave half changed.
pub fn lock<T>(table: &Mutex<T>) -> MutexGuard<'_, T> {
    table.lock().unwrap_or_else(PoisonError::into_inner)
}
