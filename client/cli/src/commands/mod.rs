//! The commands, each with its options. `lib.rs` dispatches to them.

pub(super) mod backup;
pub(super) mod bank;
pub(super) mod certs;
mod child;
pub(super) mod claim;
pub(super) mod cluster;
pub(super) mod completions;
pub(super) mod doctor;
pub(super) mod export;
mod folders;
pub(super) mod following;
pub(super) mod import;
pub(super) mod keys;
pub(super) mod lock;
pub(super) mod mirror;
pub(super) mod ranges;
mod reading;
pub(super) mod server;
pub(super) mod session;
pub(super) mod shell;
pub(super) mod slow;
pub(super) mod snapshot;
pub(super) mod token;
pub(super) mod txn;
pub(super) mod updates;
pub(super) mod verify;
pub(super) mod watch;
