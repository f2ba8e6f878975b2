//! The messages of a shard: its commands, queries and replies. They are plain data, which logs and networks carry.

pub(super) mod annotation;
pub(super) mod batch;
pub(super) mod claim_refusal;
pub(super) mod command;
pub(super) mod condition;
pub(super) mod encoded;
pub(super) mod extension;
pub(super) mod failed_predicate;
pub(super) mod folders;
pub(super) mod listing;
pub(super) mod observation;
pub(super) mod outcome;
pub(super) mod part_size;
pub(super) mod query;
pub(super) mod reply;
pub(super) mod session;
pub(super) mod split;
pub(super) mod view;
