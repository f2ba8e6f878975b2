//! The commands `lock` and `elect`. Both hold a key under a session, and `elect` also publishes a value in it.
//!
//! Tests: `integration-tests/tests/client/command/locks.rs`.

mod holder;
mod process_tree;
mod roles;
pub(crate) mod signals;

use std::ffi::OsString;

use clap::{ArgGroup, Args};
use futures_util::StreamExt as _;
use serde::Serialize;
use serde_json::json;
use trandb_client::{Key, Leader, Version};

use self::{
    holder::{Holder, Terms},
    roles::Role,
};
use crate::{
    context::{Context, LazyContext},
    failure::Failure,
    io::{escape, export_format::Payload, print::print},
};

pub(crate) const LOCK_HELP: &str = "\
The lock is the key NAME. The client libraries respect the same lock. The lock is renewed while the
command runs, and released when the command ends. The exit code is that of the command, or 3 if the
lock was not acquired. If renewals fail, the command and its children are ended before the lock can
expire, and the exit code is 10. They are also ended if `trandb` is killed.

Signals and the terminal reach the command. A job that is stopped, as by Ctrl-Z, keeps its lock.
The command gets the endpoints of the lock in TRANDB_ENDPOINT, but no credentials from flags.

A command can outlive its lock if the machine pauses or the key is deleted. So each write of a nested
`trandb` to the lock's database commits only while the lock is held, and else exits with code 10.
--unguarded turns that off. Other programs can refuse a former holder by two more variables:
  TRANDB_LOCK_VERSION     the version of the key NAME, for a check in a transaction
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
#[command(group = ArgGroup::new("campaign").args(["ttl", "wait", "no_wait"]).multiple(true).requires("value"))]
pub(crate) struct Elect {
    /// The key of the election
    name: Key,

    /// The value to publish as the leader, such as an address
    value: Option<String>,

    /// The command that the leader runs, and its arguments
    #[arg(last = true, requires = "value")]
    command: Vec<OsString>,

    /// Print the leader, and then each change
    #[arg(long, conflicts_with_all = ["value", "command", "Terms"])]
    follow: bool,

    #[command(flatten)]
    terms: Terms,
}

impl Elect {
    pub(crate) fn is_candidate(&self) -> bool {
        self.value.is_some()
    }
}

pub(crate) async fn lock(context: &LazyContext<'_>, options: Lock) -> Result<(), Failure> {
    let campaign = Elect {
        name: options.name,
        value: Some(String::new()),
        command: options.command,
        follow: false,
        terms: options.terms,
    };
    elect(context, campaign).await
}

/// Only the holder of the key creates the context, since a token's file may be a pipe.
pub(crate) async fn elect(context: &LazyContext<'_>, options: Elect) -> Result<(), Failure> {
    let Some(value) = &options.value else {
        return observe(context.get()?, &options).await;
    };
    let front = match (options.command.split_first(), Role::of_this_process()) {
        (None, _) => None,
        (Some(_), Role::Front) => return roles::run_front().await,
        (Some(_), Role::Keeper { front }) => Some(front),
        (Some((program, arguments)), Role::Launcher { keeper }) => {
            return Err(roles::launch(keeper, program, arguments).await);
        }
    };
    let holder = Holder {
        context: context.get_for_holder()?,
        name: &options.name,
        value,
        terms: &options.terms,
        front,
    };
    Box::pin(holder.run()).await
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
