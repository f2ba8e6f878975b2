//! Acquires the key of a lock or an election, holds it for a command or until a signal, and releases it.

use std::{
    future::pending, os::unix::process::ExitStatusExt as _, process::ExitStatus, time::Duration,
};

use clap::Args;
use nix::unistd::Pid;
use serde_json::json;
use tokio::time::{sleep, timeout};
use trandb_client::{Error, Key, Leadership, Outcome, Reason, Session, Ttl};

use super::{
    process_tree::{ProcessTree, Scope},
    roles::{front_killed, start_launcher},
    signals::{END_REQUESTS, Signals, TYPED_NOTICE},
};
use crate::{
    commands::child::result_of,
    context::Context,
    failure::{Exit, Failure},
    io::{print::print, progress},
    options::{
        inherited_locks::{self, InheritedLock},
        times::{parse_ttl, time_limit},
    },
};

/// The delay before a waiter replaces its session.
const REOPEN_DELAY: Duration = Duration::from_secs(1);

/// The wait for the notice of a Ctrl-C that has ended a command, but not its children.
const NOTICE_TIMEOUT: Duration = Duration::from_millis(250);

/// The timeout of the check that the key is still held, after the command has ended.
const LAST_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(super) struct Terms {
    /// The lock expires this long after its last renewal. Another client can then take the lock
    #[arg(long, value_name = "TIME", value_parser = parse_ttl, default_value = "10s")]
    ttl: Ttl,

    /// Wait at most this long for the lock to become free [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = time_limit)]
    wait: Option<Duration>,

    /// Exit with code 3 at once if another client holds the lock
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,

    /// When the command must be stopped, wait this long between SIGTERM and SIGKILL. If the lock cannot be renewed, the
    /// wait is at most a third of --ttl
    #[arg(long, value_name = "TIME", value_parser = time_limit, default_value = "2s", requires = "command")]
    kill_after: Duration,
}

pub(super) struct Holder<'a> {
    pub(super) context: &'a Context,
    pub(super) name: &'a Key,
    pub(super) value: &'a str,
    pub(super) terms: &'a Terms,
    /// The parent, if this process is the [keeper](super::roles) of a command.
    pub(super) front: Option<Pid>,
}

impl Holder<'_> {
    pub(super) async fn run(&self) -> Result<(), Failure> {
        let mut signals = Signals::listen()?;
        let mut session = tokio::select! {
            session = self.open_session() => session?,
            failure = self.interrupted(&mut signals) => return Err(failure),
        };
        let acquired = tokio::select! {
            biased;
            failure = self.interrupted(&mut signals) => Err(failure),
            acquired = self.acquire(&mut session) => acquired,
        };
        let result = match (acquired, self.front) {
            (Ok(leadership), Some(_)) => {
                self.run_command(&session, &leadership, &mut signals).await
            }
            (Ok(leadership), None) => self.lead(&leadership, &mut signals).await,
            (Err(failure), _) => Err(failure),
        };
        // After the time to live the server has ended the session by itself.
        let closed = timeout(session.ttl(), session.close()).await;
        if let (Ok(Err(error)), Ok(())) = (closed, &result) {
            let failure = Failure::from(error).with_hint("the lock ends with its --ttl");
            failure.report(self.context.json);
        }
        result
    }

    async fn open_session(&self) -> Result<Session, Error> {
        self.context
            .client
            .open_session_in(self.name.as_str(), self.terms.ttl.into())
            .await
    }

    async fn interrupted(&self, signals: &mut Signals) -> Failure {
        tokio::select! {
            _ = signals.next() => Failure::new(Exit::Interrupted, "interrupted before the lock was acquired"),
            failure = self.orphaned() => failure,
        }
    }

    async fn orphaned(&self) -> Failure {
        match self.front {
            Some(front) => front_killed(front).await,
            None => pending().await,
        }
    }

    async fn acquire(&self, session: &mut Session) -> Result<Leadership, Failure> {
        let election = self.context.client.election(self.name);
        let acquired = election.try_campaign(session, self.value).await;
        if let Some(leadership) = acquired.map_err(|error| self.not_acquired(error))? {
            return Ok(leadership);
        }
        let held = format!("{:?} has another holder", self.name);
        if self.terms.no_wait {
            return Err(Failure::new(Exit::Conflict, held));
        }
        if !self.context.json {
            progress::tell(&format!("waiting: {held}"));
        }
        let limit = self.terms.wait.unwrap_or(Duration::MAX);
        let acquired = timeout(limit, self.wait_for_key(session)).await;
        Ok(acquired.map_err(|_| Failure::new(Exit::Conflict, held))??)
    }

    /// Replaces the client's advice for an unknown outcome, since a user cannot repeat this write under its id.
    fn not_acquired(&self, error: Error) -> Failure {
        if error.outcome() != Outcome::Unknown {
            return error.into();
        }
        let name = self.name;
        Failure::from(error)
            .with_message(format!("the request for {name:?} got no certain answer, and nothing has run"))
            .with_hint("repeat the command: if this attempt has taken the key, the key expires after --ttl")
    }

    /// Outlasts an outage and Ctrl-Z, which may both end the session. A key of the replaced session ends with it.
    async fn wait_for_key(&self, session: &mut Session) -> Result<Leadership, Error> {
        let election = self.context.client.election(self.name);
        let mut acquired = election.campaign(session, self.value).await;
        while acquired.as_ref().is_err_and(is_temporary) {
            sleep(REOPEN_DELAY).await;
            let again = async {
                *session = self.open_session().await?;
                election.campaign(session, self.value).await
            };
            acquired = again.await;
        }
        acquired
    }

    /// Prints the fencing token, and holds the key until a signal.
    async fn lead(&self, leadership: &Leadership, signals: &mut Signals) -> Result<(), Failure> {
        // As text: the number exceeds what many readers of JSON can hold.
        let token = leadership.fencing_token().to_string();
        print(
            self.context,
            &token,
            &json!({ "key": self.name, "fencing_token": token }),
        )?;
        let signal = leadership.hold(signals.next()).await;
        signal.map(drop).ok_or_else(|| self.lost(""))
    }

    /// Runs the command for as long as the key is certainly held.
    async fn run_command(
        &self,
        session: &Session,
        leadership: &Leadership,
        signals: &mut Signals,
    ) -> Result<(), Failure> {
        let mut variables = vec![
            (
                "TRANDB_FENCING_TOKEN",
                leadership.fencing_token().to_string(),
            ),
            ("TRANDB_LOCK_VERSION", leadership.version().to_string()),
            ("TRANDB_ENDPOINT", self.context.global.endpoint_list()),
        ];
        let database = self.context.global.database.clone();
        variables.extend(database.map(|id| ("TRANDB_DATABASE", id)));
        if !self.context.global.unguarded {
            variables.push((
                inherited_locks::VARIABLE,
                self.locks_with(leadership).await?,
            ));
        }
        let (grace, lost) = (self.terms.kill_after, || {
            self.lost(": the command was ended")
        });
        // Renew after a slow acquisition, so that the command does not start within its grace period.
        if session.time_left() < session.ttl() / 2 {
            let _ = timeout(session.time_left(), session.renew()).await;
        }
        let (mut running, mut is_ending) = (None, false);
        // The command starts inside `hold`, which runs nothing under a lock that may have expired.
        let work = async {
            let command = running.insert(start_launcher(variables)?);
            let (scope, result) = tokio::select! {
                (status, was_asked_to_end) = pass_signals(command, signals) => {
                    if status.signal().is_none() && !was_asked_to_end {
                        return result_of(Ok(status));
                    }
                    // A shell that dies, or exits in a trap, leaves its present step running.
                    (Scope::Job, result_of(Ok(status)))
                },
                () = expires_soon(session, grace) => (Scope::All, Err(lost())),
                failure = self.orphaned() => (Scope::All, Err(failure)),
            };
            is_ending = true;
            command.end(scope, grace).await;
            result
        };
        if let Some(result) = leadership.hold(work).await {
            return match result {
                Ok(()) => self.check_still_held(leadership).await,
                // The exit code stays that of the failed command.
                Err(failure) if matches!(failure.exit, Exit::OfCommand(_)) => {
                    if let Err(loss) = self.check_still_held(leadership).await {
                        loss.report_under(failure.exit, self.context.json);
                    }
                    Err(failure)
                }
                Err(failure) => Err(failure),
            };
        }
        match &mut running {
            Some(command) if is_ending => command.kill(Scope::All).await,
            Some(command) => command.end(Scope::All, grace).await,
            None => {}
        }
        Err(lost())
    }

    /// Returns the locks that guard the command's writes, as the value of their variable.
    async fn locks_with(&self, leadership: &Leadership) -> Result<String, Failure> {
        let mut locks = inherited_locks::read()?;
        locks.push(InheritedLock {
            key: self.name.clone(),
            version: leadership.version(),
            endpoints: self.context.global.endpoint_urls(),
            database: self.context.client.database_id().await?,
        });
        serde_json::to_string(&locks).map_err(|error| Failure::internal(&error))
    }

    /// Fails if the key was deleted since the last renewal. Succeeds if the server does not respond, and then relies on
    /// the session's time to live.
    async fn check_still_held(&self, leadership: &Leadership) -> Result<(), Failure> {
        let found = timeout(LAST_CHECK_TIMEOUT, self.context.client.stat(self.name)).await;
        match found {
            Ok(Ok(Some(key))) if key.version == leadership.version() => Ok(()),
            Ok(Err(error)) if !error.is_wrong_database() => Ok(()),
            Ok(_) => Err(self.lost(": the command has finished without it")),
            Err(_) => Ok(()),
        }
    }

    fn lost(&self, consequence: &str) -> Failure {
        let name = self.name;
        let message = format!("{name:?} was deleted, or could not be renewed in time{consequence}");
        Failure::new(Exit::LockLost, message)
    }
}

fn is_temporary(error: &Error) -> bool {
    error.is_retryable()
        || error.outcome() == Outcome::Unknown
        || error.reason() == Some(Reason::SessionEnded)
}

/// Passes `signals` on until the command ends. Also returns whether one of them has asked it to end.
async fn pass_signals(command: &mut ProcessTree, signals: &mut Signals) -> (ExitStatus, bool) {
    let mut was_asked_to_end = false;
    let status = loop {
        let signal = tokio::select! {
            status = command.wait() => break status,
            received = signals.next() => received.signal,
        };
        if signal == TYPED_NOTICE {
            was_asked_to_end = true;
        } else if END_REQUESTS.contains(&signal) {
            was_asked_to_end = true;
            command.signal(Scope::Job, signal);
        } else {
            command.signal_child(signal);
        }
    };
    if !was_asked_to_end && status.signal().is_none() && command.has_orphans() {
        let late = timeout(NOTICE_TIMEOUT, signals.next()).await;
        was_asked_to_end = late
            .is_ok_and(|late| late.signal == TYPED_NOTICE || END_REQUESTS.contains(&late.signal));
    }
    (status, was_asked_to_end)
}

/// Returns `grace` before the session may expire, so that the command can end under its lock. The grace is at most a
/// third of the time to live.
async fn expires_soon(session: &Session, grace: Duration) {
    let grace = grace.min(session.ttl() / 3);
    while let Some(margin) = session.time_left().checked_sub(grace) {
        sleep(margin).await;
    }
}
