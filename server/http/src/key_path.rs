//! The paths of single keys. A raw path is split before it is decoded, so that a key may contain `%2F`.

use trandb_common::path;

/// Returns the last segment of `/keys/{key}`, still encoded, and `None` for every other path.
#[inline]
pub fn key_segment(path: &str) -> Option<&str> {
    let segment = path.strip_prefix(path::KEYS)?.strip_prefix('/')?;
    (!path::contains(segment, b'/')).then_some(segment)
}

/// Splits `/keys/{key}/{action}`. Returns `None` for every other path.
pub fn key_action(path: &str) -> Option<(&str, &str)> {
    let split = path
        .strip_prefix(path::KEYS)?
        .strip_prefix('/')?
        .split_once('/');
    split.filter(|(_, action)| matches!(*action, "add" | "append" | "max" | "ttl"))
}
