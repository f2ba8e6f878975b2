//! Transactions on clusters in a simulated network (`just cluster-sim 20`).
//!
//! The rules of all histories apply, and the invariants of the nodes are checked after every tick.
//! The build is that of `integration-tests/simulation/tests`; see `docs/internals/testing.md`.

#[cfg(not(simulation))]
#[test]
#[ignore = "needs a build for the simulator: just cluster-sim 20"]
fn simulated_cluster_transactions() {}

#[cfg(all(simulation, not(tokio_unstable)))]
compile_error!("without --cfg tokio_unstable a seed does not repeat its run: just cluster-sim 20");

#[cfg(simulation)]
mod determinism;
#[cfg(simulation)]
mod resharding;
#[cfg(simulation)]
mod scenarios;
#[cfg(simulation)]
mod seeds;
#[cfg(simulation)]
mod shrinking;
