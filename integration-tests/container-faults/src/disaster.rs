//! Carries out a fault that may lose the latest writes, and does what the manual tells the operator.

use std::time::Duration;

use anyhow::ensure;
use futures_util::future::join;
use tokio::time::sleep;
use trandb_verify::CancellationToken;

use crate::{
    deployment::Deployment,
    inject::all,
    oracles::{health, ledger::Ledger},
    retry::retry,
    schedule::{Disaster, HostId},
};

/// The exit code of `trandb cluster status` unless all is well.
const NOT_WELL: i64 = 5;

/// The time for which transactions run before the nodes die.
const LOAD_TIME: Duration = Duration::from_secs(1);

/// Lets the disaster strike in the middle of transactions. What was written before those must survive.
pub(crate) async fn strike(deployment: &Deployment<'_>, disaster: &Disaster) -> anyhow::Result<()> {
    health::await_replicated(deployment).await?;
    deployment.note(format_args!("DISASTER {disaster}"));
    let dead = match disaster {
        Disaster::CrashAll => deployment.members(),
        Disaster::LoseMajority { dead, .. } => dead.clone(),
    };
    let (casualty, struck) = (Ledger::new("casualty"), CancellationToken::new());
    let kill = async {
        sleep(LOAD_TIME).await;
        let killed = all(dead.iter().map(|&host| deployment.kill(host))).await;
        struck.cancel();
        killed
    };
    let (written, killed) = join(casualty.write(deployment, Duration::ZERO, &struck), kill).await;
    written.and(killed)?;

    let mut survivors = deployment.members();
    if let Disaster::LoseMajority { removes, .. } = disaster {
        survivors.retain(|host| !dead.contains(host));
        recover(deployment, survivors[0], &dead).await?;
        for &host in dead.iter().filter(|_| *removes) {
            deployment.remove_member(host).await?;
        }
    } else {
        all(dead.iter().map(|&host| deployment.start(host))).await?;
        health::await_whole(deployment).await?;
    }
    // Its last transaction may be half done, but none of its keys may stay locked.
    casualty.delete(deployment, survivors[0]).await
}

/// Waits until the status names the dead nodes, and recovers without them.
async fn recover(deployment: &Deployment<'_>, at: HostId, dead: &[HostId]) -> anyhow::Result<()> {
    let names: Vec<_> = dead.iter().map(|&host| deployment.name(host)).collect();
    retry("the status names the dead nodes", async || {
        let status = deployment.operate(at, &["cluster", "status"]).await?;
        // The status names a killed node at once, when its groups have yet to miss it.
        let members = deployment.operate(at, &["cluster", "members"]).await?;
        let is_named = |name: &String| {
            let mut rows = members.stdout.lines();
            rows.any(|row| {
                let words: Vec<_> = row.split_whitespace().collect();
                matches!(words[..], [member, _, "SILENT" | "DEAD", ..] if member == name)
            })
        };
        let is_honest = status.code == NOT_WELL && names.iter().all(is_named);
        ensure!(is_honest, "exit code {}:\n{}", status.code, status.stdout);
        Ok(())
    })
    .await?;
    let mut command = vec!["cluster", "recover", "--yes"];
    command.extend(names.iter().map(String::as_str));
    let recovered = retry("the cluster is recovered", async || {
        deployment.operate(at, &command).await?.success()
    })
    .await?;
    deployment.note(recovered.trim_end().replace('\n', "; "));
    Ok(())
}
