//! Three ways to write that survive conflicts, timeouts, broken connections and unknown outcomes.
//!
//! The server's tests run this code against a test double that injects all of these faults. Each loop is
//! bounded. The client has already waited between its own attempts when it returns an error.
//!
//! # Retry with an id
//!
//! The server runs a transaction once per id, however often it arrives. The client makes an id for each call. A
//! program that retries after the call has failed, or after its own restart, keeps the id itself:
//!
//! ```
#![doc = include_str!("retry_with_id.rs")]
//! ```
//!
//! # Read after an unknown outcome
//!
//! A write [without an id](crate::Put::without_id) can be recognized by its value, if no other writer uses that value and
//! the key is not changed again.
//! A read that does not find it proves nothing: the write may still be on its way. So the write
//! needs a condition that makes a second copy harmless.
//!
//! ```
#![doc = include_str!("read_after_unknown.rs")]
//! ```
//!
//! # Compare-and-set loop
//!
//! The loop reads, computes, and writes if the version is unchanged. It ends at an unknown outcome, since a further
//! round could apply the change twice.
//!
//! ```
#![doc = include_str!("compare_and_set.rs")]
//! ```
