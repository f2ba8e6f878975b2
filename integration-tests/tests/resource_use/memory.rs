//! Memory usage of the process.

use std::time::Duration;

use trandb_integration_tests::{
    process::ServerProcess,
    raw_http::{Connection, Request},
};

const CONNECTIONS: usize = 8;
const KEY_BYTES: usize = 16;
const VALUE_BYTES: usize = 128;

/// Writes 16-byte keys over several connections.
async fn write_keys(process: &ServerProcess, numbers: std::ops::Range<usize>) {
    let address = process.address();
    let writers: Vec<_> = (0..CONNECTIONS)
        .map(|writer| {
            let mine = numbers.clone().skip(writer).step_by(CONNECTIONS);
            tokio::spawn(async move {
                let mut connection = Connection::open(address).await;
                for number in mine {
                    let target = format!("/keys/{number:0KEY_BYTES$}");
                    let put = Request::put(target, [b'v'; VALUE_BYTES]);
                    connection.send_request(&put).await.assert_status(200);
                }
            })
        })
        .collect();
    for writer in writers {
        writer.await.expect("every write is answered");
    }
}

/// A value stored as a slice of its receive buffer would retain the whole buffer, at least 4.5 KB.
/// A separate allocation takes about 300 bytes in total. The limit allows for tables that grow by
/// doubling.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory from Linux's /proc")]
async fn small_values_do_not_retain_buffers() {
    const WARM_UP: usize = 10_000;
    const KEYS: usize = 100_000;
    const BYTES_PER_KEY_MAX: u64 = 600;
    let process = ServerProcess::start(&[]);
    write_keys(&process, 0..WARM_UP).await;
    let before = process.memory_bytes();
    write_keys(&process, WARM_UP..WARM_UP + KEYS).await;
    let per_key = process.memory_bytes().saturating_sub(before) / KEYS as u64;
    println!("{per_key} bytes a key");
    assert!(
        per_key >= (KEY_BYTES + VALUE_BYTES) as u64,
        "only {per_key} bytes: not all is stored"
    );
    assert!(per_key < BYTES_PER_KEY_MAX, "{per_key} bytes a key");
}

/// Responses that wait for a slow reader must not be copied or buffered without a limit.
#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory from Linux's /proc")]
async fn stalled_reader_does_not_grow_memory() {
    const ANSWERS: usize = 300;
    const VALUE: usize = 1 << 20;
    const GROWTH_MAX: u64 = 32 << 20;
    let process = ServerProcess::start(&["--in-flight-limit", "1GiB"]);
    let mut lazy = Connection::open(process.address()).await;
    lazy.send_request(&Request::put("/keys/large", vec![b'x'; VALUE]))
        .await
        .assert_status(200);
    lazy.send_request(&Request::get("/keys/large"))
        .await
        .assert_status(200);
    let before = process.peak_memory_bytes();
    lazy.send(Request::get("/keys/large").encode().repeat(ANSWERS))
        .await;
    // Ten times as long as a server needs to produce all responses.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let growth = process.peak_memory_bytes() - before;
    println!("{growth} bytes more at most");
    assert!(
        growth < GROWTH_MAX,
        "{growth} bytes for {ANSWERS} answers that nobody reads"
    );
    for _ in 0..ANSWERS {
        let response = lazy.read_response().await;
        assert_eq!((response.status, response.body.len()), (200, VALUE));
    }
    let growth = process.peak_memory_bytes() - before;
    assert!(
        growth < GROWTH_MAX,
        "{growth} bytes for {ANSWERS} answers that were read"
    );
}
