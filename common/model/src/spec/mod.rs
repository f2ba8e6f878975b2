//! The specification: a sorted map with versions, times to live, sessions and claims, and the rights to it.
//!
//! Everything here happens at one moment. The [judge](crate::judge) has the rules that span several calls: those of
//! outcomes, snapshots and watches.

mod claims;
mod rights;
mod sessions;
mod sizes;
mod store;
mod time;
mod view;

pub use self::{
    claims::{CLAIM_ENDED, CLAIMED, Claims},
    rights::{ADMIN, STRANGER, TOKENS},
    sessions::Sessions,
    store::{Effect, Entry, Refusal, SizeLimits, Store},
    time::{Now, Tolerance},
    view::{TtlShown, View},
};
