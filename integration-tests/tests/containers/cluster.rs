//! A cluster of three containers that find each other by name. `just container-faults` has all other faults.
//!
//! Each container is in two networks: one for clients and one for peers. Leaving the second
//! isolates a node from its peers, while clients still reach it.

use std::{collections::HashMap, time::Duration};

use testcontainers::{
    ContainerAsync, GenericImage, ImageExt,
    bollard::{
        Docker,
        models::{
            EndpointSettings, HostConfig, NetworkConnectRequest, NetworkCreateRequest,
            NetworkDisconnectRequest, PortBinding,
        },
    },
    core::IntoContainerPort,
    runners::AsyncRunner,
};
use trandb_integration_tests::{
    campaign::search_without_shrinking,
    cluster::TestCluster,
    eventually,
    faults::nodes::NodeFault,
    programs,
    runner::{
        real_cluster::{ClusterFixture, adapt_scenario},
        run_on_cluster,
    },
    seed::Seeds,
};
use trandb_processes::free_port;

use super::node::{NAME, PORT, TAG, docker_with_image, http_client};

/// Port for peers.
const PEER_PORT: u16 = 8081;

const COUNT: usize = 3;

/// An isolated node must reject requests, and recover by itself.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Docker and the image: just integration-test"]
async fn isolated_node_serves_no_stale_reads() {
    let mut nodes = ContainerCluster::start(COUNT).await;
    let http = http_client();
    let put = async |number: usize, value: &'static str| {
        let url = format!("{}/keys/k", nodes.endpoints()[number]);
        let sent = http.put(url).body(value).send().await;
        sent.expect("a response").status().as_u16()
    };
    eventually("the first value is written", async || {
        put(0, "before").await == 200
    })
    .await;
    nodes.disconnect(0).await;
    eventually("the other nodes serve requests", async || {
        put(1, "after").await == 200
    })
    .await;
    let get = async |number: usize| {
        let url = format!("{}/keys/k", nodes.endpoints()[number]);
        let response = http.get(url).send().await.expect("a response");
        (
            response.status().as_u16(),
            response.text().await.expect("text"),
        )
    };
    let (status, text) = get(0).await;
    assert_eq!(status, 503, "{text}");
    let mut read = (0, String::new());
    // An election may be in progress.
    eventually("another node serves the key", async || {
        read = get(2).await;
        read.0 == 200
    })
    .await;
    assert_eq!(read.1, "after");
    nodes.connect(0).await;
    eventually("the node serves requests again", async || {
        get(0).await == (200, "after".to_owned())
    })
    .await;
    nodes.ensure_ready().await;
}

#[test]
#[ignore = "needs Docker and the image: just integration-test"]
fn programs_in_containers_are_legal() {
    let fixture = ClusterFixture::start(ContainerCluster::start(COUNT));
    let counts = search_without_shrinking(
        "containers::cluster::programs_in_containers_are_legal",
        &Seeds::from_env(2),
        |seed| adapt_scenario(programs::real_scenario(seed)),
        |scenario| run_on_cluster(&fixture, scenario),
    );
    let counts = counts.unwrap_or_else(|found| panic!("{found}"));
    assert!(!counts.faults.contains_key(programs::UNJUDGED), "{counts}");
}

/// A cluster of containers. They are removed on drop.
struct ContainerCluster {
    members: Vec<Member>,
    clients: String,
    // Dropped last: a network can only be removed when it is empty.
    peers: Network,
}

struct Member {
    /// Client port on the host.
    port: u16,
    /// `None` until the container has started.
    container: Option<ContainerAsync<GenericImage>>,
}

impl ContainerCluster {
    /// Starts `count` containers and waits until they are ready.
    async fn start(count: usize) -> Self {
        let docker = docker_with_image().await;
        let place = |_| Member {
            port: free_port(),
            container: None,
        };
        let places: Vec<Member> = (0..count).map(place).collect();
        let name = format!("trandb-test-{}-{}", std::process::id(), places[0].port);
        let mut containers = Self {
            members: places,
            clients: format!("{name}-clients"),
            peers: Network::create(docker, format!("{name}-peers")).await,
        };
        for number in 0..count {
            containers.start_node(number).await;
        }
        containers.ensure_ready().await;
        containers
    }

    async fn start_node(&mut self, number: usize) {
        let all: Vec<_> = (0..self.members.len()).map(peer_address).collect();
        let port = self.members[number].port;
        let container = GenericImage::new(NAME, TAG)
            .with_exposed_port(PORT.tcp())
            .with_network(&self.clients)
            .with_env_var("TRANDB_NAME", node_name(number))
            .with_env_var("TRANDB_INSECURE", "true")
            .with_env_var("TRANDB_PEER_SECRET", "the-secret-of-this-test")
            .with_env_var("TRANDB_SHARDS", "4")
            .with_env_var("TRANDB_PEERS", all.join(","))
            .with_env_var("TRANDB_BOOTSTRAP_EXPECT", self.members.len().to_string())
            .with_env_var("TRANDB_PEER_LISTEN", format!("0.0.0.0:{PEER_PORT}"))
            .with_env_var("TRANDB_PEER_ADVERTISE", peer_address(number))
            .with_env_var("TRANDB_ADVERTISE", format!("127.0.0.1:{port}"))
            .with_host_config_modifier(move |config| publish_at(config, port))
            .start()
            .await
            .unwrap_or_else(|error| panic!("the container does not start: {error}"));
        self.members[number].container = Some(container);
        self.connect(number).await;
    }

    fn container(&self, number: usize) -> &ContainerAsync<GenericImage> {
        let container = self.members[number].container.as_ref();
        container.expect("a running container")
    }

    async fn connect(&self, number: usize) {
        self.peers
            .connect(self.container(number).id(), node_name(number))
            .await;
    }

    async fn disconnect(&self, number: usize) {
        self.peers.disconnect(self.container(number).id()).await;
    }
}

impl TestCluster for ContainerCluster {
    fn supported_faults(&self) -> &'static [NodeFault] {
        &[NodeFault::Isolate; 3]
    }

    fn len(&self) -> usize {
        self.members.len()
    }

    async fn inject(&mut self, number: usize, _: NodeFault) {
        self.disconnect(number).await;
    }

    async fn end_fault(&mut self, number: usize, _: NodeFault) {
        self.connect(number).await;
    }

    fn endpoints(&self) -> Vec<String> {
        let places = self.members.iter();
        places
            .map(|place| format!("http://127.0.0.1:{}", place.port))
            .collect()
    }

    async fn ensure_ready(&mut self) {
        let http = http_client();
        for endpoint in self.endpoints() {
            let what = format!("the node at {endpoint} is ready");
            eventually(&what, async || {
                let response = http.get(format!("{endpoint}/readyz")).send().await;
                response.is_ok_and(|response| response.status().is_success())
            })
            .await;
        }
    }
}

fn node_name(number: usize) -> String {
    format!("n{}", number + 1)
}

fn peer_address(number: usize) -> String {
    format!("{}:{PEER_PORT}", node_name(number))
}

fn publish_at(config: &mut HostConfig, port: u16) {
    let binding = PortBinding {
        host_ip: Some("127.0.0.1".into()),
        host_port: Some(port.to_string()),
    };
    let bindings = HashMap::from([(format!("{PORT}/tcp"), Some(vec![binding]))]);
    config.publish_all_ports = Some(false);
    config.port_bindings = Some(bindings);
}

/// A Docker network. Removed on drop.
struct Network {
    docker: Docker,
    name: String,
}

impl Network {
    async fn create(docker: Docker, name: String) -> Self {
        let request = NetworkCreateRequest {
            name: name.clone(),
            internal: Some(true),
            ..NetworkCreateRequest::default()
        };
        let created = docker.create_network(request).await;
        created.expect("docker network create");
        Self { docker, name }
    }

    async fn connect(&self, container: &str, alias: String) {
        let request = NetworkConnectRequest {
            container: container.to_owned(),
            endpoint_config: Some(EndpointSettings {
                aliases: Some(vec![alias]),
                ..EndpointSettings::default()
            }),
        };
        let connected = self.docker.connect_network(&self.name, request).await;
        connected.expect("docker network connect");
    }

    async fn disconnect(&self, container: &str) {
        let request = NetworkDisconnectRequest {
            container: container.to_owned(),
            force: Some(true),
        };
        let disconnected = self.docker.disconnect_network(&self.name, request).await;
        disconnected.expect("docker network disconnect");
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let (docker, name) = (self.docker.clone(), self.name.clone());
        // A thread of its own works within a runtime and after a panic. Removal fails while
        // containers are still leaving.
        let removing = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(async {
                for _ in 0..50 {
                    if docker.remove_network(&name).await.is_ok() {
                        break;
                    }
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            });
            std::io::Result::Ok(())
        });
        drop(removing.join());
    }
}
