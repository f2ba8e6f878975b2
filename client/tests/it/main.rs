//! Tests of the client without a TranDB server: against a scripted transport under paused time,
//! misbehaving servers on loopback, and wiremock.
//!
//! The integration tests cover the real server.

mod cluster;
mod cut_bodies;
mod databases;
mod failover;
mod leader_routing;
mod listing;
mod lock;
mod network;
mod proxies;
mod responses;
mod retries;
mod scenarios;
mod scripted;
mod sessions;
mod stale;
mod tcp_server;
mod tower_transport;
mod transactions;
mod watch;
