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
mod patterns;
pub(super) mod ranges;
mod read_options;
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

/// Whether a key shows that its database has data. An emptied database soon has locks and other expiring keys again.
fn is_lasting(key: &trandb_client::Key, ttl: Option<trandb_client::Ttl>) -> bool {
    ttl.is_none() && !trandb_archive::is_bookkeeping(key)
}
