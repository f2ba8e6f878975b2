//! Transactions on clusters in a simulated network (`just cluster-sim 20`).
//!
//! The rules of all histories apply, and the invariants of the nodes are checked after every tick.
//! See `docs/internals/testing.md`.

#[cfg(not(tokio_unstable))]
compile_error!(
    "a seed repeats its run only with --cfg tokio_unstable: add it to RUSTFLAGS, or unset them"
);

mod determinism;
mod resharding;
mod scenarios;
mod seeds;
mod shrinking;
