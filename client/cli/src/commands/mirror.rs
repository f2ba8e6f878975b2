//! The commands `mirror`, `mirror status` and `mirror promote`.
//!
//! Tests: against servers, `integration-tests/tests/client/archives.rs`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;
use trandb_archive::{MirrorProgress, MirrorState, Time};
use trandb_client::Endpoint;

use super::following::{Following, Lag};
use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::{output::Output, print::as_json},
    options::{
        credentials::CredentialFlags,
        global::{Global, parse_endpoints},
    },
};

pub(crate) const AFTER_HELP: &str = "\
Examples:
  trandb --endpoint main:8080 mirror --to standby:8080            runs until it is stopped
  trandb --endpoint standby:8080 mirror status
  trandb --endpoint standby:8080 mirror promote                   before clients switch over";

#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true, disable_help_subcommand = true)]
pub(crate) struct Mirror {
    /// URL or HOST:PORT of the target; several of one cluster are separated by commas
    #[arg(long, required = true, value_name = "URL", value_delimiter = ',')]
    to: Vec<String>,
    /// `to`, parsed.
    #[arg(skip)]
    target: Vec<Endpoint>,
    /// Mirror only the keys with this prefix
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// DELETE the keys of the prefix in the target, and copy them again
    #[arg(long)]
    start_over: bool,
    /// File with the token for the target, which gets none of the source's credentials
    #[arg(long, value_name = "FILE")]
    to_token_file: Option<PathBuf>,
    /// Like --ca-cert, for the target
    #[arg(long, value_name = "FILE")]
    to_ca_cert: Option<PathBuf>,
    /// Like --client-cert, for the target; the file contains the key too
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
    /// Print the moment that the mirror at --endpoint holds: exit code 0, or 5 while it holds none
    Status,
    /// Make the mirror at --endpoint a database of its own: mirroring ends, and its keys begin to expire
    Promote {
        /// Accept a mirror whose keys are not those of one moment
        #[arg(long)]
        yes: bool,
    },
}

pub(crate) async fn run(
    context: &Context,
    global: &Global,
    options: &Mirror,
) -> Result<(), Failure> {
    match options.command {
        None => mirror(context, global, options).await,
        Some(MirrorCommand::Status) => status(context).await,
        Some(MirrorCommand::Promote { yes }) => {
            let time = trandb_archive::promote(&context.client, yes).await?;
            print(
                context,
                "promoted: the database holds the source as of",
                time,
            )
        }
    }
}

async fn mirror(context: &Context, global: &Global, options: &Mirror) -> Result<(), Failure> {
    let target = Context::new(&Global {
        endpoint: options.target.clone(),
        credentials: options.credentials(),
        ..global.clone()
    })?;
    let mirror = trandb_archive::Mirror {
        source: context.client.clone(),
        target: target.client,
        prefix: options.prefix.clone(),
    };
    if options.start_over {
        mirror.start_over().await?;
    }
    let metric = "trandb_mirror_timestamp_seconds";
    let lag = Lag::new(
        &options.following,
        metric,
        "the mirror holds the source as of",
        context.json,
    );
    let report = |progress| match progress {
        MirrorProgress::Copying => lag.say("copying", "copying all keys"),
        MirrorProgress::Reached(time) => lag.reached(time),
    };
    lag.repeat(async || mirror.run(&report).await).await
}

async fn status(context: &Context) -> Result<(), Failure> {
    match MirrorState::read(&context.client).await? {
        Some(state) if state.is_consistent() => {
            print(context, "the mirror holds the source as of", state.time())
        }
        Some(_) => {
            let what = "the mirror is in the middle of its first copy or of a large transaction";
            Err(Failure::new(Exit::RetryLater, what))
        }
        None => Err(Failure::new(Exit::Refused, "this database is no mirror")),
    }
}

fn print(context: &Context, phrase: &str, time: Time) -> Result<(), Failure> {
    let lag = Time::now().since(time).as_secs_f64();
    let mut output = Output::stdout();
    output.write(&if context.json {
        as_json(&json!({ "time": time.to_string(), "lag_seconds": lag }))?
    } else {
        format!("{phrase} {time}, {lag:.1} s ago\n").into_bytes()
    })?;
    output.finish()
}
