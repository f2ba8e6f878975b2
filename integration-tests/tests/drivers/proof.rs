//! A run of workloads through the drivers of one client, and its verdict.

use std::{env, fmt::Write as _, fs, path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::{join, join_all};
use serde_json::json;
use tokio::{sync::oneshot, time::timeout};
use trandb_integration_tests::{TEST_TIMEOUT, eventually};
use trandb_processes::profile_dir;
use trandb_verify::{
    Anomaly, Control, Node, Options, Report, Suite, Verdict, WorkloadKind, run_suite,
};

use super::{
    driver::{Client, Driver},
    store::{DriverStore, Shared},
    tally::Tally,
};

/// The clients' default timeout of a call. An attempt without a response is repeated within it.
pub(crate) const PATIENT: Duration = Duration::from_secs(10);

/// A timeout that one attempt uses up. The client then has to learn the outcome by an abort.
pub(crate) const IMPATIENT: Duration = Duration::from_secs(2);

/// A third of it precedes the faults, and a third follows them. The faults last until their goals are reached.
const CALM_TIME: Duration = Duration::from_millis(1500);

/// Returns the seed of operations and faults.
pub(crate) fn seed() -> u64 {
    let seed = env::var("TRANDB_SEED").map_or(Ok(1), |text| text.parse());
    seed.expect("TRANDB_SEED is a number")
}

/// The drivers of one client. Each is a node to `trandb-verify`.
pub(crate) struct Proof {
    /// The name of the verdict and of its files.
    name: String,
    drivers: Vec<Driver>,
    shared: Arc<Shared>,
}

impl Proof {
    /// Starts a driver for each timeout, and waits until each has read a key. Each begins at another endpoint.
    pub(crate) async fn start(
        client: Client,
        run: &str,
        mut endpoints: Vec<String>,
        timeouts: &[Duration],
        flags: &[&str],
    ) -> Self {
        let mut drivers = Vec::new();
        for (index, &limit) in timeouts.iter().enumerate() {
            let mut command = client.command(&endpoints, limit);
            let name = format!("{client} {index}");
            drivers.push(Driver::start(name, command.args(flags)));
            endpoints.rotate_left(1);
        }
        for driver in &drivers {
            eventually("the driver reads a key", async || {
                let read = driver.channel.call(json!({"op": "read", "keys": ["k"]}));
                let read = timeout(TEST_TIMEOUT, read).await;
                read.expect("a response of the driver").is_ok()
            })
            .await;
        }
        Self {
            name: format!("{client}-{run}"),
            drivers,
            shared: Arc::default(),
        }
    }

    pub(crate) fn tally(&self) -> Tally {
        self.shared.tally.clone()
    }

    /// Runs the workloads for as long as `faults`, and ends the drivers. `rate` limits the operations in a second.
    pub(crate) async fn run(
        self,
        kinds: &[WorkloadKind],
        rate: u32,
        faults: impl Future<Output = Result<(), String>>,
    ) -> Judged {
        let node = |(index, driver): (usize, &Driver)| {
            let store = DriverStore {
                index,
                channel: driver.channel.clone(),
                shared: Arc::clone(&self.shared),
            };
            Node::new(format!("driver {index}"), store, TEST_TIMEOUT)
        };
        let nodes: Vec<_> = self.drivers.iter().enumerate().map(node).collect();
        let options = Options {
            duration: CALM_TIME,
            rate,
            patience: TEST_TIMEOUT,
            seed: seed(),
            ..Options::default()
        };
        // The faults of a cluster are not `Send`, so they run beside the suite.
        let ((begin, begun), (end, ended)) = (oneshot::channel(), oneshot::channel());
        let faults = async {
            if begun.await.is_ok() {
                end.send(faults.await).expect("the run waits");
            }
        };
        let control = Control {
            fault: Some(Box::pin(async {
                begin.send(()).expect("the faults wait");
                ended.await.expect("the faults have a result")
            })),
            ..Control::default()
        };
        let suite = Suite::of(kinds.iter().copied());
        let run = Box::pin(run_suite(&nodes, &options, &suite, control));
        let (report, ()) = join(run, faults).await;
        let judged = Judged {
            name: self.name,
            report: report.expect("the run starts"),
        };
        for anomaly in judged.anomalies() {
            judged.save(&format!("{}.jsonl", anomaly.kind), &anomaly.history);
            judged.save(&format!("{}.html", anomaly.kind), &anomaly.picture);
        }
        join_all(self.drivers.into_iter().map(Driver::finish)).await;
        judged
    }
}

/// A run that has ended.
pub(crate) struct Judged {
    name: String,
    report: Report,
}

impl Judged {
    pub(crate) fn has_passed(&self) -> bool {
        matches!(self.report.verdict, Verdict::Passed)
    }

    pub(crate) fn anomalies(&self) -> &[Anomaly] {
        match &self.report.verdict {
            Verdict::Anomalies(anomalies) => anomalies,
            Verdict::Passed | Verdict::Undecided(_) => &[],
        }
    }

    /// Prints the verdict with its counts.
    pub(crate) fn print(&self, faults: &str) {
        let verdict = match &self.report.verdict {
            Verdict::Passed => "passed".to_owned(),
            Verdict::Undecided(reason) => format!("undecided ({reason})"),
            Verdict::Anomalies(anomalies) => {
                let names = anomalies.iter();
                let names = names.map(|one| format!("{} in {}", one.name, one.kind));
                format!("anomalies ({})", names.collect::<Vec<_>>().join(", "))
            }
        };
        let (counts, events) = (self.report.counts(), self.report.watch_events);
        let workloads = self.report.operations.iter();
        let workloads = workloads.map(|(name, counts)| format!("{name} {}", counts.ok));
        let mut text = format!(
            "{}, seed {}: {verdict}; {} ok, {} failed, {} unknown, {events} watch events\n  faults: {faults}\n  ok: {}\n",
            self.name,
            seed(),
            counts.ok,
            counts.failed,
            counts.unknown,
            workloads.collect::<Vec<_>>().join(", "),
        );
        for anomaly in self.anomalies() {
            let history = self.path(&format!("{}.jsonl", anomaly.kind));
            let _ = writeln!(text, "  {}\n    {}", anomaly.summary, history.display());
        }
        print!("{text}");
    }

    pub(crate) fn assert_passed(&self) {
        let steps: Vec<_> = self.anomalies().iter().map(|one| &one.steps).collect();
        assert!(
            self.has_passed(),
            "{} has not passed; to repeat it: just clients-proof {}\n{steps:#?}\n{:#?}",
            self.name,
            seed(),
            self.report.nodes,
        );
    }

    /// Keeps a file of this run in the target folder.
    pub(crate) fn save(&self, suffix: &str, content: &str) {
        let path = self.path(suffix);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a writable target folder");
        fs::write(path, content).expect("a writable target folder");
    }

    fn path(&self, suffix: &str) -> PathBuf {
        profile_dir().with_file_name(format!("drivers/{}-{suffix}", self.name))
    }
}
