//! A backup holds the ledger of one moment between its start and its end, and can be restored.

use std::time::Duration;

use anyhow::Context as _;
use tokio::time::sleep;
use trandb_verify::CancellationToken;

use super::ledger::{Ledger, Record};
use crate::{
    deployment::Deployment,
    docker::{Host, SPARE_ENDPOINT},
    retry::retry,
    schedule::HostId,
    tally::Tally,
};

const PAUSE: Duration = Duration::from_secs(6);

/// A path in the container of a host, outside its volume.
const FILE: &str = "/data/backup";

/// Takes backups, restores them and judges them.
pub(crate) struct Backups<'a> {
    pub(crate) deployment: &'a Deployment<'a>,
    pub(crate) ledger: &'a Ledger,
    pub(crate) tally: &'a Tally,
}

impl Backups<'_> {
    /// Judges backups of all members in turn, until `stop`. Under faults a backup may fail, but never be wrong.
    pub(crate) async fn judge_regularly(&self, stop: &CancellationToken) -> anyhow::Result<()> {
        let mut turn = 0;
        while stop.run_until_cancelled(sleep(PAUSE)).await.is_some() {
            turn += 1;
            let host = self.deployment.member_in_turn(turn);
            let oldest = self.ledger.acknowledged.get();
            match self.take(host).await {
                Ok(()) => self.judge(host, oldest).await?,
                Err(_) => self.tally.count_failures("backups", 1),
            }
        }
        Ok(())
    }

    /// Judges one backup, which must succeed.
    pub(crate) async fn judge_once(&self) -> anyhow::Result<()> {
        let host = self.deployment.member_in_turn(0);
        let oldest = self.ledger.acknowledged.get();
        retry("a backup succeeds", async || self.take(host).await).await?;
        self.judge(host, oldest).await
    }

    async fn take(&self, host: HostId) -> anyhow::Result<()> {
        let output = self.deployment.operate(host, &["backup", FILE]).await?;
        output.success().map(drop)
    }

    /// `oldest` is the last transaction that was acknowledged before the backup began.
    async fn judge(&self, host: HostId, oldest: u64) -> anyhow::Result<()> {
        let possible = oldest..=self.ledger.attempted.get();
        self.deployment.note(format_args!("backup on {host}"));
        self.tally.count_operations("backups", 1);
        let records = restore(self.deployment.host(host), &self.ledger.prefix).await;
        let checked = records.and_then(|records| self.ledger.check(&records, possible));
        checked.with_context(|| format!("the latest backup on {host}"))
    }
}

/// Restores the backup into the host's spare server, and returns the records below `prefix`.
async fn restore(host: &Host, prefix: &str) -> anyhow::Result<Vec<Record>> {
    let run = async |arguments: &[&str]| {
        let words = [&["--endpoint", SPARE_ENDPOINT, "--timeout=1m"], arguments].concat();
        let output = host.trandb(&words).await?.success();
        output.with_context(|| format!("trandb {}", arguments.join(" ")))
    };
    run(&["restore", FILE]).await?;
    let export = run(&["export", prefix]).await?;
    run(&["delete", "--all"]).await?;
    let records = export.lines().map(serde_json::from_str);
    Ok(records.collect::<Result<_, _>>()?)
}
