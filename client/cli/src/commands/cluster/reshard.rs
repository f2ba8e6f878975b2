//! The command `cluster reshard`: doubles the shards, once or several times.
//!
//! The command is idempotent, so that a deployment can run it after each change. A number that the cluster has
//! passed is no error either: the rollback of a deployment lowers its setting, but merges no shards.
//!
//! Tests: `tests/it/reshard.rs`, and against real nodes `integration-tests/tests/cluster/resharding.rs`.

use std::{num::NonZeroU16, time::Duration};

use clap::Args;
use tokio::time::{Instant, sleep};
use trandb_client::cluster::ClusterOverview;
use trandb_common::{ErrorCode, Partitioning, limits::SHARDS_MAX};

use super::{done, preview::Preview, shard_count, unreached_target};
use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::escape,
    options::times::time_limit,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(crate) struct Reshard {
    /// The new number of shards: the current number times 2, 4, 8 and so on, up to 1024
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(SHARDS_MAX)))]
    count: u16,

    /// Pattern of key prefixes whose keys stay in one shard. For example, 'tenant/*/' keeps the keys of each tenant
    /// together. Repeat the flag, or separate the patterns by commas. You can choose patterns only while the cluster
    /// has a single shard. For tuple keys, the pattern is 'tenant#*#'
    #[arg(long, value_name = "PATTERN", value_delimiter = ',')]
    partition: Vec<String>,

    /// Longest wait for the shards to split
    #[arg(long, value_name = "TIME", value_parser = time_limit, default_value = "1h")]
    wait: Duration,

    /// Exit as soon as the cluster has accepted the change, without waiting for the shards to split
    #[arg(long, conflicts_with = "wait")]
    detach: bool,

    /// Only print how many keys each pattern matches, and how the keys would fill the shards
    #[arg(long)]
    dry_run: bool,

    /// Do not ask at a terminal if a pattern matches no key
    #[arg(long)]
    yes: bool,
}

/// Sets the number of shards, and shows the progress until the cluster has it.
pub(crate) async fn reshard(context: &Context, options: &Reshard) -> Result<(), Failure> {
    let Reshard {
        count,
        ref partition,
        wait,
        detach,
        dry_run,
        yes,
    } = *options;
    let partitioning = Partitioning::new(partition)
        .map_err(|error| Failure::new(Exit::Refused, format!("--partition: {error}")))?;
    let (client, target) = (&context.client, usize::from(count));
    let finished = format!("the cluster has {count} shards");
    let before = client.cluster_overview().await?;
    let preview = Preview {
        context,
        before: &before,
        partitioning: &partitioning,
        shards: NonZeroU16::new(count).expect("clap refuses 0"),
    };
    if dry_run {
        return preview.dry_run().await;
    }
    preview.confirm(yes).await?;
    let began = Instant::now();
    let has_the_patterns = partitioning.is_empty() || partitioning.patterns() == before.partitions;
    // A deployment may repeat the command on a cluster whose protocol is still too old to split shards.
    if has_the_patterns
        && before.target_shards.is_none()
        && shard_count(&before.report.status) == target
    {
        return done(context, &finished);
    }
    if let Err(error) = client.reshard_with(count, &partitioning).await {
        if error.code() == Some(ErrorCode::ClusterConflict.as_str())
            && has_the_patterns
            && has_passed(&before, count)
        {
            return done(context, &nothing_to_split(&before));
        }
        return Err(error.into());
    }
    if count == 1 && !has_the_patterns {
        return done(
            context,
            "nothing was changed: one shard needs no patterns, so name them again when you double it",
        );
    }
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

/// Whether the cluster has reached `count` shards, and has doubled them or is doubling them.
fn has_passed(overview: &ClusterOverview, count: u16) -> bool {
    let is_doubled = |target: u16| {
        target > count && target.is_multiple_of(count) && (target / count).is_power_of_two()
    };
    shard_count(&overview.report.status) >= usize::from(count)
        && overview.target_shards.is_some_and(is_doubled)
}

fn nothing_to_split(overview: &ClusterOverview) -> String {
    let shards = shard_count(&overview.report.status);
    let resharding = unreached_target(overview).map_or_else(String::new, |target| {
        format!("; the resharding to {target} goes on")
    });
    format!(
        "nothing was changed: the cluster already has {shards} shards, which cannot be merged{resharding}"
    )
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
