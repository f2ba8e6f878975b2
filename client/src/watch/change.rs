//! A change in the event of a watch.

use bytes::Bytes;
use trandb_common::wire::watch as wire;

use crate::{ChangeOp, Error, Key, Version, error::Kind};

/// A committed change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The kind of change.
    pub op: ChangeOp,
    /// The key.
    pub key: Key,
    /// The new version of a put.
    pub version: Option<Version>,
    /// The size of the new value, in bytes.
    pub size: Option<u64>,
    value: Option<Bytes>,
}

impl Change {
    /// Returns the new value, or `None` if the key was deleted or has expired.
    ///
    /// # Errors
    ///
    /// Fails for a value above 64 KiB, which the server leaves out. [Read the key](crate::Client::get) then. If the key
    /// has another version by now, a later event follows.
    pub fn value(&self) -> Result<Option<Bytes>, Error> {
        if self.op == ChangeOp::Put && self.value.is_none() {
            return Err(Error::invalid(Kind::ValueOmitted(self.key.clone())));
        }
        Ok(self.value.clone())
    }
}

impl From<wire::Change> for Change {
    fn from(change: wire::Change) -> Self {
        Self {
            value: change.value(),
            op: change.op,
            key: change.key,
            version: change.version,
            size: change.size,
        }
    }
}
