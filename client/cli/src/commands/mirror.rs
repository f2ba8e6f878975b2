//! The commands `mirror`, `mirror status` and `mirror promote`.
//!
//! Tests: against servers, `integration-tests/tests/access/following.rs`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use trandb_archive::{
    Comparison, Consent, Error, MirrorError, MirrorProgress, MirrorState, StartOver, Time,
};
use trandb_client::{Client, Endpoint};

use super::following::{Following, Lag, future_warning, lag_seconds, with_lag};
use crate::{
    context::{Context, build_client},
    failure::{Exit, Failure, is_full},
    io::{interrupt::Interrupt, print::print, progress::format_key_count},
    options::{
        credentials::CredentialFlags,
        global::{Global, parse_endpoints},
    },
};

pub(crate) const AFTER_HELP: &str = "\
Examples:
  trandb --endpoint main:8080 mirror --to standby:8080            runs until it is stopped
  trandb --endpoint main:8080 mirror --to standby:8080 --dry-run  shows what a new full copy would do
  trandb --endpoint standby:8080 mirror status
  trandb --endpoint standby:8080 mirror status --source main:8080
  trandb --endpoint standby:8080 mirror promote                   before clients switch over";

#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true, disable_help_subcommand = true)]
pub(crate) struct Mirror {
    /// URL or HOST:PORT of the mirror. Separate several nodes of its cluster by commas
    #[arg(long, required = true, value_name = "URL", value_delimiter = ',')]
    to: Vec<String>,
    /// `to`, parsed.
    #[arg(skip)]
    target: Vec<Endpoint>,
    /// Mirror only the keys with this prefix
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Copy all keys again. This DELETES the mirror's keys in the prefix that the source does not have
    #[arg(long)]
    start_over: bool,
    /// Confirmation code. If the mirror may have the last copy of its keys, --start-over is refused and prints this
    /// code
    #[arg(long, value_name = "CODE", requires = "start_over")]
    confirm: Option<String>,
    /// Print how many keys a new full copy would write and delete, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// File with the token for the mirror. The source's credentials are never sent to the mirror
    #[arg(long, value_name = "FILE")]
    to_token_file: Option<PathBuf>,
    /// Like --ca-cert, for the mirror
    #[arg(long, value_name = "FILE")]
    to_ca_cert: Option<PathBuf>,
    /// Like --client-cert, for the mirror. The file must contain the private key too
    #[arg(long, value_name = "FILE")]
    to_client_cert: Option<PathBuf>,
    #[command(flatten)]
    following: Following,
    #[command(subcommand)]
    command: Option<MirrorCommand>,
}

impl Mirror {
    pub(crate) fn parse_target(&mut self) -> Result<(), clap::Error> {
        self.target = parse_endpoints("--to", &self.to, &self.credentials())?;
        if let Some(MirrorCommand::Status { source } | MirrorCommand::Promote { source, .. }) =
            &mut self.command
        {
            source.endpoints =
                parse_endpoints("--source", &source.addresses, &source.credentials())?;
        }
        Ok(())
    }

    fn credentials(&self) -> CredentialFlags {
        CredentialFlags::of_files(
            self.to_token_file.clone(),
            self.to_ca_cert.clone(),
            self.to_client_cert.clone(),
        )
    }
}

#[derive(Debug, Subcommand)]
enum MirrorCommand {
    /// Print which moment of the source the mirror holds
    ///
    /// Give the mirror's address in --endpoint. The exit code is 5 while the mirror holds no consistent copy, and 4 if
    /// the mirror may differ from its source, has lost its claim, or is partly promoted.
    Status {
        #[command(flatten)]
        source: Source,
    },
    /// Turn the mirror into an independent database
    ///
    /// Give the mirror's address in --endpoint. Mirroring ends, clients can write the keys, and keys with a time to
    /// live begin to expire.
    Promote {
        /// Promote the mirror even if its copy is not consistent, or if it may differ from its source
        #[arg(long, conflicts_with = "source")]
        yes: bool,
        /// Promote a mirror that has lost its state, which is the key trandb/mirror. Its remaining keys with a time to
        /// live begin to expire. If release a10e4ed has written them, they live 50 years too long
        #[arg(long, conflicts_with = "source")]
        without_state: bool,
        #[command(flatten)]
        source: Source,
    },
}

/// The source that a mirror is compared with.
#[derive(Debug, Args)]
struct Source {
    /// Compare all keys with the source at this URL or HOST:PORT first: exit code 3 if they differ
    #[arg(
        id = "source",
        long = "source",
        value_name = "URL",
        value_delimiter = ','
    )]
    addresses: Vec<String>,
    /// `addresses`, parsed.
    #[arg(skip)]
    endpoints: Vec<Endpoint>,
    /// File with the token for the source. The mirror's credentials are never sent to the source
    #[arg(long = "source-token-file", value_name = "FILE", requires = "source")]
    its_token_file: Option<PathBuf>,
    /// Like --ca-cert, for the source
    #[arg(long = "source-ca-cert", value_name = "FILE", requires = "source")]
    its_ca_cert: Option<PathBuf>,
    /// Like --client-cert, for the source; the file contains the key too
    #[arg(long = "source-client-cert", value_name = "FILE", requires = "source")]
    its_client_cert: Option<PathBuf>,
}

impl Source {
    fn credentials(&self) -> CredentialFlags {
        CredentialFlags::of_files(
            self.its_token_file.clone(),
            self.its_ca_cert.clone(),
            self.its_client_cert.clone(),
        )
    }

    /// Compares the mirror with the source, if one is named. `accepts_lag` allows changes that the mirror has yet to
    /// get.
    async fn compare(
        &self,
        context: &Context,
        accepts_lag: bool,
    ) -> Result<Option<Comparison>, Failure> {
        if self.endpoints.is_empty() {
            return Ok(None);
        }
        let source = connect(&context.global, &self.endpoints, &self.credentials())?;
        let mut interrupt = Interrupt::listen_with_sigterm()?;
        let compared = trandb_archive::compare(&source, &context.client, interrupt.pressed()).await;
        let compared = compared.map_err(|error| match error {
            Error::Database(_) => Failure::from(error)
                .with_hint("that request went to --source, which has flags of its own"),
            error => own_failure(error),
        });
        let comparison = compared?.ok_or_else(|| interrupt.failure())?;
        let Some(example) = comparison
            .example
            .as_ref()
            .filter(|_| comparison.different > 0 || !accepts_lag)
        else {
            return Ok(Some(comparison));
        };
        let (count, hint) = match comparison.different {
            0 => (
                comparison.lagging,
                "the mirror lacks the latest writes: stop the writers of the source, and let it catch up",
            ),
            count if comparison.has_gap => (
                count,
                "the source no longer has the changes that the mirror lacks. If it has lost data, the mirror may be the last copy",
            ),
            count => (
                count,
                "the mirror has lost data, a client has written to it while it had no claim, or an outage has shifted times to live, which a running mirror corrects",
            ),
        };
        let what = format!(
            "the mirror differs from its source in {}, such as {example:?}",
            format_key_count(count)
        );
        Err(Failure::new(Exit::Conflict, what).with_hint(hint))
    }
}

fn connect(
    global: &Global,
    endpoints: &[Endpoint],
    credentials: &CredentialFlags,
) -> Result<Client, Failure> {
    let (credentials, try_timeout) = (credentials.load()?, global.try_timeout());
    // `--database` concerns only `--endpoint`.
    let global = &Global {
        database: None,
        ..global.clone()
    };
    build_client(global, &credentials, endpoints, global.retries, try_timeout)
}

/// Converts an error of a subcommand, whose mirror is at --endpoint.
fn own_failure(error: Error) -> Failure {
    match error {
        Error::Target(ref cause) if is_full(cause) => Failure::from(error).with_hint(
            "a restart loses a mirror without a data directory. `trandb claim end` needs no room, and keeps the keys",
        ),
        Error::Target(error) => error.into(),
        error => error.into(),
    }
}

pub(crate) async fn run(context: &Context, options: &Mirror) -> Result<(), Failure> {
    match &options.command {
        None => mirror(context, options).await,
        Some(MirrorCommand::Status { source }) => status(context, source).await,
        Some(MirrorCommand::Promote {
            yes,
            without_state,
            source,
        }) => {
            let consent = match (without_state, yes) {
                (true, _) => Consent::WithoutState,
                (_, true) => Consent::Partial,
                _ => Consent::None,
            };
            promote(context, source, consent).await
        }
    }
}

async fn mirror(context: &Context, options: &Mirror) -> Result<(), Failure> {
    let target = connect(&context.global, &options.target, &options.credentials())?;
    let start_over = options.start_over.then(|| StartOver {
        confirmation: options.confirm.clone(),
    });
    let mirror = trandb_archive::Mirror::new(
        context.client.clone(),
        target,
        options.prefix.clone(),
        start_over,
    );
    if options.dry_run {
        return dry_run(context, &mirror).await;
    }
    let metric = "trandb_mirror_timestamp_seconds";
    let lag = Lag::new(
        &options.following,
        metric,
        "the mirror holds the source as of",
        context.json,
    );
    let report = |progress| match progress {
        MirrorProgress::Reached(time) => lag.reached(time),
        MirrorProgress::TargetLostData => {
            lag.reset();
            lag.say("target_lost_data", "the target has lost its data");
        }
        MirrorProgress::Copying(survey) => {
            lag.reset();
            let [overwritten, deleted] = [survey.overwritten, survey.deleted].map(format_key_count);
            lag.say("copying", &format!("copying all keys: this overwrites {overwritten}, and deletes {deleted} that the source lacks"));
        }
    };
    lag.repeat(async |mut interrupt| mirror.run(&report, interrupt.pressed()).await)
        .await
}

async fn dry_run(context: &Context, mirror: &trandb_archive::Mirror) -> Result<(), Failure> {
    let (survey, refusal) = mirror.dry_run().await?;
    let mut line = json!({ "added": survey.added, "overwritten": survey.overwritten, "deleted": survey.deleted });
    let [added, overwritten, deleted] =
        [survey.added, survey.overwritten, survey.deleted].map(format_key_count);
    let mut text = vec![format!(
        "a full copy would add {added}, overwrite {overwritten}, and delete {deleted}"
    )];
    if let Some(MirrorError::Unconfirmed { why, code, .. }) = refusal {
        text.push(format!(
            "the target may have the last copy of its keys: {why}"
        ));
        text.push(format!("the copy needs --start-over --confirm {code}"));
        (line["risk"], line["confirm"]) = (why.into(), code.into());
    }
    print(context, text.join("\n"), &line)
}

async fn status(context: &Context, source: &Source) -> Result<(), Failure> {
    let state = MirrorState::check(&context.client).await;
    let state = state.map_err(own_failure)?;
    let time = state.time();
    if let Some(warning) = future_warning(time) {
        return Err(Failure::new(
            Exit::RetryLater,
            format!("the mirror's lag is unknown, since {warning}"),
        ));
    }
    let comparison = source.compare(context, true).await?;
    let (mut line, mut text) = describe(
        "the mirror holds the source as of",
        time,
        comparison.as_ref(),
    );
    line["claim"] = json!(state.claim());
    text.push(match state.claim() {
        Some(id) => format!("the claim {id} keeps clients from writing its keys"),
        None => "it has no claim, so clients can write its keys: upgrade it, and restart `trandb mirror`".to_owned(),
    });
    print(context, text.join("\n"), &line)
}

async fn promote(context: &Context, source: &Source, consent: Consent) -> Result<(), Failure> {
    let comparison = source.compare(context, false).await?;
    let mut interrupt = Interrupt::listen_with_sigterm()?;
    let promoted = tokio::select! {
        () = interrupt.pressed() => return Err(interrupt.failure().with_hint("the same command completes the promotion")),
        promoted = trandb_archive::promote(&context.client, consent) => promoted,
    };
    let time = match promoted {
        // Such a promotion knows no moment.
        _ if consent == Consent::WithoutState => return promoted.map(drop).map_err(own_failure),
        Err(Error::Mirror(error @ MirrorError::Incomplete)) => {
            let failure = Failure::new(Exit::Refused, error.to_string());
            return Err(failure.with_hint("let the mirror go on, or accept that with --yes"));
        }
        promoted => promoted.map_err(own_failure)?,
    };
    let (line, text) = describe(
        "promoted: the database holds the source as of",
        time,
        comparison.as_ref(),
    );
    print(context, text.join("\n"), &line)
}

/// Returns a moment as JSON, and as lines of text.
fn describe(phrase: &str, time: Time, comparison: Option<&Comparison>) -> (Value, Vec<String>) {
    let mut line = json!({ "time": time.to_string(), "lag_seconds": lag_seconds(time) });
    let mut text = vec![format!("{phrase} {}", with_lag(time))];
    if let Some(Comparison { equal, lagging, .. }) = comparison {
        (line["equal"], line["lagging"]) = ((*equal).into(), (*lagging).into());
        let equal = format_key_count(*equal);
        text.push(format!(
            "compared with the source: {equal} equal, {lagging} changed there since"
        ));
    }
    (line, text)
}
