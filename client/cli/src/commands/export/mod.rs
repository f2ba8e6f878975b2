//! Export: writes one line per key, in byte order.
//!
//! It reads the `pages` of a snapshot, so all lines are of one moment. A token that may read only a part of the prefix
//! gets the keys that are `listed` for it.
//!
//! Tests: `tests/it/export.rs`, and with snapshots `integration-tests/tests/client/command`.

mod lines;
mod listed;
mod pages;

use std::{path::PathBuf, process, time::Duration};

use clap::Args;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};
use trandb_client::{Client, Reason, Snapshot, SnapshotId};
use trandb_common::{ErrorCode, limits::SNAPSHOT_TTL_MAX};

use self::lines::Lines;
use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::{
        interrupt::Interrupt,
        print,
        progress::{self, Totals},
    },
};

/// The longest wait for the end of the snapshot.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The life of the snapshot of an export to a file. The snapshot outlasts a killed export.
const FILE_SNAPSHOT_TTL: Duration = Duration::from_hours(1);

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Prefix of the keys
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,

    /// Write to a file, which is replaced only when the export is complete. A name that ends with .gz is compressed by
    /// gzip, and `-` is standard output
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,

    /// Read from this existing snapshot, and leave it open. By default the export opens its own snapshot
    #[arg(long, value_name = "ID")]
    snapshot: Option<SnapshotId>,
}

/// The origin of the values.
enum Origin {
    /// A snapshot that the export has opened, and must close.
    Own(Snapshot),
    Given(Snapshot),
    /// The snapshot of a listing, for a token that may not open one of the whole prefix.
    Listing,
}

pub(crate) async fn export(context: &Context, options: &Export) -> Result<(), Failure> {
    let mut lines = Lines::open(options.output.as_deref())?;
    let mut interrupt = Interrupt::listen_with_sigterm()?;
    // Ctrl-C does not cancel the opening: a snapshot with an unknown id could not be closed.
    let origin = Origin::open(&context.client, options, snapshot_ttl(&lines)).await;
    let origin = origin.map_err(|failure| lines.fail(failure))?;
    // A file does not block, and its export must remove it.
    if let (Origin::Own(snapshot), false) = (&origin, lines.replaces_file()) {
        close_on_sigterm(snapshot.clone());
    }
    let result = tokio::select! {
        biased;
        () = interrupt.pressed() => Err(interrupt.failure()),
        result = origin.read(&context.client, options, &mut lines) => result,
    };
    let left_open = match &origin {
        Origin::Own(snapshot) if !close(snapshot).await => Some(format!(
            "the snapshot may still be open: `trandb snapshot close {}` frees its memory",
            snapshot.id()
        )),
        _ => None,
    };
    result.map_err(|failure| {
        left_open
            .iter()
            .fold(lines.fail(failure), Failure::with_hint)
    })?;
    let (exported, totals) = lines.finish()?;
    let summary = Summary {
        exported,
        consistent: true,
        totals,
        note: left_open,
    };
    summary.say(context.json)
}

fn snapshot_ttl(lines: &Lines) -> Duration {
    if lines.replaces_file() {
        FILE_SNAPSHOT_TTL
    } else {
        // The reader of a pipe may take hours.
        SNAPSHOT_TTL_MAX
    }
}

impl Origin {
    async fn open(client: &Client, options: &Export, ttl: Duration) -> Result<Self, Failure> {
        if let Some(id) = options.snapshot {
            return Ok(Self::Given(client.snapshot_by_id(id)));
        }
        match client.snapshot(&options.prefix, ttl).await {
            Ok(snapshot) => Ok(Self::Own(snapshot)),
            Err(error) if error.code() == Some(ErrorCode::Forbidden.as_str()) => Ok(Self::Listing),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes all lines.
    async fn read(
        &self,
        client: &Client,
        options: &Export,
        lines: &mut Lines,
    ) -> Result<(), Failure> {
        let result = match self {
            Self::Own(snapshot) | Self::Given(snapshot) => {
                pages::export(snapshot.list(&options.prefix), lines).await
            }
            Self::Listing => listed::export(client, &options.prefix, lines).await,
        };
        result.map_err(|failure| match failure.reason {
            Some(Reason::SnapshotLost) => {
                failure.with_hint("export again when there are fewer writes")
            }
            Some(Reason::SnapshotEnded) => {
                failure.with_hint("`trandb export --snapshot ID` reads that snapshot")
            }
            _ => failure,
        })
    }
}

/// Returns whether the snapshot has certainly ended.
async fn close(snapshot: &Snapshot) -> bool {
    let closed = tokio::time::timeout(CLOSE_TIMEOUT, snapshot.close());
    matches!(closed.await, Ok(Ok(())))
}

/// Makes SIGTERM close the snapshot before the process ends. A task does so, since the export may be blocked in a
/// write.
fn close_on_sigterm(snapshot: Snapshot) {
    if let Ok(mut signals) = signal(SignalKind::terminate()) {
        tokio::spawn(async move {
            if signals.recv().await.is_some() {
                close(&snapshot).await;
                process::exit(Exit::Terminated.code().into());
            }
        });
    }
}

#[derive(Serialize)]
struct Summary {
    exported: u64,
    /// Always true: all lines are of one moment.
    consistent: bool,
    #[serde(flatten)]
    totals: Totals,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

impl Summary {
    fn say(&self, as_json: bool) -> Result<(), Failure> {
        if as_json {
            progress::say(&print::as_json(self)?);
            return Ok(());
        }
        let exported = progress::format_key_count(self.exported);
        let line = format!("exported {exported}: {}\n", self.totals);
        progress::say(line.as_bytes());
        if let Some(note) = &self.note {
            progress::say(format!("  note: {note}\n").as_bytes());
        }
        Ok(())
    }
}
