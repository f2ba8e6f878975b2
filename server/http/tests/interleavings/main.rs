//! Tests of the local shards under a controlled scheduler, which picks the next task between any
//! two uses of a lock, a notification, a counter or the clock.
//!
//! They test [`Database`](trandb_database::Database) over
//! [`LocalShards`](trandb_local::LocalShards), with tokio's own primitives. `server/database/src/sync`
//! describes the method and its limits. They are compiled only with the feature `shuttle`:
//!
//! ```text
//! just interleavings                               every scenario, under the schedules of seed 1
//! TRANDB_SEED=7 just interleavings                 the schedules of another seed
//! TRANDB_SCHEDULES=100000 just interleavings       more schedules per scenario
//! TRANDB_SCHEDULE=9101… just interleavings NAME    one schedule of one scenario
//! ```
//!
//! | property | file |
//! |---|---|
//! | operations on one key are linearizable, and a locked key does not change | `keys.rs` |
//! | conditional updates are never lost | `keys.rs` |
//! | a dropped operation is applied completely or not at all | `keys.rs` |
//! | a release wakes every waiter, and waiters time out exactly at the deadline | `waiting.rs` |
//! | the memory counter matches the content and respects the limit | `memory.rs` |
//! | bytes in flight respect their limit, and rejected ones take no room | `in_flight.rs` |
//! | the listing of a shard is a snapshot | `listing.rs` |

mod explore;
mod harness;
mod in_flight;
mod keys;
mod listing;
mod memory;
mod waiting;
