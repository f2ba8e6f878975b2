//! The reference model of TranDB's API, the generator of programs, and the judge of their histories.
//!
//! | module | job |
//! |---|---|
//! | [`api`] | the calls and replies of the API, and their form in HTTP |
//! | [`spec`] | the specification: what each call does to a sorted map, and who may make it |
//! | [`generator`] | draws calls, from the features that a run has turned on |
//! | [`judge`] | decides whether the specification explains a recorded history |
//! | [`coverage`] | names the parts of the API that a run has used |
//!
//! The crate has no clock and no IO, and depends on nothing of TranDB. A driver sends the calls and records the
//! replies. A new feature of the API gets a call, a rule of the specification, and a place in the generator.

pub mod api;
pub mod coverage;
pub mod generator;
pub mod judge;
pub mod spec;
