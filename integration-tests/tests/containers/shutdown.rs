//! `docker stop` under load.
//!
//! Acknowledged writes stay readable until the end, requests in progress complete, and later ones
//! are rejected with `not_ready`. The process then exits with 0, even if a client never finishes
//! its request.
//!
//! A half-sent write keeps the server draining until the test has made its checks. No test depends
//! on timing.

use futures_util::future::join_all;
use reqwest::{Client, Method, StatusCode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Barrier;
use trandb_integration_tests::eventually;

use super::node::{Node, http_client, problem};

const CLIENTS: usize = 8;

/// Writes per client before SIGTERM.
const WRITES_BEFORE: usize = 50;

/// Upper bound for the writes of a client.
const WRITES_MAX: usize = 100_000;

/// A keep-alive connection may close while a request is in transit.
const UNANSWERED_MAX: usize = 1;

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn started_write_completes_during_stop() {
    let node = Node::start().await;
    let begun = HalfSentWrite::start(&node).await;

    let finishing = async {
        until_not_ready(&node).await;
        begun.finish().await
    };
    let (code, response) = tokio::join!(node.stop(), finishing);

    assert_eq!(response, "HTTP/1.1 200 OK");
    assert_eq!(code, 0, "{}", node.log().await);
}

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn stop_under_load_preserves_acknowledged_writes() {
    // Enough for eight clients on a busy machine.
    let node = Node::start_with(&[("TRANDB_DRAIN_TIMEOUT", "15s")], |_| {}).await;
    let begun = HalfSentWrite::start(&node).await;
    let at_work = Barrier::new(CLIENTS + 1);

    let stopping = async {
        at_work.wait().await;
        node.stop().await
    };
    let working = async {
        let clients = (0..CLIENTS).map(|id| write_until_refused(&node, id, &at_work));
        let tallies = join_all(clients).await;
        (tallies, begun.finish().await)
    };
    let (code, (tallies, response)) = tokio::join!(stopping, working);

    for tally in &tallies {
        assert_eq!(
            tally.lost,
            Vec::<String>::new(),
            "acknowledged writes are missing"
        );
        assert!(tally.unanswered <= UNANSWERED_MAX, "{tally:?}");
    }
    let acknowledged: usize = tallies.iter().map(|tally| tally.acknowledged).sum();
    assert!(
        acknowledged > CLIENTS * WRITES_BEFORE,
        "the clients were idle when SIGTERM was sent"
    );
    assert_eq!(response, "HTTP/1.1 200 OK");
    assert_eq!(code, 0, "{}", node.log().await);
    assert!(
        http_client().get(node.url("/livez")).send().await.is_err(),
        "the server still responds"
    );
}

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn unfinished_upload_does_not_block_stop() {
    let node = Node::start_with(&[("TRANDB_DRAIN_TIMEOUT", "1s")], |_| {}).await;
    let begun = HalfSentWrite::start(&node).await;

    let code = node.stop().await;

    assert_eq!(code, 0, "{}", node.log().await);
    assert_eq!(
        begun.answer().await,
        "",
        "an incomplete value was acknowledged"
    );
}

/// A PUT with its head and half of its body sent.
struct HalfSentWrite(TcpStream);

impl HalfSentWrite {
    async fn start(node: &Node) -> Self {
        let mut stream = TcpStream::connect(node.address())
            .await
            .expect("a connection");
        let head = "PUT /keys/slow HTTP/1.1\r\nhost: trandb\r\nexpect: 100-continue\r\n\
                    content-length: 10\r\n\r\n";
        stream
            .write_all(head.as_bytes())
            .await
            .expect("the head is sent");
        // The interim response shows that the handler is waiting for the body.
        let mut go_on = [0; 25];
        stream
            .read_exact(&mut go_on)
            .await
            .expect("an interim response");
        assert_eq!(&go_on, b"HTTP/1.1 100 Continue\r\n\r\n");
        stream
            .write_all(b"first")
            .await
            .expect("half of the value is sent");
        Self(stream)
    }

    /// Sends the rest of the body. Returns the status line.
    async fn finish(mut self) -> String {
        self.0
            .write_all(b"other")
            .await
            .expect("the other half is sent");
        self.answer().await
    }

    /// Returns the status line, or an empty string if the connection closes without one.
    async fn answer(mut self) -> String {
        let mut response = Vec::new();
        // A reset after the response does no harm.
        let _ = self.0.read_to_end(&mut response).await;
        let text = String::from_utf8_lossy(&response);
        text.lines().next().unwrap_or_default().to_owned()
    }
}

/// Results of one client until its first rejection.
#[derive(Debug, Default)]
struct Tally {
    acknowledged: usize,
    /// Requests without a response, whose outcome is unknown.
    unanswered: usize,
    /// Acknowledged writes that a later read did not return.
    lost: Vec<String>,
}

/// Result of a request.
enum RequestResult {
    /// Status 200 with the body.
    Done(Vec<u8>),
    Absent,
    Refused,
    Unanswered,
}

/// Writes new keys and reads each one back, over a single connection.
async fn write_until_refused(node: &Node, id: usize, at_work: &Barrier) -> Tally {
    let http = http_client();
    let mut tally = Tally::default();
    for number in 0..WRITES_MAX {
        if tally.unanswered > UNANSWERED_MAX {
            return tally;
        }
        if number == WRITES_BEFORE {
            at_work.wait().await;
        }
        let key = format!("c{id}-{number}");
        let mut acknowledged = false;
        match send(&http, node, Method::PUT, &key).await {
            RequestResult::Done(_) => acknowledged = true,
            RequestResult::Absent => panic!("404 in response to PUT"),
            RequestResult::Unanswered => tally.unanswered += 1,
            RequestResult::Refused => return tally,
        }
        tally.acknowledged += usize::from(acknowledged);
        match send(&http, node, Method::GET, &key).await {
            RequestResult::Done(value) if value == key.as_bytes() => {}
            RequestResult::Absent if !acknowledged => {}
            RequestResult::Done(_) | RequestResult::Absent => tally.lost.push(key),
            RequestResult::Unanswered => tally.unanswered += 1,
            RequestResult::Refused => return tally,
        }
    }
    panic!("client {id} was never refused: {tally:?}");
}

/// Sends a request for a key. The value of a PUT is the key itself.
async fn send(http: &Client, node: &Node, method: Method, key: &str) -> RequestResult {
    let mut request = http.request(method.clone(), node.url(&format!("/keys/{key}")));
    if method == Method::PUT {
        request = request.body(key.to_owned());
    }
    let Ok(response) = request.send().await else {
        return RequestResult::Unanswered;
    };
    match response.status() {
        StatusCode::OK => response
            .bytes()
            .await
            .map_or(RequestResult::Unanswered, |body| {
                RequestResult::Done(body.to_vec())
            }),
        StatusCode::NOT_FOUND => RequestResult::Absent,
        _ => {
            assert!(
                response.headers().contains_key("retry-after"),
                "{response:?}"
            );
            let refused = problem(response, StatusCode::SERVICE_UNAVAILABLE).await;
            assert_eq!(refused["code"], "not_ready");
            assert_eq!(refused["outcome"], "not_committed");
            RequestResult::Refused
        }
    }
}

/// Waits until `/readyz` reports that the server is stopping.
async fn until_not_ready(node: &Node) {
    eventually("the server is not ready", async || {
        // An existing connection may close during the request.
        let response = http_client().get(node.url("/readyz")).send().await;
        response.expect("a response").status() == StatusCode::SERVICE_UNAVAILABLE
    })
    .await;
}
