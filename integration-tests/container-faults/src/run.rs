//! One schedule on one deployment, from its start to its removal.

use std::time::Duration;

use anyhow::bail;
use futures_util::FutureExt as _;
use testcontainers::bollard::Docker;
use trandb_verify::{
    CancellationToken, Control, Node, Options, Report, Suite, Verdict, run_suite, stores::Trandb,
};

use crate::{
    deployment::{Deployment, Images, REQUEST_TIMEOUT},
    disaster,
    finding::{Anomalies, Finding},
    inject,
    oracles::{backups::Backups, copies::Copies, health, ledger::Ledger},
    retry::PATIENCE,
    schedule::{Act, Schedule, Wave},
    tally::Tally,
};

/// The load before the first wave and after the last one.
const CALM_TIME: Duration = Duration::from_secs(3);

/// Operations per second. Two cores carry them beside five nodes.
const RATE: u32 = 200;

const LEDGER_PAUSE: Duration = Duration::from_millis(200);

/// The plan of a run.
pub(crate) struct Run<'a> {
    pub(crate) schedule: &'a Schedule,
    /// The workloads to leave out.
    pub(crate) without: &'a [String],
    pub(crate) tally: &'a Tally,
}

impl Run<'_> {
    /// Returns the first broken promise. Fails if Docker cannot create or remove the hosts.
    pub(crate) async fn execute(
        &self,
        docker: &Docker,
        images: &Images,
    ) -> anyhow::Result<Option<Finding>> {
        let deployment = Deployment::create(docker, images, self.schedule).await?;
        let played = self.play(&deployment).await;
        let timeline = deployment.timeline.take();
        let logs = deployment.remove().await?;
        let error = health::check_logs(&logs).and(played).err();
        Ok(error.map(|error| Finding {
            error,
            timeline,
            logs,
        }))
    }

    async fn play(&self, deployment: &Deployment<'_>) -> anyhow::Result<()> {
        let founders = deployment.members().into_iter();
        inject::all(founders.map(|host| deployment.start(host))).await?;
        health::await_whole(deployment).await?;
        let (ledger, ended) = (Ledger::new("main"), CancellationToken::new());
        let mut copies = Copies::create(deployment, self.tally).await?;
        let acts = async {
            let _end = ended.clone().drop_guard();
            self.play_acts(deployment, &ledger).await
        };
        let (played, supervised) = tokio::join!(Box::pin(acts), Box::pin(copies.supervise(&ended)));
        played.and(supervised)?;
        Box::pin(copies.judge(&ledger)).await
    }

    async fn play_acts(&self, deployment: &Deployment<'_>, ledger: &Ledger) -> anyhow::Result<()> {
        let backups = Backups {
            deployment,
            ledger,
            tally: self.tally,
        };
        let without = self.without.iter();
        let suite = without.fold(Suite::all(), |suite, name| suite.without(name));
        for (number, act) in (0..).zip(&self.schedule.acts) {
            match act {
                Act::Upgrade(wave) => {
                    let waves = std::slice::from_ref(wave);
                    self.under_load(&backups, waves, &suite, number).await?;
                }
                Act::Waves(waves) => self.under_load(&backups, waves, &suite, number).await?,
                Act::Disaster(disaster) => {
                    self.tally.count_fault(disaster.kind());
                    disaster::strike(deployment, disaster).await?;
                }
            }
        }
        self.tally
            .count_operations("ledger", ledger.acknowledged.get());
        Ok(())
    }

    /// Runs waves beside all workloads.
    async fn under_load(
        &self,
        backups: &Backups<'_>,
        waves: &[Wave],
        suite: &Suite,
        act: u64,
    ) -> anyhow::Result<()> {
        let Backups {
            deployment, ledger, ..
        } = *backups;
        // The faults run here, and the suite only waits for them: its `fault` would have to be `Send`.
        let [begun, ended, judged] = [(); 3].map(|()| CancellationToken::new());
        let control = Control {
            fault: Some(
                async {
                    begun.cancel();
                    ended.cancelled().await;
                    Ok(())
                }
                .boxed(),
            ),
            ..Control::default()
        };
        let stop = control.stop.clone();
        let verify = async {
            deployment.note("the workloads begin");
            let report = self.verify(deployment, suite, control, act).await;
            judged.cancel();
            report
        };
        let faults = async {
            let _end = ended.clone().drop_guard();
            if judged
                .run_until_cancelled(begun.cancelled())
                .await
                .is_some()
            {
                for wave in waves {
                    let injected = inject::wave(deployment, wave, self.tally).await;
                    injected.inspect_err(|_| stop.cancel())?;
                }
            }
            anyhow::Ok(())
        };
        let (report, injected, written, restored) = tokio::join!(
            Box::pin(verify),
            Box::pin(faults),
            ledger.write(deployment, LEDGER_PAUSE, &ended),
            backups.judge_regularly(&ended),
        );
        match report?.verdict {
            Verdict::Anomalies(anomalies) => return Err(Anomalies(anomalies).into()),
            Verdict::Passed => written.and(restored).and(injected)?,
            Verdict::Undecided(reason) => {
                written.and(restored).and(injected)?;
                bail!("the workloads have no verdict: {reason}");
            }
        }
        backups.judge_once().await
    }

    async fn verify(
        &self,
        deployment: &Deployment<'_>,
        suite: &Suite,
        control: Control<'_>,
        act: u64,
    ) -> anyhow::Result<Report> {
        let mut nodes = Vec::new();
        for host in deployment.hosts() {
            let store = Trandb::new(deployment.client_builder(host))?;
            nodes.push(Node::new(host.to_string(), store, REQUEST_TIMEOUT));
        }
        let options = Options {
            // The fault begins after a third, and a third follows it.
            duration: 3 * CALM_TIME,
            rate: RATE,
            patience: PATIENCE,
            seed: self.schedule.seed.wrapping_mul(16).wrapping_add(act),
            ..Options::default()
        };
        let report = run_suite(&nodes, &options, suite, control).await?;
        for (workload, counts) in &report.operations {
            self.tally.count_operations(workload, counts.ok);
        }
        let counts = report.counts();
        self.tally.count_failures("without-effect", counts.failed);
        self.tally.count_failures("unknown-outcome", counts.unknown);
        Ok(report)
    }
}
