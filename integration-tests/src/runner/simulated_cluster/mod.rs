//! Cluster in a simulated network: complete nodes with the server's transactions, and the clients
//! of a scenario. The scenario's seed determines everything.
//!
//! ```text
//! client library      the real one, as in every runner
//!   faults::network   delays, losses, duplicates, cancelled calls
//! process             App, Database, ReplicatedShards and Node, as in the binary
//!   failpoints        actions at the stages of a two-phase commit
//! state               running processes and active failpoints, shared by all layers
//! turmoil             network between the processes
//! ClusterPlan         faults of processes and links, clock offsets: part of the scenario
//! operator, recovery  the operations of a deployment, on machines with disks
//!   sides, rehearsal  further clusters of the same database; marks show where each write is
//! simulation          phase with faults, then convergence and final checks
//! ```
//!
//! `just cluster-sim` runs it. Clients reach a process through a queue
//! instead of a socket. The queue breaks when the process ends.

mod adapt;
mod elections;
mod failpoints;
mod machine;
mod marking;
mod marks;
mod operator;
mod operator_state;
mod process;
mod recovery;
mod rehearsal;
mod round_trips;
mod sides;
mod simulation;
mod single_server;
mod stale_reader;
mod state;

pub use self::stale_reader::STALE_READ_COMPARED;
pub use self::{adapt::adapt_scenario, simulation::run_on_simulated_cluster};
