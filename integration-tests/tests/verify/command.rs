//! `trandb verify --json` as a child process, whose load lasts until the test ends it.

use std::{
    collections::BTreeSet,
    env,
    fs::{self, File},
    process::Command,
};

use serde_json::Value as Json;
use tempfile::TempDir;
use trandb_integration_tests::{eventually, process::wait_for_exit};
use trandb_processes::{ChildProcess, Signal, profile_dir};
use trandb_verify::Store;

/// The command of `--while`. It also ends if a failed test removes the folder.
const HOLD: &str = "touch held; while [ -e held ]; do sleep 0.05; done";

pub(crate) struct Verify {
    child: ChildProcess,
    folder: TempDir,
}

pub(crate) struct Ended {
    code: Option<i32>,
    /// Null if the run did not start.
    pub(crate) report: Json,
    pub(crate) stderr: String,
}

impl Verify {
    pub(crate) fn start(endpoints: &str, arguments: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let file = |name| File::create(folder.path().join(name)).expect("a file");
        let mut command = Command::new(profile_dir().join("trandb"));
        command
            .env_clear()
            .envs(env::var_os("PATH").map(|path| ("PATH", path)))
            .args(["verify", "--json", "--duration=1s", "--timeout=30s"])
            .args(["--rate=400", "--endpoint", endpoints, "--while", HOLD])
            .args(arguments)
            .current_dir(folder.path())
            .stdout(file("stdout"))
            .stderr(file("stderr"));
        let child = ChildProcess::spawn(&mut command)
            .expect("`cargo build --workspace` has built the command");
        Self { child, folder }
    }

    /// Waits until the command of `--while` runs.
    pub(crate) async fn held(&mut self) {
        eventually("the run has reached its fault", async || {
            let exit = self.child.try_wait().expect("a child");
            assert!(exit.is_none(), "{}", self.read("stderr"));
            self.folder.path().join("held").exists()
        })
        .await;
    }

    pub(crate) fn interrupt(&self) {
        self.child.signal(Signal::SIGINT).expect("a running child");
    }

    /// Ends the command of `--while`, and waits for the result.
    pub(crate) async fn finish(&mut self) -> Ended {
        fs::remove_file(self.folder.path().join("held")).expect("a held run");
        self.wait().await
    }

    pub(crate) async fn wait(&mut self) -> Ended {
        Ended {
            code: wait_for_exit(&mut self.child).await.code(),
            report: serde_json::from_str(&self.read("stdout")).unwrap_or_default(),
            stderr: self.read("stderr"),
        }
    }

    /// Asserts that each anomaly has a picture, and a history. `trandb-check` must find that
    /// illegal, if it has a model for it.
    pub(crate) fn assert_saved(&self, ended: &Ended) {
        let anomalies = ended.report["anomalies"].as_array().expect("a list");
        assert!(!anomalies.is_empty());
        for anomaly in anomalies {
            let field = |name: &str| anomaly[name].as_str().expect("text");
            assert!(self.read(field("picture")).contains("<svg"));
            if anomaly["model"].is_null() {
                assert!(self.read(field("history")).contains("invoke"));
                continue;
            }
            let check = Command::new(profile_dir().join("trandb-check"))
                .args(["--no-html", "--model", field("model"), field("history")])
                .current_dir(self.folder.path())
                .output()
                .expect("`cargo build --workspace` has built the checker");
            assert_eq!(check.status.code(), Some(1), "{check:?}");
        }
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.path().join(name)).expect("a file")
    }
}

impl Ended {
    /// Returns the workloads with a successful operation, in the order of the report.
    pub(crate) fn active_workloads(&self) -> Vec<&str> {
        let names = self.report["workloads"].as_array().expect("a list");
        let counts = &self.report["operations_by_workload"];
        let names = names.iter().filter_map(Json::as_str);
        names
            .filter(|name| counts[name]["ok"].as_u64() > Some(0))
            .collect()
    }

    #[track_caller]
    pub(crate) fn assert_exit(&self, code: i32) {
        assert_eq!(self.code, Some(code), "{:#}\n{}", self.report, self.stderr);
    }
}

/// Waits until the run's counters have changed more often than it has clients. Some of these
/// writes were therefore acknowledged.
pub(crate) async fn progress(store: &impl Store) {
    const CHANGES: usize = 20;
    let (mut seen, mut run) = (BTreeSet::new(), None);
    eventually("the run makes progress", async || {
        // A listing of all keys waits for the run's commits, so it is not repeated.
        if run.is_none() {
            let any = store.list("verify/", 1).await.unwrap_or_default().concat();
            run = any.split('/').nth(1).map(str::to_owned);
        }
        let Some(run) = &run else { return false };
        let counters = format!("verify/{run}/counters/");
        let keys = store.list(&counters, 1000).await.unwrap_or_default();
        for key in keys {
            let entries = store
                .read(std::slice::from_ref(&key))
                .await
                .unwrap_or_default();
            seen.extend(
                entries
                    .into_iter()
                    .flatten()
                    .map(|entry| (key.clone(), entry.value)),
            );
        }
        seen.len() > CHANGES
    })
    .await;
}

pub(crate) async fn assert_no_keys(store: &impl Store) {
    assert_eq!(store.list("verify/", 1000).await, Ok(Vec::new()));
}
