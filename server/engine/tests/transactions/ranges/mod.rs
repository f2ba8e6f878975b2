//! Conditions, ranges, retained results, views and sessions, with the real coordinators, resolvers and shards.
//!
//! `world` connects them. `judge` applies each transaction to one sorted map at its commit point (I4), and compares
//! all results with that map.

mod drivers;
mod examples;
mod explored;
mod judge;
mod random;
mod sessions;
mod views;
mod world;
