//! The Rust client of TranDB.
//!
//! A [`Client`] reads and writes the keys of a TranDB database over HTTP. Every value has a version
//! for compare-and-set, and keys are listed by prefix. The client pools connections, fails over
//! between endpoints, and retries exactly those requests that are safe to repeat.
//!
//! ```
//! use trandb_client::Client;
//! # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/memory.rs"));
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect("http://127.0.0.1:8080")?;
//! # let client = Client::builder().transport(memory::Memory::default()).build()?;
//! let version = client.put("user/1", "Ada").await?;
//! let entry = client.get("user/1").await?.expect("it was just written");
//! assert_eq!((entry.value, entry.version), ("Ada".into(), version));
//!
//! // Compare and set: succeeds only if the value is unchanged.
//! match client.put("user/1", "Ada Lovelace").if_version(version).await {
//!     Ok(version) => println!("now at version {version}"),
//!     Err(error) if error.is_conflict() => println!("lost the race: {error}"),
//!     Err(error) => return Err(error.into()),
//! }
//! # assert_eq!(client.get("user/1").await?.expect("a value").value, "Ada Lovelace");
//! # Ok(())
//! # }
//! ```
//!
//! A [transaction](Client::transaction) changes several keys atomically:
//!
//! ```
//! # use trandb_client::{Client, Error};
//! # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/memory.rs"));
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Error> {
//! # let client = Client::builder().transport(memory::Memory::default()).build()?;
//! # client.put("queue/1", "job").await?;
//! client
//!     .transaction(|tx| async move {
//!         if let Some(job) = tx.get("queue/1").await? {
//!             tx.delete("queue/1")?;
//!             tx.put("taken/1", job)?;
//!         }
//!         Ok::<_, Error>(())
//!     })
//!     .await?;
//! # assert!(client.get("queue/1").await?.is_none());
//! # assert_eq!(client.get("taken/1").await?.expect("a value").value, "job");
//! # Ok(())
//! # }
//! ```
//!
//! A transaction also [reads ranges](Transaction#ranges) without phantoms, and takes
//! [conditions](Transaction#conditions) that need no read.
//!
//! Keys can [expire](Put::ttl), [count](Client::add), be [watched](Client::watch) and serve as [locks](Lock).
//! A value can be [JSON](Client::put_json), and a key a [tuple](mod@tuple).
//! A [`Snapshot`] serves many reads at one moment. A [`Session`] deletes its keys when their owner is gone, and an
//! [`Election`] chooses one leader among sessions. A [`StaleReader`] reads from a cluster that has no majority.
//! A [`Queue`] and a [`PeriodicJob`] commit the writes of each job once, and a [`RateLimit`] counts calls.
//!
//! The client caches no values. Its background tasks renew and release locks and sessions, and acknowledge outcomes.
//! [`Client::flush`] waits for them before a program ends. Any node of a cluster serves any key. A client with several
//! [endpoints](ClientBuilder::endpoint) finds the leaders among them, which saves a hop.
//!
//! # Errors and the outcome of writes
//!
//! A failed write either certainly did not happen, or may have happened: [`Error::outcome`] and the
//! message say which. Every write carries an id, and the server runs it once. So the client retries writes like reads.
//! If no response arrives, the client aborts the write. Its outcome is unknown only if no server can be reached at all;
//! [`Error::transaction_id`] then identifies it.
//!
//! | cause of the failure | outcome of the attempt | retried automatically |
//! |---|---|---|
//! | invalid key or value | did not happen | no |
//! | no connection | did not happen | yes |
//! | a refused certificate | did not happen | only at the other endpoints |
//! | 503 or 408 from TranDB | did not happen | yes |
//! | another 4xx or 507 from TranDB | did not happen | no |
//! | 504 from TranDB | unknown | unless the write is [without an id](Put::without_id) |
//! | 408, 429, 502, 503 or 504 from a proxy | unknown | unless the write is without an id |
//! | broken connection or timeout | unknown | unless the write is without an id |
//! | any other response | unknown | no |
//!
//! [`patterns`] shows three ways to write that survive all of these.
//!
//! # Invariants
//!
//! - Invalid keys and oversized values are rejected before anything is sent.
//! - A key reaches the server byte for byte, whatever characters it contains.
//! - Attempts, delays, responses and idle connections are bounded, as is the time of the whole call
//!   ([`ClientBuilder::timeout`]).
//! - A time to live of zero is refused. A fraction of a second is rounded up, with one warning through `tracing`.
//! - A body that may have been cut off is never returned as a value.
//! - A call sends no copy of a write after the server may have dropped its outcome, whatever its timeout.
//! - The age of a write and the time of a lock include a suspend of the machine, which shows in the wall clock. All
//!   other time is tokio's. A [seeded](ClientBuilder::jitter_seed) client reads no wall clock, and is reproducible.
//!   Only queues, periodic jobs and rate limits always use the wall clock.

mod attempt;
mod balancer;
mod builder;
mod bulk;
mod call;
mod claims;
mod client;
mod clock;
mod database;
mod delete_if_exists;
mod effect;
mod election;
mod endpoint;
mod entry;
mod error;
mod failures;
mod guarded_write;
mod guards;
mod hedge_budget;
mod held_snapshot;
mod jobs;
mod json;
mod keeper;
mod key_batch;
mod key_waiter;
mod leader_cache;
mod lease;
mod list;
mod lock;
mod lock_queues;
mod mistakes;
mod monitoring;
mod mutex;
pub mod patterns;
mod pending_acks;
mod request;
mod response;
mod retry;
mod sender;
mod session;
mod slash_guard;
mod snapshot;
mod stale;
mod testing;
mod token;
mod transaction;
mod transaction_ids;
mod transaction_status;
mod transport;
pub mod tuple;
mod update;
mod watch;
mod write;
mod write_age;

pub use builder::ClientBuilder;
pub use bulk::PutMany;
pub use client::Client;
pub use election::{Election, Leader, Leadership};
pub use endpoint::{Endpoint, InvalidEndpoint};
pub use entry::{Entry, Stat};
pub use error::Error;
pub use jobs::{Admission, DeadLetter, JobError, PeriodicJob, Queue, RateLimit, Worker};
pub use list::List;
pub use lock::Lock;
pub use retry::RetryPolicy;
pub use session::Session;
pub use snapshot::Snapshot;
pub use stale::{Stale, StaleList, StaleReader};
/// The claims by which a mirror or a restore excludes other writers.
pub use trandb_common::claim;
/// The conditions and ranges that [`Client::commit_with`] takes.
pub use trandb_common::predicate;
/// The types returned by [`Client::cluster`].
pub use trandb_common::wire::cluster;
/// The types returned by [`Client::diagnostics`].
pub use trandb_common::wire::diagnostics;
/// The types returned by [`Client::slow_requests`].
pub use trandb_common::wire::slow;
pub use trandb_common::{
    InvalidId, InvalidKey, InvalidPartitioning, InvalidTransaction, InvalidVersion, Key, KeyRange,
    Mutation, Outcome, Partitioning, Problem, RangeVersion, Reason, SessionId, SnapshotId,
    TransactionBody, TransactionId, TransactionOps, Ttl, Update, Value, ValueTooLarge, Version,
    transaction::{Check, Operations, Write},
    wire::{
        Limits, ListPage, ListedKey,
        full_watch::{FullChange, FullChangeOp, FullTransaction},
        keys::{DeletedKeys, KeyCount, KeyInfo, KeyPage},
        ranges::{RangeEntry, RangePage, VersionedRange},
        sessions::{ListedSession, SessionPage},
        snapshots::{ListedSnapshot, SnapshotList},
        transaction::{CheckFailure, FailedCheck},
        watch::ChangeOp,
    },
};
pub use transaction::{Committed, RunTransaction, Transaction};
pub use transaction_status::TransactionStatus;
pub use transport::{BodyStream, HttpTransport, TowerTransport, Transport, TransportError};
pub use update::{KeyUpdate, SetTtl};
pub use watch::{
    Change, FullWatch, FullWatchEvent, Watch, WatchEvent, WatchEventKind, WatchStream,
};
pub use write::{Delete, Put};

/// The version of this client.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Compiles the README's example.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
