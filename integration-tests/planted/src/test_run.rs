//! Building and running one test of the working copy.

use std::{
    fmt, fs,
    path::PathBuf,
    process::{Command, ExitStatus, Stdio},
    time::Duration,
};

use anyhow::Context as _;
use cargo_metadata::Message;
use trandb_processes::{ChildProcess, read_log, redirect_output};

use crate::{
    bug::{LIB_TESTS, TestId},
    working_copy::{self, WorkingCopy},
};

/// Timeout of a test. A test that hangs has not found the bug.
const TEST_TIMEOUT: Duration = Duration::from_mins(5);

/// Additional timeout per seed, several times the usual duration.
const TIMEOUT_PER_SEED: Duration = Duration::from_millis(200);

/// Timeout of a test in the simulated network, where a run takes about a second.
const SIMULATED_NETWORK_TIMEOUT: Duration = Duration::from_mins(6);

/// The test binaries that start the server, whose binary must then be built too.
const TESTS_WITH_SERVER: &[&str] = &[
    "access",
    "client",
    "cluster",
    "contract",
    "faults",
    "resource_use",
];

/// The seeds of a run, passed to the test as environment variables.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seeds {
    base: u64,
    runs: Option<u32>,
}

impl Seeds {
    /// One run per repetition, each with its own first seed. Tests without seeds run once.
    pub(crate) fn repeated(runs: Option<u32>, repeats: u32) -> impl Iterator<Item = Self> {
        let repeats = if runs.is_some() { repeats } else { 1 };
        (1..=repeats).map(move |base| Self {
            base: base.into(),
            runs,
        })
    }
}

/// The result of running a test.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum TestResult {
    /// The test passed.
    Passed,
    /// The test failed, after this many seeds if it uses any.
    Failed(Option<u32>),
    /// The test neither passed nor failed, for this reason.
    Unusable(String),
}

impl fmt::Display for TestResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Passed => f.write_str("passed"),
            Self::Failed(None) => f.write_str("failed"),
            Self::Failed(Some(seeds)) => write!(f, "failed after {seeds} seeds"),
            Self::Unusable(why) => f.write_str(why),
        }
    }
}

/// A compiled test binary.
#[derive(Debug)]
pub(crate) struct TestBinary {
    executable: PathBuf,
    package: PathBuf,
    log: PathBuf,
}

impl TestId {
    /// The arguments for cargo. Selecting the whole workspace gives dependencies the same features
    /// as in ordinary builds, so that they are not built again.
    fn cargo_arguments(&self) -> Vec<&str> {
        if self.binary == LIB_TESTS {
            return vec!["test", "--no-run", "--package", &self.package, "--lib"];
        }
        let mut build = vec!["build", "--workspace", "--test", &self.binary];
        if TESTS_WITH_SERVER.contains(&self.binary.as_str()) {
            build.extend(["--bin", "trandb-server"]);
        }
        build
    }
}

impl TestBinary {
    /// Builds the test binary. The inner error contains the compiler's output.
    pub(crate) fn build(copy: &WorkingCopy, test: &TestId) -> anyhow::Result<Result<Self, String>> {
        // Start cargo by name: rustup's proxy sets the toolchain for its child processes. Without
        // it, a dependency with its own toolchain file would be built with that toolchain.
        let mut command = Command::new("cargo");
        let (profile, value) = working_copy::PROFILE;
        command
            .env(profile, value)
            .current_dir(copy.folder())
            .args(test.cargo_arguments())
            .args(["--locked", "--message-format=json-render-diagnostics"])
            .env("CARGO_TARGET_DIR", working_copy::artifact_dir())
            .env("CARGO_BUILD_BUILD_DIR", working_copy::build_dir())
            .stderr(Stdio::piped());
        if test.uses_simulated_network() {
            // The settings of `just cluster-sim`, but unoptimized: one test is faster than its build.
            command.env("RUSTFLAGS", "--cfg tokio_unstable").env(
                "RUSTC_WORKSPACE_WRAPPER",
                working_copy::repository_root().join("integration-tests/simulation/rustc"),
            );
        }
        let output = command.output().context("cargo could not be started")?;
        if !output.status.success() {
            let error = String::from_utf8_lossy(&output.stderr).into_owned();
            return Ok(Err(error));
        }
        for message in Message::parse_stream(&output.stdout[..]) {
            if let Message::CompilerArtifact(artifact) = message?
                && artifact.profile.test
                && let Some(executable) = artifact.executable
                && let Some(package) = artifact.manifest_path.parent()
                && test.package.strip_prefix("trandb-") == package.file_name()
            {
                // Tests look for the server's binary relative to their own.
                let destination = working_copy::artifact_dir().join("debug/deps");
                fs::create_dir_all(&destination)?;
                let destination = destination.join(&test.binary);
                fs::copy(executable, &destination)?;
                return Ok(Ok(Self {
                    executable: destination,
                    package: package.into(),
                    log: working_copy::artifact_dir().join("output.txt"),
                }));
            }
        }
        anyhow::bail!("cargo built no binary for {test}")
    }

    /// Runs the test.
    pub(crate) fn run(&self, test: &TestId, seeds: Seeds) -> anyhow::Result<TestResult> {
        let mut command = Command::new(&self.executable);
        command
            .args(["--exact", &test.test])
            .current_dir(&self.package)
            .env("CARGO_MANIFEST_DIR", &self.package)
            .env("INSTA_UPDATE", "no")
            .env("RUST_BACKTRACE", "0")
            // Random by default.
            .env("PROPTEST_RNG_SEED", seeds.base.to_string())
            .env("TRANDB_SEED", seeds.base.to_string())
            // Shrinking the failing run would only take time.
            .env("TRANDB_SHRINK", "no");
        if let Some(runs) = seeds.runs {
            command.env("TRANDB_SEEDS", runs.to_string());
        }
        redirect_output(&mut command, &self.log)?;
        // The group includes all processes that the test starts.
        let mut group = ChildProcess::spawn_group(&mut command, Duration::ZERO)?;
        let timeout = if test.uses_simulated_network() {
            SIMULATED_NETWORK_TIMEOUT
        } else {
            TEST_TIMEOUT + TIMEOUT_PER_SEED * seeds.runs.unwrap_or_default()
        };
        let status = group.wait_timeout(timeout)?;
        drop(group);
        Ok(classify(status, timeout, &read_log(&self.log)?))
    }
}

/// Classifies a run by its exit status and output. A missing `status` means that the test timed
/// out.
fn classify(status: Option<ExitStatus>, timeout: Duration, output: &str) -> TestResult {
    let Some(status) = status else {
        return TestResult::Unusable(format!("timed out after {timeout:?}"));
    };
    let result = output
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix("test result: "))
        .unwrap_or_default();
    if result.starts_with("ok. 1 passed; 0 failed") && status.success() {
        TestResult::Passed
    } else if result.starts_with("FAILED. 0 passed; 1 failed") {
        TestResult::Failed(seeds_until_found(output))
    } else if result.contains("0 passed; 0 failed") {
        TestResult::Unusable("is ignored or does not exist".into())
    } else {
        TestResult::Unusable(format!("crashed ({status}):\n{output}"))
    }
}

/// Extracts N from `found after N seeds`.
fn seeds_until_found(output: &str) -> Option<u32> {
    let (_, rest) = output.split_once("found after ")?;
    let (number, _) = rest.split_once(" seed")?;
    number.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    fn judged(code: i32, output: &str) -> TestResult {
        classify(Some(ExitStatus::from_raw(code << 8)), TEST_TIMEOUT, output)
    }

    #[test]
    fn only_test_failures_count_as_failed() {
        let failed = "test result: FAILED. 0 passed; 1 failed; 0 ignored\n";
        assert_eq!(judged(101, failed), TestResult::Failed(None));
        let found = format!("found after 12 seeds: a stale read\n{failed}");
        assert_eq!(judged(101, &found), TestResult::Failed(Some(12)));
        let passed = "test result: ok. 1 passed; 0 failed; 0 ignored\n";
        assert_eq!(judged(0, passed), TestResult::Passed);
        for (code, output) in [
            (0, "test result: ok. 0 passed; 0 failed; 1 ignored\n"),
            (101, "stack overflow"),
            (101, ""),
            (1, passed),
        ] {
            assert!(
                matches!(judged(code, output), TestResult::Unusable(_)),
                "{output}"
            );
        }
        assert!(matches!(
            classify(None, TEST_TIMEOUT, failed),
            TestResult::Unusable(_)
        ));
    }

    #[test]
    fn only_seeded_tests_are_repeated() {
        assert_eq!(Seeds::repeated(Some(10), 5).count(), 5);
        assert_eq!(Seeds::repeated(None, 5).count(), 1);
    }
}
