//! Connections to the real handlers: their shutdown, unread bodies, and writes that wait for the disk.

use std::{num::NonZeroU16, sync::Arc, time::Duration};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex},
    sync::watch,
    time::{sleep, timeout},
};
use trandb_common::{limits::VALUE_BYTES_MAX, wire::Limits};
use trandb_database::{Database, transactions::TransactionContext};
use trandb_http::{
    Phase,
    connection::{LAST_REQUEST_TIMEOUT, Settings, serve_stream},
};
use trandb_local::{LocalShards, MemoryBudget, persistence::open_directory};
use trandb_server::{App, http::ServerShards};
use trandb_storage::{DataDir, Journal, JournalDriver, JournalOptions, disk::SimulatedDisk};

const EPOCH: u64 = 1;
/// A PUT without the last five bytes of its body.
const HALF_A_PUT: &str = "PUT /keys/a HTTP/1.1\r\nhost: h\r\ncontent-length: 10\r\n\r\nfirst";

fn app() -> App<ServerShards> {
    let memory = Arc::new(MemoryBudget::new(1 << 20));
    app_over(LocalShards::new(NonZeroU16::MIN, EPOCH, memory))
}

/// A service whose disk syncs only at each step of the journal.
fn app_on_disk() -> (App<ServerShards>, Arc<Journal>) {
    let directory = DataDir::on_disk(Arc::new(SimulatedDisk::new(1))).expect("empty");
    let options = JournalOptions {
        segment_bytes: 4_096,
        driver: JournalDriver::Owner,
        ..JournalOptions::default()
    };
    let opened = open_directory(&directory, options, NonZeroU16::MIN, EPOCH, |_| 0).expect("empty");
    let journal = Arc::clone(opened.log().journal());
    let (local, _) = LocalShards::with_log(opened, Arc::new(MemoryBudget::new(1 << 20)));
    (app_over(local), journal)
}

fn app_over(local: LocalShards) -> App<ServerShards> {
    let settings = trandb_server::http::Settings {
        limits: Limits::new(1 << 20, 1 << 20, 1),
        body_timeout: Duration::from_secs(1),
    };
    App::new(
        Database::new(
            ServerShards::Plain(local),
            TransactionContext::new(EPOCH, 0),
        ),
        settings,
    )
}

/// The client's end of a connection to `app`, and the sender of its shutdown signal.
fn connect(app: &App<ServerShards>) -> (DuplexStream, watch::Sender<()>) {
    let drain = watch::Sender::new(());
    let (client, server) = duplex(64 * 1024);
    let settings = Settings {
        connections_max: 1,
        allowed_hosts: Vec::new(),
        header_timeout: Duration::from_secs(10),
        write_timeout: Duration::from_secs(10),
        drain_delay: Duration::ZERO,
        drain_timeout: Duration::from_secs(10),
        fast_path: true,
    };
    let connection = serve_stream(server, app.clone(), &settings, Some(drain.subscribe()));
    tokio::spawn(connection);
    (client, drain)
}

/// Signals the shutdown, and lets half of [`LAST_REQUEST_TIMEOUT`] pass.
async fn begin_to_drain(app: &App<ServerShards>, drain: &watch::Sender<()>) {
    app.enter(Phase::Draining);
    drain.send_replace(());
    sleep(LAST_REQUEST_TIMEOUT / 2).await;
}

async fn send(client: &mut DuplexStream, request: &str) {
    let sent = client.write_all(request.as_bytes()).await;
    sent.expect("the server reads");
}

/// Reads an error response: a head and a JSON object.
async fn error_response(client: &mut DuplexStream) -> String {
    let mut response = String::new();
    while !response.ends_with('}') {
        let byte = client.read_u8().await.expect("a response");
        response.push(char::from(byte));
    }
    response
}

/// Reads the remaining responses until the connection closes.
async fn read_to_end(mut client: DuplexStream) -> String {
    let mut response = String::new();
    let read = client.read_to_string(&mut response).await;
    read.expect("closed gracefully");
    response
}

#[tokio::test(start_paused = true)]
async fn idle_connection_gets_close_on_last_response() {
    for version in ["1.0\r\nconnection: keep-alive", "1.1\r\nhost: h"] {
        let get = format!("GET /keys/a HTTP/{version}\r\n\r\n");
        let app = app();
        let (mut busy, drain) = connect(&app);
        send(&mut busy, &get).await;
        let served = error_response(&mut busy).await;
        assert!(served.contains("key_not_found"), "{served}");

        begin_to_drain(&app, &drain).await;
        send(&mut busy, &get).await;
        let response = read_to_end(busy).await;
        assert!(response.contains(" 503 "), "{response}");
        assert!(response.contains("\r\nconnection: close\r\n"), "{response}");
    }
}

/// A balancer of connections can move a client only when that client connects again.
#[tokio::test(start_paused = true)]
async fn response_during_the_drain_delay_closes_its_connection() {
    let app = app();
    let earlier = connect(&app);
    app.enter(Phase::LameDuck);
    for (mut client, _drain) in [earlier, connect(&app)] {
        send(&mut client, &format!("{HALF_A_PUT}other")).await;
        let response = read_to_end(client).await;
        assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
        assert!(response.contains("\r\nconnection: close\r\n"), "{response}");
    }
}

#[tokio::test(start_paused = true)]
async fn request_in_flight_completes_during_shutdown() {
    let app = app();
    let (mut client, drain) = connect(&app);
    send(&mut client, HALF_A_PUT).await;
    sleep(LAST_REQUEST_TIMEOUT).await;
    begin_to_drain(&app, &drain).await;
    send(&mut client, "other").await;
    let response = read_to_end(client).await;
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    assert!(response.contains("\r\nconnection: close\r\n"), "{response}");
}

#[tokio::test(start_paused = true)]
async fn unused_connection_does_not_delay_shutdown() {
    let app = app();
    let (idle, drain) = connect(&app);
    app.enter(Phase::Draining);
    drain.send_replace(());
    let shutdown = tokio::time::Instant::now();
    assert_eq!(read_to_end(idle).await, "");
    assert!(shutdown.elapsed() < 2 * LAST_REQUEST_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn rejected_body_is_drained_during_shutdown() {
    let app = app();
    let (mut client, drain) = connect(&app);
    begin_to_drain(&app, &drain).await;
    send(&mut client, HALF_A_PUT).await;
    sleep(LAST_REQUEST_TIMEOUT).await;
    send(&mut client, "other").await;
    let response = read_to_end(client).await;
    assert!(response.starts_with("HTTP/1.1 503 "), "{response}");
}

/// The client would otherwise see a connection reset instead of the response.
#[tokio::test]
async fn unread_body_is_drained_after_rejection() {
    let (app, body) = (app(), "x".repeat(VALUE_BYTES_MAX));
    for request in ["PUT /key/a", "PATCH /keys/a", "GET /keys/a", "POST /limits"] {
        let (mut client, _drain) = connect(&app);
        let length = body.len();
        let head = format!("{request} HTTP/1.1\r\nhost: h\r\ncontent-length: {length}\r\n\r\n");
        send(&mut client, &head).await;
        send(&mut client, &body).await;
        let error = error_response(&mut client).await;
        assert!(error.starts_with("HTTP/1.1 4"), "{request}: {error}");
    }
}

/// Returns the bytes that arrive within `seconds`.
async fn received_within(client: &mut DuplexStream, seconds: u64) -> String {
    let mut bytes = Vec::new();
    let _ = timeout(Duration::from_secs(seconds), client.read_to_end(&mut bytes)).await;
    String::from_utf8(bytes).expect("text")
}

#[tokio::test(start_paused = true)]
async fn each_simple_write_waits_for_its_sync() {
    let (app, journal) = app_on_disk();
    let (mut client, drain) = connect(&app);
    send(&mut client, &format!("{HALF_A_PUT}+rest").repeat(2)).await;
    for is_last in [false, true] {
        if is_last {
            begin_to_drain(&app, &drain).await;
        }
        assert_eq!(received_within(&mut client, 1).await, "");
        journal.step().expect("a working disk");
        let received = received_within(&mut client, 1).await;
        assert_eq!(received.matches("200 OK").count(), 1, "{received}");
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_sync_leaves_a_simple_write_unknown() {
    let (app, _journal) = app_on_disk();
    let (mut client, _drain) = connect(&app);
    send(&mut client, &format!("{HALF_A_PUT}+rest")).await;
    let received = received_within(&mut client, 11).await;
    let (head, body) = received.split_once("\r\n\r\n").expect("a response");
    assert!(head.starts_with("HTTP/1.1 504 "), "{head}");
    assert!(
        head.contains(&format!("content-length: {}\r\n", body.len())),
        "{head}"
    );
    assert!(body.contains("outcome_unknown"), "{body}");
}
