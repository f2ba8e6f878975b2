//! The command `cluster replicas`: changes the number of replicas of each shard.
//!
//! The command is idempotent, so that a deployment can run it after each change.
//!
//! Tests: against real nodes, `integration-tests/tests/cluster/growth.rs`.

use std::time::Duration;

use clap::Args;
use tokio::time::{Instant, sleep};
use trandb_client::cluster::{ClusterOverview, GroupStatus};
use trandb_common::limits::REPLICAS_MAX;

use super::{copies, done};
use crate::{
    context::Context,
    failure::{Exit, Failure},
    options::times::time_limit,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(crate) struct Replicas {
    /// The new number of replicas, from 1 to 9
    #[arg(value_parser = clap::value_parser!(u8).range(1..=i64::from(REPLICAS_MAX)))]
    count: u8,

    /// Accept that fewer copies of the data remain
    #[arg(long)]
    yes: bool,

    /// Longest wait for the replicas to be copied or removed
    #[arg(long, value_name = "TIME", value_parser = time_limit, default_value = "10m")]
    wait: Duration,
}

/// Sets the number of replicas, and waits until each shard has it.
pub(crate) async fn set(context: &Context, options: &Replicas) -> Result<(), Failure> {
    let Replicas { count, yes, wait } = *options;
    let (began, client) = (Instant::now(), &context.client);
    let before = client.cluster_overview().await?;
    let present = copies(&before.report.status);
    if usize::from(count) < present && before.replicas != Some(count) && !yes {
        let what =
            format!("this leaves {count} of {present} copies of the data: confirm with --yes");
        return Err(Failure::new(Exit::Refused, what));
    }
    // A deployment may repeat the command on a cluster whose protocol is still too old to change replicas.
    if before.replicas.is_none() && usize::from(count) == present {
        return done(context, &summary(count, present));
    }
    client.set_replicas(count).await?;
    loop {
        // The change goes on while a node is down.
        let overview = client.cluster_overview().await;
        match overview.ok().and_then(|it| settled_copies(&it, count)) {
            Some(copies) => return done(context, &summary(count, copies)),
            None if began.elapsed() < wait => sleep(POLL_INTERVAL).await,
            None => {
                let what = "the change is decided, but not all shards have their replicas yet";
                return Err(Failure::new(Exit::RetryLater, what)
                    .with_hint("`trandb cluster status` shows the progress and its obstacles"));
            }
        }
    }
}

/// Returns the number of replicas per shard, once every shard has reached the target. The target is `count`, capped at
/// the number of members.
fn settled_copies(overview: &ClusterOverview, count: u8) -> Option<usize> {
    let status = &overview.report.status;
    let copies = usize::from(count).min(status.members.len());
    let is_settled = |group: &GroupStatus| {
        group.shard.is_none() || group.ready && !group.changing && group.voters.len() == copies
    };
    (overview.replicas == Some(count) && status.groups.iter().all(is_settled)).then_some(copies)
}

fn summary(count: u8, copies: usize) -> String {
    if copies == usize::from(count) {
        format!("replicas of each shard: {count}")
    } else {
        format!("replicas of each shard: {copies}, and up to {count} as more nodes join")
    }
}
