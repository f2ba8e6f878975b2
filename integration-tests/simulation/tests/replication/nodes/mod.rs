//! Whole nodes in the simulated network. They use the real peer protocol, bootstrap their cluster
//! and replace each other.

mod client;
mod clocks;
mod conversion;
mod disasters;
mod disks;
mod host;
mod membership;
mod operator;
mod plan;
mod resharding;
mod run;
mod scale;
mod scenarios;
mod seeds;
mod throughput;
mod timed_client;
mod world;
