//! Invalid input and client faults. Each gets a specific error, stores nothing, and does not affect
//! other clients.
//!
//! Tests of lock timeouts run in paused time. All others wait for conditions and never measure
//! durations.

mod connections;
mod heads;
mod in_flight;
mod keys;
mod locks;
mod memory;
mod process;
mod shutdown;
mod startup;
mod transactions;
mod values;
