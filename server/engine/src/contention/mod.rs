//! Requests that need the same keys: the locks, and the ways to wait for them.
//!
//! [`policy`] chooses among those ways.

pub(super) mod gate;
pub(super) mod lock_queue;
pub(super) mod locks;
pub(super) mod policy;
pub(super) mod precheck;
pub(super) mod waiter;
