//! Peer calls over the loopback interface and in simulated networks with faults.

mod loopback;
mod simulated;
mod support;
