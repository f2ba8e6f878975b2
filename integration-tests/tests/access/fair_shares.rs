//! The requests that a slowed token has to wait for. `just bench access` measures who is slowed.

use serde_json::json;
use tokio::time::Instant;

use super::{
    secrets::token,
    service::{SECOND, Service, with_tokens},
};

#[tokio::test(start_paused = true)]
async fn only_new_work_of_a_slowed_token_waits() {
    let (_secrets, access) = with_tokens(
        &json!({"flood": {"admin": true}, "other": {"admin": true}}),
        "",
    );
    let service = Service::new(&access);
    let session = service.created("flood", "/sessions", "session").await;
    let flood = access.identify(Some(&format!("Bearer {}", token("flood")).parse().unwrap()));
    flood.share().expect("two names").set_pace(Some(1.0));
    for (name, line, seconds) in [
        ("flood", "PUT /keys/k", 8),
        ("other", "PUT /keys/k", 0),
        ("flood", "GET /readyz", 0),
        ("flood", "GET /cluster", 0),
        ("flood", &format!("POST /sessions/{session}/renew"), 0),
        ("flood", "GET /keys", 8),
    ] {
        flood.charge(1, 0);
        let sent = Instant::now();
        assert_eq!(
            (service.status(name, line).await, sent.elapsed()),
            (200, seconds * SECOND),
            "{name}: {line}"
        );
    }
    let (_, metrics) = service.send("other", "GET /metrics", "").await;
    let delays: Vec<_> = metrics
        .lines()
        .filter(|line| line.starts_with("trandb_token_delayed"))
        .collect();
    assert_eq!(
        delays,
        [r#"trandb_token_delayed_requests_total{token="flood"} 2"#]
    );
}
