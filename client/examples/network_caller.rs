//! The Rust client in the table of network cases. `docs/internals/drivers.md` describes the protocol.

use std::{env, error::Error, io, iter, time::Duration};

use futures_util::{StreamExt as _, future::try_join_all};
use serde_json::{Value, json};
use trandb_client::{Client, Outcome, RetryPolicy};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = connect()?;
    for line in io::stdin().lines() {
        let (key, value): (String, Value) = serde_json::from_str(&line?)?;
        let result = call(&client, &key, value).await;
        println!("{}", result.unwrap_or_else(|error| describe(&error)));
    }
    Ok(())
}

fn connect() -> Result<Client, Box<dyn Error>> {
    let [timeout, attempt_timeout, retries] = serde_json::from_str(&env::var("LIMITS")?)?;
    let [timeout, attempt_timeout] = [timeout, attempt_timeout]
        .map(u64::from)
        .map(Duration::from_secs);
    let mut builder = Client::builder()
        .timeout(timeout)
        .try_timeout(attempt_timeout.min(timeout * 2 / 5))
        .retries(RetryPolicy::default().max_retries(retries));
    for endpoint in env::var("TRANDB_ENDPOINT")?.split(',') {
        builder = builder.endpoint(endpoint);
    }
    if let Ok(id) = env::var("TRANDB_DATABASE") {
        builder = builder.database(id);
    }
    if let Ok(file) = env::var("TRANDB_TOKEN_FILE") {
        builder = builder.token_file(file);
    }
    #[cfg(feature = "tls")]
    if let Ok(file) = env::var("TRANDB_CA_CERT") {
        builder = builder.ca_certificates(std::fs::read(file)?);
    }
    Ok(builder.build()?)
}

async fn call(client: &Client, key: &str, call: Value) -> Result<Value, trandb_client::Error> {
    if let Value::String(value) = call {
        client.put(key, value).await?;
        return Ok(json!({}));
    }
    let value = if call["watch"] == true {
        let event = client.watch_key(key).await?.next().await.transpose()?;
        let change = event.and_then(|mut event| event.changes.pop());
        change.map_or(Ok(None), |change| change.value())?
    } else {
        let reads = (0..call["reads"].as_u64().unwrap_or(1)).map(|_| client.get_value(key));
        try_join_all(reads).await?.pop().flatten()
    };
    Ok(json!({ "value": value.as_deref().map(String::from_utf8_lossy) }))
}

fn describe(error: &trandb_client::Error) -> Value {
    let kind = match error.outcome() {
        Outcome::Unknown => "unknown",
        Outcome::NotCommitted if error.is_retryable() => "failed",
        Outcome::NotCommitted => "refused",
    };
    let causes = iter::successors(Some(error as &dyn Error), |&error| error.source());
    let messages: Vec<_> = causes.map(ToString::to_string).collect();
    json!({ "error": kind, "message": messages.join(": ") })
}
