//! Snapshot tests of the HTTP contract: status, headers and body of every response.
//!
//! The service and the debug binary run the same scripts as the release binary and the image
//! (`tests/containers`). After an intended change, update the snapshots with `INSTA_UPDATE=always`
//! and review the difference.

mod arm64;
mod error_codes;
mod folders;
mod held_locks;
mod internal_state;
mod metrics;
mod openapi;
mod predicates;
mod ranges;
mod schemathesis;
mod sessions;
mod snapshots;
mod versions;
mod watches;
mod writes;

use trandb_integration_tests::{
    contract::{self, Target, assert_recorded},
    in_process::InProcessServer,
    process::ServerProcess,
};

#[tokio::test]
async fn service_matches_recorded_responses() {
    for script in contract::scripts() {
        if script.sockets_only {
            continue;
        }
        let server = InProcessServer::new(script.flags);
        let run = contract::run_script(&script, &Target::InProcess(&server)).await;
        assert_recorded(script.name, &run.transcript);
        assert_eq!(
            server.app.in_flight().used(),
            0,
            "{} leaves nothing",
            script.name
        );
    }
}

#[tokio::test]
async fn binary_matches_recorded_responses() {
    for script in contract::scripts() {
        let process = ServerProcess::start(script.flags);
        let run = contract::run_script(&script, &Target::Socket(process.address())).await;
        assert_recorded(script.name, &run.transcript);
    }
}
