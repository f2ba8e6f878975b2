//! Replays the stored inputs of all fuzzers: `fuzz/corpus` covers all code reached so far, and
//! `fuzz/regressions` holds inputs that once failed.
//!
//! A failing test prints the input's path last. `cargo fuzz run -s none TARGET FILE` runs it alone.

#[path = "../../fuzz/src/lib.rs"]
pub mod fuzz;

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

/// Minimum size of a corpus. Fewer inputs mean a fuzzer that never ran, or a wrong path.
const INPUTS_MIN: usize = 10;

fn replay(target: &str) {
    let (_, body) = fuzz::BODIES
        .into_iter()
        .find(|(name, _)| *name == target)
        .expect("a known target");
    let regressions = inputs("regressions", target);
    assert!(
        !regressions.is_empty(),
        "fuzz/regressions/{target} is empty"
    );
    let corpus = inputs("corpus", target);
    assert!(corpus.len() >= INPUTS_MIN, "{} inputs", corpus.len());
    for path in regressions.into_iter().chain(corpus) {
        println!("{}", path.display());
        body(&fs::read(&path).expect("an input"));
    }
}

fn inputs(kind: &str, target: &str) -> Vec<PathBuf> {
    let mut paths = paths(&folder(kind).join(target));
    paths.sort();
    paths
}

fn paths(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    entries
        .map(|entry| entry.expect("an entry").path())
        .collect()
}

fn folder(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../fuzz")
        .join(name)
}

/// Defines a test for each target.
macro_rules! replays {
    ($($target:ident)*) => {
        $(
            #[test]
            fn $target() {
                replay(stringify!($target));
            }
        )*

        #[test]
        fn every_fuzz_target_is_replayed() {
            let replayed = BTreeSet::from([$(stringify!($target).to_owned()),*]);
            for kind in ["fuzz_targets", "corpus", "regressions"] {
                let names = paths(&folder(kind)).into_iter().filter_map(|path| {
                    Some(path.file_stem()?.to_str()?.to_owned())
                });
                assert_eq!(names.collect::<BTreeSet<_>>(), replayed, "fuzz/{kind}");
            }
        }
    };
}

replays! {
    client_answer
    configuration
    connection_bytes
    history_edn
    history_json
    history_log
    import_lines
    key_body
    key_operations
    key_path
    linearizability
    peer_frames
    request
    shard
    transaction_body
    transactions
    version_and_etag
}
