//! Data that survives a restart: a [`Journal`] of records, snapshots, and the [`DataDir`] that holds
//! both.
//!
//! A *stream* is the sequence of records of one owner, such as a shard. All streams share one
//! journal, so that one `fdatasync` makes the records of all of them durable (group commit). An
//! owner rebuilds its state from its latest snapshot and the records after it:
//!
//! ```no_run
//! # use trandb_storage::{DataDir, Journal, JournalOptions, ReplayStep, StreamId};
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let directory = DataDir::open("data")?;
//! let (journal, mut replay) = Journal::open(&directory, JournalOptions::default())?;
//! while let Some(step) = replay.next_step()? {
//!     match step {
//!         ReplayStep::Snapshots(streams) => { /* load each by `replay.open_snapshot` */ }
//!         ReplayStep::Record(record) => { /* apply it to `record.stream` */ }
//!     }
//! }
//! drop(replay);
//!
//! let position = journal.append(StreamId(1), b"a command");
//! journal.wait_durable(position).await?;
//! # Ok(())
//! # }
//! ```
//!
//! The crate knows nothing of keys or Raft. All files are written over the trait [`disk::Disk`], so
//! that tests can crash a [`disk::SimulatedDisk`] at every operation.

mod checkpoints;
mod data_dir;
pub mod disk;
mod error;
mod format_file;
mod ids;
mod journal;
mod owner;
pub mod private;
mod reserve;
mod snapshot;

pub use data_dir::DataDir;
pub use error::{DiskFull, JournalFailed, OpenError, SnapshotError};
pub use ids::{Position, StreamId};
pub use journal::{
    Checkpoint, DiskState, Fsync, Journal, JournalDriver, JournalOptions, JournalReplay,
    JournalStats, Record, Remains, ReplayStep, Reservation, SnapshotWriter,
};
pub use snapshot::SnapshotReader;
