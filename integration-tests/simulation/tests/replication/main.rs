//! Whole nodes in a simulated network: `just node-sim 20`. They use the real peer protocol, bootstrap their cluster and
//! replace each other.
//!
//! One seed determines the network's latencies and faults ([turmoil]), the election timeouts and
//! the clients' requests. tokio's random choices follow from it only with `--cfg tokio_unstable`,
//! which `.cargo/config.toml` sets.
//!
//! A [`plan`] describes the load and the faults of a run. [`run`] plays it on processes ([`host`]),
//! checks the invariants after every tick, ends the faults and waits for agreement.

#[cfg(not(tokio_unstable))]
compile_error!(
    "a seed repeats its run only with --cfg tokio_unstable: add it to RUSTFLAGS, or unset them"
);

mod bandwidth;
mod clocks;
mod detects_bugs;
mod determinism;
mod disks;
mod host;
mod ledger_client;
mod membership;
mod plan;
mod run;
mod scale;
mod scenarios;
mod seeds;
mod throughput;
mod trace;
mod world;
