//! The requests between replicas: their encoding, their senders and their handler.

pub(super) mod append_stream;
pub(super) mod network;
pub(super) mod replica_client;
pub(super) mod rpc;
pub(super) mod rpc_handler;
