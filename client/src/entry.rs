//! The results of reading one key.

use bytes::Bytes;

use crate::Version;

/// A value and its version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The value's bytes.
    pub value: Bytes,
    /// The version created by the write of this value.
    pub version: Version,
}

/// A value's version and size, without its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stat {
    /// The version created by the write of this value.
    pub version: Version,
    /// The value's size in bytes.
    pub size: u64,
}
