//! Properties of the image that `docker/README.md` promises.

use std::time::Duration;

use reqwest::{Method, StatusCode};
use serde_json::Value;
use testcontainers::bollard::models::HealthStatusEnum;

use super::node::{Node, image_config, run_to_exit};

/// Numeric, since the image has no user database.
const USER: &str = "65532";

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn image_runs_without_flags_or_root() {
    let image = image_config().await;
    assert_eq!(image.user.as_deref(), Some("65532:65532"));
    assert_eq!(image.cmd, None);
    assert_eq!(image.entrypoint, Some(vec!["/trandb-server".to_owned()]));

    let node = Node::start().await;

    assert_eq!(node.get("/livez").await.status(), StatusCode::OK);
    let processes = node.processes().await;
    assert_eq!(processes.len(), 1, "{processes:?}");
    assert_eq!(processes[0]["UID"], USER);
}

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn image_needs_credentials() {
    let exit = run_to_exit(&[], &[]).await;

    assert_ne!(exit.code, 0);
    for way_out in ["TRANDB_ADMIN_TOKEN", "insecure"] {
        let is_named = exit.output.to_lowercase().contains(&way_out.to_lowercase());
        assert!(is_named, "{}", exit.output);
    }
}

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn image_with_a_token_keeps_its_data_and_admits_nobody_else() {
    const TOKEN: &str = "the-token-of-this-test";
    let variables = [("TRANDB_INSECURE", "false"), ("TRANDB_ADMIN_TOKEN", TOKEN)];
    let mut node = Node::start_with(&variables, |_| {}).await;
    let put = node.request(Method::PUT, "/keys/k").bearer_auth(TOKEN);
    put.body("v").send().await.expect("a response");

    node.restart().await;

    assert_eq!(node.get("/keys/k").await.status(), StatusCode::UNAUTHORIZED);
    let get = node.request(Method::GET, "/keys/k").bearer_auth(TOKEN);
    let response = get.send().await.expect("a response");
    assert_eq!(response.text().await.expect("a body"), "v");
}

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn image_in_memory_or_for_tests_forgets_its_data() {
    for variable in ["TRANDB_IN_MEMORY", "TRANDB_TESTING"] {
        let mut node = Node::start_with(&[(variable, "true")], |_| {}).await;
        assert_eq!(node.put("/keys/k", "v").await.status(), StatusCode::OK);

        node.restart().await;

        assert_eq!(node.get("/keys/k").await.status(), StatusCode::NOT_FOUND);
    }
}

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn image_runs_with_minimal_privileges() {
    let node = Node::start_with(&[], |config| {
        config.readonly_rootfs = Some(true);
        config.cap_drop = Some(vec!["ALL".into()]);
        config.security_opt = Some(vec!["no-new-privileges:true".into()]);
        config.pids_limit = Some(64);
    })
    .await;

    assert_eq!(node.put("/keys/k", "v").await.status(), StatusCode::OK);
    assert_eq!(
        node.get("/keys/k").await.bytes().await.expect("a body"),
        "v"
    );
    assert_eq!(
        health_after_starting(&node).await,
        HealthStatusEnum::HEALTHY
    );
    assert_eq!(node.stop().await, 0);
}

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn image_health_check_queries_the_server() {
    let check = image_config().await.healthcheck.expect("a health check");
    let asked = ["CMD", "/trandb-server", "healthcheck"].map(str::to_owned);
    assert_eq!(check.test, Some(asked.to_vec()));

    let node = Node::start().await;
    assert_eq!(
        health_after_starting(&node).await,
        HealthStatusEnum::HEALTHY
    );

    let nobody_there = run_to_exit(&["healthcheck"], &[]).await;
    assert_eq!(nobody_there.code, 1, "{}", nobody_there.output);
}

/// The flag has precedence over the variable. The health check is a separate process, which sees
/// only the variable in its own environment.
#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn image_health_check_follows_listen_flag() {
    for init in [false, true] {
        let flags = ["--listen", "0.0.0.0:8080"];
        let variables = [("TRANDB_LISTEN", "0.0.0.0:9000")];
        let node = Node::start_as(&flags, &variables, move |config| config.init = Some(init)).await;
        assert_eq!(
            health_after_starting(&node).await,
            HealthStatusEnum::HEALTHY,
            "with an init: {init}"
        );
    }
}

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn image_logs_json_lines() {
    let node = Node::start().await;
    assert_eq!(node.stop().await, 0);

    let log = node.log().await;
    assert!(
        log.lines().count() >= 2,
        "neither the start nor the stop was logged: {log}"
    );
    for line in log.lines() {
        let event: Value = serde_json::from_str(line).unwrap_or_else(|e| panic!("{line}: {e}"));
        assert!(event["timestamp"].is_string(), "{line}");
        assert!(event["level"].is_string(), "{line}");
    }
}

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn unknown_flag_is_named_in_error() {
    let exit = run_to_exit(&["--no-such-flag"], &[]).await;

    assert_ne!(exit.code, 0);
    assert!(exit.output.contains("--no-such-flag"), "{}", exit.output);
    assert!(exit.output.contains("--help"), "{}", exit.output);
}

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn invalid_variable_is_named_in_error() {
    let exit = run_to_exit(&[], &[("TRANDB_LISTEN", "everywhere")]).await;

    assert_ne!(exit.code, 0);
    assert!(exit.output.contains("everywhere"), "{}", exit.output);
    assert!(exit.output.contains("--listen"), "{}", exit.output);
}

/// Returns Docker's health status after the first check.
async fn health_after_starting(node: &Node) -> HealthStatusEnum {
    for _ in 0..150 {
        let health = node
            .state()
            .await
            .health
            .expect("the image has a health check");
        match health.status.expect("a status") {
            HealthStatusEnum::STARTING => tokio::time::sleep(Duration::from_millis(200)).await,
            decided => return decided,
        }
    }
    panic!("no health status within 30 s");
}
