//! `trandb verify` against real servers.

mod command;
mod etcd_gateway;
mod other_systems;
mod trandb;
