//! A deployment becomes whole by itself once the faults have ended.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::sleep;
use trandb_client::cluster::{ClusterOverview, MemberState};
use trandb_database::protocol;

use crate::{deployment::Deployment, retry::retry, schedule::HostId};

/// Lines that a server logs only after a defect of its own.
const DEFECTS: [&str; 3] = [
    "panicked",
    "has failed, see the log",
    "replicas of the shard differ",
];

/// The time in which answered commits are applied, and a lazy `--fsync` writes them.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Waits until every member runs, takes writes and sees all shards on enough replicas, and every removed node has
/// exited with 0. The operator does nothing meanwhile.
pub(crate) async fn await_whole(deployment: &Deployment<'_>) -> anyhow::Result<()> {
    let whole = retry("the deployment is whole", async || {
        for host in deployment.hosts() {
            let is_running = match deployment.check_process(host).await {
                Ok(is_running) => is_running,
                // No waiting undoes an exit.
                Err(exit) => return Ok(Err(exit)),
            };
            if deployment.is_member(host) {
                let checked = check_member(deployment, host).await;
                checked.with_context(|| format!("the node on {host}"))?;
            } else {
                ensure!(!is_running, "the removed node on {host} still runs");
                deployment.end(host, "exited").await?;
            }
        }
        let status = deployment.operate(deployment.member_in_turn(0), &["cluster", "status"]);
        status.await?.success().context("trandb cluster status")?;
        Ok(Ok(()))
    });
    if let Err(error) = whole.await.flatten() {
        note_statuses(deployment).await;
        return Err(error);
    }
    deployment.note("whole");
    Ok(())
}

/// Waits until every replica has all writes so far. Nothing may write meanwhile.
pub(crate) async fn await_replicated(deployment: &Deployment<'_>) -> anyhow::Result<()> {
    sleep(SETTLE_TIME).await;
    await_overviews(deployment, "no replica lags", |overview| {
        let groups = overview.report.status.groups.iter();
        let mut lags = groups.flat_map(|group| group.lagging.values());
        lags.all(|lag| *lag == Some(0))
    })
    .await
}

/// Waits for the end of an upgrade.
pub(crate) async fn await_newest_protocol(deployment: &Deployment<'_>) -> anyhow::Result<()> {
    await_overviews(deployment, "the protocol is the newest", |overview| {
        let report = &overview.report;
        !report.status.clustered || report.protocol_version == Some(protocol::SUPPORTED.newest.0)
    })
    .await
}

/// Fails if a server has reported a defect.
pub(crate) fn check_logs(logs: &[(HostId, String)]) -> anyhow::Result<()> {
    for (host, log) in logs {
        for line in log.lines() {
            let is_defect = DEFECTS.iter().any(|defect| line.contains(defect));
            ensure!(!is_defect, "the node on {host} has logged: {line}");
        }
    }
    Ok(())
}

async fn check_member(deployment: &Deployment<'_>, host: HostId) -> anyhow::Result<()> {
    let client = deployment.client(host);
    if deployment.settings.is_cluster() {
        let members = deployment.members().into_iter();
        let mut names: Vec<_> = members.map(|member| deployment.name(member)).collect();
        names.sort();
        let replicas = deployment.settings.replicas;
        check_overview(&client.cluster_overview().await?, &names, replicas)?;
    }
    ensure!(client.is_ready().await?, "it is not ready");
    // Enough keys to meet every shard.
    let probe = client.begin();
    for number in 0..32 {
        probe.put(format!("ledger/probe/{number}"), "probe")?;
    }
    probe.commit().await?;
    Ok(())
}

fn check_overview(
    overview: &ClusterOverview,
    names: &[String],
    replicas: usize,
) -> anyhow::Result<()> {
    let status = &overview.report.status;
    let members: Vec<_> = status.members.iter().map(|it| it.name.clone()).collect();
    ensure!(members == names, "it sees {members:?}, not {names:?}");
    for member in &status.members {
        let (name, state) = (&member.name, member.state);
        ensure!(state == MemberState::Up, "it sees {name} as {state:?}");
    }
    let (removed, problems) = (&overview.removed, &overview.problems);
    ensure!(removed.is_empty(), "removed nodes remain: {removed:?}");
    ensure!(problems.is_empty(), "it sees problems: {problems:?}");
    let is_member = |voter: &u64| status.members.iter().any(|member| member.node == *voter);
    for group in &status.groups {
        let is_complete = group.shard.is_none() || group.voters.len() == replicas.min(names.len());
        let is_whole = group.ready && is_complete && group.voters.iter().all(is_member);
        ensure!(is_whole, "a group is not whole: {group:?}");
    }
    Ok(())
}

async fn await_overviews(
    deployment: &Deployment<'_>,
    expectation: &str,
    holds: impl Fn(&ClusterOverview) -> bool,
) -> anyhow::Result<()> {
    for host in deployment.members() {
        retry(expectation, async || {
            let overview = deployment.client(host).cluster_overview().await?;
            ensure!(holds(&overview), "the node on {host} sees {overview:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Adds to the timeline what each node says that it needs.
async fn note_statuses(deployment: &Deployment<'_>) {
    for host in deployment.hosts() {
        if let Ok(status) = deployment.operate(host, &["cluster", "status"]).await {
            let (stdout, stderr) = (status.stdout, status.stderr);
            deployment.note(format_args!("status on {host}:\n{stdout}{stderr}"));
        }
    }
}
