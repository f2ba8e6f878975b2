//! The header `Trandb-Lock`: a write commits only while its client holds these locks.
//!
//! Each lock becomes a check of its key's version.

use http::{HeaderMap, HeaderName, HeaderValue};
use trandb_common::{
    ErrorCode, Problem,
    limits::HELD_LOCKS_MAX,
    path,
    wire::{sessions::LOCK_HEADER, transaction},
};
use trandb_database::transactions::Error;
use trandb_engine::{Check, ValidTransaction};
use trandb_security::{Principal, Right};

use crate::{headers::header_values, rejection::Rejection};

/// Parses the locks of a write, and checks the client's right to their keys.
pub fn parse(headers: &HeaderMap, principal: &Principal) -> Result<Vec<Check>, Rejection> {
    let invalid = || {
        let detail = format!(
            "Trandb-Lock must list 1 to {HELD_LOCKS_MAX} locks as KEY=VERSION, with percent-encoded keys and commas \
             between them. This request changed nothing."
        );
        Rejection::new(ErrorCode::InvalidHeader, detail)
    };
    let text_of = |value| HeaderValue::to_str(value).unwrap_or_default();
    let values = header_values(headers, const { HeaderName::from_static(LOCK_HEADER) });
    let mut locks = Vec::new();
    for item in values.flat_map(|value| text_of(value).split(',')) {
        let lock = parse_lock(item.trim()).filter(|_| locks.len() < HELD_LOCKS_MAX);
        let lock = lock.ok_or_else(invalid)?;
        principal
            .key_refusal(Right::Check, &lock.key)
            .map_or(Ok(()), Err)?;
        if !locks.contains(&lock) {
            locks.push(lock);
        }
    }
    Ok(locks)
}

fn parse_lock(text: &str) -> Option<Check> {
    let (key, version) = text.rsplit_once('=')?;
    Some(Check {
        key: path::decode_key(key).ok()?,
        version: Some(version.trim_matches('"').parse().ok()?),
    })
}

/// Returns the response to the failed transaction `body`, if one of its locks is lost.
pub fn loss(body: &ValidTransaction, error: &Error) -> Option<Rejection> {
    let Error::Conflict(failed, _) = error else {
        return None;
    };
    let lost = body.lock_checks().iter().find_map(|lock| {
        failed
            .iter()
            .find(|it| it.key == lock.key && it.expected == lock.version)
    })?;
    let detail = format!(
        "The lock {:?} has expired, was deleted, or has another holder. This request changed nothing. Take the lock \
         again, and repeat the reads on which the write depends.",
        lost.key
    );
    let mut problem = Problem::new(ErrorCode::LockLost, detail);
    problem.failed = Some(vec![transaction::FailedCheck {
        key: lost.key.clone(),
        expected: lost.expected,
        actual: lost.actual,
    }]);
    Some(problem.into())
}
