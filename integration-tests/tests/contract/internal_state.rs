//! Responses that depend on internal state: held locks, bytes in flight, and phases of the
//! shutdown.

use tokio::time::Instant;
use trandb_common::{Key, limits::LOCK_WAIT_MAX};
use trandb_engine::{AttemptId, ShardId};
use trandb_integration_tests::{
    contract::{self, FLAGS, Script, ScriptRun, Target, assert_recorded},
    in_process::InProcessServer,
    raw_http::{Body, Request},
};
use trandb_server::http::Phase;

#[tokio::test(start_paused = true)]
async fn locked_key_times_out() {
    assert_recorded("lock-timeout", &locked().await.transcript);
}

#[tokio::test(start_paused = true)]
async fn locked_shard_times_out() {
    assert_recorded("shard-lock-timeout", &occupied().await.transcript);
}

#[tokio::test]
async fn in_flight_limit_rejects_requests() {
    assert_recorded("in-flight-limit", &in_flight().await.transcript);
}

#[tokio::test]
async fn stopping_server_rejects_requests() {
    assert_recorded(
        "leaving",
        &at_phase("leaving", Phase::LameDuck).await.transcript,
    );
    assert_recorded(
        "draining",
        &at_phase("draining", Phase::Draining).await.transcript,
    );
}

/// Requests while a transaction attempt has locked a key. Time is paused.
pub(crate) async fn locked() -> ScriptRun {
    let server = server_with_a_value().await;
    let key = Key::new("a").expect("legal");
    let shards = &server.shards;
    let attempt = AttemptId(1);
    shards
        .lock_keys(ShardId(0), attempt, &[], &[key])
        .await
        .expect("a free key");
    let begun = Instant::now();
    let run = run_requests(&server, "lock-timeout", requests()).await;
    // Five requests wait for the lock. The listing waits three seconds for a snapshot.
    assert_eq!(begun.elapsed().as_secs(), 5 * LOCK_WAIT_MAX.as_secs() + 3);
    run
}

/// Requests while a shard is locked.
pub(crate) async fn occupied() -> ScriptRun {
    let server = server_with_a_value().await;
    let _occupied = server.shards.hold_write_lock(ShardId(0)).await;
    let begun = Instant::now();
    let run = run_requests(&server, "shard-lock-timeout", requests()).await;
    assert_eq!(begun.elapsed().as_secs(), 6 * LOCK_WAIT_MAX.as_secs());
    run
}

/// Requests while 1,000 bytes are left of the in-flight limit, and nothing of its reserve.
pub(crate) async fn in_flight() -> ScriptRun {
    let server = InProcessServer::new(FLAGS);
    let in_flight = server.app.in_flight();
    let (_others, left) = (
        in_flight.force_acquire(in_flight.limit() - 1000),
        in_flight.force_acquire(1000),
    );
    let exhaust = |bytes| std::iter::from_fn(move || in_flight.try_acquire(bytes));
    let _reserve: Vec<_> = exhaust(4096).chain(exhaust(1)).collect();
    drop(left);
    let of = |bytes| vec![b'x'; bytes];
    let requests = vec![
        Request::put("/keys/a", of(1000)).about("as much as the limit permits"),
        Request::get("/keys/a").about("the limit covers responses as well"),
        Request::put("/keys/a", of(1001)).about("one byte more"),
        Request::new("PUT", "/keys/a")
            .body(Body::Chunked(vec![of(600), of(600)]))
            .about("more than the limit, chunked"),
        Request::head("/keys/a").about("the value is unchanged"),
    ];
    run_requests(&server, "in-flight-limit", requests).await
}

/// Requests in a later phase of the server.
pub(crate) async fn at_phase(name: &'static str, phase: Phase) -> ScriptRun {
    let server = server_with_a_value().await;
    server.app.enter(phase);
    let mut requests = requests();
    for target in ["/livez", "/readyz", "/limits", "/openapi.json", "/nowhere"] {
        requests.push(Request::head(target).about("an endpoint besides keys"));
    }
    requests.push(Request::get("/readyz").about("the reason as text"));
    requests.push(Request::get("/readyz?verbose").about("with dependencies"));
    run_requests(&server, name, requests).await
}

async fn server_with_a_value() -> InProcessServer {
    let server = InProcessServer::new(FLAGS);
    server
        .send_request(&Request::put("/keys/a", "value"))
        .await
        .assert_status(200);
    server
}

fn requests() -> Vec<Request> {
    vec![
        Request::get("/keys/a").about("reading"),
        Request::head("/keys/a").about("reading the headers"),
        Request::put("/keys/a", "other").about("writing"),
        Request::put("/keys/a", "other")
            .header("if-none-match", "*")
            .about("writing with a failing condition"),
        Request::delete("/keys/a").about("deleting"),
        Request::get("/keys").about("listing"),
    ]
}

async fn run_requests(
    server: &InProcessServer,
    name: &'static str,
    requests: Vec<Request>,
) -> ScriptRun {
    let script = Script {
        name,
        flags: FLAGS,
        sockets_only: false,
        requests,
    };
    contract::run_script(&script, &Target::InProcess(server)).await
}
