//! Raft groups and whole nodes in a simulated network: `just cluster-sim 20`.
//!
//! One seed determines the network's latencies and faults ([turmoil]), the election timeouts and
//! the clients' requests. tokio's random choices follow from it only with `--cfg tokio_unstable`,
//! which `.cargo/config.toml` sets.
//!
//! A [`plan`] describes the load and the faults of a run. [`run`] plays it on processes ([`node`]),
//! checks the [`invariants`] after every tick, ends the faults and waits for agreement. The module
//! `nodes` does the same with whole nodes, which bootstrap their cluster themselves.

#[cfg(not(tokio_unstable))]
compile_error!(
    "a seed repeats its run only with --cfg tokio_unstable: add it to RUSTFLAGS, or unset them"
);

mod detects_bugs;
mod determinism;
mod invariants;
mod node;
mod nodes;
mod plan;
mod run;
mod scenarios;
mod seeds;
mod trace;
mod transport;
mod world;
