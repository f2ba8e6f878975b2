//! The calls and replies of the API, and their form in HTTP.

mod call;
mod decode;
mod encode;
mod handles;
mod reply;
mod transaction;

pub use self::{
    call::{Call, Probe, Query, ReadCondition, Request, WatchRequest, WatchStart},
    handles::{Claim, Session, Snapshot, Token},
    reply::{Change, ChangeKind, Committed, Problem, Reply, Row, Rows},
    transaction::{Check, ClaimAction, Page, Range, Read, Transaction, Ttl, Update, Write},
};

/// A key.
pub type Key = String;

/// The opaque version of a key or a range.
pub type Version = String;

/// The id of a transaction, a session, a snapshot or a claim.
pub type Id = String;

/// The prefix of all keys of a program. Other clients may use other keys meanwhile.
pub const PREFIX: &str = "w/";
