//! The full contract against the static server for arm64, which qemu-user emulates.

use std::{env, path::Path};

use trandb_integration_tests::{
    contract::{self, Target, assert_recorded},
    process::ServerProcess,
};
use trandb_processes::command_without_trandb_variables;

#[tokio::test]
#[ignore = "needs qemu-user and the server for arm64: just arm64-test"]
async fn emulated_binary_matches_recorded_responses() {
    let binary = env::var_os("TRANDB_ARM64_SERVER").expect("`just arm64-test` names the binary");
    for script in contract::scripts() {
        let mut command = command_without_trandb_variables(Path::new("qemu-aarch64"));
        command.arg(&binary);
        let process = ServerProcess::start_command(command, script.flags);
        let run = contract::run_script(&script, &Target::Socket(process.address())).await;
        assert_recorded(script.name, &run.transcript);
    }
}
