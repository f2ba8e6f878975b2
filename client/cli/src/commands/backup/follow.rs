//! `backup --follow` and `backup verify DIRECTORY`.

use std::{path::Path, time::Duration};

use serde_json::json;
use trandb_archive::{Archive, Follower, Progress};

use crate::{
    commands::following::{Following, Lag},
    context::Context,
    failure::Failure,
    io::{output::Output, print::as_json},
};

/// Follows until Ctrl-C, or until a failure that would last.
pub(super) async fn follow(
    context: &Context,
    directory: &Path,
    keep: Duration,
    options: &Following,
) -> Result<(), Failure> {
    let follower = Follower::new(context.client.clone(), Archive::create(directory)?, keep);
    let lag = Lag::new(
        options,
        "trandb_backup_followed_timestamp_seconds",
        "saved all changes up to",
        context.json,
    );
    let report = |progress: Progress<'_>| {
        let event = match progress {
            Progress::Saved(time) => return lag.reached(time),
            Progress::Began(_) => "began",
            Progress::Resumed(_) => "resumed",
            Progress::Gap(_) => "gap",
            Progress::Pruned(_) => "pruned",
            Progress::NoNewBase(_) => "no_new_base",
        };
        lag.say(event, &progress.to_string());
    };
    lag.repeat(async || follower.run(&report).await).await
}

/// Reads all files of an archive, and prints the periods that it can restore.
pub(super) fn verify(directory: &Path, json: bool) -> Result<(), Failure> {
    let mut output = Output::stdout();
    for (index, period) in Archive::new(directory).verify()?.into_iter().enumerate() {
        let (first, last) = (period.first.to_string(), period.last.to_string());
        output.write(&if json {
            as_json(&json!({ "first": first, "last": last }))?
        } else {
            let gap = if index > 0 { "GAP\n" } else { "" };
            format!("{gap}every moment from {first} to {last}\n").into_bytes()
        })?;
    }
    output.finish()
}
