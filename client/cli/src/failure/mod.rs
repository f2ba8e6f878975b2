//! Failures of a command: a sentence for users, an object for programs, an exit code for scripts.
//!
//! Every error of the client and of the local system becomes a [`Failure`] here, so that the same
//! error always has the same exit code.
//!
//! Tests: `tests/it/exit_codes.rs`.

mod copies;

use std::{error::Error as StdError, io};

use serde::Serialize;
use trandb_client::{CheckFailure, Key, Problem, Reason, SessionId};
use trandb_common::ErrorCode;

pub(crate) use self::copies::{Refusal, is_full, reconnect_hint};
use crate::io::{
    escape, json,
    progress::{self, format_key_count},
};

/// The text with which rustls refuses the certificate of a server.
const REFUSED_CERTIFICATE: &str = "invalid peer certificate";

/// The texts with which rustls reports that a server has refused the certificate of the client.
const REFUSED_CLIENT_CERTIFICATE: [&str; 4] = [
    "alert: BadCertificate",
    "alert: CertificateExpired",
    "alert: CertificateRequired",
    "alert: UnknownCA",
];

/// The exit code of a failure. Success is 0, and clap exits with 2. `--help` has the table for
/// users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    KeyNotFound,
    Conflict,
    /// The server or the client refused the request: it did not happen, and would be refused again.
    Refused,
    /// The request did not happen, and may succeed later.
    RetryLater,
    OutcomeUnknown,
    /// A local file or stream.
    Local,
    /// The exit code of a process that SIGINT ended.
    Interrupted,
    /// The exit code of a process that SIGTERM ended.
    Terminated,
    /// The exit code of a process that SIGPIPE ended. Nothing is reported.
    PipeClosed,
    /// The total of `bank` has changed: transactions are not atomic.
    NotAtomic,
    /// `doctor` has found problems.
    Unhealthy,
    /// `verify` has found an anomaly.
    Anomaly,
    /// `verify` has no verdict.
    Undecided,
    /// `lock` or `elect` may have lost its key, or a write under them has found the key lost.
    LockLost,
    /// The command of `lock` or `elect` does not exist.
    CommandNotFound,
    /// The exit code of a command that this program has run. Nothing is reported.
    OfCommand(u8),
}

impl Exit {
    pub(crate) const fn code(self) -> u8 {
        match self {
            Self::KeyNotFound | Self::Anomaly => 1,
            Self::Undecided => 2,
            Self::Conflict => 3,
            Self::Refused => 4,
            Self::RetryLater => 5,
            Self::OutcomeUnknown => 6,
            Self::Local => 7,
            Self::NotAtomic => 8,
            Self::Unhealthy => 9,
            Self::LockLost => 10,
            Self::OfCommand(code) => code,
            Self::CommandNotFound => 127,
            Self::Interrupted => 130,
            Self::PipeClosed => 141,
            Self::Terminated => 143,
        }
    }

    /// The error code to report if the server has not sent a code.
    const fn name(self) -> &'static str {
        match self {
            Self::KeyNotFound => "key_not_found",
            Self::Conflict => "conflict",
            Self::Refused => "refused",
            Self::RetryLater => "unreachable",
            Self::OutcomeUnknown => "outcome_unknown",
            Self::Local | Self::CommandNotFound => "local_file",
            Self::Interrupted | Self::Terminated => "interrupted",
            Self::PipeClosed => "pipe_closed",
            Self::NotAtomic => "not_atomic",
            Self::Unhealthy => "unhealthy",
            Self::Anomaly => "anomaly",
            Self::Undecided => "undecided",
            Self::LockLost => "lock_lost",
            Self::OfCommand(_) => "command_failed",
        }
    }
}

/// The outcome of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    /// The write happened, but a later step failed.
    Committed,
    NotCommitted,
    Unknown,
}

/// The failure of a command.
#[derive(Debug)]
pub struct Failure {
    pub(crate) exit: Exit,
    /// The error code of the server or the client.
    code: Box<str>,
    message: String,
    cause: Option<String>,
    hint: Option<String>,
    problem: Option<Box<ServerError>>,
    /// The finer cause of the server's error.
    pub(crate) reason: Option<Reason>,
    pub(crate) refusal: Option<Refusal>,
    /// The outcome, if the exit code does not imply it.
    outcome: Option<Outcome>,
    /// The line of an import that failed.
    line: Option<u64>,
}

/// An error of the server, as it was sent.
#[derive(Debug, Serialize)]
struct ServerError {
    #[serde(flatten)]
    problem: Problem,
    /// Replaces the field of the problem, which cannot hold a range.
    #[serde(skip_serializing_if = "Option::is_none")]
    failed: Option<Vec<CheckFailure>>,
}

impl ServerError {
    fn new(mut problem: Problem, failures: &[CheckFailure]) -> Box<Self> {
        let failed = problem.failed.take().map(|_| failures.to_vec());
        Box::new(Self { problem, failed })
    }
}

impl Failure {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            exit,
            code: exit.name().into(),
            message: message.into(),
            cause: None,
            hint: None,
            problem: None,
            reason: None,
            refusal: None,
            outcome: match exit {
                Exit::KeyNotFound | Exit::Conflict | Exit::Refused | Exit::RetryLater => {
                    Some(Outcome::NotCommitted)
                }
                Exit::OutcomeUnknown => Some(Outcome::Unknown),
                _ => None,
            },
            line: None,
        }
    }

    pub(crate) fn refused(refusal: Refusal, message: impl Into<String>) -> Self {
        Self {
            refusal: Some(refusal),
            ..Self::new(Exit::Refused, message)
        }
    }

    /// Creates the failure of a local file or stream. `doing` names the action: "cannot write to
    /// x".
    pub(crate) fn local(doing: impl Into<String>, error: &io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self::new(Exit::PipeClosed, doing);
        }
        Self {
            cause: Some(error.to_string()),
            ..Self::new(Exit::Local, doing)
        }
    }

    pub(crate) fn key_not_found(key: &Key) -> Self {
        let message = format!("the key {key:?} has no value");
        let problem = Problem::new(ErrorCode::KeyNotFound, message.as_str());
        Self {
            problem: Some(ServerError::new(problem, &[])),
            ..Self::new(Exit::KeyNotFound, message)
        }
    }

    pub(crate) fn session_ended(id: SessionId) -> Self {
        let message = format!("the session {id} has ended");
        let problem = Problem::new(ErrorCode::Conflict, message.as_str());
        Self {
            problem: Some(ServerError::new(problem, &[])),
            reason: Some(Reason::SessionEnded),
            hint: reason_hint(Reason::SessionEnded).map(str::to_owned),
            ..Self::new(Exit::Conflict, message)
        }
    }

    /// Creates the failure of a read that the server has refused.
    pub(crate) fn from_problem(problem: Problem) -> Self {
        let exit = if problem.retryable {
            Exit::RetryLater
        } else {
            Exit::Refused
        };
        let failure = Self::new(exit, problem.detail.as_str());
        Self {
            hint: access_hint(&problem),
            problem: Some(ServerError::new(problem, &[])),
            ..failure
        }
    }

    /// Creates the failure of a read whose connection has failed.
    pub(crate) fn from_connection(doing: String, error: &reqwest::Error) -> Self {
        let cause = causes(error);
        let says = |text| cause.as_ref().is_some_and(|cause| cause.contains(text));
        let is_refused =
            says(REFUSED_CERTIFICATE) || REFUSED_CLIENT_CERTIFICATE.into_iter().any(says);
        let exit = if is_refused {
            Exit::Refused
        } else {
            Exit::RetryLater
        };
        Self {
            cause,
            hint: (is_refused || error.is_connect()).then(|| connect_hint(error)),
            ..Self::new(exit, doing)
        }
    }

    /// Chooses among the failures of several endpoints: a server's answer, else a refusal, else the first failure.
    pub(crate) fn most_telling(failures: Vec<Self>) -> Self {
        let rank = |it: &Self| (it.problem.is_none(), it.exit == Exit::RetryLater);
        let chosen = failures.into_iter().min_by_key(rank);
        chosen.unwrap_or_else(|| Self::new(Exit::Refused, "there is no endpoint"))
    }

    /// Creates the failure of an internal error.
    pub(crate) fn internal(error: &dyn StdError) -> Self {
        Self::new(Exit::OutcomeUnknown, format!("internal error: {error}"))
    }

    /// Replaces the message, and keeps the codes and the cause.
    pub(crate) fn with_message(mut self, message: String) -> Self {
        self.message = message;
        self
    }

    /// Sets the outcome of the write, if the exit code does not imply it.
    pub(crate) fn with_outcome(mut self, outcome: Outcome) -> Self {
        self.outcome = Some(outcome);
        self
    }

    /// Adds advice for the user.
    pub(crate) fn with_hint(mut self, hint: impl Into<String>) -> Self {
        let hint = hint.into();
        self.hint = Some(match self.hint {
            Some(before) => format!("{before}; {hint}"),
            None => hint,
        });
        self
    }

    /// The line of an import that failed, if any; the first is 1.
    pub fn line(&self) -> Option<u64> {
        self.line
    }

    /// Sets the line of an import that failed.
    pub(crate) fn at_line(mut self, line: u64) -> Self {
        self.message = format!("line {line}: {}", self.message);
        self.line = Some(line);
        self
    }

    /// Reports the failure on standard error. Errors of standard error are ignored.
    pub(crate) fn report(&self, as_json: bool) {
        if !matches!(self.exit, Exit::PipeClosed | Exit::OfCommand(_)) {
            self.print(as_json);
        }
    }

    /// Reports the failure, although another failure decides the `exit` code.
    pub(crate) fn report_under(self, exit: Exit, as_json: bool) {
        Self { exit, ..self }.print(as_json);
    }

    fn print(&self, as_json: bool) {
        let text = if as_json {
            json::to_line(&self.body()).unwrap_or_default()
        } else {
            self.text().into_bytes()
        };
        progress::say(&text);
    }

    /// Returns the message and its cause in one line.
    pub(crate) fn summary(&self) -> String {
        match &self.cause {
            Some(cause) => format!("{}: {cause}", self.message),
            None => self.message.clone(),
        }
    }

    fn text(&self) -> String {
        let line = |label: &str, text: &str| format!("{label}: {}\n", escape::message(text));
        let mut text = line("error", &self.message);
        text.extend(self.cause.iter().map(|cause| line("  cause", cause)));
        text.extend(self.hint.iter().map(|hint| line("  hint", hint)));
        text
    }

    fn body(&self) -> JsonFailure<'_> {
        let what = match &self.problem {
            Some(problem) => What::Problem(problem),
            None => What::Own {
                code: &self.code,
                detail: &self.message,
                cause: self.cause.as_deref(),
                outcome: self.outcome,
                retryable: self.exit == Exit::RetryLater,
            },
        };
        JsonFailure {
            what,
            reason: self.reason.map(Reason::as_str),
            refusal: self.refusal,
            exit_code: self.exit.code(),
            line: self.line,
            hint: self.hint.as_deref(),
        }
    }
}

/// The JSON form: the fields of the server's problem, and the command's own.
#[derive(Serialize)]
struct JsonFailure<'a> {
    #[serde(flatten)]
    what: What<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    /// A failure has either the server's reason or the command's.
    #[serde(rename = "reason", skip_serializing_if = "Option::is_none")]
    refusal: Option<Refusal>,
    exit_code: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<&'a str>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum What<'a> {
    Problem(&'a ServerError),
    Own {
        code: &'a str,
        detail: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        cause: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        outcome: Option<Outcome>,
        retryable: bool,
    },
}

impl From<trandb_client::Error> for Failure {
    fn from(error: trandb_client::Error) -> Self {
        let exit = if error.is_conflict() {
            Exit::Conflict
        } else if error.is_lock_lost() {
            Exit::LockLost
        } else if error.outcome() == trandb_client::Outcome::Unknown {
            Exit::OutcomeUnknown
        } else if error.code() == Some(ErrorCode::KeyNotFound.as_str()) {
            Exit::KeyNotFound
        } else if error.is_retryable() || error.is_moment_lost() {
            Exit::RetryLater
        } else {
            Exit::Refused
        };
        Self {
            code: error.code().unwrap_or(exit.name()).into(),
            cause: causes(&error),
            hint: hint(&error),
            reason: error.reason(),
            problem: error
                .problem()
                .map(|problem| ServerError::new(problem.clone(), error.check_failures())),
            ..Self::new(exit, error.to_string())
        }
    }
}

fn causes(error: &dyn StdError) -> Option<String> {
    let causes: Vec<String> = std::iter::successors(error.source(), |&error| error.source())
        .map(ToString::to_string)
        .collect();
    (!causes.is_empty()).then(|| causes.join(": "))
}

/// The libraries between rustls and here keep only the text of its errors.
fn connect_hint(error: &dyn StdError) -> String {
    const TLS_HINTS: [(&str, &str); 8] = [
        (
            "fatal alert",
            "the server has refused the handshake: is --client-cert valid, and of its --tls-client-ca?",
        ),
        (
            "for any names",
            "the server's certificate has no subjectAltName, and its common name does not count: make it with \
             `trandb certs`, or with `openssl req -addext subjectAltName=DNS:HOST`",
        ),
        (
            "for name",
            "use a host name of the server's certificate in --endpoint",
        ),
        (
            "expired",
            "the server's certificate has expired: replace the file of its --tls-cert",
        ),
        (
            "not valid yet",
            "the server's certificate is not valid yet: is the clock of this machine right?",
        ),
        (
            "causedasendentity",
            "the server's certificate is marked as an authority: if it is self-signed, name that very \
             certificate in --ca-cert",
        ),
        (
            REFUSED_CERTIFICATE,
            "--ca-cert must name the server's authority, and the server's --tls-cert must contain any \
             intermediate certificates",
        ),
        (
            "corrupt message",
            "the server does not speak TLS: write http://HOST:PORT in --endpoint, which sends a token in the clear",
        ),
    ];
    const OTHER: &str =
        "is the server running there? --endpoint or TRANDB_ENDPOINT says where it is";
    let causes = causes(error).unwrap_or_default().to_lowercase();
    let known = TLS_HINTS.iter().find(|(cause, _)| causes.contains(cause));
    known.map_or(OTHER, |(_, hint)| hint).to_owned()
}

fn access_hint(problem: &Problem) -> Option<String> {
    let hint = if problem.status == 401 {
        "TRANDB_TOKEN or --token-file must have a current token of the server"
    } else if problem.code == ErrorCode::WrongDatabase.as_str() {
        "a server has lost its data, or --endpoint or --database is wrong: `trandb doctor` shows each server. \
         `--database any` allows any database"
    } else {
        return None;
    };
    Some(hint.to_owned())
}

fn hint(error: &trandb_client::Error) -> Option<String> {
    if error.is_connect() {
        return Some(connect_hint(error));
    }
    if error.is_moment_lost() {
        return Some("discard the output, and repeat the command. `list` and `get` also take --consistent=false".to_owned());
    }
    if let Some(hint) = error.reason().and_then(reason_hint) {
        return Some(hint.to_owned());
    }
    if error.code() == Some(ErrorCode::RouteNotFound.as_str()) {
        return Some("is the server of an older release than this command?".to_owned());
    }
    if !error.is_conflict() {
        return access_hint(error.problem()?);
    }
    if !error.check_failures().is_empty() {
        return Some(failed_checks(error.check_failures()));
    }
    Some(match error.problem()?.current_version? {
        Some(version) => format!("the key has the version {version} now"),
        None => "the key has no value now".to_owned(),
    })
}

fn reason_hint(reason: Reason) -> Option<&'static str> {
    Some(match reason {
        Reason::SnapshotEnded => "`trandb snapshot open --ttl TIME` opens a new snapshot",
        Reason::SnapshotLost => "a restart or too many writes have discarded the old values",
        Reason::OutsideSnapshot => {
            "a snapshot has only the keys of the prefix that it was opened with"
        }
        Reason::TooManySnapshots => {
            "`trandb snapshot close ID` ends a snapshot that is no longer needed"
        }
        Reason::OutcomesFull => "`put` and `delete` go on with --no-id",
        Reason::SessionEnded => "its keys are deleted: `trandb session open` opens a new session",
        Reason::SessionFull => "delete some of the session's keys, or use a second session",
        Reason::SessionRequired => "name the session too: `trandb session list` shows the sessions",
        Reason::TooStale => "raise --max-age, or name more nodes in --endpoint",
        Reason::NoReplica => "name more nodes in --endpoint: another node may have a replica",
        Reason::Claimed => "another token does not help: `trandb claim list` shows the claims",
        Reason::ClaimEnded => {
            "a promotion, `trandb claim end` or a loss of data ends a claim: check the keys before you start again"
        }
        Reason::TooManyClaims => "`trandb claim end ID` ends a claim that is no longer needed",
        Reason::Loading => {
            "wait for the restore or the mirror, or repeat its command. `trandb claim list` shows its claim, and \
             `trandb claim end ID` gives it up"
        }
        Reason::ProtocolTooOld => "upgrade all nodes of the cluster",
        _ => return None,
    })
}

/// Describes the first few failed checks.
fn failed_checks(failed: &[CheckFailure]) -> String {
    const NAMED_MAX: usize = 5;
    let mut named: Vec<String> = failed.iter().take(NAMED_MAX).map(failed_check).collect();
    if failed.len() > NAMED_MAX {
        named.push(format!("and {} more", failed.len() - NAMED_MAX));
    }
    named.join("; ")
}

fn failed_check(check: &CheckFailure) -> String {
    if let Some(session) = check.session {
        return match &check.key {
            Some(key) => format!("the session {session} has no room for {key:?}"),
            None => format!("the session {session} has ended"),
        };
    }
    let [expected, actual] =
        [&check.expected, &check.actual].map(|text| text.as_deref().unwrap_or("absent"));
    match (&check.key, &check.at) {
        // The row of a condition does not repeat its requirement.
        (Some(key), Some(at)) if check.expected.is_none() => {
            format!("{at} fails for {key:?}, which is {actual}")
        }
        (Some(key), _) => format!("{key:?} is {actual}, the check says {expected}"),
        (None, at) => format!(
            "{} fails for the prefix {:?}, which has {}",
            at.as_deref().unwrap_or("a check"),
            check.prefix.as_deref().unwrap_or_default(),
            format_key_count(check.count.unwrap_or_default()),
        ),
    }
}
