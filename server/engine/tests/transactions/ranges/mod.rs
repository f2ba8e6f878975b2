//! Conditions, ranges, retained results, views and sessions, with the real coordinators, resolvers and shards.
//!
//! `world` connects them. `judge` lets the reference model carry out each transaction at its commit point (I4), and
//! compares all results with it.

mod drivers;
mod examples;
mod explored;
mod judge;
mod random;
mod sessions;
mod translation;
mod views;
mod world;
