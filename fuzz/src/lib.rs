//! The fuzz targets: each feeds arbitrary bytes to a part of TranDB and checks its properties.
//!
//! A target is a plain function that derives an input from the bytes, runs the code and panics if a
//! property of the API is violated. The files in `fuzz_targets` connect the functions to libFuzzer.
//! `integration-tests/tests/fuzz_replay.rs` includes this file as a module and replays all stored
//! inputs with `cargo test`. Paths therefore start with `super`, never with `crate`.
//!
//! # Invariants
//!
//! - A target depends only on its bytes: it keeps no state between calls, the clock is paused, and
//!   versions always start at the same epoch. A file is thus all that is needed to reproduce a
//!   failure.
//! - The expected result is computed independently, never by calling the code under test.

mod changes_file;
mod client_answer;
mod configuration;
mod connection_bytes;
mod engine;
mod event_stream;
mod history;
mod import_lines;
mod key;
mod late_service;
mod linearizability;
mod mirror_state;
mod partitioning;
mod peer_frames;
mod precondition;
mod program;
mod request;
mod response;
mod transaction_body;

use std::{future::Future, num::NonZeroU16, sync::Arc, time::Duration};

use trandb_common::wire::Limits;
use trandb_server::{
    App, Database, LocalShards, Shards,
    http::{ServerShards, Settings},
    memory::MemoryBudget,
};

pub use self::{
    changes_file::changes_file,
    client_answer::client_answer,
    configuration::configuration,
    connection_bytes::{compare_paths, connection_bytes},
    engine::{shard, transactions},
    event_stream::event_stream,
    history::{history_edn, history_json, history_log},
    import_lines::import_lines,
    key::{key_body, key_path},
    late_service::PendingCounts,
    linearizability::linearizability,
    mirror_state::mirror_state,
    partitioning::partitioning,
    peer_frames::peer_frames,
    precondition::version_and_etag,
    program::program,
    request::request,
    transaction_body::transaction_body,
};

/// The function of a fuzz target.
pub type FuzzTarget = fn(&[u8]);

/// All functions by the names of their targets.
pub const BODIES: [(&str, FuzzTarget); 21] = [
    ("changes_file", changes_file),
    ("client_answer", client_answer),
    ("configuration", configuration),
    ("connection_bytes", connection_bytes),
    ("event_stream", event_stream),
    ("history_edn", history_edn),
    ("history_json", history_json),
    ("history_log", history_log),
    ("import_lines", import_lines),
    ("key_body", key_body),
    ("key_path", key_path),
    ("linearizability", linearizability),
    ("mirror_state", mirror_state),
    ("partitioning", partitioning),
    ("peer_frames", peer_frames),
    ("program", program),
    ("request", request),
    ("shard", shard),
    ("transaction_body", transaction_body),
    ("transactions", transactions),
    ("version_and_etag", version_and_etag),
];

/// The epoch of all versions.
const EPOCH: u64 = 1;
const CONNECTIONS_MAX: usize = 16;
const IN_FLIGHT_BYTES_MAX: u64 = 64 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs `future` with a paused clock: waiting takes no time, and waiting forever is a failure.
fn run<T>(future: impl Future<Output = T>) -> T {
    const EVER: Duration = Duration::from_hours(1000);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime");
    runtime
        .block_on(async { tokio::time::timeout(EVER, future).await })
        .expect("it hangs")
}

/// Creates an empty server with a memory limit.
fn app(shards: NonZeroU16, memory_bytes_max: u64) -> App<ServerShards> {
    let memory = Arc::new(MemoryBudget::new(memory_bytes_max));
    app_over(
        ServerShards::Plain(LocalShards::new(shards, EPOCH, memory)),
        memory_bytes_max,
    )
}

fn app_over(shards: ServerShards, memory_bytes_max: u64) -> App<ServerShards> {
    let settings = Settings {
        limits: Limits::new(memory_bytes_max, IN_FLIGHT_BYTES_MAX, CONNECTIONS_MAX),
        body_timeout: BODY_TIMEOUT,
    };
    App::new(database(shards), settings)
}

fn database<S: Shards>(shards: S) -> Database<S> {
    let source = trandb_server::transactions::TransactionContext::new(EPOCH, 0);
    Database::new(shards, source)
}
