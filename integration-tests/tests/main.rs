//! The tests of whole servers, clusters and clients, and the rules of the repository.

mod access;
mod client;
mod cluster;
mod containers;
mod contract;
mod data_dir;
mod defaults;
mod drivers;
mod faults;
mod fuzz_replay;
mod import_circles;
mod packages;
mod public_names;
mod readme;
mod releases;
mod settings;
mod simulation;
mod test_double;
mod tidy;
mod verify;
