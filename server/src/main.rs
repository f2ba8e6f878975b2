//! `trandb-server`: a single server, or one node of a cluster.

const _: () = assert!(
    !trandb_database::sync::IS_SCHEDULED,
    "the feature `shuttle` is for `just interleavings` alone"
);

fn main() -> std::process::ExitCode {
    trandb_server::run::main()
}
