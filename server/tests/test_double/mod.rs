//! The test double, as the tests of other programs use it.

mod faults;
mod job_queue;
mod lifecycle;
mod patterns;
mod retries;
mod wire;

use trandb_client::{Client, RetryPolicy};
use trandb_server::TestServer;

/// All failures, by their names in the rates.
const FAILURES: [&str; 5] = ["unknown", "timeout", "cut", "conflict", "503"];

fn client_without_retries(server: &TestServer) -> Client {
    let builder = server.client_builder().retries(RetryPolicy::none());
    builder.build().expect("a client")
}

/// Returns the value of a key as text.
async fn text(client: &Client, key: &str) -> Option<String> {
    let entry = client.get(key).await.expect("a response")?;
    Some(String::from_utf8(entry.value.into()).expect("text"))
}
