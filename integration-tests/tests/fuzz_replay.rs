//! Replays the stored inputs of all fuzzers: `fuzz/corpus` covers all code reached so far, and
//! `fuzz/regressions` holds inputs that once failed. Each fuzzer also gets mutations of its corpus, the same ones in
//! each run. `PROPTEST_RNG_SEED` selects others.
//!
//! A failing test prints the input's path last. `cargo fuzz run -s none TARGET FILE` runs it alone.

#[path = "../../fuzz/src/lib.rs"]
#[expect(unreachable_pub, reason = "it is the root of a crate of its own too")]
mod fuzz;

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

use fastrand::Rng;

use self::fuzz::PendingCounts;

/// Minimum size of a corpus. Fewer inputs mean a fuzzer that never ran, or a wrong path.
const INPUTS_MIN: usize = 10;

/// The number of mutations for each fuzzer.
const MUTATIONS: usize = 200;

/// The most that a fuzzer may allocate at a time: a constant, and a multiple of its input.
const PEAK_BYTES: u64 = 1 << 20;
const PEAK_PER_INPUT_BYTE: u64 = 100;

/// The fuzzers that make large values from a few bytes, and store them in a server.
const EXPANDING: [&str; 3] = ["connection_bytes", "program", "request"];

fn run(target: &str, input: &[u8]) {
    let mut bodies = fuzz::BODIES.into_iter();
    let (_, body) = bodies.find(|(name, _)| *name == target).expect("a target");
    let peak = allocation_counter::measure(|| body(input)).bytes_max;
    let constant = if EXPANDING.contains(&target) {
        12 << 20
    } else {
        PEAK_BYTES
    };
    let allowed = constant + PEAK_PER_INPUT_BYTE * input.len() as u64;
    assert!(peak <= allowed, "{peak} bytes for {}", input.len());
}

fn replay(target: &str) {
    let regressions = inputs("regressions", target);
    assert!(
        !regressions.is_empty(),
        "fuzz/regressions/{target} is empty"
    );
    let corpus = inputs("corpus", target);
    assert!(corpus.len() >= INPUTS_MIN, "{} inputs", corpus.len());
    for path in regressions.into_iter().chain(corpus) {
        println!("{}", path.display());
        run(target, &fs::read(&path).expect("an input"));
    }
}

fn run_mutations(target: &str) {
    let seed = env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let mut rng = Rng::with_seed(seed);
    let paths = inputs("corpus", target).into_iter();
    let corpus: Vec<_> = paths
        .map(|path| fs::read(path).expect("an input"))
        .collect();
    // The file stays if the fuzzer fails.
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("mutation-of-{target}"));
    println!("{}", file.display());
    for _ in 0..MUTATIONS {
        let mut input = corpus[rng.usize(..corpus.len())].clone();
        for _ in 0..rng.usize(1..=4) {
            let donor = &corpus[rng.usize(..corpus.len())];
            mutate(&mut input, donor, &mut rng);
        }
        fs::write(&file, &input).expect("a writable folder");
        run(target, &input);
    }
    fs::remove_file(file).expect("the last input");
}

/// Makes one small change, of the kinds that libFuzzer makes. `donor` is another input.
fn mutate(input: &mut Vec<u8>, donor: &[u8], rng: &mut Rng) {
    let mut short_range = |length: usize| {
        let start = rng.usize(..=length);
        start..length.min(start + rng.usize(1..=16))
    };
    let (place, gift) = (short_range(input.len()), &donor[short_range(donor.len())]);
    match (rng.u8(..6), input.get_mut(place.start)) {
        (0, Some(byte)) => *byte ^= 1 << rng.u8(..8),
        (1, Some(byte)) => *byte = rng.u8(..),
        (2, Some(_)) => drop(input.drain(place)),
        (3, Some(_)) => input.truncate(place.start),
        (4, Some(_)) => drop(input.splice(place, gift.iter().copied())),
        _ => drop(input.splice(place.start..place.start, gift.iter().copied())),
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

/// Defines the tests of each target.
macro_rules! replays {
    ($($target:ident)*) => {
        $(
            #[test]
            fn $target() {
                replay(stringify!($target));
            }
        )*

        mod mutations {
            $(
                #[test]
                #[ignore = "slow: just check"]
                fn $target() {
                    super::run_mutations(stringify!($target));
                }
            )*
        }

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
    changes_file
    client_answer
    configuration
    connection_bytes
    event_stream
    history_edn
    history_json
    history_log
    import_lines
    key_body
    key_path
    linearizability
    mirror_state
    partitioning
    peer_frames
    program
    request
    shard
    transaction_body
    transactions
    version_and_etag
}

/// Asserts that the fast path has waited for reads, writes and syncs, and for failures among them.
fn assert_all_kinds_pending(counts: &[PendingCounts]) {
    assert!(counts.iter().any(|count| count.reads > 0), "{counts:?}");
    assert!(counts.iter().any(|count| count.writes > 0), "{counts:?}");
    assert!(
        counts.iter().any(|count| count.writes_with_id > 0),
        "{counts:?}"
    );
    assert!(counts.iter().any(|count| count.commits > 0), "{counts:?}");
    for on_disk in [false, true] {
        let has_failure =
            |count: &PendingCounts| count.failures > 0 && (count.syncs > 0) == on_disk;
        assert!(counts.iter().any(has_failure), "{counts:?}");
    }
}

#[test]
fn stored_inputs_reach_pending_responses() {
    let paths = inputs("corpus", "connection_bytes");
    let inputs = paths.iter().map(|path| fs::read(path).expect("an input"));
    let with_scenario = inputs.filter(|input| input.starts_with(b"\xfc"));
    let counts: Vec<_> = with_scenario
        .map(|input| fuzz::compare_paths(&input))
        .collect();
    assert_all_kinds_pending(&counts);
}

#[test]
fn pending_responses_equal_those_of_hyper() {
    let mut rng = Rng::with_seed(1);
    let mut counts = Vec::new();
    for client in b"01234".repeat(12) {
        for shards in *b"01" {
            let input = draw_connection(&mut rng, shards, client);
            println!("{}", input.escape_ascii());
            counts.push(fuzz::compare_paths(&input));
        }
    }
    assert_all_kinds_pending(&counts);
    let has_waited = |count: &&PendingCounts| **count != PendingCounts::default();
    assert!(counts.iter().filter(has_waited).count() > counts.len() / 2);
}

/// Draws an input of `connection_bytes`: the answers of the shards, and requests with splits and pauses.
fn draw_connection(rng: &mut Rng, shards: u8, client: u8) -> Vec<u8> {
    let mut input = vec![0xfc, shards, client];
    for _ in 0..rng.usize(1..8) {
        input.push(match rng.u8(..6) {
            0 => rng.u8(b'@'..=b'G'),
            1 => rng.u8(b'H'..=b'_'),
            _ => rng.u8(b'0'..=b'7'),
        });
    }
    input.push(b'\n');
    for _ in 0..rng.usize(1..12) {
        let request = if rng.u8(..5) == 0 {
            draw_commit(rng)
        } else {
            draw_request(rng)
        };
        let mut request = request.into_bytes();
        if rng.u8(..3) == 0 {
            let at = if rng.bool() {
                0
            } else {
                rng.usize(..request.len())
            };
            request.insert(at, rng.u8(0xfd..=0xfe));
        }
        input.extend(request);
    }
    input
}

fn draw_request(rng: &mut Rng) -> String {
    let key = if rng.u8(..4) == 0 { "b%20" } else { "a" };
    let (method, action, body) = match rng.u8(..16) {
        0..6 => ("GET", "", None),
        6..9 => ("PUT", "", Some(rng.u8(..).to_string())),
        // Around the largest value that the fast path copies, and beyond its write buffer.
        9 => (
            "PUT",
            "",
            rng.choice([7_168, 7_169, 17_000])
                .map(|bytes| "x".repeat(bytes)),
        ),
        10..13 => ("POST", "/add", rng.bool().then(|| "-3".to_owned())),
        13 => ("POST", "/append", Some("x".to_owned())),
        _ => ("DELETE", "", None),
    };
    let header = match rng.u8(..16) {
        0..3 => "connection: keep-alive\r\n",
        3..6 if method != "GET" => "ttl: 9\r\n",
        6 => "if-none-match: *\r\n",
        _ => "",
    };
    let end = body.map_or_else(
        || "\r\n".to_owned(),
        |body| format!("content-length: {}\r\n\r\n{body}", body.len()),
    );
    let id = draw_id(rng);
    format!("{method} /keys/{key}{action} HTTP/1.1\r\nhost: h\r\n{header}{id}{end}")
}

/// Draws an `Idempotency-Key` header, or none. The ids are few, so that requests repeat and reuse them.
fn draw_id(rng: &mut Rng) -> String {
    match rng.u8(..12) {
        id @ 0..4 => format!("idempotency-key: {id:032}\r\n"),
        _ => String::new(),
    }
}

fn draw_commit(rng: &mut Rng) -> String {
    const BODIES: [&str; 5] = [
        r#"{"writes":[{"op":"put","key":"a","text":"1"},{"op":"delete","key":"b"}]}"#,
        r#"{"checks":[{"key":"a","version":null}],"writes":[{"op":"put","key":"a","text":"2"}]}"#,
        r#"{"reads":[{"key":"a"},{"prefix":"a"}]}"#,
        r#"{"reads":[{"key":"b"}],"receipts":["000000000000000000000000000000000001"]}"#,
        r#"{"writes":[]}"#,
    ];
    let header = match rng.u8(..10) {
        0 => "connection: keep-alive\r\n",
        1 => "ttl: 9\r\n",
        2 => "content-type: text/plain\r\n",
        _ => "",
    };
    let (id, body) = (draw_id(rng), BODIES[rng.usize(..BODIES.len())]);
    format!(
        "POST /transactions HTTP/1.1\r\nhost: h\r\n{header}{id}content-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    )
}
