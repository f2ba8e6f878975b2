//! The messages between members outside of their Raft groups.

pub(super) mod admin_command;
pub(super) mod bootstrap_client;
pub(super) mod peer_request;
pub(super) mod request_error;
mod shard_reads;
pub(super) mod shard_request;
pub(super) mod shard_response;
