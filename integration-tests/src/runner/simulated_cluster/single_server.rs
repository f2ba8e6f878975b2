//! The single server with which a deployment may begin, and its conversion.

use std::{error::Error, sync::Arc};

use trandb_cluster::node::Config;
use trandb_database::{Database, shards::outcome_bytes, transactions::TransactionContext};
use trandb_local::{LocalShards, MemoryBudget, persistence};
use trandb_server::http::ServerShards;
use trandb_simulation::{journal_options, spawn, write_journal};
use trandb_startup::{conversion, identity};
use trandb_storage::{DataDir, Fsync, disk::SimulatedDisk};

use crate::{runner::wall_clock, scenario::Scenario};

/// Loads a single server from `disk`, and spawns its tasks.
pub(super) async fn start(
    disk: &SimulatedDisk,
    scenario: &Scenario,
    incarnation: u64,
) -> Result<Database<ServerShards>, Box<dyn Error>> {
    let (directory, setup) = (DataDir::on_disk(Arc::new(disk.clone()))?, &scenario.setup);
    let memory = Arc::new(MemoryBudget::new(setup.memory_bytes_max));
    let outcome_bytes = |count| outcome_bytes(memory.limit(), count);
    let (options, layout) = (journal_options(Fsync::Always), scenario.founding_layout());
    let mut opened =
        persistence::open_directory(&directory, options, layout, setup.epoch, outcome_bytes)?;
    let journal = Arc::clone(opened.log().journal());
    spawn(write_journal(
        journal,
        scenario.seed.rng(&format!("syncs {incarnation}")),
    ));
    let clock = opened.resume_clock(wall_clock::now)?;
    let context =
        TransactionContext::with_clock(setup.epoch ^ (4 * incarnation), clock.log_clock());
    spawn(clock.run());
    let (shards, snapshots) = LocalShards::with_log(opened, memory);
    spawn(snapshots.run());
    let database = Database::new(ServerShards::boxed(shards), context);
    database.resolve_all().await;
    Ok(database.with_identity(identity::database_id(&directory), Vec::new()))
}

/// Converts `disk` for the node of `config`, if it is that of a single server.
pub(super) fn convert(disk: &SimulatedDisk, config: &Config) -> Result<(), Box<dyn Error>> {
    let directory = DataDir::on_disk(Arc::new(disk.clone()))?;
    if conversion::shards_to_convert(&directory)?.is_some() {
        conversion::convert(&directory, journal_options(Fsync::Always), config)?;
    }
    Ok(())
}
