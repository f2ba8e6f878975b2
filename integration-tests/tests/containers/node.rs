//! A container of the image, with an HTTP client.

use std::collections::HashMap;
use std::time::Duration;

use reqwest::{Client, Method, RequestBuilder, Response, StatusCode};
use serde_json::Value;
use testcontainers::bollard::Docker;
use testcontainers::bollard::models::{ContainerState, HostConfig, PortBinding};
use testcontainers::core::wait::{ExitWaitStrategy, HttpWaitStrategy};
use testcontainers::core::{IntoContainerPort, WaitFor};
use testcontainers::runners::AsyncRunner;
use testcontainers::{ContainerAsync, GenericImage, ImageExt};
use trandb_integration_tests::eventually;

pub(crate) const NAME: &str = "trandb";
pub(crate) const TAG: &str = "test";
pub(crate) const PORT: u16 = 8080;

/// Only reached if a step hangs.
const TEST_TIMEOUT: Duration = trandb_integration_tests::TEST_TIMEOUT;

/// Time that `docker stop` allows before SIGKILL.
const STOP_SECONDS: i32 = 20;

/// A running container. Removed on drop.
pub(crate) struct Node {
    container: ContainerAsync<GenericImage>,
    docker: Docker,
    http: Client,
    address: String,
}

impl Node {
    /// Runs the image without credentials, and waits until the server is ready.
    pub(crate) async fn start() -> Self {
        Self::start_with(&[], |_| {}).await
    }

    /// Runs the image with flags.
    pub(crate) async fn start_with_flags(flags: &[&str]) -> Self {
        Self::start_as(flags, &[], |_| {}).await
    }

    /// Runs a container with environment variables and Docker settings, such as a memory limit.
    pub(crate) async fn start_with(
        variables: &[(&str, &str)],
        settings: impl Fn(&mut HostConfig) + Send + Sync + 'static,
    ) -> Self {
        Self::start_as(&[], variables, settings).await
    }

    /// Runs a container with flags, environment variables and Docker settings.
    pub(crate) async fn start_as(
        flags: &[&str],
        variables: &[(&str, &str)],
        settings: impl Fn(&mut HostConfig) + Send + Sync + 'static,
    ) -> Self {
        let docker = docker_with_image().await;
        let ready = HttpWaitStrategy::new("/readyz")
            .with_client(http_client())
            .with_expected_status_code(200_u16);
        let mut request = GenericImage::new(NAME, TAG)
            .with_exposed_port(PORT.tcp())
            .with_wait_for(WaitFor::http(ready))
            .with_cmd(flags.iter().copied())
            .with_startup_timeout(TEST_TIMEOUT)
            .with_env_var("TRANDB_INSECURE", "true")
            .with_host_config_modifier(move |config| {
                publish_on_loopback(config);
                settings(config);
            });
        for (name, value) in variables {
            request = request.with_env_var(*name, *value);
        }
        let container = request
            .start()
            .await
            .unwrap_or_else(|error| panic!("the server did not become ready: {error}"));
        Self {
            address: published_address(&container).await,
            container,
            docker,
            http: http_client(),
        }
    }

    /// Stops the container, starts it again, and waits until the server is ready.
    pub(crate) async fn restart(&mut self) {
        assert_eq!(self.stop().await, 0);
        self.container.start().await.expect("docker start");
        self.address = published_address(&self.container).await;
        eventually("the server is ready again", async || {
            let response = self.request(Method::GET, "/readyz").send().await;
            response.is_ok_and(|response| response.status().is_success())
        })
        .await;
    }

    pub(crate) fn id(&self) -> &str {
        self.container.id()
    }

    /// `host:port` for raw connections.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, self.url(path))
    }

    pub(crate) async fn get(&self, path: &str) -> Response {
        self.request(Method::GET, path)
            .send()
            .await
            .expect("a response")
    }

    pub(crate) async fn put(&self, path: &str, value: impl Into<reqwest::Body>) -> Response {
        self.request(Method::PUT, path)
            .body(value)
            .send()
            .await
            .expect("a response")
    }

    pub(crate) async fn delete(&self, path: &str) -> Response {
        self.request(Method::DELETE, path)
            .send()
            .await
            .expect("a response")
    }

    /// Current state according to Docker.
    pub(crate) async fn state(&self) -> ContainerState {
        let inspected = self
            .docker
            .inspect_container(self.container.id(), None)
            .await;
        inspected.expect("docker inspect").state.expect("a state")
    }

    /// Process table according to `docker top`, as maps from column title to value.
    pub(crate) async fn processes(&self) -> Vec<HashMap<String, String>> {
        let top = self
            .docker
            .top_processes(self.container.id(), None)
            .await
            .expect("docker top");
        let titles = top.titles.unwrap_or_default();
        let rows = top.processes.unwrap_or_default();
        rows.into_iter()
            .map(|row| titles.iter().cloned().zip(row).collect())
            .collect()
    }

    /// Runs `docker stop` and returns the exit code. A server that exceeds [`STOP_SECONDS`] is
    /// killed and exits with 137.
    pub(crate) async fn stop(&self) -> i64 {
        self.container
            .stop_with_timeout(Some(STOP_SECONDS))
            .await
            .expect("docker stop");
        self.state().await.exit_code.expect("an exit code")
    }

    /// Log of the server so far.
    pub(crate) async fn log(&self) -> String {
        let mut bytes = self.container.stdout_to_vec().await.expect("docker logs");
        bytes.extend(self.container.stderr_to_vec().await.expect("docker logs"));
        String::from_utf8(bytes).expect("a log is UTF-8")
    }
}

async fn published_address(container: &ContainerAsync<GenericImage>) -> String {
    let port = container.get_host_port_ipv4(PORT).await;
    format!("127.0.0.1:{}", port.expect("a published port"))
}

/// Creates an HTTP client with its own connections.
pub(crate) fn http_client() -> Client {
    trandb_security::tls::crypto_provider();
    Client::builder()
        .tls_certs_only([])
        .timeout(TEST_TIMEOUT)
        .build()
        .expect("an HTTP client")
}

/// Exit code and output of a container.
pub(crate) struct ExitedContainer {
    pub(crate) code: i64,
    pub(crate) output: String,
}

/// Runs `docker run trandb:test ARGUMENTS` until the container exits.
pub(crate) async fn run_to_exit(arguments: &[&str], variables: &[(&str, &str)]) -> ExitedContainer {
    docker_with_image().await;
    let mut request = GenericImage::new(NAME, TAG)
        .with_wait_for(WaitFor::exit(ExitWaitStrategy::new()))
        .with_cmd(arguments.iter().copied())
        .with_host_config_modifier(publish_on_loopback)
        .with_startup_timeout(TEST_TIMEOUT);
    for (name, value) in variables {
        request = request.with_env_var(*name, *value);
    }
    let container = request
        .start()
        .await
        .unwrap_or_else(|error| panic!("no exit: {error}"));
    let mut output = container.stdout_to_vec().await.expect("docker logs");
    output.extend(container.stderr_to_vec().await.expect("docker logs"));
    ExitedContainer {
        code: container
            .exit_code()
            .await
            .expect("docker inspect")
            .expect("an exit code"),
        output: String::from_utf8(output).expect("a message is UTF-8"),
    }
}

/// Returns the configuration of the image.
pub(crate) async fn image_config() -> testcontainers::bollard::models::ImageConfig {
    let docker = docker_with_image().await;
    let image = docker
        .inspect_image(&format!("{NAME}:{TAG}"))
        .await
        .expect("docker inspect");
    image.config.expect("an image has a configuration")
}

/// Parses the body of an error response. Fails for other responses.
pub(crate) async fn problem(response: Response, status: StatusCode) -> Value {
    assert_eq!(response.status(), status);
    assert_eq!(
        response.headers()["content-type"],
        "application/problem+json"
    );
    let body = response.bytes().await.expect("a body");
    let problem: Value = serde_json::from_slice(&body).expect("a problem is JSON");
    assert_eq!(problem["status"], status.as_u16());
    problem
}

/// Connects to Docker, and fails if the image is missing. Docker would otherwise look for it in a
/// registry.
pub(crate) async fn docker_with_image() -> Docker {
    let docker = Docker::connect_with_defaults().expect("a Docker address");
    if let Err(error) = docker.ping().await {
        panic!("Docker does not answer: start it, then run `just integration-test`. ({error})");
    }
    if let Err(error) = docker.inspect_image(&format!("{NAME}:{TAG}")).await {
        panic!("there is no image {NAME}:{TAG}: build it with `just image`. ({error})");
    }
    docker
}

fn publish_on_loopback(config: &mut HostConfig) {
    // Docker's default would publish the port on all addresses.
    let binding = PortBinding {
        host_ip: Some("127.0.0.1".into()),
        host_port: None,
    };
    config.publish_all_ports = Some(false);
    config.port_bindings = Some(HashMap::from([(
        format!("{PORT}/tcp"),
        Some(vec![binding]),
    )]));
}
