//! The budgets against a counting allocator, and the growth of a request's work as the bytes that it allocates.
//!
//! The allocator counts for one thread, on which the whole server runs.

use std::{collections::BTreeSet, fmt::Debug, pin::Pin, time::Duration};

use allocation_counter::{AllocationInfo, measure};
use bytes::Bytes;
use http_body::Body;
use http_body_util::BodyExt as _;
use serde_json::{Value as Json, json};
use tokio::{runtime::Runtime, task::JoinSet, time::sleep};
use trandb_common::TransactionId;
use trandb_integration_tests::{in_process::InProcessServer, raw_http::Request};

const MIB: usize = 1 << 20;

/// A server with a paused clock, and without background tasks.
struct Server(InProcessServer, Runtime);

impl Server {
    fn new(flags: &[&str]) -> Self {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime");
        Self(
            runtime.block_on(async { InProcessServer::new(flags) }),
            runtime,
        )
    }

    fn send(&self, request: &Request, status: u16) -> Vec<u8> {
        let response = self.1.block_on(self.0.send_request(request));
        response.assert_status(status);
        response.body
    }

    fn open_full_watches(
        &self,
        prefix: &str,
    ) -> Vec<Pin<Box<impl Body<Data = Bytes, Error: Debug> + use<>>>> {
        let request = Request::get(format!("/watch?full=true&prefix={prefix}"));
        let open = |_| {
            self.1
                .block_on(async { Box::pin(self.0.start_request(&request).await.into_body()) })
        };
        (0..16).map(open).collect()
    }

    /// Returns the keys of the next event of a full watch that has any.
    fn next_keys(
        &self,
        watch: &mut Pin<Box<impl Body<Data = Bytes, Error: Debug>>>,
    ) -> Vec<String> {
        for _ in 0..10 {
            let frame = self
                .1
                .block_on(watch.frame())
                .expect("an event")
                .expect("no error");
            let text = str::from_utf8(frame.data_ref().expect("data")).expect("text");
            let keys = text.split(r#""key":""#).skip(1);
            let keys: Vec<_> = keys
                .filter_map(|rest| Some(rest.split_once('"')?.0.to_owned()))
                .collect();
            if !keys.is_empty() {
                return keys;
            }
        }
        panic!("the watch has only heartbeats");
    }

    fn open_snapshot(&self) -> String {
        let opened = self.send(&post("/snapshots", &json!({"ttl": 3600})), 200);
        let opened: Json = serde_json::from_slice(&opened).expect("JSON");
        opened["snapshot"].as_str().expect("an id").to_owned()
    }
}

fn post(target: &str, body: &Json) -> Request {
    Request::post(target, body.to_string()).header("content-type", "application/json")
}

fn held_bytes(heap: &AllocationInfo) -> u64 {
    heap.bytes_current.try_into().expect("the heap has grown")
}

#[test]
fn slow_readers_of_any_route_hold_about_the_limit_in_flight() {
    let server = Server::new(&["--memory-limit", "64MiB", "--in-flight-limit", "8MiB"]);
    for number in 0..1_000 {
        server.send(
            &Request::put(format!("/keys/small{number:01000}"), "v"),
            200,
        );
    }
    server.send(&Request::put("/keys/large", vec![b'v'; MIB]), 200);
    let snapshot = server.open_snapshot();
    let reads = json!([{"key": "large"}]);
    let check = |number| json!({"key": format!("small{number:01000}"), "version": null});
    let failing_checks: Vec<_> = (0..1_000).map(check).collect();
    for request in [
        Request::get("/keys?limit=1000"),
        Request::get("/values?key=large"),
        Request::get("/values?prefix=l"),
        Request::get(format!("/values?prefix=l&snapshot={snapshot}")),
        post("/transactions", &json!({"reads": reads})),
        post(
            "/transactions",
            &json!({"reads": reads, "writes": [{"op": "delete", "key": "none"}]}),
        ),
        post("/transactions", &json!({"checks": failing_checks})),
        Request::post("/keys/large/append", "v"),
    ] {
        let mut readers = JoinSet::new();
        let heap = measure(|| {
            server.1.block_on(async {
                for _ in 0..30 {
                    readers.spawn(server.0.start_request(&request));
                    sleep(Duration::from_millis(1)).await;
                }
            });
        });
        // A growing buffer has up to twice the capacity that it uses.
        let held = held_bytes(&heap) / MIB as u64;
        assert!(
            (4..=24).contains(&held),
            "{held} MiB for {}",
            request.target
        );
        server.1.block_on(readers.shutdown());
    }
}

#[test]
fn response_to_a_write_counts_with_its_encoded_size() {
    let server = Server::new(&["--in-flight-limit", "8MiB"]);
    // JSON takes six bytes for each byte of these keys.
    let put = |number| json!({"op": "put", "key": format!("{}{number}", "\u{1}".repeat(1_000)), "text": ""});
    let writes: Vec<_> = (0..60).map(put).collect();
    server.send(&post("/transactions", &json!({"writes": writes})), 200);
    let request = post(
        "/transactions",
        &json!({"reads": [{"prefix": ""}], "writes": [{"op": "delete", "key": "none"}]}),
    );
    let mut readers = JoinSet::new();
    server.1.block_on(async {
        for _ in 0..40 {
            readers.spawn(server.0.start_request(&request));
            sleep(Duration::from_millis(1)).await;
        }
    });
    assert_eq!(server.0.app.in_flight().used() / MIB as u64, 8);
}

#[test]
fn refused_read_makes_no_response() {
    let server = Server::new(&["--in-flight-limit", "8MiB"]);
    server.send(&Request::put("/keys/large", vec![b'v'; MIB]), 200);
    let _slow_readers = server.0.app.in_flight().force_acquire(8 << 20);
    for request in [
        Request::get("/values?key=large"),
        Request::get("/values?prefix=l"),
        post("/transactions", &json!({"reads": [{"key": "large"}]})),
    ] {
        let heap = measure(|| drop(server.send(&request, 503)));
        assert!(
            heap.bytes_total < MIB as u64,
            "{}: {heap:?}",
            request.target
        );
    }
}

#[test]
fn account_covers_outcomes_old_values_and_change_logs() {
    const KEYS: u128 = 1_500;
    let server = Server::new(&["--memory-limit", "1GiB", "--shards", "1"]);
    let account = || {
        let used = server.0.memory.report().used;
        used.stored + used.old_values + used.change_log
    };
    let assert_covered = |what: &str, request: &dyn Fn(u128) -> (Request, u16)| {
        let before = account();
        let heap = measure(|| {
            for (request, status) in (0..KEYS).map(request) {
                server.send(&request, status);
            }
        });
        let (held, counted) = (held_bytes(&heap), account() - before);
        assert!(
            held < counted + counted / 4,
            "{what}: {held} bytes count as {counted}"
        );
    };
    let put = |number, text: &str| Request::put(format!("/keys/k{number}"), text.repeat(300));
    let id = |round, number| TransactionId(round * KEYS + number).to_string();
    assert_covered("keys", &|number| (put(number, "a"), 200));
    assert_covered("commits", &|number| {
        (
            put(number, "b").header("idempotency-key", id(1, number)),
            200,
        )
    });
    assert_covered("results", &|number| {
        let reads = json!([{"key": format!("k{number}")}, {"key": "absent"}]);
        (
            post(
                "/transactions",
                &json!({"id": id(2, number), "reads": reads}),
            ),
            200,
        )
    });
    assert_covered("conflicts", &|number| {
        let checks = [number, 0].map(|it| json!({"key": format!("k{it}"), "version": null}));
        let checks = &checks[..if number == 0 { 1 } else { 2 }];
        (
            post(
                "/transactions",
                &json!({"id": id(3, number), "checks": checks}),
            ),
            409,
        )
    });
    server.open_snapshot();
    assert_covered("old values", &|number| (put(number, "c"), 200));
    assert_covered("deletes of absent keys", &|number| {
        let delete = |index| json!({"op": "delete", "key": format!("absent{index}")});
        let mut writes: Vec<_> = (0..40).map(delete).collect();
        // A record with a single change has no list.
        let put = |name| json!({"op": "put", "key": format!("{name}{number}"), "text": ""});
        writes.extend(["new", "other"].map(put));
        (post("/transactions", &json!({"writes": writes})), 200)
    });
}

#[test]
fn keys_that_come_and_go_beside_a_backup_leave_nothing() {
    let server = Server::new(&[]);
    let backup = server.1.block_on(server.0.app.database().begin_backup());
    assert!(backup.is_ok());
    let heap = measure(|| {
        for target in (0..1_000).map(|number| format!("/keys/{number:01000}")) {
            server.send(&Request::put(&target, ""), 200);
            server.send(&Request::delete(&target), 204);
        }
    });
    assert!(heap.bytes_current < 300_000, "{heap:?}");
}

/// Asserts that the same answer costs at most twelve times the work in a database of ten times the size.
fn assert_linear(what: &str, prepare: impl Fn(usize) -> (Server, Request)) {
    let [small, large] = [1, 10].map(|factor| {
        let (server, request) = prepare(factor);
        measure(|| drop(server.send(&request, 200))).bytes_total
    });
    assert!(large < 12 * small, "{what}: {small} and {large} bytes");
}

#[test]
fn page_of_one_key_costs_at_most_linear_work() {
    let put = |number: usize| Request::put(format!("/keys/k{number:05}"), "v");
    assert_linear("shards", |factor| {
        let server = Server::new(&["--shards", &(4 * factor).to_string()]);
        (0..2_000).for_each(|number| drop(server.send(&put(number), 200)));
        (server, Request::get("/values?prefix=k&limit=1"))
    });
    assert_linear("snapshots", |factor| {
        let server = Server::new(&["--shards", "1"]);
        let oldest = server.open_snapshot();
        for number in 0..30 * factor {
            server.send(&put(number), 200);
            server.open_snapshot();
        }
        (
            server,
            Request::get(format!("/values?prefix=k&limit=1&snapshot={oldest}")),
        )
    });
    assert_linear("due keys", |factor| {
        let server = Server::new(&["--shards", "1"]);
        (0..1_000 * factor)
            .for_each(|number| drop(server.send(&put(number).header("ttl", "1"), 200)));
        server
            .1
            .block_on(async { sleep(Duration::from_secs(2)).await });
        (server, Request::get("/values?prefix=k&limit=1"))
    });
}

#[test]
fn refusal_of_a_transaction_that_is_far_too_large_copies_no_row() {
    let server = Server::new(&["--memory-limit", "1GiB"]);
    let range = json!([{"prefix": "k"}]);
    let early = post(
        "/transactions",
        &json!({"id": TransactionId(1).to_string(), "reads": range}),
    );
    let first = server.send(&early, 200);
    for block in 0..21 {
        let put = |number| json!({"op": "put", "key": format!("k{block}/{number}"), "text": "v", "ttl": 60});
        server.send(
            &post(
                "/transactions",
                &json!({"writes": (0..1_000).map(put).collect::<Vec<_>>()}),
            ),
            200,
        );
    }
    let append = |number| {
        server.send(
            &Request::put(format!("/keys/large{number}"), vec![0; 3 * MIB]),
            200,
        );
        json!({"op": "append", "key": format!("large{number}"), "text": "v"})
    };
    let late = json!({"id": TransactionId(2).to_string(), "reads": range});
    let delete = json!({"checks": [{"prefix": "none", "version": null}], "writes": [{"op": "delete", "prefix": "k"}]});
    for (body, at) in [
        (
            &json!({"reads": [{"prefix": "k", "limit": 1}, {"prefix": "k"}]}),
            Some("reads[1]"),
        ),
        (&late, Some("reads[0]")),
        (&delete, Some("writes[0]")),
        (
            &json!({"writes": (0..11).map(append).collect::<Vec<_>>()}),
            None,
        ),
    ] {
        let mut problem = Json::Null;
        let heap = measure(|| {
            let refusal = server.send(&post("/transactions", body), 413);
            problem = serde_json::from_slice(&refusal).expect("JSON");
        });
        assert!(heap.bytes_total < MIB as u64, "{body}: {heap:?}");
        assert_eq!(problem["at"].as_str(), at);
    }
    assert_eq!(server.send(&early, 200), first, "a repeat");
    server.send(
        &post(
            "/transactions",
            &json!({"writes": [{"op": "delete", "prefix": "large"}]}),
        ),
        200,
    );
    server
        .1
        .block_on(async { sleep(Duration::from_secs(62)).await });
    server.send(&post("/transactions", &json!({"reads": range})), 200);
    server.send(&post("/transactions", &late), 413);
}

#[test]
fn watches_of_nested_prefixes_do_not_multiply_the_work_of_a_write() {
    let [few, many] = [4, 40].map(|count| {
        let server = Server::new(&["--memory-limit", "1GiB"]);
        let watch = |length| {
            let request = Request::get(format!("/watch?prefix={}", "p".repeat(length)));
            server.1.block_on(async { server.0.start_request(&request).await })
        };
        let _unread: Vec<_> = (1..=count).map(watch).collect();
        let put = |number| json!({"op": "put", "key": format!("{number:p>50}"), "text": "v".repeat(60_000)});
        server.send(&post("/transactions", &json!({"writes": (0..40).map(put).collect::<Vec<_>>()})), 200);
        measure(|| server.1.block_on(async { sleep(Duration::from_secs(1)).await })).bytes_total
    });
    assert!(
        few > 8 * MIB as u64 && many < 2 * few,
        "{few} and {many} bytes"
    );
}

#[test]
fn slow_full_watches_hold_few_keys_of_sessions_and_get_all() {
    const KEYS: usize = 8_000;
    let server = Server::new(&["--memory-limit", "1GiB"]);
    for first in (0..KEYS).step_by(500) {
        let opened = server.send(&post("/sessions", &json!({"ttl": 3600})), 200);
        let opened: Json = serde_json::from_slice(&opened).expect("JSON");
        let put = |number| json!({"op": "put", "key": format!("k{number:01000}"), "text": "", "session": opened["session"]});
        let writes: Vec<_> = (first..first + 500).map(put).collect();
        server.send(&post("/transactions", &json!({"writes": writes})), 200);
    }
    let mut watches = server.open_full_watches("k");
    let mut of_last = BTreeSet::new();
    let heap = measure(|| {
        for watch in &mut watches {
            of_last = server.next_keys(watch).into_iter().collect();
        }
    });
    assert!(held_bytes(&heap) < 64 * MIB as u64, "{heap:?}");
    while of_last.len() < KEYS {
        of_last.extend(server.next_keys(&mut watches[15]));
    }
}

#[test]
fn slow_readers_of_errors_and_reports_hold_little() {
    let server = Server::new(&["--memory-limit", "1GiB", "--shards", "1024"]);
    let long = "é".repeat(MIB / 8);
    for (request, status, readers, held_max) in [
        (post("/transactions", &json!(long)), 400, 20, MIB),
        (
            post("/transactions", &json!({"writes": [{"op": long}]})),
            400,
            20,
            MIB,
        ),
        (Request::get("/openapi.json"), 200, 20, MIB),
        (Request::get("/metrics"), 200, 100, 33 * MIB),
    ] {
        server.send(&request, status);
        let start = |_| {
            server
                .1
                .block_on(async { server.0.start_request(&request).await })
        };
        let mut unread = Vec::new();
        let heap = measure(|| unread.extend((0..readers).map(start)));
        assert!(
            held_bytes(&heap) < held_max as u64,
            "{}: {heap:?}",
            request.target
        );
        drop(unread);
        server.send(&request, status);
    }
}

#[test]
fn snapshots_do_not_multiply_the_work_of_folders() {
    assert_linear("folders and snapshots", |factor| {
        let server = Server::new(&["--shards", "1"]);
        let puts = || (0..30 * factor).map(|number| Request::put(format!("/keys/{number}:k"), "v"));
        puts().for_each(|put| drop(server.send(&put, 200)));
        let oldest = server.open_snapshot();
        for put in puts() {
            server.send(&put, 200);
            server.open_snapshot();
        }
        (
            server,
            Request::get(format!("/keys?delimiter=:&limit=1000&snapshot={oldest}")),
        )
    });
}
