//! Arbitrary flags: accepted ones start a working server, and all others are refused with a reason.

use std::{sync::Arc, time::Duration};

use clap::Parser as _;
use tokio::{io::AsyncReadExt as _, io::AsyncWriteExt as _, time::Instant};
use trandb_common::wire::Limits;
use trandb_server::{
    App, Config, Database, LocalShards,
    config::{ByteLimits, CommandLine, MemoryLimit},
    connection::{self, serve_stream},
    http::{ServerShards, Settings},
    memory::MemoryBudget,
    transactions::TransactionContext,
};

use super::EPOCH;

/// Creating more shards would take too long for one input.
const SHARDS_MAX: u16 = 64;
const VALUE_BYTES_MAX: u64 = 4 << 20;

/// The input has one argument per line.
pub fn configuration(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    let arguments = || std::iter::once("trandb-server").chain(text.lines());
    match CommandLine::try_parse_from(arguments()) {
        Ok(line) => {
            let again = CommandLine::try_parse_from(arguments()).expect("accepted before");
            assert_eq!(format!("{line:?}"), format!("{again:?}"));
            let config = &line.config;
            match config.byte_limits() {
                Ok(sizes) => {
                    check_sizes(config, sizes);
                    if config.shards().get() <= SHARDS_MAX {
                        super::run(check_put(config, sizes));
                    }
                }
                Err(error) => check_refusal(config, &error.to_string()),
            }
        }
        Err(error) => {
            let asked_for = !error.use_stderr();
            assert_eq!(error.exit_code(), if asked_for { 0 } else { 2 });
            assert!(
                !error.to_string().trim().is_empty(),
                "a refusal needs a reason"
            );
        }
    }
}

/// At this point only limits may be refused, and the error must name the minimum.
fn check_refusal(config: &Config, error: &str) {
    let small_memory = match config.memory_limit {
        MemoryLimit::Bytes(bytes) => bytes < 5 << 20,
        MemoryLimit::Percent(_) => false,
    };
    let small_in_flight = config
        .in_flight_limit
        .is_some_and(|limit| limit.0 < 7 << 20);
    assert!(small_memory || small_in_flight, "{config:?}: {error}");
    assert!(error.contains("or more"), "{error}");
}

fn check_sizes(config: &Config, sizes: ByteLimits) {
    match config.memory_limit {
        MemoryLimit::Bytes(bytes) => assert_eq!(sizes.memory_limit, bytes),
        MemoryLimit::Percent(percent) => {
            assert!((1..=100).contains(&percent));
            assert!(sizes.memory_limit > 0);
        }
    }
    match config.in_flight_limit {
        Some(limit) => assert_eq!(sizes.in_flight_limit, limit.0),
        None => assert!((16 << 20..=1 << 30).contains(&sizes.in_flight_limit)),
    }
    assert!(sizes.memory_limit > VALUE_BYTES_MAX);
    assert!(sizes.in_flight_limit > VALUE_BYTES_MAX);
    assert!(config.connections_max > 0);
    for timeout in [
        config.header_timeout,
        config.body_timeout,
        config.write_timeout,
    ] {
        let shortest = Duration::from_millis(10);
        assert!(timeout >= shortest, "the timeout is too short");
    }
}

/// Checks that a PUT over a connection succeeds.
async fn check_put(config: &Config, sizes: ByteLimits) {
    const PUT: &[u8] = b"PUT /keys/k HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\
        content-length: 5\r\n\r\n";
    let app = app(config, sizes);
    let settings = connection::Settings::from(config);
    let deadlines = [settings.drain_delay, settings.drain_timeout];
    for time in deadlines {
        assert!(
            Instant::now().checked_add(time).is_some(),
            "the deadline overflows"
        );
    }
    let (mut client, server) = tokio::io::duplex(64 * 1024);
    let request = async {
        client
            .write_all(PUT)
            .await
            .expect("the server reads the head");
        // The delay makes the server start its timeout for the body.
        tokio::time::sleep(Duration::from_millis(1)).await;
        client
            .write_all(b"value")
            .await
            .expect("the server reads the body");
        let mut response = String::new();
        client
            .read_to_string(&mut response)
            .await
            .expect("a response in text");
        response
    };
    let (_, response) = tokio::join!(serve_stream(server, app, &settings, None), request);
    assert_eq!(response.get(9..12), Some("200"), "{config:?}: {response}");
}

fn app(config: &Config, sizes: ByteLimits) -> App<ServerShards> {
    let memory = Arc::new(MemoryBudget::new(sizes.memory_limit));
    let settings = Settings {
        limits: Limits::new(
            sizes.memory_limit,
            sizes.in_flight_limit,
            config.connections_max as usize,
        ),
        body_timeout: config.body_timeout,
    };
    App::new(
        Database::new(
            ServerShards::Plain(LocalShards::new(config.shards(), EPOCH, memory)),
            TransactionContext::new(EPOCH, 0),
        ),
        settings,
    )
}
