//! A follower and a mirror run through all faults. At the end an interrupted restore and a promotion must hold the
//! ledger.

use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail, ensure};
use tokio::time::sleep;
use trandb_client::Client;
use trandb_verify::CancellationToken;

use super::ledger::{Ledger, Record};
use crate::{
    ballast,
    credentials::Credentials,
    deployment::Deployment,
    docker::{Host, Output, Process, TEST_TAG},
    retry::retry,
    tally::Tally,
};

/// Paths on the volume of the archive's host.
const ARCHIVE: &str = "/volume/archive";
const RESTORED_DATA: &str = "--data-dir=/volume/restored";

/// The time between two looks at the commands, and the number of looks after which one of them is ended.
const PAUSE: Duration = Duration::from_secs(1);
const LOOKS_PER_END: u64 = 15;

/// The exit codes of a refusal, and of a command that SIGTERM has stopped.
const REFUSED: i64 = 4;
const TERMINATED: i64 = 143;

/// The memory at which the first restore stops. [`ballast::write_small_values`] writes more.
const SMALL_MEMORY: &str = "--memory-limit=5MiB";

/// The two commands, with their hosts.
pub(crate) struct Copies<'a> {
    // The processes are dropped before their hosts.
    follower: Option<Process>,
    mirror: Option<Process>,
    _standby_server: Process,
    archive: Host,
    standby: Host,
    deployment: &'a Deployment<'a>,
    tally: &'a Tally,
    /// The flags that the operator has added to the mirror.
    mirror_flags: Vec<String>,
}

fn address(host: &Host) -> String {
    format!("http://127.0.0.1:{}", host.port)
}

async fn start_server(host: &Host, flags: &[&str]) -> anyhow::Result<Process> {
    let flags = ["--insecure", "--threads=1", "--shards=2"]
        .iter()
        .chain(flags);
    let server = Process::start(
        host,
        TEST_TAG,
        flags.map(|flag| (*flag).to_owned()).collect(),
    )
    .await?;
    let client = Client::connect(address(host))?;
    retry("a server is ready", async || {
        client.is_ready().await?.then_some(()).context("not yet")
    })
    .await?;
    Ok(server)
}

impl<'a> Copies<'a> {
    pub(crate) async fn create(
        deployment: &'a Deployment<'a>,
        tally: &'a Tally,
    ) -> anyhow::Result<Self> {
        let (archive, standby) =
            tokio::try_join!(deployment.start_other_host(), deployment.start_other_host())?;
        Ok(Self {
            follower: None,
            mirror: None,
            _standby_server: start_server(&standby, &[]).await?,
            archive,
            standby,
            deployment,
            tally,
            mirror_flags: Vec::new(),
        })
    }

    /// Keeps both commands running until `stop`, and now and then kills or stops one.
    pub(crate) async fn supervise(&mut self, stop: &CancellationToken) -> anyhow::Result<()> {
        let mut looks = 0;
        while !stop.is_cancelled() {
            looks += 1;
            self.ensure_running().await?;
            sleep(PAUSE).await;
            if looks % LOOKS_PER_END == 0 {
                let turn = looks / LOOKS_PER_END;
                let process = if turn.is_multiple_of(2) {
                    self.follower.take()
                } else {
                    self.mirror.take()
                };
                let process = process.context("it was started")?;
                if turn % 4 < 2 {
                    self.tally.count_fault("copy-killed");
                    process.remove().await?;
                } else {
                    self.tally.count_fault("copy-stopped");
                    terminate(process).await?;
                }
            }
        }
        Ok(())
    }

    /// Starts the commands that do not run. Only a gap may end the mirror, and nothing the follower.
    async fn ensure_running(&mut self) -> anyhow::Result<()> {
        if let Some(output) = output_if_ended(&mut self.follower).await? {
            bail!(
                "the follower has exited with {}: {}",
                output.code,
                output.stderr
            );
        }
        if let Some(Output { code, stderr, .. }) = output_if_ended(&mut self.mirror).await? {
            let confirmation = stderr
                .split_once("--confirm ")
                .and_then(|(_, rest)| rest.split_whitespace().next());
            ensure!(
                code == REFUSED && (stderr.contains("GAP") || confirmation.is_some()),
                "the mirror has exited with {code}: {stderr}"
            );
            self.deployment.note(format_args!(
                "the mirror starts over: {}",
                stderr.lines().last().unwrap_or_default()
            ));
            self.mirror_flags = vec!["--start-over".to_owned()];
            self.mirror_flags
                .extend(confirmation.map(|code| format!("--confirm={code}")));
        }
        if self.follower.is_none() {
            self.follower = Some(
                self.start_at_source(&["backup", "--follow", ARCHIVE, "--keep=1m"])
                    .await?,
            );
        }
        if self.mirror.is_none() {
            let to = format!("--to={}", address(&self.standby));
            let flags = self.mirror_flags.iter().map(String::as_str);
            let command: Vec<_> = ["mirror", &to].into_iter().chain(flags).collect();
            self.mirror = Some(self.start_at_source(&command).await?);
        }
        Ok(())
    }

    /// The operator's flags for the deployment, with `prefix` before their names.
    fn credentials(&self, prefix: &str) -> Vec<String> {
        let flags = Credentials::command_flags()
            .into_iter()
            .filter(|_| self.deployment.settings.is_secure);
        flags.map(|flag| flag.replacen("--", prefix, 1)).collect()
    }

    async fn start_at_source(&self, command: &[&str]) -> anyhow::Result<Process> {
        let mut words = vec![format!("--endpoint={}", self.deployment.endpoints())];
        words.extend(self.credentials("--"));
        words.extend(command.iter().map(|word| (*word).to_owned()));
        Process::start_command(&self.archive, words).await
    }

    /// Runs a command against the server on `host`.
    async fn run_at(&self, host: &Host, command: &[&str]) -> anyhow::Result<Output> {
        let mut words = vec![
            format!("--endpoint={}", address(host)),
            "--timeout=1m".to_owned(),
        ];
        words.extend(command.iter().map(|word| (*word).to_owned()));
        Process::start_command(&self.archive, words)
            .await?
            .output()
            .await
    }

    /// Judges both copies. No client may write meanwhile.
    pub(crate) async fn judge(mut self, ledger: &Ledger) -> anyhow::Result<()> {
        ballast::write_small_values(self.deployment).await?;
        self.ensure_running().await?;
        self.judge_promotion(ledger)
            .await
            .context("the promoted mirror")?;
        self.judge_restore(ledger)
            .await
            .context("the restored archive")
    }

    async fn judge_promotion(&mut self, ledger: &Ledger) -> anyhow::Result<()> {
        let (source, credentials) = (
            format!("--source={}", self.deployment.endpoints()),
            self.credentials("--source-"),
        );
        let flags = credentials.iter().map(String::as_str);
        let promote: Vec<_> = ["mirror", "promote", &source]
            .into_iter()
            .chain(flags)
            .collect();
        let promoted = retry(
            "the mirror equals its source, and is promoted",
            async || {
                self.ensure_running().await?;
                self.run_at(&self.standby, &promote).await?.success()
            },
        )
        .await?;
        self.deployment.note(promoted.replace('\n', "; "));
        let ended = self.mirror.take().context("it runs")?.output().await?;
        ensure!(
            ended.code == REFUSED,
            "the mirror has exited with {}: {}",
            ended.code,
            ended.stderr
        );
        self.check_ledger(&self.standby, ledger).await
    }

    async fn judge_restore(&mut self, ledger: &Ledger) -> anyhow::Result<()> {
        let server = start_server(&self.archive, &[RESTORED_DATA, SMALL_MEMORY]).await?;
        retry("a restore runs into the memory limit", async || {
            #[expect(
                clippy::disallowed_methods,
                reason = "the database dates its changes by it"
            )]
            let at = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
            sleep(2 * PAUSE).await;
            let output = self
                .run_at(&self.archive, &["restore", ARCHIVE, "--at", &at])
                .await?;
            ensure!(
                output.stderr.contains("memory limit"),
                "exit code {}: {}",
                output.code,
                output.stderr
            );
            Ok(())
        })
        .await?;
        terminate(self.follower.take().context("it runs")?).await?;
        server.remove().await?;
        let _server = start_server(&self.archive, &[RESTORED_DATA]).await?;
        self.run_at(&self.archive, &["restore", ARCHIVE, "--resume"])
            .await?
            .success()?;
        let periods = self
            .run_at(&self.archive, &["backup", "verify", ARCHIVE])
            .await?
            .success()?;
        self.deployment.note(periods.replace('\n', "; "));
        self.check_ledger(&self.archive, ledger).await
    }

    async fn check_ledger(&self, host: &Host, ledger: &Ledger) -> anyhow::Result<()> {
        let export = self
            .run_at(host, &["export", &ledger.prefix])
            .await?
            .success()?;
        let records: Vec<Record> = export
            .lines()
            .map(serde_json::from_str)
            .collect::<Result<_, _>>()?;
        self.tally.count_operations("copies", 1);
        ledger.check(&records, ledger.acknowledged.get()..=ledger.attempted.get())
    }
}

async fn output_if_ended(process: &mut Option<Process>) -> anyhow::Result<Option<Output>> {
    let has_ended = match process {
        Some(process) => process.exit_code().await?.is_some(),
        None => false,
    };
    match process.take_if(|_| has_ended) {
        Some(process) => process.output().await.map(Some),
        None => Ok(None),
    }
}

/// Stops a command by SIGTERM. A mirror may have refused to go on just before.
async fn terminate(process: Process) -> anyhow::Result<()> {
    process.stop().await?;
    let Output { code, stderr, .. } = process.output().await?;
    let is_clean = code == TERMINATED && !stderr.contains("without cleaning up");
    ensure!(
        is_clean || code == REFUSED,
        "a command has stopped with {code}: {stderr}"
    );
    Ok(())
}
