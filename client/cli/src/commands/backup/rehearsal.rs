//! The refusals of the server that a dry run must foresee, since it sends no write.

use indicatif::HumanBytes;
use trandb_archive::{claims_of, patiently};
use trandb_client::{Client, claim::Claim};

use crate::{
    commands::doctor::Metrics,
    failure::{Exit, Failure},
};

/// Fails if the database has a claim that `refuses` the writes, or if it lacks the memory for `added_bytes`.
pub(super) async fn check(
    client: &Client,
    refuses: impl Fn(&Claim) -> bool,
    added_bytes: u64,
) -> Result<(), Failure> {
    if let Some(Claim { id, prefix, .. }) =
        claims_of(client).await?.into_iter().flatten().find(refuses)
    {
        let what = format!("the claim {id} on the prefix {prefix:?} would refuse the writes");
        return Err(
            Failure::new(Exit::Refused, what).with_hint("`trandb claim list` shows the claims")
        );
    }
    // The token may lack the right to read metrics.
    let metrics = Metrics(patiently(|| client.metrics()).await.unwrap_or_default());
    let Some((limit, stored)) = metrics
        .get("stored_max_bytes")
        .zip(metrics.get("stored_bytes"))
    else {
        return Ok(());
    };
    let overview = patiently(|| client.cluster_overview()).await?;
    let replicas = u64::from(overview.replicas.unwrap_or(1));
    let nodes = replicas.max(overview.report.status.members.len() as u64);
    let (needed, free) = (added_bytes * replicas / nodes, limit.saturating_sub(stored));
    if needed > free {
        let (needed, free) = (HumanBytes(needed), HumanBytes(free));
        let what = format!(
            "the keys need at least {needed} on each node, but its memory limit leaves {free}"
        );
        return Err(Failure::new(Exit::Refused, what).with_hint("raise --memory-limit"));
    }
    Ok(())
}
