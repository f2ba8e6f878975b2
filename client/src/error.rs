//! Errors: the cause, the outcome of the write, and whether a retry is safe.

mod message;

use std::{error::Error as StdError, time::Duration};

use http::{StatusCode, Uri};
use trandb_common::{
    ErrorCode, InvalidKey, InvalidTransaction, Key, Outcome, Problem, Reason, TransactionId,
    ValueTooLarge, Version, path,
    wire::transaction::{CheckFailure, FailedCheck},
};

use crate::{
    Endpoint, TransportError,
    effect::Effect,
    transport::{BoxError, Stage},
};

/// The reason to refuse a value whose end is not certain.
pub(crate) const MAY_BE_CUT: &str = "has no Content-Length, so its value may be cut off";

/// The error of a failed call.
///
/// Its message states what happened, the outcome of the write and whether a retry is safe. Its
/// [sources](StdError::source) give the cause. Programs use the predicates.
///
/// ```
/// use trandb_client::{Error, Outcome};
///
/// fn what_now(error: &Error) -> &'static str {
///     if error.is_conflict() {
///         "read the key and decide anew"
///     } else if error.is_retryable() {
///         "try again later"
///     } else {
///         match error.outcome() {
///             Outcome::NotCommitted => "nothing happened; give up, or change the request",
///             Outcome::Unknown => "read the key to see whether it happened",
///         }
///     }
/// }
/// # let refused = trandb_client::Client::connect("nonsense").unwrap_err();
/// # assert!(what_now(&refused).starts_with("nothing happened"));
/// ```
#[derive(Debug)]
pub struct Error(Box<Inner>);

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent marks")]
struct Inner {
    kind: Kind,
    effect: Effect,
    attempts: u32,
    transaction: Option<TransactionId>,
    /// The most telling failure of any attempt. It only explains a missing response, and decides nothing.
    other_attempt: Option<String>,
    /// The server's permanent refusal of the last attempt, while an earlier copy of the write may still arrive.
    refusal: Option<Kind>,
    /// The key or the prefix that was refused, such as `key "a"`.
    subject: Option<String>,
    is_unmet_condition: bool,
    /// Whether the call has drawn the id of its write, so that the next call would have another one.
    has_drawn_id: bool,
    /// Whether the request changes the cluster, and writes no key.
    is_cluster_change: bool,
    is_moment_lost: bool,
}

/// The cause of the last attempt's failure.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Kind {
    /// The settings of the client or of a request are invalid.
    #[error("{reason}")]
    Configuration {
        reason: &'static str,
        source: Option<BoxError>,
    },
    #[error("nothing was sent: {0}")]
    InvalidKey(InvalidKey),
    #[error("nothing was sent: {0}")]
    ValueTooLarge(ValueTooLarge),
    #[error("nothing was sent: a page of a listing has 1 to {most} keys, not {actual}")]
    InvalidLimit { actual: usize, most: usize },
    #[error("nothing was sent: {0}")]
    InvalidTransaction(InvalidTransaction),
    /// No response arrived, and the transaction was then aborted for good. Holds the original
    /// error.
    #[error("{}; the transaction was then aborted", .0.0.kind)]
    Aborted(Error),
    /// A write without a response is so old that the server may have dropped its outcome.
    #[error(
        "the outcome of the write is unknown, and the server may have dropped it by now: read the key before retrying"
    )]
    OutcomeExpired,
    /// A watch has left out the value of this key.
    #[error("the value of {0:?} is too large for a watch: read the key")]
    ValueOmitted(Key),
    /// The lock on this key may have ended during the work under it.
    #[error(
        "the lock {0:?} may have ended while it was in use; the work may have run in part or in full"
    )]
    LockLost(Key),
    #[error("{endpoint}: {error}")]
    Transport {
        endpoint: Endpoint,
        error: TransportError,
    },
    /// The client's own timeout ended the attempt.
    #[error("{endpoint}: no response within {:?}", message::rounded(*after))]
    TimedOut { endpoint: Endpoint, after: Duration },
    /// An error reported by TranDB.
    #[error("{}", message::describe(.0))]
    Problem(Box<Problem>, Box<ProblemDetails>),
    /// An error response from a proxy or another server.
    #[error("the response {0} is not from TranDB, but perhaps from a proxy")]
    NotTrandb(StatusCode),
    /// A successful response that violates the API contract.
    #[error("the response {status} {reason}")]
    InvalidResponse {
        status: StatusCode,
        reason: &'static str,
        source: Option<BoxError>,
    },
}

/// The fields of an error response that a [`Problem`] cannot hold.
#[derive(Debug, Default)]
pub(crate) struct ProblemDetails {
    pub(crate) failures: Vec<CheckFailure>,
    pub(crate) reason: Option<Reason>,
}

impl Kind {
    pub(crate) fn has_code(&self, code: ErrorCode) -> bool {
        matches!(self, Self::Problem(problem, _) if problem.code == code.as_str())
    }

    /// Returns whether the request has certainly not reached the server.
    pub(crate) fn is_unsent(&self) -> bool {
        matches!(self, Self::Transport { error, .. } if error.stage == Stage::NotSent)
    }

    /// Returns whether the response is not one of TranDB. A value without a length is, and is read in another way.
    pub(crate) fn is_foreign(&self) -> bool {
        match self {
            Self::NotTrandb(_) => true,
            Self::InvalidResponse { reason, .. } => *reason != MAY_BE_CUT,
            _ => false,
        }
    }

    /// Returns the outcome of a write whose attempt failed with this error.
    pub(crate) fn outcome(&self, effect: Effect) -> Outcome {
        if effect == Effect::Read {
            return Outcome::NotCommitted;
        }
        match self {
            Self::Configuration { .. }
            | Self::InvalidKey(_)
            | Self::ValueTooLarge(_)
            | Self::InvalidTransaction(_)
            | Self::Aborted(_)
            | Self::ValueOmitted(_)
            | Self::InvalidLimit { .. } => Outcome::NotCommitted,
            Self::Transport { error, .. } if error.stage == Stage::NotSent => Outcome::NotCommitted,
            Self::Problem(problem, _) => problem.outcome,
            Self::Transport { .. }
            | Self::TimedOut { .. }
            | Self::NotTrandb(_)
            | Self::OutcomeExpired
            | Self::LockLost(_)
            | Self::InvalidResponse { .. } => Outcome::Unknown,
        }
    }
}

/// Returns whether a request may be retried after this failure: it may succeed, and a write cannot
/// happen twice.
pub(crate) fn may_retry(effect: Effect, failure: &Kind) -> bool {
    let repeatable = match effect {
        Effect::Read | Effect::IdempotentWrite => true,
        Effect::Write => false,
    };
    match failure {
        Kind::Configuration { .. }
        | Kind::OutcomeExpired
        | Kind::LockLost(_)
        | Kind::ValueOmitted(_)
        | Kind::InvalidKey(_)
        | Kind::ValueTooLarge(_)
        | Kind::InvalidLimit { .. }
        | Kind::InvalidTransaction(_)
        | Kind::InvalidResponse { .. } => false,
        Kind::Aborted(_) => true,
        Kind::Transport { error, .. } => match error.stage {
            Stage::NotSent => !error.is_untrusted,
            Stage::MaybeSent => repeatable,
            Stage::ResponseTooLarge => false,
        },
        Kind::TimedOut { .. } => repeatable,
        Kind::Problem(problem, _) => {
            problem.retryable && (repeatable || problem.outcome == Outcome::NotCommitted)
        }
        Kind::NotTrandb(status) => repeatable && is_transient(*status),
    }
}

/// Returns whether the endpoint caused the failure, so that another one may succeed.
pub(crate) fn is_endpoint_failure(failure: &Kind) -> bool {
    use ErrorCode::{NotReady, OutcomeUnknown, ShardUnavailable, WrongDatabase};

    let codes = [NotReady, ShardUnavailable, OutcomeUnknown, WrongDatabase];
    match failure {
        Kind::Transport { error, .. } => error.stage != Stage::ResponseTooLarge,
        Kind::TimedOut { .. } => true,
        // A node without an outcome may be cut off.
        Kind::Problem(..) => codes.into_iter().any(|code| failure.has_code(code)),
        _ => failure.is_foreign(),
    }
}

/// Statuses of proxies and gateways whose backend is down or overloaded.
fn is_transient(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 502 | 503 | 504)
}

impl Error {
    pub(crate) fn new(kind: Kind, effect: Effect, attempts: u32) -> Self {
        Self(Box::new(Inner {
            kind,
            effect,
            attempts,
            transaction: None,
            other_attempt: None,
            refusal: None,
            subject: None,
            is_unmet_condition: false,
            has_drawn_id: false,
            is_cluster_change: false,
            is_moment_lost: false,
        }))
    }

    /// Creates the error of an invalid argument or setting, because of which nothing was sent.
    pub(crate) fn invalid(kind: Kind) -> Self {
        Self::not_sent(kind, Effect::Read)
    }

    pub(crate) fn configuration(reason: &'static str, source: Option<BoxError>) -> Self {
        Self::invalid(Kind::Configuration { reason, source })
    }

    /// Creates the error that the server would return for a step of a transaction that the client has evaluated.
    pub(crate) fn failed_step(
        code: ErrorCode,
        detail: &str,
        failure: Option<CheckFailure>,
    ) -> Self {
        let mut problem = Problem::new(code, format!("{detail}; the write did not happen"));
        let key = failure.as_ref().and_then(|failure| failure.key.clone());
        problem.failed = key.map(|key| {
            vec![FailedCheck {
                key,
                expected: None,
                actual: None,
            }]
        });
        let details = ProblemDetails {
            failures: Vec::from_iter(failure),
            reason: None,
        };
        Self::not_sent(
            Kind::Problem(problem.into(), details.into()),
            Effect::IdempotentWrite,
        )
    }

    /// Creates the error of a transaction that failed with `error`, which left its outcome unknown,
    /// and that was then aborted for good. If the server has refused its last copy, that refusal now stands.
    pub(crate) fn aborted(id: TransactionId, mut error: Self) -> Self {
        let (effect, attempts) = (error.0.effect, error.0.attempts);
        let other_attempt = error.0.other_attempt.clone();
        let kind = error.0.refusal.take().unwrap_or(Kind::Aborted(error));
        Self::new(kind, effect, attempts)
            .with_transaction(id)
            .with_other_attempt(other_attempt)
    }

    /// Creates the error of a write that is too old for a further copy or an abort.
    pub(crate) fn outcome_expired(id: TransactionId) -> Self {
        Self::not_sent(Kind::OutcomeExpired, Effect::IdempotentWrite).with_transaction(id)
    }

    /// Marks a write whose id the client has generated. Another call would get a new id, so the error is not retryable
    /// while the outcome is unknown.
    pub(crate) fn with_drawn_id(mut self) -> Self {
        self.0.has_drawn_id = true;
        self
    }

    /// Marks the failure of a change of the cluster, so that its message speaks of no write.
    pub(crate) fn of_cluster_change(mut self) -> Self {
        self.0.is_cluster_change = true;
        self
    }

    /// Marks the failure of a page whose listing has opened a snapshot by itself.
    pub(crate) fn of_held_listing(mut self) -> Self {
        self.0.is_moment_lost = self.0.kind.has_code(ErrorCode::CursorExpired);
        self
    }

    /// Adds the failure of another attempt to the message, unless this error itself comes from the server.
    pub(crate) fn with_other_attempt(mut self, failure: Option<String>) -> Self {
        self.0.other_attempt = failure.filter(|_| self.problem().is_none());
        self
    }

    /// Adds the key or the prefix in `uri` to the message, if the token may not use it.
    pub(crate) fn with_subject_of(self, uri: &Uri) -> Self {
        if self.status() != Some(StatusCode::FORBIDDEN) {
            return self;
        }
        let in_path = uri
            .path()
            .strip_prefix("/keys/")
            .and_then(|rest| rest.split('/').next());
        let parameters = uri.query().unwrap_or_default().split('&');
        let mut in_query = parameters.filter_map(|parameter| parameter.split_once('='));
        let named = in_path
            .map(|key| ("key", key))
            .or_else(|| in_query.find(|(name, _)| matches!(*name, "key" | "prefix")));
        self.with_subject(
            named.and_then(|(name, text)| Some(format!("{name} {:?}", path::decode(text).ok()?))),
        )
    }

    /// Adds `key` to the message.
    pub(crate) fn with_key(self, key: &Key) -> Self {
        self.with_subject(Some(format!("key {:?}", key.as_str())))
    }

    /// Adds the key or the prefix that the server has refused to the message. The server names at most its place.
    pub(crate) fn with_subject(mut self, subject: Option<String>) -> Self {
        self.0.subject = subject;
        self
    }

    /// Returns whether a value was refused because its end is not certain.
    pub(crate) fn may_be_cut(&self) -> bool {
        matches!(self.0.kind, Kind::InvalidResponse { reason, .. } if reason == MAY_BE_CUT)
    }

    /// Adds the id of the transaction.
    pub(crate) fn with_transaction(mut self, id: TransactionId) -> Self {
        self.0.transaction = Some(id);
        self
    }

    /// Marks a conflict as [an unmet condition](Self::is_unmet_condition).
    pub(crate) fn with_unmet_condition(mut self) -> Self {
        self.0.is_unmet_condition = true;
        self
    }

    /// Gives a [failed step](Self::failed_step) its reason.
    pub(crate) fn with_reason(mut self, reason: Reason) -> Self {
        if let Kind::Problem(_, details) = &mut self.0.kind {
            details.reason = Some(reason);
        }
        self
    }

    /// Creates the error of a call with several attempts. `last` ended the last one. `open` ended
    /// an earlier one and left the outcome unknown: it is returned, unless `last` is a conflict and
    /// so decides the outcome. Any other refusal holds only once the write is [aborted](Self::aborted).
    pub(crate) fn after_attempts(
        last: Kind,
        open: Option<Kind>,
        effect: Effect,
        attempts: u32,
    ) -> Self {
        let last = Self::new(last, effect, attempts);
        match open {
            Some(open) if !last.is_conflict() => {
                let is_refusal = last.problem().is_some_and(|problem| !problem.retryable)
                    && last.outcome() == Outcome::NotCommitted;
                let mut error = Self::new(open, effect, attempts);
                error.0.refusal = is_refusal.then_some(last.0.kind);
                error
            }
            _ => last,
        }
    }

    /// Creates the error of a request that was never sent.
    pub(crate) fn not_sent(kind: Kind, effect: Effect) -> Self {
        Self::new(kind, effect, 0)
    }

    /// Returns the outcome of the write. For a read it is always [`Outcome::NotCommitted`].
    ///
    /// A success response without its version also counts as [`Outcome::Unknown`]. The write has
    /// most likely happened then, and the message says so.
    pub fn outcome(&self) -> Outcome {
        self.0.kind.outcome(self.0.effect)
    }

    /// Returns whether the same call may succeed later and is safe to repeat. After an unknown
    /// [outcome](Self::outcome) that holds only for a write whose id the caller has chosen.
    pub fn is_retryable(&self) -> bool {
        self.may_be_sent_again() && !(self.0.has_drawn_id && self.outcome() == Outcome::Unknown)
    }

    /// Like [`is_retryable`](Self::is_retryable), for the same request under the same id.
    pub(crate) fn may_be_sent_again(&self) -> bool {
        may_retry(self.0.effect, &self.0.kind)
    }

    /// Returns whether a condition failed: the key has another version (412), or a check of a
    /// transaction failed (409). The write did not happen. The [reason](Self::reason) `session_required` and a
    /// [lost lock](Self::is_lock_lost) are no conflicts, since a retry does not change them.
    pub fn is_conflict(&self) -> bool {
        self.problem()
            .is_some_and(|problem| matches!(problem.status, 409 | 412))
            && self.reason() != Some(Reason::SessionRequired)
            && !self.is_lock_lost()
    }

    /// Returns whether a [`Transaction`](crate::Transaction) failed by its
    /// [conditions](crate::Transaction#conditions) alone, while all of its reads were current. Such a
    /// [conflict](Self::is_conflict) is a refusal, not a lost race. If the refusal's response was lost, the
    /// error is a plain conflict.
    pub fn is_unmet_condition(&self) -> bool {
        self.0.is_unmet_condition
    }

    /// Returns whether the server has refused a write in the scope of a lost [lock](crate::Lock#the-guard), or whether
    /// the lock of [`Client::with_lock`](crate::Client::with_lock) may have ended during its work. The refused write did
    /// not happen. The [outcome](Self::outcome) of the work is unknown.
    pub fn is_lock_lost(&self) -> bool {
        matches!(self.0.kind, Kind::LockLost(_)) || self.0.kind.has_code(ErrorCode::LockLost)
    }

    /// Returns the keys of the locks because of which the server has refused a write.
    pub(crate) fn lost_locks(&self) -> impl Iterator<Item = &Key> {
        let failures = match &self.0.kind {
            Kind::Problem(_, details) if self.is_lock_lost() => &details.failures[..],
            _ => &[],
        };
        failures.iter().filter_map(|failure| failure.key.as_ref())
    }

    /// Returns whether the [stream](crate::List::stream) of a listing has lost the moment of its earlier pages. Discard
    /// its items, and begin again.
    pub fn is_moment_lost(&self) -> bool {
        self.0.is_moment_lost
    }

    /// Returns whether all endpoints have another [database](crate::ClientBuilder::database) than this client. Its data
    /// was lost, or the endpoints are wrong. Only a new client can use the other database.
    pub fn is_wrong_database(&self) -> bool {
        self.0.kind.has_code(ErrorCode::WrongDatabase)
    }

    /// Returns whether one of the client's timeouts was the cause.
    pub fn is_timeout(&self) -> bool {
        match &self.0.kind {
            Kind::TimedOut { .. } => true,
            Kind::Transport { error, .. } => error.timed_out,
            Kind::Aborted(error) => error.is_timeout(),
            _ => false,
        }
    }

    /// Returns whether no connection could be established. The write did not happen.
    pub fn is_connect(&self) -> bool {
        self.0.kind.is_unsent()
    }

    /// Returns the stable error code, such as `lock_timeout` or `value_too_large`. Requests that
    /// the client rejects have the code that the server would have used. Network failures and
    /// responses from other servers have none.
    pub fn code(&self) -> Option<&str> {
        let code = match &self.0.kind {
            Kind::Problem(problem, _) => return Some(&problem.code),
            Kind::InvalidKey(InvalidKey::TooLong { .. }) => ErrorCode::KeyTooLongInPath,
            Kind::InvalidKey(InvalidKey::NotUtf8) => ErrorCode::InvalidUtf8,
            Kind::InvalidKey(_) => ErrorCode::InvalidKey,
            Kind::ValueTooLarge(_) => ErrorCode::ValueTooLarge,
            Kind::InvalidLimit { .. } => ErrorCode::InvalidQuery,
            Kind::InvalidTransaction(error) => error.code(),
            _ => return None,
        };
        Some(code.as_str())
    }

    /// Returns the finer cause of an error whose [code](Self::code) has several, such as the end of a snapshot or a
    /// session. A reason of a later release is `None`.
    pub fn reason(&self) -> Option<Reason> {
        match &self.0.kind {
            Kind::Problem(_, details) => details.reason,
            _ => None,
        }
    }

    /// Returns the HTTP status of the last response, or `None` if there was none.
    pub fn status(&self) -> Option<StatusCode> {
        match &self.0.kind {
            Kind::Problem(problem, _) => StatusCode::from_u16(problem.status).ok(),
            Kind::NotTrandb(status) | Kind::InvalidResponse { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// Returns the server's description of the error.
    pub fn problem(&self) -> Option<&Problem> {
        match &self.0.kind {
            Kind::Problem(problem, _) => Some(problem),
            _ => None,
        }
    }

    /// Returns the current version of the key after a [conflict](Self::is_conflict), or `None` if
    /// it has no value.
    pub fn current_version(&self) -> Option<Version> {
        self.problem()?.current_version?
    }

    /// Returns the checks that caused a transaction's [conflict](Self::is_conflict): versions, conditions,
    /// ranges and sessions. The server may stop before it has evaluated all checks.
    pub fn check_failures(&self) -> &[CheckFailure] {
        match &self.0.kind {
            Kind::Problem(_, details) if !self.is_lock_lost() => &details.failures,
            _ => &[],
        }
    }

    /// Returns the [`check_failures`](Self::check_failures) that name a key. A condition has no expected version.
    pub fn failed_checks(&self) -> &[FailedCheck] {
        let failed = self.problem().and_then(|problem| problem.failed.as_deref());
        failed.filter(|_| !self.is_lock_lost()).unwrap_or_default()
    }

    /// Returns the id of a transaction whose outcome is unknown, or that was aborted because no
    /// response arrived. [`Client::transaction_status`](crate::Client::transaction_status) looks it
    /// up.
    pub fn transaction_id(&self) -> Option<TransactionId> {
        self.0.transaction
    }

    /// Returns the number of attempts, including those that failed to connect.
    pub fn tries(&self) -> u32 {
        self.0.attempts
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match &self.0.kind {
            // The error's own text is already part of this message.
            Kind::Transport { error, .. } => error.source(),
            Kind::Aborted(error) => error.source(),
            kind => kind.source(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [Effect; 3] = [Effect::Read, Effect::Write, Effect::IdempotentWrite];

    fn transport(error: TransportError) -> Kind {
        Kind::Transport {
            endpoint: "http://a".parse().expect("an endpoint"),
            error,
        }
    }

    fn timed_out() -> Kind {
        Kind::TimedOut {
            endpoint: "http://a".parse().expect("an endpoint"),
            after: Duration::from_secs(1),
        }
    }

    fn foreign(status: u16) -> Kind {
        Kind::NotTrandb(StatusCode::from_u16(status).expect("a status"))
    }

    fn problem(code: ErrorCode) -> Kind {
        Kind::Problem(Box::new(Problem::new(code, "d")), Box::default())
    }

    /// Whether a read, a write and an idempotent write may be retried.
    fn allowed(failure: &Kind) -> [bool; 3] {
        ALL.map(|effect| may_retry(effect, failure))
    }

    #[test]
    fn unsent_requests_may_be_retried() {
        assert_eq!(
            allowed(&transport(TransportError::not_sent("x"))),
            [true; 3]
        );
    }

    #[test]
    fn unknown_outcomes_are_retried_if_idempotent() {
        let unknown = [
            transport(TransportError::maybe_sent("x")),
            timed_out(),
            problem(ErrorCode::OutcomeUnknown),
            foreign(408),
            foreign(429),
            foreign(502),
            foreign(503),
            foreign(504),
        ];
        for failure in unknown {
            assert_eq!(allowed(&failure), [true, false, true], "{failure}");
        }
    }

    #[test]
    fn permanent_failures_are_never_retried() {
        let last = [
            transport(TransportError::answer_too_large()),
            foreign(400),
            foreign(500),
            foreign(301),
            Kind::InvalidResponse {
                status: StatusCode::OK,
                reason: "x",
                source: None,
            },
            Kind::Configuration {
                reason: "x",
                source: None,
            },
            Kind::InvalidLimit { actual: 0, most: 1 },
        ];
        for failure in last {
            assert_eq!(allowed(&failure), [false; 3], "{failure}");
        }
    }

    #[test]
    fn error_codes_decide_retries() {
        for code in ErrorCode::ALL {
            let certain = code.outcome() == Outcome::NotCommitted;
            let again = code.retryable();
            assert_eq!(
                allowed(&problem(code)),
                [again, again && certain, again],
                "{code}"
            );
        }
    }

    /// A write is only retried elsewhere if it is safe to repeat, but the next call benefits.
    #[test]
    fn endpoint_failures_differ_from_request_failures() {
        for (failure, expected) in [
            (transport(TransportError::not_sent("x")), true),
            (transport(TransportError::maybe_sent("x")), true),
            (transport(TransportError::answer_too_large()), false),
            (timed_out(), true),
            (foreign(502), true),
            (foreign(404), true),
            (problem(ErrorCode::NotReady), true),
            (problem(ErrorCode::ShardUnavailable), true),
            (problem(ErrorCode::Overloaded), false),
            (problem(ErrorCode::PreconditionFailed), false),
        ] {
            assert_eq!(is_endpoint_failure(&failure), expected, "{failure}");
        }
    }
}
