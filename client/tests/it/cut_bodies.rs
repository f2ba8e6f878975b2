//! Bodies that only the end of their connection ends, so that a cut looks like a whole value.

use serde_json::json;
use trandb_client::Outcome;

use crate::tcp_server::{Action, TcpServer};

fn without_length(version: &str, body: &str) -> Action {
    Action::RespondAndClose(format!("HTTP/1.1 200 OK\r\netag: \"{version}\"\r\n\r\n{body}").into())
}

#[tokio::test]
async fn cut_sum_is_read_again_and_never_added_twice() {
    for (version, expected) in [("e1-2", Ok(12)), ("e1-3", Err((Outcome::Unknown, false)))] {
        let entry = json!({ "key": "k", "version": version, "text": "12" });
        let range = json!({ "prefix": "k", "version": null });
        let page = json!({ "values": [entry], "next": null, "range": range }).to_string();
        let cut = without_length("e1-2", "1");
        let server = TcpServer::start([cut.clone(), cut, without_length(version, &page)]).await;
        let sum = server.client().add("k", 12).await;
        assert_eq!(
            sum.map_err(|error| (error.outcome(), error.is_retryable())),
            expected
        );
        let requests = server.requests();
        assert_eq!(
            requests
                .iter()
                .filter(|sent| sent.starts_with("POST"))
                .count(),
            1
        );
    }
}
