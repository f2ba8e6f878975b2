//! Opening the data directory, its failures, and their remedies.

use std::{io::Write as _, path::Path, sync::Arc};

use trandb_cluster::node::LoadError;
use trandb_config::Config;
use trandb_storage::{DataDir, Journal, OpenError};
use trandb_telemetry::logging;

/// The exit code after a failure of the disk: `EX_IOERR` of `sysexits.h`.
const EXIT_DISK_FAILED: i32 = 74;

/// Opens the data directory, which may hold the server's other files. Blocks for the disk.
pub fn open_directory(config: &Config, path: &Path) -> anyhow::Result<DataDir> {
    let access = &config.access;
    let own_paths = [
        &config.backup.dir,
        &access.audit_log,
        &access.tokens,
        &access.admin_token_file,
        &access.peer_secret_file,
        &access.tls_cert,
        &access.tls_key,
        &access.tls_client_ca,
        &access.peer_tls_cert,
        &access.peer_tls_key,
        &access.peer_tls_ca,
    ];
    let own_paths: Vec<_> = own_paths.into_iter().filter_map(Option::as_deref).collect();
    DataDir::open_beside(path, &own_paths).map_err(|error| {
        if !config.data.is_default || error.is_damage() {
            return error.into();
        }
        anyhow::anyhow!(
            "{error}. This is the default data directory. Choose another with --data-dir DIRECTORY, or keep no data \
             on disk with --in-memory"
        )
    })
}

/// Ends the process at once if the journal fails: the disk no longer has what is in memory.
pub async fn exit_on_failure(journal: Arc<Journal>) {
    let error = journal.failed().await;
    let remedy = if error.is_gone() {
        "Put the data directory back, then start the server again. If the directory is lost, a node \
         rebuilds itself from its peers, and a single server needs a backup"
    } else {
        "The data is safe up to the last successful sync: check the disk, then start the server again"
    };
    let _ = writeln!(std::io::stderr(), "trandb-server: {error}. {remedy}");
    logging::flush();
    std::process::exit(EXIT_DISK_FAILED);
}

/// Returns a shell command that moves the content of the directory aside. The directory itself stays,
/// since it may be a mount point.
pub fn set_aside_command(directory: &Path) -> String {
    // The file may be the missing one.
    format!(
        "(cd {} && touch FORMAT && mkdir -p damaged && d=$(mktemp -d damaged/XXXXXX) && mv FORMAT log snapshots $d)",
        quoted(directory)
    )
}

fn quoted(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}

/// The kind of server whose data a directory holds.
#[derive(Debug, Clone, Copy)]
pub enum Owner {
    /// A server without peers.
    SingleServer,
    /// A node of a cluster.
    Node,
}

/// Adds the ways out to an error that reports lost data.
pub fn with_remedy(error: anyhow::Error, directory: &Path, owner: Owner) -> anyhow::Error {
    let cause = match error.downcast_ref() {
        Some(LoadError::Disk(cause)) => Some(cause),
        _ => error.downcast_ref::<OpenError>(),
    };
    if !cause.is_some_and(OpenError::is_damage) {
        return error;
    }
    let command = set_aside_command(directory);
    let refill = match owner {
        Owner::Node => "with other nodes in --peers, the node then rebuilds itself from them. If it had no peers, \
             start a single server and restore a backup"
            .to_owned(),
        Owner::SingleServer => format!(
            "then restore a backup with `trandb restore FILE`. To start with what is left instead, run \
             `trandb-server salvage {}`",
            quoted(directory)
        ),
    };
    anyhow::anyhow!("{error:#}. Set the data aside with `{command}` and start again; {refill}")
}
