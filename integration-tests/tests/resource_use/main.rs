//! Regression tests for memory usage, pipelining and lock contention.
//!
//! They compare counts, bytes, and times that only a stall can exceed. `docs/reference/performance.md` has
//! the measurements.

mod bookings;
mod counted_server;
mod heap;
mod inflation;
mod memory;
mod pipelining;
mod sharding;
