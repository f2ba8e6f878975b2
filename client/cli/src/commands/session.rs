//! The commands that open, renew, list and close sessions.

use clap::Subcommand;
use serde_json::json;
use trandb_client::{Error, SessionId, Ttl};

use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::{
        escape,
        print::{print, print_only_json},
        table::print_rows,
    },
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

        /// Store the session in the same shard as this partition. Give the partition's prefix, or any key in the
        /// partition
        #[arg(long, value_name = "PREFIX")]
        partition: Option<String>,
    },
    /// Restart a session's time to live; the exit code is 3 if the session has ended
    Renew { id: SessionId },
    /// List the sessions of all clients, each with one of its keys; needs an admin token
    List,
    /// End a session, and wait until its keys are deleted; succeeds even if the session has already ended
    Close { id: SessionId },
}

pub(crate) async fn run(context: &Context, command: SessionCommand) -> Result<(), Failure> {
    let client = &context.client;
    let alive = |id: SessionId| json!({ "session": id, "ttl": id.ttl() });
    match command {
        SessionCommand::Open { ttl, partition } => {
            let id = match partition {
                Some(partition) => client
                    .open_session_in(&partition, ttl.into())
                    .await?
                    .detach(),
                None => client.open_session(ttl.into()).await?.detach(),
            };
            print(context, id, &alive(id))
        }
        SessionCommand::Renew { id } => {
            if !client.session_by_id(id).renew().await.map_err(repeatable)? {
                return Err(Failure::session_ended(id));
            }
            print_only_json(context, &alive(id))
        }
        SessionCommand::List => list(context).await,
        SessionCommand::Close { id } => {
            client.session_by_id(id).close().await.map_err(repeatable)?;
            print_only_json(context, &json!({ "session": id, "closed": true }))
        }
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let mut page = context.client.list_sessions(None).await?;
    let mut sessions = std::mem::take(&mut page.sessions);
    while page.next.is_some() {
        page = context.client.list_sessions(page.next).await?;
        sessions.append(&mut page.sessions);
    }
    let head = ["SESSION", "TTL (S)", "REMAINING (S)", "KEYS", "ONE KEY"];
    print_rows(context, head, &[1, 2, 3], &sessions, |row| {
        let key = row.key.as_ref().map(|key| escape::message(key.as_str()));
        [
            row.session.to_string(),
            row.ttl.seconds().to_string(),
            row.remaining.to_string(),
            row.keys.to_string(),
            key.unwrap_or_default(),
        ]
    })
}

/// Converts the error of a request that may safely be sent twice.
pub(super) fn repeatable(error: Error) -> Failure {
    let failure = Failure::from(error);
    match failure.exit {
        Exit::OutcomeUnknown => failure.with_hint("repeat the command: that is harmless"),
        _ => failure,
    }
}
