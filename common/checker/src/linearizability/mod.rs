//! Linearizability: each operation appears to take effect atomically between its call and its
//! return (Herlihy and Wing 1990).
//!
//! [`check`] checks a recorded history against a [`Model`], and [`Stream`] checks one while it is
//! recorded. Models define the behaviour of objects ([`models`]). This module handles concurrency
//! and unknown outcomes.
//!
//! Invariants:
//!
//! - An undecided check returns [`Verdict::Unknown`](crate::Verdict::Unknown), never a legal
//!   verdict.
//! - A history always gets the same verdict and evidence, on any number of threads, unless a limit
//!   is reached.
//!
//! Tests: `checker-tests/tests/it/linearizability`.

mod any_search;
mod automaton;
mod bit_set;
mod checker;
mod evidence;
mod initial;
mod model;
pub mod models;
mod oracle;
mod schedule;
mod search;
mod stream;
mod unique_values;

pub use self::{
    checker::{Counts, Options, check, check_counted},
    initial::{InitialValue, other_initial},
    model::{Decision, Model, Operation, Rank},
    oracle::is_linearizable_by_trying_all,
    stream::Stream,
};
