//! The full contract against the image and its binary, with the snapshots of `tests/contract`.

use reqwest::StatusCode;
use serde_json::Value;
use trandb_integration_tests::contract::{self, Target, assert_recorded};

use super::node::Node;

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn image_matches_recorded_responses() {
    for script in contract::scripts() {
        let node = Node::start_with_flags(&[script.flags, &["--in-memory"]].concat()).await;
        let address = node.address().parse().expect("an address");
        let run = contract::run_script(&script, &Target::Socket(address)).await;
        assert_recorded(script.name, &run.transcript);
    }
}

/// Covers the binary without Docker's network in between. Only Linux can run that binary.
#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "needs the image's binary: just integration-test"]
async fn release_binary_matches_recorded_responses() {
    use trandb_integration_tests::process::ServerProcess;

    for script in contract::scripts() {
        let process = ServerProcess::start_release(script.flags);
        let run = contract::run_script(&script, &Target::Socket(process.address())).await;
        assert_recorded(script.name, &run.transcript);
    }
}

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn arbitrary_keys_and_values_round_trip() {
    let node = Node::start().await;
    let largest: Vec<u8> = (0..4 * 1024 * 1024_u32).map(|i| (i % 251) as u8).collect();
    assert_eq!(
        node.put("/keys/a%2Fb%20%C3%BC+", largest.clone())
            .await
            .status(),
        StatusCode::OK
    );
    assert_eq!(node.put("/keys/empty", "").await.status(), StatusCode::OK);

    assert!(
        node.get("/keys/a%2Fb%20%C3%BC+")
            .await
            .bytes()
            .await
            .expect("a body")
            == largest
    );
    assert_eq!(
        node.get("/keys/empty").await.bytes().await.expect("a body"),
        ""
    );

    let listed = node
        .get("/keys?prefix=a%2F")
        .await
        .bytes()
        .await
        .expect("a body");
    let listed: Value = serde_json::from_slice(&listed).expect("a list is JSON");
    assert_eq!(listed["keys"][0]["key"], "a/b ü+");
    assert_eq!(listed["keys"][0]["size"], 4 * 1024 * 1024);
    assert_eq!(listed["keys"].as_array().map(Vec::len), Some(1));
}
