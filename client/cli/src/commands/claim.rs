//! The commands that list and end claims, and the lines about claims that other commands print.
//!
//! Tests: `tests/it/claims.rs`.

use clap::Subcommand;
use serde_json::json;
use trandb_archive::{Error, abandon, list_claims};
use trandb_client::{
    Client,
    claim::{Claim, ClaimId, ClaimPurpose},
};

use super::session::repeatable;
use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::{escape, print::print, table::print_rows},
};

pub(crate) const AFTER_HELP: &str = "\
A mirror or a restore claims its prefix, and the server refuses all other writes to these keys.
`trandb mirror promote` ends a mirror's claim, and a complete restore ends its own.

Example, to give up a restore:
  trandb claim list
  trandb claim end 3f9c0a71d2e4b856 --yes";

const STATE_KEPT: &str = ". The key trandb/mirror was not changed. If it names this claim, backups stop or have the \
                          mirror's time until `trandb mirror promote --yes`";

#[derive(Debug, Subcommand)]
pub(crate) enum ClaimCommand {
    /// List the claims; a token without admin sees only those whose whole prefix it may read
    List,
    /// Give up the mirror or the restore that holds a claim, so that all clients may write its keys
    ///
    /// Without --yes, the command only says what would follow, and the exit code is 4. The token must have the rights
    /// to read and write the claim's whole prefix.
    End {
        id: ClaimId,

        /// Accept that the keys may be incomplete
        #[arg(long)]
        yes: bool,
    },
}

pub(crate) async fn run(context: &Context, command: ClaimCommand) -> Result<(), Failure> {
    let claims = context.client.list_claims().await?;
    match command {
        ClaimCommand::List => {
            let head = ["CLAIM", "PURPOSE", "PREFIX"];
            print_rows(context, head, &[], &claims, |claim| {
                let prefix = match claim.prefix.as_str() {
                    "" => "(all keys)".to_owned(),
                    prefix => escape::line(prefix.as_bytes()),
                };
                [claim.id.to_string(), claim.purpose.to_string(), prefix]
            })
        }
        ClaimCommand::End { id, yes } => {
            let claim = claims.iter().find(|claim| claim.id == id);
            end(context, claim.ok_or_else(|| not_listed(id))?, yes).await
        }
    }
}

/// A narrow token does not see all claims, so a claim that is not listed may still exist.
fn not_listed(id: ClaimId) -> Failure {
    let what = format!("there is no claim {id}, or the token may not read its whole prefix");
    Failure::new(Exit::Refused, what).with_hint("`trandb claim list` shows the claims")
}

async fn end(context: &Context, claim: &Claim, is_confirmed: bool) -> Result<(), Failure> {
    let (id, mut consequence) = (claim.id, consequence(claim.purpose).to_owned());
    if !is_confirmed {
        let what = format!(
            "{}. If the claim ends, {consequence}. Nothing was changed: confirm with --yes",
            describe(claim)
        );
        return Err(Failure::new(Exit::Refused, what));
    }
    match abandon(&context.client, claim).await {
        Ok(true) => {}
        Ok(false) => consequence += STATE_KEPT,
        Err(Error::Database(error) | Error::Target(error)) => return Err(repeatable(error)),
        Err(error) => return Err(error.into()),
    }
    print(
        context,
        format!("the claim {id} has ended: {consequence}"),
        &json!({ "claim": id, "ended": true, "note": consequence }),
    )
}

/// Describes the state of the keys after an operator has ended their claim.
fn consequence(purpose: ClaimPurpose) -> &'static str {
    match purpose {
        ClaimPurpose::Mirror => {
            "the mirror stops, and may lack keys. Its keys begin to expire, and regular backups save them as they are"
        }
        _ => {
            "the restore stops, and the database may lack keys. Regular backups save them as they are"
        }
    }
}

/// Lists the claims for a report. A server that is too old for claims has none.
pub(crate) async fn list_for_report(client: &Client) -> Result<Vec<Claim>, Failure> {
    Ok(list_claims(client).await?.unwrap_or_default())
}

/// Describes a claim in one line, which is safe for a terminal.
pub(crate) fn describe(claim: &Claim) -> String {
    let keys = match claim.prefix.as_str() {
        "" => "all keys".to_owned(),
        prefix => escape::message(&format!("the keys with the prefix {prefix:?}")),
    };
    format!("claim {}: a {} holds {keys}", claim.id, claim.purpose)
}
