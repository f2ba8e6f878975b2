//! The commands that open, list and close snapshots.

use clap::Subcommand;
use serde_json::json;
use trandb_client::{SnapshotId, Ttl};

use crate::{
    context::Context,
    failure::Failure,
    io::{
        escape,
        print::{print, print_only_json},
        table::print_rows,
    },
    options::times::parse_ttl,
};

pub(crate) const AFTER_HELP: &str = "\
Example:
  snapshot=$(trandb snapshot open account/ --ttl 5m)
  trandb count --snapshot $snapshot
  trandb get account/ada --snapshot $snapshot
  trandb snapshot close $snapshot

Exit code 4 of a read means that the snapshot has ended or is lost, or that the keys are outside of it.";

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Open a snapshot, and print its id for --snapshot
    ///
    /// JSON output also has the field `watch`. Pass its value to `trandb watch --after` to see all changes since the
    /// snapshot.
    Open {
        /// Prefix of the keys
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,

        /// The snapshot ends after this time, at most a day; it cannot be renewed
        #[arg(long, value_name = "TIME", value_parser = parse_ttl, default_value = "60s")]
        ttl: Ttl,
    },
    /// List the open snapshots of all clients, the oldest first; needs an admin token
    List,
    /// End a snapshot and free its memory; succeeds even if the snapshot has already ended
    Close { id: SnapshotId },
}

pub(crate) async fn run(context: &Context, command: SnapshotCommand) -> Result<(), Failure> {
    match command {
        SnapshotCommand::Open { prefix, ttl } => {
            let snapshot = context.client.snapshot(prefix, ttl.into()).await?;
            let shown =
                json!({ "snapshot": snapshot.id(), "watch": snapshot.cursor(), "ttl": ttl });
            print(context, snapshot.id(), &shown)
        }
        SnapshotCommand::List => {
            let snapshots = context.client.list_snapshots().await?.snapshots;
            print_rows(
                context,
                ["SNAPSHOT", "AGE (S)", "TTL (S)", "PREFIX"],
                &[1, 2],
                &snapshots,
                |row| {
                    [
                        row.snapshot.to_string(),
                        row.age.to_string(),
                        row.ttl.seconds().to_string(),
                        escape::message(&row.prefix),
                    ]
                },
            )
        }
        SnapshotCommand::Close { id } => {
            context.client.snapshot_by_id(id).close().await?;
            print_only_json(context, &json!({ "snapshot": id, "closed": true }))
        }
    }
}
