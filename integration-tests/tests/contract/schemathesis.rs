//! Generated tests: schemathesis derives valid and invalid requests from `/openapi.json`, follows
//! links, and validates every response.
//!
//! `schemathesis.toml` has the settings and exceptions. Each finding is printed with a `curl`
//! command.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use tokio::task::block_in_place;
use trandb_integration_tests::in_process::LoopbackServer;
use trandb_processes::{ChildProcess, profile_dir};

/// Only reached if schemathesis hangs.
const RUN_TIMEOUT: Duration = Duration::from_mins(10);

/// Enough memory for all written values.
const FLAGS: [&str; 4] = ["--memory-limit", "1GiB", "--in-flight-limit", "256MiB"];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs schemathesis: just contract"]
async fn schemathesis_finds_nothing() {
    let seed = env::var("TRANDB_CONTRACT_SEED").expect("a seed: run `just contract`");
    let examples = env::var("TRANDB_CONTRACT_EXAMPLES").expect("a number: run `just contract`");
    let again = format!("seed {seed}; the same again: just contract {seed} {examples}");
    println!("{again}");
    let server = LoopbackServer::start(&FLAGS).await;
    let settings = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/contract/schemathesis.toml");
    let mut command = Command::new(install_dir().join("bin/schemathesis"));
    command
        .arg("--config-file")
        .arg(settings)
        .args(["run", "--no-color", "--seed", &seed])
        .args(["--max-examples", &examples])
        .arg(format!("http://{}/openapi.json", server.address))
        .current_dir(install_dir());
    let mut child = ChildProcess::spawn(&mut command)
        .expect("schemathesis (install it with .ci/install-tools)");
    let status = block_in_place(|| child.wait_timeout(RUN_TIMEOUT)).expect("our own child");
    println!("{again}");
    let status = status.unwrap_or_else(|| panic!("schemathesis still runs after {RUN_TIMEOUT:?}"));
    assert!(status.success(), "schemathesis: {status}; see above");
    server.wait_until_idle().await;
}

/// Returns the folder in which `.ci/install-tools` installs schemathesis.
fn install_dir() -> PathBuf {
    profile_dir().with_file_name("schemathesis")
}
