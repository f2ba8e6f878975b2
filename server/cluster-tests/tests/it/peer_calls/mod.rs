//! Peer calls over the loopback interface and in simulated networks with faults.

mod loopback;
mod outdated_names;
mod simulated;
mod support;
