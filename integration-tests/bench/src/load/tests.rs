use std::{
    io::{Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    thread,
    time::Duration,
};

use super::*;
use crate::{protocol::Protocol, workload::Mix};

const KEYS: u64 = 10;
const VALUE_BYTES: usize = 20;

const OK: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

/// Starts a server for one connection. After each read, `respond` gets the socket and the number of
/// requests received.
fn server(mut respond: impl FnMut(&mut TcpStream, usize) + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.set_nodelay(true).unwrap();
        let mut buffer = vec![0; 65536];
        loop {
            let bytes = stream.read(&mut buffer).unwrap_or(0);
            if bytes == 0 {
                return;
            }
            let received = buffer[..bytes].windows(4);
            let requests = received.filter(|window| window == b"\r\n\r\n").count();
            respond(&mut stream, requests);
        }
    });
    address
}

/// A load that puts the keys in order, over one connection.
fn puts(requests: u64) -> Load {
    Load {
        connections: 1,
        pipeline_depth: 1,
        loop_mode: LoopMode::Closed,
        duration: Duration::from_mins(1),
        mix: Mix::fill(KEYS).with_limit(requests),
        seed: 1,
    }
}

fn run_load(address: SocketAddr, load: &Load) -> anyhow::Result<LoadResult> {
    run(&address, &*Protocol::TrandbBare.codec(VALUE_BYTES), load)
}

#[test]
fn leaders_get_keys_of_their_shard() {
    let addresses = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let accepting = |targets: Targets<'_>, key| {
        let connections = (0..6).filter(|&connection| targets.accepts(connection, key));
        connections.collect::<Vec<_>>()
    };
    let mut keys_per_shard = [0; 3];
    for key in 0..300 {
        assert_eq!(accepting(Targets::AnyNode(&addresses), key).len(), 6);
        let connections = accepting(Targets::Leaders(&addresses), key);
        let &[first, second] = connections.as_slice() else {
            panic!("{connections:?}");
        };
        assert_eq!(second, first + 3);
        keys_per_shard[first] += 1;
    }
    assert!(
        keys_per_shard.iter().all(|&keys| keys > 50),
        "{keys_per_shard:?}"
    );
}

#[test]
fn leaders_reject_counted_loads() {
    let leaders = [SocketAddr::from(([127, 0, 0, 1], 1))];
    let codec = Protocol::TrandbBare.codec(VALUE_BYTES);
    let error = run(Targets::Leaders(&leaders), &*codec, &puts(1)).unwrap_err();
    assert!(error.to_string().contains("closed loop"), "{error}");
}

#[test]
fn fragmented_responses_match_their_requests() {
    let address = server(|stream, requests| {
        for fragment in OK.repeat(requests).chunks(7) {
            stream.write_all(fragment).unwrap();
        }
    });
    let load = Load {
        pipeline_depth: 4,
        ..puts(102)
    };
    let result = run_load(address, &load).unwrap();
    assert_eq!(
        (result.succeeded, result.failed, result.unsent),
        (102, 0, 0)
    );
    assert_eq!(result.latency.len(), 102);
    assert!(result.ensure_success().is_ok());
}

#[test]
fn one_failed_request_is_reported() {
    let mut count = 0;
    let address = server(move |stream, _| {
        count += 1;
        let unavailable = b"HTTP/1.1 503 No\r\ncontent-length: 4\r\n\r\nfull";
        stream
            .write_all(if count == 8 { unavailable } else { OK })
            .unwrap();
    });
    let result = run_load(address, &puts(20)).unwrap();
    assert_eq!((result.succeeded, result.failed), (19, 1));
    assert_eq!(
        result.first_failure.as_deref(),
        Some("Put of key 7: rejected: 503 full")
    );
    assert_eq!(result.unavailable, 1);
    let error = result.ensure_success().unwrap_err().to_string();
    assert!(error.starts_with("1 of 20 requests failed"), "{error}");
}

#[test]
fn only_status_503_can_be_tolerated() {
    for (status, is_tolerated) in [("503 No", true), ("500 No", false)] {
        let mut count = 0;
        let rejected = format!("HTTP/1.1 {status}\r\ncontent-length: 4\r\n\r\nfull");
        let address = server(move |stream, _| {
            count += 1;
            let response = if count == 8 { rejected.as_bytes() } else { OK };
            stream.write_all(response).unwrap();
        });
        let result = run_load(address, &puts(20))
            .unwrap()
            .ensure_success_or_unavailable();
        assert_eq!(result.is_ok(), is_tolerated, "{status}");
    }
}

#[test]
fn value_of_another_key_is_a_failure() {
    let address = server(|stream, _| {
        let key_0 = b"HTTP/1.1 200 OK\r\ncontent-length: 20\r\n\r\nk000000000000000vvvv";
        stream.write_all(key_0).unwrap();
    });
    let mut gets = puts(KEYS);
    gets.mix.writes_percent = 0;
    let result = run_load(address, &gets).unwrap();
    assert_eq!((result.succeeded, result.failed), (1, KEYS - 1));
}

#[test]
fn connection_closed_mid_response_is_an_error() {
    let address = server(|stream, _| {
        stream.write_all(&OK[..9]).unwrap();
        stream.shutdown(Shutdown::Both).unwrap();
    });
    let error = format!("{:#}", run_load(address, &puts(5)).unwrap_err());
    assert!(error.contains("with requests in flight"), "{error}");
}

#[test]
fn unsolicited_response_is_an_error() {
    let address = server(|stream, _| stream.write_all(&OK.repeat(2)).unwrap());
    let error = format!("{:#}", run_load(address, &puts(1)).unwrap_err());
    assert!(error.contains("unsolicited response"), "{error}");
}

/// Asserts only a lower bound, since a slow machine lengthens latencies and never shortens them.
#[test]
#[expect(clippy::disallowed_methods, reason = "the server has its own thread")]
fn open_loop_latency_includes_stalls() {
    const STALL: Duration = Duration::from_millis(400);
    let mut is_first = true;
    let address = server(move |stream, requests| {
        if std::mem::take(&mut is_first) {
            thread::sleep(STALL);
        }
        stream.write_all(&OK.repeat(requests)).unwrap();
    });
    let mut open = Load {
        loop_mode: LoopMode::Open(1_000),
        duration: Duration::from_secs(1),
        ..puts(0)
    };
    open.mix.request_limit = None;
    let result = run_load(address, &open).unwrap();
    let is_slow = |ns: u64| ns >= u64::try_from(STALL.as_nanos()).unwrap() / 4;
    let slow: u64 = result
        .latency
        .iter_recorded()
        .filter(|bucket| is_slow(bucket.value_iterated_to()))
        .map(|bucket| bucket.count_at_value())
        .sum();
    // One request per millisecond of the first three quarters of the stall. Latencies from the time
    // of sending would show a single slow request.
    assert!(slow >= 290, "{slow} slow requests");
    assert_eq!(result.succeeded + result.unsent, 1_000);
}
