//! The command `restore`.

use std::{
    num::NonZeroUsize,
    path::{Path, PathBuf},
};

use clap::Args;
use tokio::task::spawn_blocking;
use trandb_archive::{Archive, Choice, Origin as _, RestoreRecord, Resume, Time, rehearse_restore};

use super::{
    directory::{self, Wanted},
    file::BackupFile,
    origin::{Opened, Origin},
    repair::{Newer, Repair},
    state::State,
};
use crate::{
    commands::following::future_warning,
    context::Context,
    failure::{Exit, Failure, Refusal},
    io::{escape, interrupt::Interrupt, progress},
    options::times::moment,
};

const UNCLAIMED: &str =
    "the restore has no claim, so keep clients from writing. Only --resume continues it";

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct Restore {
    /// Backup file, `-` for standard input, or a directory with backups of any kind
    file: PathBuf,
    /// The moment to restore from a continuous backup, such as 2030-01-31T12:00:00Z, 2030-01-31T13:00:00+01:00 or '5m
    /// ago' [default: the newest state in the directory]
    #[arg(long, value_name = "TIME", value_parser = moment)]
    at: Option<Time>,
    /// If the database's clock was set back, the time of --at may have occurred more than once. Give 1 for its first
    /// occurrence, 2 for the second, and so on
    #[arg(long, value_name = "N", requires = "at")]
    occurrence: Option<NonZeroUsize>,
    /// Continue an interrupted restore that has no claim, or whose database was recovered. Missing keys are written
    /// only with --if-absent. Any other restore is continued without this flag
    #[arg(long, group = "in_use")]
    resume: bool,
    /// Restore only the keys with this prefix, into a database that is in use
    #[arg(long, group = "in_use")]
    prefix: Option<String>,
    /// With --prefix: write only the missing keys, and keep those that have changed or are new. With --resume:
    /// write the missing keys, even those that clients have deleted
    #[arg(long, requires = "in_use")]
    if_absent: bool,
    /// With --prefix: also overwrite the keys that have changed, and delete those that are new
    #[arg(long, requires = "prefix", conflicts_with_all = ["if_absent", "resume"])]
    replace: bool,
    /// Show what would be written and deleted, and change nothing
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn restore(context: &Context, options: &Restore) -> Result<(), Failure> {
    let mut interrupt = Interrupt::listen_with_sigterm()?;
    let mut opened = tokio::select! {
        () = interrupt.pressed() => return Err(interrupt.failure()),
        opened = open(context, options) => opened?,
    };
    let done = tokio::select! {
        biased;
        () = interrupt.pressed() => Err(interrupt.failure()),
        done = run(context, options, &mut opened) => done,
    };
    done.map_err(|failure| match &opened.origin {
        _ if failure.exit == Exit::Conflict || options.dry_run => failure,
        // These are found before the first write.
        origin if failure.refusal().is_some() && origin.can_rewind() => failure,
        origin => {
            // A time such as `5m ago` would name another moment.
            let at = options.at.map(|_| format!(" with --at {}", origin.time()));
            let what = options.prefix.as_ref().map_or("restore", |_| "repair");
            let needs_flags = !options.resume && opened.warnings.iter().any(|it| it == UNCLAIMED);
            let flags = needs_flags.then_some(", and add --resume --if-absent");
            let (at, flags) = (at.unwrap_or_default(), flags.unwrap_or_default());
            failure.with_hint(format!(
                "the {what} is incomplete: repeat the command{at}{flags}"
            ))
        }
    })
}

async fn run(context: &Context, options: &Restore, opened: &mut Opened) -> Result<(), Failure> {
    if let Some(prefix) = &options.prefix {
        let newer = match (options.if_absent, options.replace) {
            (true, _) => Newer::Keep,
            (_, true) => Newer::Replace,
            _ => Newer::Refuse,
        };
        let repair = Repair {
            prefix,
            newer,
            is_dry_run: options.dry_run,
        };
        return repair.run(context, opened).await;
    }
    let (target, origin) = (&context.client, &mut opened.origin);
    let resume = match (options.resume, options.if_absent) {
        (false, _) => Resume::No,
        (true, false) => Resume::Verify,
        (true, true) => Resume::IfAbsent,
    };
    let warn = || {
        if !context.json {
            progress::say(format!("warning: {UNCLAIMED}\n").as_bytes());
        }
        opened.warnings.push(UNCLAIMED.to_owned());
    };
    let restored = if options.dry_run {
        rehearse_restore(target, origin, resume).await.map(Some)
    } else {
        let restored = trandb_archive::restore(target, origin, resume, warn);
        Box::pin(restored).await.map(|()| None)
    };
    let mut summary = origin.summary();
    (summary.from, summary.warnings) = (opened.from.clone(), opened.warnings.clone());
    match restored? {
        Some(present) => summary.say_dry_run(present, context.json),
        None => summary.say("restored", context.json),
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

/// Opens the origin. Prints the choice and the warnings, unless the output is JSON.
async fn open(context: &Context, options: &Restore) -> Result<Opened, Failure> {
    let (path, wanted) = (options.file.clone(), wanted(context, options).await?);
    let opened = spawn_blocking(move || {
        let mut warnings = Vec::new();
        let opened = open_path(&path, wanted, &mut warnings);
        (opened, warnings)
    });
    let (opened, mut warnings) = opened.await.map_err(|error| Failure::internal(&error))?;
    let (origin, state) =
        opened.map_err(|failure| warnings.iter().fold(failure, Failure::with_hint))?;
    warnings.extend(future_warning(origin.time()));
    warnings.extend(other_database_warning(context, options, &origin).await?);
    let choice = state.iter().map(|state| format!("reading {state}"));
    let lines = choice.chain(warnings.iter().map(|it| format!("warning: {it}")));
    for line in lines.filter(|_| !context.json) {
        progress::say(format!("{}\n", escape::message(&line)).as_bytes());
    }
    Ok(Opened {
        origin,
        from: state.map(|state| state.path.display().to_string()),
        warnings,
    })
}

/// Blocks for the disk.
fn open_path(
    path: &Path,
    wanted: Wanted,
    warnings: &mut Vec<String>,
) -> Result<(Origin, Option<State>), Failure> {
    if path.is_dir() {
        return directory::choose(path, wanted, warnings).map(|(it, state)| (it, Some(state)));
    }
    let file = BackupFile::open(path)?;
    if let Wanted::Moment(_) = wanted {
        let failure = Failure::refused(Refusal::WrongFlag, "a single backup has one moment only");
        return Err(failure.with_hint("--at needs the directory of `trandb backup --follow`"));
    }
    if Archive::is_base(path) {
        let warning = "this file lacks the changes that lie beside it: name its directory instead";
        warnings.push(warning.to_owned());
    }
    Ok((file.into(), None))
}

/// An interrupted restore goes on with its state, although the directory may have newer ones by now.
async fn wanted(context: &Context, options: &Restore) -> Result<Wanted, Failure> {
    let named = options.at.map(|at| Choice::At(at, options.occurrence));
    let named = named.map_or(Wanted::Newest, Wanted::Moment);
    if options.prefix.is_some() || options.occurrence.is_some() || !options.file.is_dir() {
        return Ok(named);
    }
    let Some((record, _)) = RestoreRecord::read(&context.client).await? else {
        return Ok(named);
    };
    Ok(match (record.moment, options.at) {
        (None, None) => Wanted::File(record.time),
        (Some(place), at) if at.is_none_or(|at| at == place.time()) => {
            Wanted::Moment(Choice::Again(place))
        }
        _ => named,
    })
}
