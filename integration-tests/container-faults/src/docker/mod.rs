//! The machines of a deployment.
//!
//! A [`Host`] is an idle container that owns a network namespace and a volume, like the sandbox of a pod. A
//! [`Process`] is a container that joins both. Addresses, filters and data therefore outlast a restart.
//!
//! Nodes reach each other in an internal [`Network`]. Clients reach them at ports on the loopback interface.

mod host;
mod network;
mod process;

use anyhow::{Context as _, ensure};
use testcontainers::bollard::Docker;

pub(crate) use self::{
    host::{Host, Output, SPARE_ENDPOINT},
    network::{HOSTS_MAX, Network},
    process::Process,
};

const IMAGE: &str = "trandb";

/// The tag that `just image` builds.
pub(crate) const TEST_TAG: &str = "test";

/// The path of a host's volume in its containers.
pub(crate) const VOLUME: &str = "/volume";

/// The path of the certificates and tokens in all containers.
pub(crate) const SECRETS: &str = "/secrets";

pub(crate) const CLIENT_PORT: u16 = 8080;
pub(crate) const PEER_PORT: u16 = 8081;

/// Connects to Docker, and checks all that a run needs. Docker would look for a missing image in a registry.
pub(crate) async fn connect(tags: impl Iterator<Item = &str>) -> anyhow::Result<Docker> {
    let docker = Docker::connect_with_defaults()?;
    let ping = docker.ping().await;
    ping.context("Docker does not answer: start it")?;
    for tag in tags.chain([TEST_TAG]) {
        let image = docker.inspect_image(&format!("{IMAGE}:{tag}")).await;
        image.with_context(|| format!("there is no image {IMAGE}:{tag}"))?;
    }
    let mut trial = std::process::Command::new("unshare");
    let trial = trial.args(["--net", "nft", "list", "tables"]).output();
    ensure!(
        trial.is_ok_and(|output| output.status.success()),
        "partitions and full volumes need root on the Linux machine that runs Docker, and `nft` of nftables"
    );
    Ok(docker)
}
