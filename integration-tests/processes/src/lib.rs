//! Child processes of tests and benchmarks. The crate depends on no other crate of TranDB.
//!
//! A [`ChildProcess`] is killed on drop, even by a panic. Only processes that were started here get
//! signals, by their id.

mod child;
mod command;
mod ports;
#[cfg_attr(not(target_os = "linux"), path = "usage_unsupported.rs")]
pub mod usage;

pub use child::ChildProcess;
pub use command::{command_without_trandb_variables, profile_dir, read_log, redirect_output};
pub use nix::{sys::signal::Signal, unistd::Pid};
pub use ports::{free_address, free_addresses, free_port};
