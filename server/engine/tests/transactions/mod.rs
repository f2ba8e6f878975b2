//! Transactions across several shards, with the real coordinators, resolvers and shards.
//!
//! `simulation` connects them without a runtime: it lists the possible next actions and executes
//! the chosen one. `oracle` checks every command, reply and outcome.

mod cases;
mod change_logs;
mod coordinator;
mod crash;
mod expiry;
mod fairness;
mod gates;
mod keys;
mod log_time;
mod model;
mod optimistic_reads;
mod oracle;
mod outcome_budget;
mod random;
mod ranges;
mod resolver;
mod scripts;
mod simulation;
mod snapshot;
mod without_outcome;
