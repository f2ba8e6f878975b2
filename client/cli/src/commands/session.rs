//! The commands that open, renew and close sessions.

use clap::Subcommand;
use serde_json::json;
use trandb_client::{Error, SessionId, Ttl};

use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::print::{print, print_only_json},
    options::times::parse_ttl,
};

pub(crate) const AFTER_HELP: &str = "\
Example:
  session=$(trandb session open --ttl 30s)
  trandb put web/1 10.0.0.1:80 --session $session
  while trandb session renew $session; do sleep 10; done

Nothing renews a session in the background.";

#[derive(Debug, Subcommand)]
pub(crate) enum SessionCommand {
    /// Open a session, and print its id for --session
    Open {
        /// The session ends this long after its last renewal, at most a day
        #[arg(long, value_name = "TIME", value_parser = parse_ttl, default_value = "30s")]
        ttl: Ttl,
    },
    /// Begin the time to live again: exit code 3 if the session has ended
    Renew { id: SessionId },
    /// End a session, and wait until its keys are deleted; one that has ended is no error
    Close { id: SessionId },
}

pub(crate) async fn run(context: &Context, command: SessionCommand) -> Result<(), Failure> {
    let client = &context.client;
    let alive = |id: SessionId| json!({ "session": id, "ttl": id.ttl() });
    match command {
        SessionCommand::Open { ttl } => {
            let id = client.open_session(ttl.into()).await?.id();
            print(context, id, &alive(id))
        }
        SessionCommand::Renew { id } => {
            if !client.session_by_id(id).renew().await.map_err(repeatable)? {
                return Err(Failure::session_ended(id));
            }
            print_only_json(context, &alive(id))
        }
        SessionCommand::Close { id } => {
            client.session_by_id(id).close().await.map_err(repeatable)?;
            print_only_json(context, &json!({ "session": id, "closed": true }))
        }
    }
}

fn repeatable(error: Error) -> Failure {
    let failure = Failure::from(error);
    match failure.exit {
        Exit::OutcomeUnknown => failure.with_hint("repeat the command: that is harmless"),
        _ => failure,
    }
}
