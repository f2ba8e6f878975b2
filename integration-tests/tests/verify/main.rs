//! `trandb verify` against real servers.

mod command;
mod other_systems;
mod trandb;
