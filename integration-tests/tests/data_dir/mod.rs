//! A single server with a data directory: crashes, restarts, and directories that it must refuse.

mod backups;
mod change_logs;
mod crashes;
mod damage;
mod expiry_and_watches;
mod paths;
mod server;
mod snapshots_and_sessions;
mod startup;
