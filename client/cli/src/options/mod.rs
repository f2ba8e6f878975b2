//! The options that several commands share.

pub(super) mod concurrency;
pub(super) mod credentials;
pub(super) mod files;
pub(super) mod global;
pub(super) mod ineffective;
pub(super) mod inherited_locks;
pub(super) mod times;
