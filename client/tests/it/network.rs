//! The client over real sockets on loopback, against misbehaving servers.
//!
//! No test asserts speed. Tests that depend on time pause it, in `retries`.

use std::{error::Error as StdError, time::Duration};

use bytes::Bytes;
use proptest::{prelude::*, strategy::ValueTree, test_runner::TestRunner};
#[cfg(target_os = "linux")]
use tokio::net::{TcpSocket, TcpStream};
use trandb_client::{Client, Error, Key, Outcome, Problem, RetryPolicy};
use trandb_common::{ErrorCode, limits::ANSWER_BYTES_MAX, path};
use wiremock::{
    Mock, MockServer, ResponseTemplate,
    matchers::{method, path as at},
};

use crate::{
    scripted::version,
    tcp_server::{Action, TcpServer},
};

const WRITTEN: &[u8] = b"HTTP/1.1 200 OK\r\netag: \"e1-2\"\r\ncontent-length: 0\r\n\r\n";
const FOUND: &[u8] = b"HTTP/1.1 200 OK\r\netag: \"e1-1\"\r\ncontent-length: 5\r\n\r\nvalue";
const HALF: &[u8] = b"HTTP/1.1 200 OK\r\netag: \"e1-1\"\r\ncontent-length: 5\r\n\r\nval";

/// Returns the error of a PUT whose connection is treated with `act`, and asserts that it was sent
/// once.
async fn put_once(act: Action) -> Error {
    let server = TcpServer::start([act, Action::Respond(WRITTEN.into())]).await;
    let error = server
        .client()
        .put("k", "v")
        .without_id()
        .await
        .expect_err("no answer");
    assert_eq!((server.connections(), error.tries()), (1, 1), "{error}");
    error
}

/// Asserts that a GET succeeds on its second connection after `act` fails the first.
async fn get_twice(act: Action) {
    let server = TcpServer::start([act, Action::Respond(FOUND.into())]).await;
    let entry = server.client().get("k").await.expect("the second answer");
    assert_eq!(entry.expect("a value").value, "value");
    assert_eq!(server.connections(), 2);
}

/// A port that no server uses.
const DEAD_ENDPOINT: &str = "http://127.0.0.1:1";

#[tokio::test]
async fn connections_are_reused() {
    let server = TcpServer::start([Action::Respond(FOUND.into())]).await;
    let client = server.client();
    for _ in 0..5 {
        assert!(client.clone().get("k").await.expect("answer").is_some());
    }
    assert_eq!((server.requests().len(), server.connections()), (5, 1));
}

#[tokio::test]
async fn requests_match_the_api_contract() {
    let server = TcpServer::start([Action::Respond(WRITTEN.into())]).await;
    let client = server.client();
    assert_eq!(
        client
            .put("a/b", "Ada")
            .without_id()
            .await
            .expect("written"),
        version("e1-2")
    );
    client
        .put("empty", "")
        .without_id()
        .if_absent()
        .await
        .expect("written");
    let requests = server.requests();
    let head = format!(
        "PUT /keys/a%2Fb HTTP/1.1\r\ncontent-type: application/octet-stream\r\n\
         content-length: 3\r\naccept: */*\r\nuser-agent: trandb-client/{}\r\nhost: {}\r\n\r\nAda",
        env!("CARGO_PKG_VERSION"),
        server.address
    );
    assert_eq!(requests[0], head);
    assert!(
        requests[1].contains("\r\ncontent-length: 0\r\n"),
        "{}",
        requests[1]
    );
    assert!(
        requests[1].contains("\r\nif-none-match: *\r\n"),
        "{}",
        requests[1]
    );
}

#[tokio::test]
async fn special_keys_arrive_unchanged() {
    let server = TcpServer::start([Action::Respond(FOUND.into())]).await;
    let client = server.client();
    for (key, target) in [
        ("a/b", "a%2Fb"),
        ("/", "%2F"),
        ("a%2Fb", "a%252Fb"),
        ("%2E", "%252E"),
        (".%2e", ".%252e"),
        ("...", "..."),
        ("../x", "..%2Fx"),
        ("./..", ".%2F.."),
        ("a+b c", "a%2Bb%20c"),
        ("%25", "%2525"),
        ("\0", "%00"),
        ("\r\nx: y", "%0D%0Ax%3A%20y"),
        ("?#;\\\"'", "%3F%23%3B%5C%22%27"),
        ("\u{e9}", "%C3%A9"),
        ("e\u{301}", "e%CC%81"),
        ("\u{1f980}\u{feff}", "%F0%9F%A6%80%EF%BB%BF"),
    ] {
        client.get(key).await.expect("answer");
        let request = server.requests().pop().expect("a request");
        let line = request.lines().next().expect("a line");
        assert_eq!(line, format!("GET /keys/{target} HTTP/1.1"), "{key:?}");
        assert_eq!(path::decode_key(target).expect("legal").as_str(), key);
    }
}

#[tokio::test]
async fn random_keys_arrive_unchanged() {
    let server = TcpServer::start([Action::Respond(FOUND.into())]).await;
    let client = server.client();
    // The runner's own loop is not async.
    let keys = prop_oneof![any::<String>(), "[./%\\\\]{1,6}", "(\\.|%2[eE]|%2f|/){1,4}"];
    let mut runner = TestRunner::deterministic();
    for _ in 0..300 {
        let text = keys.new_tree(&mut runner).expect("a tree").current();
        let Ok(key) = Key::new(&text) else { continue };
        client.get(&key).await.expect("answer");
        let request = server.requests().pop().expect("a request");
        let target = request.split(' ').nth(1).expect("a target").to_owned();
        let segment = target.strip_prefix("/keys/").expect("a key's path");
        assert_eq!(path::decode_key(segment), Ok(key), "{target}");
    }
    assert!(server.requests().len() > 200, "most of the texts are keys");
}

#[tokio::test]
async fn refused_connection_means_not_committed() {
    let client = Client::builder()
        .database("any")
        .endpoint(DEAD_ENDPOINT)
        .retries(
            RetryPolicy::default()
                .max_retries(2)
                .min_delay(Duration::from_millis(1)),
        )
        .build()
        .expect("client");
    let error = client.put("k", "v").await.expect_err("refused");
    assert!(error.is_connect() && !error.is_timeout(), "{error}");
    assert_eq!((error.outcome(), error.tries()), (Outcome::NotCommitted, 3));
    assert!(error.is_retryable());
    assert!(
        error
            .to_string()
            .starts_with(&format!("{DEAD_ENDPOINT}: no connection")),
        "{error}"
    );
    let mut reasons =
        std::iter::successors(error.source(), |&error: &&dyn StdError| error.source());
    assert!(
        reasons.any(|reason| reason.to_string().contains("onnection refused")),
        "the system's reason is kept: {error:?}"
    );
}

#[tokio::test]
async fn writes_skip_a_dead_endpoint() {
    let server = TcpServer::start([Action::Respond(WRITTEN.into())]).await;
    let client = Client::builder()
        .database("any")
        .endpoint(DEAD_ENDPOINT)
        .endpoint(format!("http://{}", server.address))
        .build()
        .expect("client");
    client.put("k", "v").await.expect("written at the second");
    assert_eq!(server.requests().len(), 1);
}

/// A full backlog drops further connection attempts, so connecting never completes.
#[tokio::test]
#[cfg(target_os = "linux")]
async fn connecting_times_out() {
    let socket = TcpSocket::new_v4().expect("socket");
    socket
        .bind("127.0.0.1:0".parse().expect("address"))
        .expect("bind");
    let listener = socket.listen(1).expect("listen");
    let address = listener.local_addr().expect("address");
    let mut waiting = Vec::new();
    while let Ok(stream) =
        tokio::time::timeout(Duration::from_millis(300), TcpStream::connect(address)).await
    {
        waiting.push(stream.expect("connected"));
        assert!(waiting.len() < 100, "the backlog is never full");
    }
    let client = Client::builder()
        .database("any")
        .endpoint(format!("http://{address}"))
        .connect_timeout(Duration::from_millis(100))
        .retries(RetryPolicy::none())
        .build()
        .expect("client");
    let error = client.put("k", "v").await.expect_err("no connection");
    assert!(error.is_connect() && error.is_timeout(), "{error:?}");
    assert_eq!(error.outcome(), Outcome::NotCommitted);
}

#[tokio::test]
async fn reset_after_request_leaves_outcome_unknown() {
    for act in [Action::Reset, Action::RespondAndClose(Vec::new())] {
        let error = put_once(act.clone()).await;
        assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
        assert!(!error.is_connect() && !error.is_retryable(), "{error}");
        get_twice(act).await;
    }
}

#[tokio::test]
async fn write_is_not_repeated_after_a_reset() {
    let server = TcpServer::start([Action::ResetAtOnce, Action::Respond(WRITTEN.into())]).await;
    match server.client().put("k", "v").await {
        // The reset preceded the request, so the first write certainly did not happen.
        Ok(_) => assert_eq!(server.connections(), 2),
        Err(error) => {
            assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
            assert_eq!(server.connections(), 1);
        }
    }
    get_twice(Action::ResetAtOnce).await;
}

#[tokio::test]
async fn truncated_response_is_rejected() {
    let error = put_once(Action::RespondAndClose(HALF.into())).await;
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
    let head = b"HTTP/1.1 200 OK\r\netag: \"e1-".to_vec();
    let error = put_once(Action::RespondAndClose(head)).await;
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
    get_twice(Action::RespondAndClose(HALF.into())).await;
    let chunked =
        b"HTTP/1.1 200 OK\r\netag: \"e1-1\"\r\ntransfer-encoding: chunked\r\n\r\n3\r\nval\r\n";
    get_twice(Action::RespondAndClose(chunked.to_vec())).await;
}

#[tokio::test]
async fn garbage_response_is_rejected() {
    for garbage in [
        &b"SSH-2.0-OpenSSH_9.2\r\n"[..],
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"HTTP/1.1 200 OK\r\ncontent-length: -1\r\n\r\n",
        b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\nxy",
        b"HTTP/1.1 999999 ?\r\n\r\n",
    ] {
        let error = put_once(Action::RespondAndClose(garbage.into())).await;
        assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
        get_twice(Action::RespondAndClose(garbage.into())).await;
    }
}

#[tokio::test]
async fn endless_response_head_is_cut_off() {
    let endless = Action::Endless {
        head: b"HTTP/1.1 200 OK\r\n".to_vec(),
        chunk: b"x-filler: 0123456789012345678901234567890123456789\r\n".to_vec(),
    };
    let mut server = TcpServer::start([endless]).await;
    let client = server.configure(|builder| builder.retries(RetryPolicy::none()));
    client.get("k").await.expect_err("no answer");
    assert!(server.next_closed().await < ANSWER_BYTES_MAX);
}

#[tokio::test]
async fn oversized_response_is_cut_off() {
    let announced = format!(
        "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n",
        u64::MAX / 2
    );
    let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
    let unbounded = "HTTP/1.1 200 OK\r\n\r\n";
    let bytes = vec![b'x'; 0x8000];
    let chunk = [b"8000\r\n", &bytes[..], b"\r\n"].concat();
    for (head, chunk) in [
        (announced.as_str(), bytes.clone()),
        (chunked, chunk),
        (unbounded, bytes),
    ] {
        let head = head.as_bytes().to_vec();
        let mut server = TcpServer::start([Action::Endless { head, chunk }]).await;
        let error = server.client().get("k").await.expect_err("too much");
        assert!(error.to_string().contains("larger than any"), "{error:?}");
        assert_eq!(error.tries(), 1, "one is enough");
        // Includes bytes that were still in the sockets' buffers.
        let written = server.next_closed().await;
        assert!(written < ANSWER_BYTES_MAX + (16 << 20), "{written}");
        let error = server.client().put("k", "v").await.expect_err("too much");
        assert_eq!((error.outcome(), error.tries()), (Outcome::Unknown, 1));
    }
}

#[tokio::test]
async fn announced_oversized_response_is_rejected() {
    let head = format!(
        "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n",
        ANSWER_BYTES_MAX + 1
    );
    // No body follows, so reading it would last until the timeout.
    let server = TcpServer::start([Action::Respond(head.into_bytes())]).await;
    let error = server.client().get("k").await.expect_err("too much");
    assert!(error.to_string().contains("larger than any"), "{error}");
}

#[tokio::test]
async fn largest_valid_response_is_read() {
    let body = vec![b'x'; 4 << 20];
    let head = format!(
        "HTTP/1.1 200 OK\r\netag: \"e1-1\"\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    let server = TcpServer::start([Action::Respond([head.as_bytes(), &body].concat())]).await;
    let entry = server.client().get("k").await.expect("answer");
    assert_eq!(entry.expect("a value").value, Bytes::from(body));
}

#[tokio::test]
async fn silent_server_times_out() {
    let server = TcpServer::start([Action::NeverRespond]).await;
    let call = tokio::spawn(server.client().put("k", "v").without_id().into_future());
    while server.requests().is_empty() {
        tokio::task::yield_now().await;
    }
    // From here on the clock jumps to the next timer.
    tokio::time::pause();
    let error = call.await.expect("no panic").expect_err("no answer");
    assert!(error.is_timeout() && !error.is_connect(), "{error}");
    assert_eq!((error.outcome(), error.tries()), (Outcome::Unknown, 1));
}

#[tokio::test]
async fn dropped_call_closes_its_connection() {
    let mut server = TcpServer::start([Action::NeverRespond]).await;
    let client = server.client();
    let call = tokio::spawn(client.put("k", "v").into_future());
    while server.requests().is_empty() {
        tokio::task::yield_now().await;
    }
    call.abort();
    server.next_closed().await;
    assert_eq!((server.requests().len(), server.connections()), (1, 1));
}

#[tokio::test]
async fn stat_reads_content_length_of_head() {
    let head = b"HTTP/1.1 200 OK\r\netag: \"e1-1\"\r\ncontent-length: 4000000000\r\n\r\n".to_vec();
    let server = TcpServer::start([Action::Respond(head)]).await;
    let stat = server
        .client()
        .stat("k")
        .await
        .expect("answer")
        .expect("a value");
    assert_eq!((stat.version, stat.size), (version("e1-1"), 4_000_000_000));
}

#[tokio::test]
async fn proxy_error_page_is_no_trandb_error() {
    for status in [502, 503, 504] {
        let proxy = MockServer::start().await;
        let page = ResponseTemplate::new(status)
            .set_body_raw("<html>Bad gateway</html>", "text/html")
            .insert_header("retry-after", "0");
        Mock::given(method("PUT"))
            .respond_with(page.clone())
            .expect(1)
            .mount(&proxy)
            .await;
        Mock::given(method("GET"))
            .respond_with(page)
            .up_to_n_times(1)
            .expect(1)
            .mount(&proxy)
            .await;
        let found = ResponseTemplate::new(200).insert_header("etag", "\"e1-1\"");
        Mock::given(method("GET"))
            .respond_with(found)
            .expect(1)
            .mount(&proxy)
            .await;
        let client = Client::connect(proxy.uri()).expect("client");
        let error = client
            .put("k", "v")
            .without_id()
            .await
            .expect_err("unknown");
        assert_eq!(
            (error.outcome(), error.tries()),
            (Outcome::Unknown, 1),
            "{error}"
        );
        assert!(client.get("k").await.expect("the second answer").is_some());
    }
}

#[tokio::test]
async fn overloaded_server_is_retried() {
    let server = MockServer::start().await;
    let mut problem = Problem::new(ErrorCode::Overloaded, "busy");
    problem.retry_after_ms = Some(1);
    let body = serde_json::to_vec(&problem).expect("JSON");
    Mock::given(method("PUT"))
        .respond_with(
            ResponseTemplate::new(503)
                .set_body_raw(body, "application/problem+json")
                .insert_header("retry-after", "1"),
        )
        .up_to_n_times(2)
        .expect(2)
        .mount(&server)
        .await;
    let written = ResponseTemplate::new(200).insert_header("etag", "\"e1-2\"");
    Mock::given(method("PUT"))
        .respond_with(written)
        .expect(1)
        .mount(&server)
        .await;
    let client = Client::connect(server.uri()).expect("client");
    assert_eq!(
        client.put("k", "v").without_id().await.expect("written"),
        version("e1-2")
    );
}

#[tokio::test]
async fn redirects_are_not_followed() {
    let server = MockServer::start().await;
    for status in [301, 302, 307, 308] {
        let away = ResponseTemplate::new(status).insert_header("location", "/elsewhere");
        Mock::given(at(format!("/keys/{status}")))
            .respond_with(away)
            .expect(2)
            .mount(&server)
            .await;
    }
    let written = ResponseTemplate::new(200).insert_header("etag", "\"e1-2\"");
    Mock::given(at("/elsewhere"))
        .respond_with(written)
        .expect(0)
        .mount(&server)
        .await;
    let client = Client::connect(server.uri()).expect("client");
    for status in ["301", "302", "307", "308"] {
        let error = client
            .put(status, "v")
            .without_id()
            .await
            .expect_err("a redirect");
        assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
        client.get(status).await.expect_err("a redirect");
    }
}

/// No plaintext is sent to an `https` endpoint, and a failed handshake means that nothing was
/// written.
#[tokio::test]
#[cfg(feature = "tls")]
async fn https_starts_with_tls_handshake() {
    use tokio::{io::AsyncReadExt, net::TcpListener};

    let listener = TcpListener::bind("127.0.0.1:0").await.expect("listen");
    let address = listener.local_addr().expect("address");
    let client = Client::builder()
        .database("any")
        .endpoint(format!("https://{address}"))
        .retries(RetryPolicy::none())
        .build()
        .expect("client");
    let server = async {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        stream.read_u16().await.expect("the first bytes")
    };
    let (result, first_bytes) = tokio::join!(client.put("k", "v").into_future(), server);
    assert_eq!(first_bytes, 0x1603, "a handshake of TLS");
    let error = result.expect_err("no server of TLS");
    assert!(error.is_connect(), "{error:?}");
    assert_eq!(error.outcome(), Outcome::NotCommitted);
}

/// The server closes an idle connection. The next write opens a new one and has a known outcome.
#[tokio::test]
async fn closed_idle_connection_is_not_reused() {
    let mut server = TcpServer::start([Action::RespondAndClose(WRITTEN.into())]).await;
    let client = server.client();
    for round in 1..=3 {
        client.put("k", "v").await.expect("written");
        server.next_closed().await;
        // Gives the client's task time to notice the closed connection.
        tokio::time::sleep(Duration::from_millis(50)).await;
        tokio::task::yield_now().await;
        assert_eq!(server.connections(), round);
    }
}
