//! State that simulated processes share with their test.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A handle of shared state. Its lock is never contended, since everything runs in one thread; the
/// simulation determines the order of accesses.
#[derive(Debug, Default)]
pub struct SharedState<T>(Arc<Mutex<T>>);

impl<T> SharedState<T> {
    /// Locks the state, also after a process has panicked.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Clone for SharedState<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}
