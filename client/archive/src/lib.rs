//! Copies of a database that follow its changes. They use only the public API: snapshots and full watches.
//!
//! A [`Follower`] writes an [`Archive`], from which any [`Moment`] can be restored. A [`Mirror`] writes another
//! database.
//!
//! ```text
//! snapshot ──> base ─┐
//!     └─ full watch ─┴──> chain of an archive ──> moment = base + the changes up to a time
//!                    └──> mirror
//! ```
//!
//! # Invariants
//!
//! - A moment is a snapshot with a prefix of the transactions after it. No transaction is applied in part.
//! - A chain has no gap. When changes are lost the follower says so and begins another chain, and a time between the
//!   two is refused.
//! - A file gets its final name when it is complete and synced, and never changes afterwards.
//! - A mirror commits its position together with the changes before it.
//!
//! Tests: beside each module, and against servers `integration-tests/tests/client/archives.rs` and
//! `integration-tests/tests/cluster/moments.rs`.

mod archive;
mod blocks;
mod chain;
mod error;
mod files;
mod follower;
mod mirror;
mod moment;
mod overlay;
mod recorder;
mod segment_writer;
mod source;
#[cfg(test)]
mod tests;
mod time;

pub use self::{
    archive::{Archive, Period},
    blocks::groups,
    error::Error,
    follower::{Follower, Progress},
    mirror::{Mirror, MirrorProgress, MirrorState, STATE_KEY, promote},
    moment::Moment,
    time::Time,
};
