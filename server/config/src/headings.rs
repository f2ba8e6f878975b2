//! The headings of `--help` that several flags name. They appear in the order of their first flags.

/// The five flags that a new user needs first.
pub(crate) const ESSENTIALS: &str = "Essentials";
pub(crate) const DATA: &str = "Shards and disk";
pub(crate) const RESOURCES: &str = "Threads and memory";
pub(crate) const CONNECTIONS: &str = "Connections and shutdown";
pub(crate) const LOGS: &str = "Logs and traces";
