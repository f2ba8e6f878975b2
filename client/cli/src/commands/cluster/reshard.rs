//! The command `cluster reshard`: doubles the shards, once or several times.
//!
//! The command is idempotent, so that a deployment can run it after each change.
//!
//! Tests: against real nodes, `integration-tests/tests/cluster/resharding.rs`.

use std::time::Duration;

use clap::Args;
use tokio::time::{Instant, sleep};
use trandb_client::cluster::ClusterOverview;
use trandb_common::limits::SHARDS_MAX;

use super::{done, shard_count};
use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::escape,
    options::times::time_limit,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(crate) struct Reshard {
    /// The new number: the present one times 2, 4, 8 and so on, up to 1024
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(SHARDS_MAX)))]
    count: u16,

    /// Longest wait for the shards to split
    #[arg(long, value_name = "TIME", value_parser = time_limit, default_value = "1h")]
    wait: Duration,

    /// Exit as soon as the change is decided
    #[arg(long, conflicts_with = "wait")]
    detach: bool,
}

/// Sets the number of shards, and shows the progress until the cluster has it.
pub(crate) async fn reshard(context: &Context, options: &Reshard) -> Result<(), Failure> {
    let Reshard {
        count,
        wait,
        detach,
    } = *options;
    let (began, client, target) = (Instant::now(), &context.client, usize::from(count));
    let finished = format!("the cluster has {count} shards");
    let before = client.cluster_overview().await?;
    // A deployment repeats the command, also before the upgrade of a cluster that could not split its shards.
    if before.target_shards.is_none() && shard_count(&before.report.status) == target {
        return done(context, &finished);
    }
    client.reshard(count).await?;
    if detach {
        return done(
            context,
            &format!(
                "the cluster is to have {count} shards: `trandb cluster status` shows the progress"
            ),
        );
    }
    let mut shown = String::new();
    while began.elapsed() < wait {
        // The splits go on while a node is down.
        if let Ok(overview) = client.cluster_overview().await {
            let shards = shard_count(&overview.report.status);
            if shards >= target {
                return done(context, &finished);
            }
            let progress = progress(&overview, shards, target);
            if progress != shown && shards > 0 {
                eprintln!("{:>4} s  {progress}", began.elapsed().as_secs());
                shown = progress;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(Failure::new(
        Exit::RetryLater,
        "the change is decided, but not all shards have split yet",
    )
    .with_hint("it goes on without this command, and `trandb cluster status` shows the progress"))
}

fn progress(overview: &ClusterOverview, shards: usize, target: usize) -> String {
    let problem = overview
        .problems
        .first()
        .map(|it| format!("; {}: {}", it.member, it.detail));
    format!(
        "{shards} of {target} shards{}",
        escape::message(&problem.unwrap_or_default())
    )
}
