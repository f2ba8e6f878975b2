//! Failover between two independent servers, for a client that allows any database. A value shows which of them received it.

use trandb_client::{Client, Outcome, RetryPolicy};
use trandb_integration_tests::{
    in_process::LoopbackServer,
    process::ServerProcess,
    raw_http::{self, Request},
};
use trandb_server::http::Phase;

#[tokio::test]
async fn client_fails_over_from_draining_server() {
    let (first, second) = (
        LoopbackServer::start(&[]).await,
        LoopbackServer::start(&[]).await,
    );
    let client = Client::builder()
        .endpoint(format!("http://{}", first.address))
        .endpoint(format!("http://{}", second.address))
        .database("any")
        .retries(RetryPolicy::none())
        .build()
        .expect("legal settings");
    client
        .put("before", "x")
        .await
        .expect("written to the first server");
    first
        .send_request(&Request::get("/keys/before"))
        .await
        .assert_status(200);

    first.inner.app.enter(Phase::Draining);
    // The error states that nothing was written, so even a write is safe to retry.
    client
        .put("after", "x")
        .await
        .expect("written to the second server");
    second
        .send_request(&Request::get("/keys/after"))
        .await
        .assert_status(200);
    assert_eq!(
        client.get("before").await.expect("a response"),
        None,
        "read from the second server"
    );
    assert!(
        client.is_ready().await.expect("a response"),
        "the second server is ready"
    );
}

#[tokio::test]
async fn client_fails_over_from_killed_server() {
    let (first, second) = (ServerProcess::start(&[]), ServerProcess::start(&[]));
    let client = Client::builder()
        .endpoint(format!("http://{}", first.address()))
        .endpoint(format!("http://{}", second.address()))
        .database("any")
        .retries(RetryPolicy::none())
        .build()
        .expect("legal settings");
    client
        .put("before", "x")
        .await
        .expect("written to the first server");
    drop(first);
    assert_eq!(
        client.get("before").await.expect("a response"),
        None,
        "read from the second server"
    );
    client
        .put("after", "x")
        .await
        .expect("written to the second server");
    let read = Request::get("/keys/after");
    raw_http::send_request(second.address(), &read)
        .await
        .assert_status(200);

    drop(second);
    let error = client.get("after").await.expect_err("no server");
    assert!(error.is_retryable(), "{error}");
    let error = client.put("after", "y").await.expect_err("no server");
    assert!(error.is_connect(), "{error}");
    assert_eq!(error.outcome(), Outcome::NotCommitted);
}
