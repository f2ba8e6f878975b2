//! Tests of the image `trandb:test` in Docker containers: the full contract, and operation without
//! flags, without root, on a read-only file system, with little memory, and on SIGTERM.
//!
//! The tests are ignored by default. `just integration-test` builds the image and runs them; they
//! fail if Docker or the image is missing. Containers are removed after each test, a panic or
//! Ctrl-C. All traffic stays on the loopback interface.

mod cluster;
mod contract;
mod image;
mod memory;
mod node;
mod shutdown;
mod volume;
