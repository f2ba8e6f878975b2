//! The command `restore`.

use std::{num::NonZeroUsize, path::PathBuf};

use clap::Args;
use tokio::task::spawn_blocking;
use trandb_archive::{Archive, Choice, Origin as _, RestoreRecord, Time};

use super::{
    origin::Origin,
    repair::{Newer, repair},
};
use crate::{
    commands::following::future_warning,
    context::Context,
    failure::{Exit, Failure},
    io::{interrupt::Interrupt, progress},
    options::times::moment,
};

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// Backup file, `-` for standard input, or the directory of a continuous backup
    file: PathBuf,
    /// The moment to restore from a continuous backup, such as 2030-01-31T12:00:00Z, 2030-01-31T13:00:00+01:00 or '5m
    /// ago' [default: the last saved moment]
    #[arg(long, value_name = "TIME", value_parser = moment)]
    at: Option<Time>,
    /// If the database's clock was set back, the time of --at may have occurred more than once. Give 1 for its first
    /// occurrence, 2 for the second, and so on
    #[arg(long, value_name = "N", requires = "at")]
    occurrence: Option<NonZeroUsize>,
    /// Continue an interrupted restore of the same backup and moment
    #[arg(long)]
    resume: bool,
    /// Restore only the keys with this prefix, into a database that is in use
    #[arg(long, conflicts_with = "resume")]
    prefix: Option<String>,
    /// With --prefix: write only the missing keys, and keep those that have changed or are new
    #[arg(long, requires = "prefix")]
    if_absent: bool,
    /// With --prefix: also overwrite the keys that have changed, and delete those that are new
    #[arg(long, requires = "prefix", conflicts_with = "if_absent")]
    replace: bool,
}

pub(crate) async fn restore(context: &Context, options: &Restore) -> Result<(), Failure> {
    let mut interrupt = Interrupt::listen_with_sigterm()?;
    let (mut origin, warnings) = tokio::select! {
        () = interrupt.pressed() => return Err(interrupt.failure()),
        origin = open(context, options) => origin?,
    };
    let Some(prefix) = &options.prefix else {
        let restored = tokio::select! {
            biased;
            () = interrupt.pressed() => Err(interrupt.failure()),
            restored = trandb_archive::restore(&context.client, &mut origin, options.resume) => restored,
        };
        let mut summary = origin.summary();
        summary.warnings = warnings;
        restored.map_err(|failure| with_resume_hint(failure, &origin))?;
        return summary.say("restored", context.json);
    };
    let newer = match (options.if_absent, options.replace) {
        (true, _) => Newer::Keep,
        (_, true) => Newer::Replace,
        _ => Newer::Refuse,
    };
    tokio::select! {
        biased;
        () = interrupt.pressed() => Err(interrupt.failure().with_hint("the repair may be incomplete: repeat the command")),
        repaired = repair(context, origin, prefix, newer, warnings) => repaired,
    }
}

/// Returns a warning if a repair uses the archive of another database. This is not an error, because a restored
/// database has a new id.
async fn other_database_warning(
    context: &Context,
    options: &Restore,
    origin: &Origin,
) -> Result<Option<String>, Failure> {
    let Some(moment) = origin.place().filter(|_| options.prefix.is_some()) else {
        return Ok(None);
    };
    let archived = Archive::new(&options.file).database_of(&moment)?;
    let present = context.client.cluster_overview().await?.database;
    let ids = archived
        .zip(present)
        .filter(|(archived, present)| archived != present);
    Ok(ids.map(|(archived, present)| {
        format!("the archive is of the database {archived}, and this one is {present}")
    }))
}

/// Returns the origin with the warnings about it. It prints them, unless the output is JSON.
async fn open(context: &Context, options: &Restore) -> Result<(Origin, Vec<String>), Failure> {
    let (path, choice, mut warnings) = (
        options.file.clone(),
        choose(context, options).await?,
        Vec::new(),
    );
    let opened = spawn_blocking(move || {
        Origin::open(&path, choice, &mut warnings).map(|origin| (origin, warnings))
    });
    let (origin, mut warnings) = opened.await.map_err(|error| Failure::internal(&error))??;
    warnings.extend(future_warning(origin.time()));
    warnings.extend(other_database_warning(context, options, &origin).await?);
    for warning in warnings.iter().filter(|_| !context.json) {
        progress::say(format!("warning: {warning}\n").as_bytes());
    }
    Ok((origin, warnings))
}

/// A resume goes on with the moment of the interrupted restore.
async fn choose(context: &Context, options: &Restore) -> Result<Choice, Failure> {
    let named = options.at.map(|at| Choice::At(at, options.occurrence));
    if !options.resume || !options.file.is_dir() {
        return Ok(named.unwrap_or(Choice::Last));
    }
    let recorded = RestoreRecord::read(&context.client)
        .await?
        .and_then(|record| record.moment());
    let again = recorded.filter(|place| {
        options.at.is_none_or(|at| at == place.time()) && options.occurrence.is_none()
    });
    again.map(Choice::Again).or(named).ok_or_else(|| {
        let what = "the database has no record of an interrupted restore from a directory";
        Failure::new(Exit::Refused, what)
            .with_hint("name the moment with --at, or leave --resume out")
    })
}

fn with_resume_hint(failure: Failure, origin: &Origin) -> Failure {
    let resume = match origin {
        _ if failure.exit == Exit::Conflict => return failure,
        Origin::Moment(moment, _) => format!("--resume --at {}", moment.time()),
        Origin::File(_) => "--resume".to_owned(),
    };
    failure.with_hint(format!("the restore is incomplete: {resume} continues it"))
}
