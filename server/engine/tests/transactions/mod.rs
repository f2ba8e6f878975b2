//! Transactions across several shards, with the real coordinators, resolvers and shards.
//!
//! `world` connects them without a runtime, and judges each step. Three kinds of tests choose its steps: `crash` puts
//! faults after every step, `model` and `explored` try every order, and `walks` draws them.

mod cases;
mod change_logs;
mod coordinator;
mod crash;
mod expiry;
mod explored;
mod fairness;
mod gates;
mod keys;
mod log_time;
mod model;
mod optimistic_reads;
mod outcome_budget;
mod ranges;
mod resolver;
mod scripts;
mod sessions;
mod views;
pub(crate) mod walks;
mod without_outcome;
mod world;
