//! Tests of nodes and their peer protocol outside of the simulator.
//!
//! They share one binary: each additional one would compile the generic code of groups again.

mod data_format;
mod nodes;
mod nodes_on_loopback;
mod peer_calls;
mod peer_frames;
