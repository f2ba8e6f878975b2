//! The published crates, as programs outside this checkout get them.
//!
//! Both tests use the commit `HEAD` or the files that git tracks, and build below `target/tmp`.

use std::{fs, path::Path, process::Command};

use trandb_integration_tests::process::ServerProcess;

const PACKAGES: [&str; 4] = [
    "trandb-common",
    "trandb-client",
    "trandb-checker",
    "trandb-testcontainers",
];

/// Records a write and a read of the server in the argument, and checks them and a forged read.
const PROGRAM: &str = r#"
use trandb_checker::{
    decode,
    history::{Events, Operations, Value},
    linearizability::{self, Options, models::Registers},
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = trandb_client::Client::connect(std::env::args().nth(1).unwrap())?;
    client.put("register", "1").await?;
    let found = client.get("register").await?.unwrap().value;
    for read in [str::from_utf8(&found)?, "2"] {
        let history = format!("0 :invoke :write 1\n0 :ok :write 1\n0 :invoke :read nil\n0 :ok :read {read}\n");
        let events = Events::new(history.as_bytes(), None)?;
        let decoder = decode::Register { initial: Value::Nil, cas: false, format: events.format() };
        let operations = decode::operations(&decoder, Operations::new(events))?;
        let verdict = linearizability::check(&Registers { initial: Value::Nil }, &operations, &Options::default());
        println!("{read}: {}", verdict.is_ok());
    }
    Ok(())
}
"#;

fn root() -> &'static Path {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().expect("the workspace")
}

/// Runs a command that must succeed, and returns its standard output.
fn run(command: &mut Command) -> String {
    let output = command.output().expect("the command");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {errors}");
    String::from_utf8(output.stdout).expect("text")
}

/// Returns cargo without the flags of this workspace's builds.
fn cargo(folder: &Path) -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("packages");
    cargo
        .current_dir(folder)
        .env_remove("RUSTFLAGS")
        .env("CARGO_TARGET_DIR", target)
        .env("CARGO_PROFILE_DEV_DEBUG", "0");
    cargo
}

#[test]
#[ignore = "builds for minutes: just packages"]
fn each_package_builds_alone() {
    let packages = PACKAGES.map(|name| format!("--package={name}"));
    run(cargo(root())
        .args(["package", "--locked", "--allow-dirty"])
        .args(packages));
}

#[test]
#[ignore = "builds for minutes: just packages"]
fn outside_program_builds_from_git() {
    let commit = run(Command::new("git")
        .args(["rev-parse", "HEAD"])
        .current_dir(root()));
    let (url, commit) = (root().display(), commit.trim());
    let manifest = format!(
        r#"
        [package]
        name = "outside"
        edition = "2024"

        [dependencies]
        tokio = {{ version = "1", features = ["macros", "rt"] }}
        trandb-checker = {{ git = "file://{url}", rev = "{commit}" }}
        trandb-client = {{ git = "file://{url}", rev = "{commit}" }}
        "#
    );
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    fs::create_dir(folder.join("src")).expect("a folder");
    fs::write(folder.join("src/main.rs"), PROGRAM).expect("a file");
    fs::write(folder.join("Cargo.toml"), manifest).expect("a file");
    // The same commit gets the same versions of all other crates.
    fs::copy(root().join("Cargo.lock"), folder.join("Cargo.lock")).expect("a file");

    let server = ServerProcess::start(&[]);
    let endpoint = format!("http://{}", server.address());
    let printed = run(cargo(folder).args(["run", "--", &endpoint]));
    assert_eq!(printed, "1: true\n2: false\n");
}
