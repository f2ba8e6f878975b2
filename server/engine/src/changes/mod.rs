//! The changes of keys, as watchers get them: a log in each shard, and one order of all logs.

pub(super) mod change_log;
pub(super) mod change_merger;
