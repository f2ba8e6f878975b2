//! The error codes of the API.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Whether the write of a failed request happened.
///
/// Successful responses need no outcome: 2xx means that the write happened. An outcome concerns a
/// single request. An earlier copy of the same write, sent by a proxy or the client, may have
/// happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub enum Outcome {
    /// The write did not happen and never will.
    NotCommitted,
    /// The write may have happened, or may still happen.
    Unknown,
}

/// An error code of the API.
///
/// Every code has a stable snake-case name ([`as_str`](Self::as_str)) and an HTTP status. It also
/// determines whether the same request may be retried and what happened to the write.
///
/// Later releases add codes at the end, so a `match` should have a wildcard arm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorCode {
    /// The key is empty, `.` or `..`, or its percent-encoding is malformed.
    InvalidKey,
    /// The key is not UTF-8.
    InvalidUtf8,
    /// A header that affects the response is malformed or not supported.
    InvalidHeader,
    /// A query parameter is unknown, repeated or out of range.
    InvalidQuery,
    /// The body does not match its content type or schema.
    MalformedBody,
    /// A list of the transaction contains a key twice.
    DuplicateKey,
    /// The transaction has no checks, reads or writes.
    EmptyTransaction,
    /// The key has no value.
    KeyNotFound,
    /// The path does not exist.
    RouteNotFound,
    /// The transaction id is unknown, or its outcome is no longer retained.
    TransactionNotFound,
    /// The cluster has no member of this name.
    MemberNotFound,
    /// The path does not support the method; `Allow` lists those that it supports.
    MethodNotAllowed,
    /// The body did not arrive in time.
    RequestTimeout,
    /// A check of the transaction failed.
    Conflict,
    /// The current state of the cluster does not allow the change.
    ClusterConflict,
    /// `If-Match` or `If-None-Match` does not hold.
    PreconditionFailed,
    /// The value exceeds 4 MiB.
    ValueTooLarge,
    /// The transaction has too many operations or bytes.
    TransactionTooLarge,
    /// A key in the path exceeds 1,024 bytes.
    KeyTooLongInPath,
    /// A key in the body exceeds 1,024 bytes.
    KeyTooLongInBody,
    /// The path does not support this `Content-Type`.
    UnsupportedMediaType,
    /// The id was used before with another body.
    IdReused,
    /// The key stayed locked for one second.
    LockTimeout,
    /// Too many connections, too many bytes in flight, or too many requests for the token's rate.
    Overloaded,
    /// The server is starting or shutting down.
    NotReady,
    /// The shard has no leader, or no majority of its replicas.
    ShardUnavailable,
    /// The write entered the log, but its result is unknown.
    OutcomeUnknown,
    /// The memory limit is reached. Reads and deletes still work.
    MemoryFull,
    /// The disk has no room for another write. Reads still work.
    DiskFull,
    /// `Host` is not one of the server's allowed names.
    HostNotAllowed,
    /// `Transfer-Encoding` is not `chunked`.
    UnsupportedTransferCoding,
    /// The request has no valid token.
    Unauthorized,
    /// The token lacks the right, the connection lacks TLS or a certificate, a foreign web page sent the
    /// request, or a [claim](crate::claim) excludes the write.
    Forbidden,
    /// 422: an addition or a maximum found a value that is not a decimal integer.
    NotAnInteger,
    /// 422: the sum of an addition does not fit into 64 bits.
    IntegerOverflow,
    /// 410: the changes after a watcher's cursor, or the values of a snapshot, are no longer retained.
    CursorExpired,
    /// 421: the request is meant for another database than that of this server.
    WrongDatabase,
    /// 409: a lock in `Trandb-Lock` is no longer held.
    LockLost,
}

impl ErrorCode {
    /// All codes, ordered by status.
    pub const ALL: [Self; 38] = [
        Self::InvalidKey,
        Self::InvalidUtf8,
        Self::InvalidHeader,
        Self::InvalidQuery,
        Self::MalformedBody,
        Self::DuplicateKey,
        Self::EmptyTransaction,
        Self::KeyTooLongInBody,
        Self::Unauthorized,
        Self::Forbidden,
        Self::KeyNotFound,
        Self::RouteNotFound,
        Self::TransactionNotFound,
        Self::MemberNotFound,
        Self::MethodNotAllowed,
        Self::RequestTimeout,
        Self::Conflict,
        Self::ClusterConflict,
        Self::LockLost,
        Self::CursorExpired,
        Self::PreconditionFailed,
        Self::ValueTooLarge,
        Self::TransactionTooLarge,
        Self::KeyTooLongInPath,
        Self::UnsupportedMediaType,
        Self::HostNotAllowed,
        Self::WrongDatabase,
        Self::IdReused,
        Self::NotAnInteger,
        Self::IntegerOverflow,
        Self::UnsupportedTransferCoding,
        Self::LockTimeout,
        Self::Overloaded,
        Self::NotReady,
        Self::ShardUnavailable,
        Self::OutcomeUnknown,
        Self::MemoryFull,
        Self::DiskFull,
    ];

    /// The stable name, as in the field `code`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::InvalidKey => "invalid_key",
            Self::InvalidUtf8 => "invalid_utf8",
            Self::InvalidHeader => "invalid_header",
            Self::InvalidQuery => "invalid_query",
            Self::MalformedBody => "malformed_body",
            Self::DuplicateKey => "duplicate_key",
            Self::EmptyTransaction => "empty_transaction",
            Self::Unauthorized => "unauthorized",
            Self::Forbidden => "forbidden",
            Self::KeyNotFound => "key_not_found",
            Self::RouteNotFound => "route_not_found",
            Self::TransactionNotFound => "transaction_not_found",
            Self::MemberNotFound => "member_not_found",
            Self::MethodNotAllowed => "method_not_allowed",
            Self::RequestTimeout => "request_timeout",
            Self::Conflict => "conflict",
            Self::ClusterConflict => "cluster_conflict",
            Self::LockLost => "lock_lost",
            Self::PreconditionFailed => "precondition_failed",
            Self::ValueTooLarge => "value_too_large",
            Self::TransactionTooLarge => "transaction_too_large",
            Self::KeyTooLongInPath | Self::KeyTooLongInBody => "key_too_long",
            Self::UnsupportedMediaType => "unsupported_media_type",
            Self::HostNotAllowed => "host_not_allowed",
            Self::WrongDatabase => "wrong_database",
            Self::IdReused => "id_reused",
            Self::NotAnInteger => "not_an_integer",
            Self::IntegerOverflow => "integer_overflow",
            Self::CursorExpired => "cursor_expired",
            Self::UnsupportedTransferCoding => "unsupported_transfer_coding",
            Self::LockTimeout => "lock_timeout",
            Self::Overloaded => "overloaded",
            Self::NotReady => "not_ready",
            Self::ShardUnavailable => "shard_unavailable",
            Self::OutcomeUnknown => "outcome_unknown",
            Self::MemoryFull => "memory_full",
            Self::DiskFull => "disk_full",
        }
    }

    /// A short description, the same for every occurrence.
    pub const fn title(self) -> &'static str {
        match self {
            Self::InvalidKey => "The key is not valid",
            Self::InvalidUtf8 => "The key is not UTF-8",
            Self::InvalidHeader => "A request header is invalid",
            Self::InvalidQuery => "A query parameter is invalid",
            Self::MalformedBody => "The request body is malformed",
            Self::DuplicateKey => "A list contains a key twice",
            Self::EmptyTransaction => "The transaction is empty",
            Self::Unauthorized => "The request has no valid token",
            Self::Forbidden => "The request is not permitted",
            Self::KeyNotFound => "The key has no value",
            Self::RouteNotFound => "The path does not exist",
            Self::TransactionNotFound => "The transaction is unknown",
            Self::MemberNotFound => "The cluster has no such member",
            Self::MethodNotAllowed => "The path does not support this method",
            Self::RequestTimeout => "The request did not arrive in time",
            Self::Conflict => "A check failed",
            Self::ClusterConflict => "The state of the cluster does not allow this",
            Self::LockLost => "The lock is lost",
            Self::PreconditionFailed => "The precondition failed",
            Self::ValueTooLarge => "The value is too large",
            Self::TransactionTooLarge => "The transaction is too large",
            Self::KeyTooLongInPath | Self::KeyTooLongInBody => "The key is too long",
            Self::UnsupportedMediaType => "The media type is not supported",
            Self::HostNotAllowed => "The host name is not allowed",
            Self::WrongDatabase => "The server has another database",
            Self::IdReused => "The id was used for another request",
            Self::NotAnInteger => "The value is not an integer",
            Self::IntegerOverflow => "The sum is out of range",
            Self::CursorExpired => "The watch or snapshot cannot go on",
            Self::UnsupportedTransferCoding => "The transfer coding is not supported",
            Self::LockTimeout => "The key stayed locked for too long",
            Self::Overloaded => "The server is overloaded",
            Self::NotReady => "The server is not ready",
            Self::ShardUnavailable => "The shard is not available",
            Self::OutcomeUnknown => "The outcome is unknown",
            Self::MemoryFull => "The memory limit is reached",
            Self::DiskFull => "The disk is full",
        }
    }

    /// The HTTP status.
    pub const fn status(self) -> u16 {
        match self {
            Self::InvalidKey
            | Self::InvalidUtf8
            | Self::InvalidHeader
            | Self::InvalidQuery
            | Self::MalformedBody
            | Self::DuplicateKey
            | Self::EmptyTransaction
            | Self::KeyTooLongInBody => 400,
            Self::Unauthorized => 401,
            Self::Forbidden => 403,
            Self::KeyNotFound
            | Self::RouteNotFound
            | Self::TransactionNotFound
            | Self::MemberNotFound => 404,
            Self::MethodNotAllowed => 405,
            Self::RequestTimeout => 408,
            Self::Conflict | Self::ClusterConflict | Self::LockLost => 409,
            Self::CursorExpired => 410,
            Self::PreconditionFailed => 412,
            Self::ValueTooLarge | Self::TransactionTooLarge => 413,
            Self::KeyTooLongInPath => 414,
            Self::UnsupportedMediaType => 415,
            Self::HostNotAllowed | Self::WrongDatabase => 421,
            Self::IdReused | Self::NotAnInteger | Self::IntegerOverflow => 422,
            Self::UnsupportedTransferCoding => 501,
            Self::LockTimeout | Self::Overloaded | Self::NotReady | Self::ShardUnavailable => 503,
            Self::OutcomeUnknown => 504,
            Self::MemoryFull | Self::DiskFull => 507,
        }
    }

    /// Whether the same request may succeed if it is sent again. After [`Outcome::Unknown`] only
    /// requests with an id are safe to retry.
    pub const fn retryable(self) -> bool {
        matches!(
            self,
            Self::RequestTimeout
                | Self::LockTimeout
                | Self::Overloaded
                | Self::NotReady
                | Self::ShardUnavailable
                | Self::OutcomeUnknown
        )
    }

    /// Whether the write happened.
    pub const fn outcome(self) -> Outcome {
        match self {
            // The write may have happened, although its outcome is no longer retained.
            Self::OutcomeUnknown | Self::TransactionNotFound => Outcome::Unknown,
            Self::InvalidKey
            | Self::InvalidUtf8
            | Self::InvalidHeader
            | Self::InvalidQuery
            | Self::MalformedBody
            | Self::DuplicateKey
            | Self::EmptyTransaction
            | Self::KeyNotFound
            | Self::RouteNotFound
            | Self::MemberNotFound
            | Self::MethodNotAllowed
            | Self::RequestTimeout
            | Self::Conflict
            | Self::ClusterConflict
            | Self::LockLost
            | Self::PreconditionFailed
            | Self::ValueTooLarge
            | Self::TransactionTooLarge
            | Self::KeyTooLongInPath
            | Self::KeyTooLongInBody
            | Self::UnsupportedMediaType
            | Self::HostNotAllowed
            | Self::WrongDatabase
            | Self::Unauthorized
            | Self::Forbidden
            | Self::IdReused
            | Self::NotAnInteger
            | Self::IntegerOverflow
            | Self::CursorExpired
            | Self::UnsupportedTransferCoding
            | Self::LockTimeout
            | Self::Overloaded
            | Self::NotReady
            | Self::ShardUnavailable
            | Self::MemoryFull
            | Self::DiskFull => Outcome::NotCommitted,
        }
    }

    /// The recommended delay before a retry, in milliseconds. Present for every 503 and for no
    /// other status.
    pub const fn retry_after_ms(self) -> Option<u64> {
        match self {
            // The request has already waited for the lock, so its holder is slow.
            Self::LockTimeout | Self::ShardUnavailable | Self::NotReady => Some(1000),
            Self::Overloaded => Some(100),
            _ => None,
        }
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_lists_every_code_once() {
        let distinct: std::collections::HashSet<_> = ErrorCode::ALL.into_iter().collect();
        assert_eq!(distinct.len(), ErrorCode::ALL.len());
    }

    #[test]
    fn code_names_are_unique_snake_case() {
        let mut names = std::collections::BTreeMap::new();
        let snake_case = |b: u8| b == b'_' || b.is_ascii_lowercase() || b.is_ascii_digit();
        for code in ErrorCode::ALL {
            let name = code.as_str();
            assert!(!name.is_empty() && name.bytes().all(snake_case), "{name:?}");
            assert_eq!(code.to_string(), name);
            names.entry(name).or_insert_with(Vec::new).push(code);
        }
        let shared: Vec<_> = names
            .into_values()
            .filter(|codes| codes.len() > 1)
            .collect();
        let too_long = [ErrorCode::KeyTooLongInBody, ErrorCode::KeyTooLongInPath];
        assert_eq!(shared, [too_long], "one name, two statuses");
    }

    #[test]
    fn equal_names_have_equal_titles() {
        for a in ErrorCode::ALL {
            assert!(!a.title().is_empty(), "{a}");
            for b in ErrorCode::ALL {
                assert_eq!(
                    a.as_str() == b.as_str(),
                    a.title() == b.title(),
                    "{a} and {b}"
                );
            }
        }
    }

    #[test]
    fn status_determines_retryable() {
        for code in ErrorCode::ALL {
            let may_pass = matches!(code.status(), 408 | 503 | 504);
            assert_eq!(code.retryable(), may_pass, "{code}");
        }
    }

    #[test]
    fn status_determines_outcome() {
        for code in ErrorCode::ALL {
            let certain = match code.status() {
                504 => Outcome::Unknown,
                // This code answers a query about an earlier write.
                404 if code == ErrorCode::TransactionNotFound => Outcome::Unknown,
                400..=499 | 501 | 503 | 507 => Outcome::NotCommitted,
                other => panic!("{code} has the status {other}, which the API does not define"),
            };
            assert_eq!(code.outcome(), certain, "{code}");
        }
    }

    #[test]
    fn only_503_has_retry_after() {
        for code in ErrorCode::ALL {
            assert_eq!(
                code.retry_after_ms().is_some(),
                code.status() == 503,
                "{code}"
            );
        }
    }

    #[test]
    fn retry_after_implies_retryable() {
        for code in ErrorCode::ALL {
            assert!(
                code.retryable() || code.retry_after_ms().is_none(),
                "{code}"
            );
        }
    }
}
