//! The crates below this one, for programs that depend on `trandb-server` alone. These paths stay as they are.

pub use trandb_cluster::replicated;
pub use trandb_config::Config;
pub use trandb_database::{
    self as database, ClusterAdmin, Database, Shards, cluster_admin, sync, transactions, watch,
};
pub use trandb_http::{connection, in_flight};
pub use trandb_local::{LocalShards, persistence};
pub use trandb_security::{self as access, reload};
pub use trandb_telemetry::{logging, metrics, traces as telemetry};

/// Backups on request and by a schedule.
pub mod backup {
    pub use trandb_database::{
        backup::*,
        regular_backups::{BackupSchedule, BackupTask},
    };
}

/// Flags and variables.
pub mod config {
    pub use trandb_config::*;
    pub use trandb_telemetry::logging::LogFormat;
}

/// The shards of one process.
pub mod local {
    pub use trandb_database::{
        clock::{new_epoch, wall_clock},
        shards::outcome_bytes,
    };
    pub use trandb_local::LocalShards;
}

/// The memory limit.
pub mod memory {
    pub use trandb_local::MemoryBudget;
    pub use trandb_telemetry::system::total_memory as total;
}

/// Figures about the shards and the process.
pub mod monitoring {
    pub use trandb_database::shards::ShardStats;
    pub use trandb_telemetry::monitoring::ProcessInfo;
}

/// The interface of the shards.
pub mod shards {
    pub use trandb_database::shards::*;
    pub use trandb_engine::{ListQuery, Unresolved};
}

/// TLS for clients and between nodes.
pub mod tls {
    pub use trandb_security::tls::*;

    pub use crate::peer_network::{PeerListener, PeerNetwork};
}
