//! The module with real containers of the image `trandb:test`, or of the tag in `TRANDB_IMAGE_TAG`.

use trandb_client::Outcome;
use trandb_testcontainers::{
    TranDb, TranDbContainer as _, TranDbImage,
    testcontainers::{
        ContainerAsync, ContainerRequest, ImageExt as _, TestcontainersError, bollard::Docker,
        runners::AsyncRunner as _,
    },
};

async fn start(image: TranDb) -> Result<ContainerAsync<TranDbImage>, TestcontainersError> {
    let tag = std::env::var("TRANDB_IMAGE_TAG").unwrap_or_else(|_| "test".to_owned());
    // Docker would look for a missing image in a registry.
    let docker = Docker::connect_with_defaults().expect("a Docker address");
    let found = docker.inspect_image(&format!("trandb:{tag}")).await;
    found.expect("the image of `just image`");
    image.with_tag(tag).start().await
}

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn container_loads_resets_and_reloads() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/users.jsonl");
    let container = start(TranDb::default().with_file(file)).await;
    let container = container.expect("a container");
    let client = container.client().await.expect("a client");
    let ada = async || client.get("user/1").await.expect("a response");
    assert_eq!(ada().await.expect("loaded").value, "Ada");
    client.reset_test_server().await.expect("a reset");
    assert_eq!(ada().await, None);
    client.reload_test_server().await.expect("a reset");
    assert_eq!(ada().await.expect("loaded again").value, "Ada");
}

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn only_the_client_port_is_published_and_only_on_loopback() {
    let container = start(TranDb::default()).await.expect("a container");
    let docker = Docker::connect_with_defaults().expect("a Docker address");
    let found = docker.inspect_container(container.id(), None).await;
    let network = found.expect("the container").network_settings;
    let ports = network.and_then(|network| network.ports).expect("ports");
    let bindings = ports.into_values().flatten().flatten();
    let addresses: Vec<_> = bindings.filter_map(|binding| binding.host_ip).collect();
    assert_eq!(addresses, ["127.0.0.1"]);
}

#[test]
fn all_interfaces_leave_the_ports_to_docker() {
    let request = ContainerRequest::from(TranDb::default().on_all_interfaces());
    assert!(request.host_config_modifier().is_none());
}

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn container_injects_faults() {
    let container = start(TranDb::default().with_faults("unknown=100%")).await;
    let container = container.expect("a container");
    let client = container.client().await.expect("a client");
    let error = client
        .put("k", "v")
        .without_id()
        .await
        .expect_err("a fault");
    assert_eq!(
        (error.code(), error.outcome()),
        (Some("outcome_unknown"), Outcome::Unknown)
    );
}

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn failed_start_names_the_cause() {
    let started = start(TranDb::default().with_records("\n{\"key\":\"a\"}")).await;
    let error = started.expect_err("a record without a value").to_string();
    assert!(error.contains("line 2: the object has neither"), "{error}");
}
