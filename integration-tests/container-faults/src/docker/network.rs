//! The network between nodes, and its addresses.

use std::{collections::HashMap, net::Ipv4Addr};

use anyhow::Context as _;
use testcontainers::bollard::{
    Docker,
    models::{
        EndpointIpamConfig, EndpointSettings, NetworkConnectRequest, NetworkCreateRequest,
        NetworkDisconnectRequest,
    },
    query_parameters::PruneNetworksOptionsBuilder,
};

use super::PEER_PORT;
use crate::{
    retry::retry,
    schedule::{Cut, HostId},
};

/// The hosts that have addresses in a subnet of 256.
pub(crate) const HOSTS_MAX: usize = 12;

/// Each host has a block of addresses, so that a partition also holds after a move.
const BLOCK: usize = 16;

const LABEL: &str = "trandb.container-faults";

/// An internal network of Docker.
pub(crate) struct Network {
    docker: Docker,
    name: String,
    subnet: Ipv4Addr,
}

impl Network {
    pub(crate) async fn create(docker: &Docker) -> anyhow::Result<Self> {
        // An interrupted run leaves its network behind.
        let filters = HashMap::from([("label", vec![LABEL]), ("until", vec!["10m"])]);
        let leftovers = PruneNetworksOptionsBuilder::new().filters(&filters).build();
        let _ = docker.prune_networks(Some(leftovers)).await;
        retry("a network is created", async || {
            Self::try_create(docker).await
        })
        .await
    }

    /// Docker permits fixed addresses only in a subnet that was named. It chooses a free one for a first network,
    /// which is then created again.
    async fn try_create(docker: &Docker) -> anyhow::Result<Self> {
        let name = format!("trandb-faults-{:08x}", fastrand::u32(..));
        let request = |ipam| NetworkCreateRequest {
            name: name.clone(),
            internal: Some(true),
            labels: Some(HashMap::from([(LABEL.to_owned(), String::new())])),
            ipam,
            ..NetworkCreateRequest::default()
        };
        docker.create_network(request(None)).await?;
        let ipam = docker.inspect_network(&name, None).await?.ipam;
        docker.remove_network(&name).await?;
        let pools = ipam.iter().flat_map(|ipam| ipam.config.iter().flatten());
        let mut subnets = pools.filter_map(|pool| pool.subnet.as_deref()?.split_once('/'));
        let subnet = subnets.find_map(|(address, _)| address.parse().ok());
        let subnet = subnet.context("the network has no subnet of IPv4")?;
        docker.create_network(request(ipam)).await?;
        Ok(Self {
            docker: docker.clone(),
            name,
            subnet,
        })
    }

    /// Removes the network. Its containers must be gone.
    pub(crate) async fn remove(&self) -> anyhow::Result<()> {
        Ok(self.docker.remove_network(&self.name).await?)
    }

    /// Returns the address of a host that has moved so many times.
    pub(crate) fn address(&self, host: HostId, moves: usize) -> Ipv4Addr {
        let offset = u8::try_from((host.0 + 1) * BLOCK + moves % BLOCK);
        let offset = offset.expect("a schedule has at most `HOSTS_MAX` hosts");
        Ipv4Addr::from_bits(self.subnet.to_bits() + u32::from(offset))
    }

    pub(crate) async fn connect(&self, container: &str, address: Ipv4Addr) -> anyhow::Result<()> {
        let request = NetworkConnectRequest {
            container: container.to_owned(),
            endpoint_config: Some(EndpointSettings {
                ipam_config: Some(EndpointIpamConfig {
                    ipv4_address: Some(address.to_string()),
                    ..EndpointIpamConfig::default()
                }),
                ..EndpointSettings::default()
            }),
        };
        Ok(self.docker.connect_network(&self.name, request).await?)
    }

    pub(crate) async fn disconnect(&self, container: &str) -> anyhow::Result<()> {
        let request = NetworkDisconnectRequest {
            container: container.to_owned(),
            force: Some(true),
        };
        Ok(self.docker.disconnect_network(&self.name, request).await?)
    }

    /// Returns a table of nftables that drops what arrives from `senders`.
    pub(crate) fn filter(&self, table: &str, senders: &[HostId], cut: Cut) -> String {
        let block = |&host| format!("{}/28", self.address(host, 0));
        let blocks: Vec<_> = senders.iter().map(block).collect();
        let packets = match cut {
            Cut::Both | Cut::Packets => String::new(),
            Cut::Connections => format!("tcp dport {PEER_PORT}"),
        };
        let rule = format!("ip saddr {{ {} }} {packets} drop", blocks.join(", "));
        let hook = "type filter hook input priority 0";
        format!("table ip {table} {{ chain input {{ {hook}; {rule}; }}; }}")
    }
}
