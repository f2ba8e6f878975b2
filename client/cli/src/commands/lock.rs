//! The commands `lock` and `elect`. Both hold a key under a session, and `elect` also publishes a value in it.
//!
//! Tests: `integration-tests/tests/client/command/locks.rs`.

use std::{ffi::OsString, time::Duration};

use clap::Args;
use futures_util::StreamExt as _;
use serde::Serialize;
use serde_json::json;
use trandb_client::{Key, Leader, Leadership, Session, Ttl, Version};

use super::supervisor::{EndSignals, Supervised};
use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::{escape, export_format::Payload, print::print},
    options::times::{parse_ttl, time_limit},
};

pub(crate) const LOCK_HELP: &str = "\
The lock is the key NAME. It excludes the locks of all client libraries. It is renewed while the
command runs, and released when the command ends. The exit code is that of the command, or 3 if the
lock was not acquired. If the lock may have expired, the command is ended, and the exit code is 10.

A paused command can outlive its lock, and so can one whose `trandb` was killed. Its environment has
what a resource needs to refuse it then:
  TRANDB_LOCK_VERSION     for the line `check NAME $TRANDB_LOCK_VERSION` of `trandb txn`
  TRANDB_FENCING_TOKEN    a number that is greater than that of every earlier holder

Example:
  trandb lock --no-wait lock/report -- ./make-report --monthly";

pub(crate) const ELECT_HELP: &str = "\
An election is a lock whose holder publishes a value: see `trandb lock --help`.

Examples:
  trandb elect leader/web 10.0.0.7:80 -- ./serve    runs ./serve once elected
  trandb elect leader/web 10.0.0.7:80               prints its fencing token, and leads until Ctrl-C
  trandb elect leader/web                           prints the leader's value: exit code 1 without one
  trandb elect leader/web --follow                  prints each leader, and an empty line for none";

#[derive(Debug, Args)]
pub(crate) struct Lock {
    /// The key of the lock
    name: Key,

    /// The command and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,

    #[command(flatten)]
    terms: Terms,
}

#[derive(Debug, Args)]
pub(crate) struct Elect {
    /// The key of the election
    name: Key,

    /// The value to publish as the leader, such as an address
    value: Option<String>,

    /// The command that the leader runs, and its arguments
    #[arg(last = true, requires = "value")]
    command: Vec<OsString>,

    /// Print the leader, and then each change
    #[arg(long, conflicts_with = "value")]
    follow: bool,

    #[command(flatten)]
    terms: Terms,
}

#[derive(Debug, Args)]
struct Terms {
    /// Others may take over this long after the last renewal
    #[arg(long, value_name = "TIME", value_parser = parse_ttl, default_value = "10s")]
    ttl: Ttl,

    /// Wait at most this long for another holder, instead of without a limit
    #[arg(long, value_name = "TIME", value_parser = time_limit)]
    wait: Option<Duration>,

    /// Do not wait for another holder
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,

    /// Time between SIGTERM and SIGKILL for a command that has lost its lock
    #[arg(long, value_name = "TIME", value_parser = time_limit, default_value = "2s")]
    kill_after: Duration,
}

pub(crate) async fn lock(context: &Context, options: Lock) -> Result<(), Failure> {
    let campaign = Elect {
        name: options.name,
        value: Some(String::new()),
        command: options.command,
        follow: false,
        terms: options.terms,
    };
    elect(context, campaign).await
}

pub(crate) async fn elect(context: &Context, options: Elect) -> Result<(), Failure> {
    let Some(value) = &options.value else {
        return observe(context, &options).await;
    };
    let mut signals = EndSignals::listen()?;
    let session = context
        .client
        .open_session(options.terms.ttl.into())
        .await?;
    let acquired = tokio::select! {
        acquired = acquire(context, &session, &options, value) => acquired,
        _ = signals.next() => Err(Failure::new(Exit::Interrupted, "interrupted before the lock was acquired")),
    };
    let result = match acquired {
        Ok(leadership) => hold(context, &leadership, &options, &mut signals).await,
        Err(failure) => Err(failure),
    };
    // After the time to live the server has ended the session by itself.
    let closed = tokio::time::timeout(options.terms.ttl.into(), session.close()).await;
    if let (Ok(Err(error)), Ok(())) = (closed, &result) {
        let failure = Failure::from(error).with_hint("the lock ends with its --ttl");
        failure.report(context.json);
    }
    result
}

async fn acquire(
    context: &Context,
    session: &Session,
    options: &Elect,
    value: &str,
) -> Result<Leadership, Failure> {
    let election = context.client.election(&options.name);
    let acquired = match options.terms.wait {
        _ if options.terms.no_wait => election.try_campaign(session, value).await?,
        Some(limit) => {
            let campaign = tokio::time::timeout(limit, election.campaign(session, value));
            campaign.await.ok().transpose()?
        }
        None => Some(election.campaign(session, value).await?),
    };
    acquired.ok_or_else(|| {
        Failure::new(
            Exit::Conflict,
            format!("{:?} has another holder", options.name),
        )
    })
}

/// Runs the command, or waits for a signal, for as long as the key is certainly held.
async fn hold(
    context: &Context,
    leadership: &Leadership,
    options: &Elect,
    signals: &mut EndSignals,
) -> Result<(), Failure> {
    let lost = |consequence| {
        let message = format!(
            "{:?} was deleted, or could not be renewed in time{consequence}",
            options.name
        );
        Failure::new(Exit::LockLost, message)
    };
    let token = leadership.fencing_token();
    let Some((program, arguments)) = options.command.split_first() else {
        // As text: the number exceeds what many readers of JSON can hold.
        print(
            context,
            token,
            &json!({ "key": options.name, "fencing_token": token.to_string() }),
        )?;
        return leadership
            .hold(signals.next())
            .await
            .map(drop)
            .ok_or_else(|| lost(""));
    };
    let variables = [
        ("TRANDB_FENCING_TOKEN", token.to_string()),
        ("TRANDB_LOCK_VERSION", leadership.version().to_string()),
    ];
    let mut running = None;
    // The command starts inside `hold`, which runs nothing under a lock that may have expired.
    let work = async {
        let started = Supervised::start(program, arguments, &variables)?;
        running.insert(started).wait(signals).await
    };
    if let Some(result) = leadership.hold(work).await {
        return result;
    }
    if let Some(command) = running {
        command.end(options.terms.kill_after).await;
    }
    Err(lost(": the command was ended"))
}

async fn observe(context: &Context, options: &Elect) -> Result<(), Failure> {
    let election = context.client.election(&options.name);
    if !options.follow {
        let leader = election.leader().await?;
        let leader = leader.ok_or_else(|| Failure::key_not_found(&options.name))?;
        return show(context, &options.name, Some(&leader));
    }
    let mut leaders = election.observe();
    while let Some(leader) = leaders.next().await {
        match leader {
            Ok(leader) => show(context, &options.name, leader.as_ref())?,
            Err(error) if error.is_retryable() => Failure::from(error)
                .with_hint("the command keeps trying")
                .report(context.json),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn show(context: &Context, key: &Key, leader: Option<&Leader>) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Shown<'a> {
        key: &'a Key,
        version: Version,
        fencing_token: String,
        #[serde(flatten)]
        payload: Payload<'a>,
    }
    let Some(leader) = leader else {
        return print(context, "", &json!({ "key": key, "version": null }));
    };
    let shown = Shown {
        key,
        version: leader.version,
        fencing_token: leader.fencing_token().to_string(),
        payload: Payload::of(&leader.value),
    };
    print(context, escape::line(&leader.value), &shown)
}
