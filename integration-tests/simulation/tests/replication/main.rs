//! Raft groups and whole nodes in a simulated network: `just cluster-sim 20`.
//!
//! One seed determines the network's latencies and faults ([turmoil]), the election timeouts and
//! the clients' requests. This needs builds with `--cfg tokio_unstable`, for tokio's random
//! choices, and `--cfg simulation`, for those of openraft. No release is built like that.
//!
//! A [`plan`] describes the load and the faults of a run. [`run`] plays it on processes ([`node`]),
//! checks the [`invariants`] after every tick, ends the faults and waits for agreement. The module
//! `nodes` does the same with whole nodes, which bootstrap their cluster themselves.

#[cfg(not(simulation))]
#[test]
#[ignore = "needs a build for the simulator: just cluster-sim 20"]
fn groups_in_a_simulated_network() {}

#[cfg(all(simulation, not(tokio_unstable)))]
compile_error!("without --cfg tokio_unstable a seed does not repeat its run: just cluster-sim 20");

#[cfg(simulation)]
mod detects_bugs;
#[cfg(simulation)]
mod determinism;
#[cfg(simulation)]
mod invariants;
#[cfg(simulation)]
mod node;
#[cfg(simulation)]
mod nodes;
#[cfg(simulation)]
mod plan;
#[cfg(simulation)]
mod run;
#[cfg(simulation)]
mod scenarios;
#[cfg(simulation)]
mod seeds;
#[cfg(simulation)]
mod trace;
#[cfg(simulation)]
mod transport;
#[cfg(simulation)]
mod world;
