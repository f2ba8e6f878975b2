//! The commands that list and end claims, and the lines about claims that other commands print.
//!
//! Tests: `tests/it/claims.rs`.

use clap::Subcommand;
use serde_json::json;
use trandb_backup::RESTORE_KEY;
use trandb_client::{
    Client, Reason,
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

#[derive(Debug, Subcommand)]
pub(crate) enum ClaimCommand {
    /// List the claims; a token without admin sees only those whose whole prefix it may read
    List,
    /// End a claim, so that all clients may write its keys, and its mirror or restore may not
    ///
    /// Without --yes, the command only says what would follow, and the exit code is 4. The token must have the rights
    /// to read and write the claim's whole prefix.
    End {
        id: ClaimId,

        /// Accept that a restore stays incomplete, or that a mirror is not promoted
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
    let (id, consequence) = (claim.id, consequence(claim.purpose));
    if !is_confirmed {
        let what = format!(
            "{}. If the claim ends, {consequence}. Nothing was changed: confirm with --yes",
            describe(claim)
        );
        return Err(Failure::new(Exit::Refused, what));
    }
    context.client.end_claim(claim).await.map_err(repeatable)?;
    print(
        context,
        format!("the claim {id} has ended: {consequence}"),
        &json!({ "claim": id, "ended": true, "note": consequence }),
    )
}

/// Describes the state of the keys after an operator has ended their claim.
fn consequence(purpose: ClaimPurpose) -> String {
    match purpose {
        ClaimPurpose::Mirror => "the mirror stops, and its keys with a time to live never expire \
                                 unless it is promoted. `trandb mirror promote` ends the claim by itself, \
                                 and needs --yes once the claim is gone"
            .to_owned(),
        _ => format!(
            "the restore stops, and the database may lack keys. If the restore has left the key {RESTORE_KEY}, that \
             key stops all regular backups until `trandb delete {RESTORE_KEY}`"
        ),
    }
}

/// Lists the claims for a report. A server or a cluster that is too old for claims has none.
pub(crate) async fn list_for_report(client: &Client) -> Result<Vec<Claim>, Failure> {
    match client.list_claims().await {
        Err(error) if error.status().is_some_and(|status| status == 404) => Ok(Vec::new()),
        Err(error) if error.reason() == Some(Reason::ProtocolTooOld) => Ok(Vec::new()),
        result => Ok(result?),
    }
}

/// Describes a claim in one line, which is safe for a terminal.
pub(crate) fn describe(claim: &Claim) -> String {
    let keys = match claim.prefix.as_str() {
        "" => "all keys".to_owned(),
        prefix => escape::message(&format!("the keys with the prefix {prefix:?}")),
    };
    format!("claim {}: a {} holds {keys}", claim.id, claim.purpose)
}
