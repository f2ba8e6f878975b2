//! The cluster flags.

use std::{
    net::SocketAddr,
    num::{NonZeroU8, NonZeroU16},
    time::Duration,
};

use clap::{
    Args,
    builder::{PossibleValue, PossibleValuesParser, TypedValueParser},
};
use trandb_cluster::{cluster_map::NodeInfo, node::RecoveryMode};

/// Flags of a cluster node. Without any of them the server runs alone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Cluster")]
pub struct ClusterFlags {
    /// Run as a node of a cluster. Give the peer addresses of its nodes, separated by commas. The list may include this
    /// node
    #[arg(
        long,
        env = "TRANDB_PEERS",
        value_name = "HOST:PORT,…",
        value_delimiter = ',',
        value_parser = trandb_settings::trimmed()
    )]
    pub peers: Vec<String>,

    /// The same as --peers, for joining an existing cluster
    #[arg(
        long,
        env = "TRANDB_JOIN",
        value_name = "HOST:PORT,…",
        value_delimiter = ',',
        value_parser = trandb_settings::trimmed()
    )]
    pub join: Vec<String>,

    /// Create a new cluster once this many nodes, including this node, have found each other. Without this flag the
    /// node joins an existing cluster. The number 1 needs the data directory of a single server
    #[arg(long, env = "TRANDB_BOOTSTRAP_EXPECT", value_name = "NUMBER",
        value_parser = clap::value_parser!(u8).range(1..=15))]
    pub bootstrap_expect: Option<u8>,

    /// Number of replicas of each shard in a new cluster. A node holds at most one replica of a shard. `trandb cluster
    /// replicas` changes the number later [default: the number of bootstrapping nodes, at least 3, at most 5]
    #[arg(long, env = "TRANDB_REPLICAS", value_name = "NUMBER",
        value_parser = clap::value_parser!(u8).range(1..=i64::from(trandb_common::limits::REPLICAS_MAX)))]
    pub replicas: Option<u8>,

    /// The node's unique name; a node that starts without data replaces the member of that name, once it has stopped
    #[arg(long, env = "TRANDB_NAME", value_name = "NAME")]
    pub name: Option<String>,

    /// Address and port to listen on for peers [default: 127.0.0.1:8081]
    #[arg(long, env = "TRANDB_PEER_LISTEN", value_name = "ADDRESS:PORT",
        value_parser = super::socket_address)]
    pub peer_listen: Option<SocketAddr>,

    /// Address at which peers reach this node [default: the address of --peer-listen]
    #[arg(long, env = "TRANDB_PEER_ADVERTISE", value_name = "HOST:PORT")]
    pub peer_advertise: Option<String>,

    /// Address at which clients reach this node, as reported by the cluster [default: the address
    /// of --listen]
    #[arg(long, env = "TRANDB_ADVERTISE", value_name = "HOST:PORT")]
    pub advertise: Option<String>,

    /// The node's failure domain, such as a building; replicas are spread over zones
    #[arg(long, env = "TRANDB_ZONE", value_name = "NAME")]
    pub zone: Option<String>,

    /// How long a node may be unresponsive before its shards are re-replicated [default: 30s]
    ///
    /// All nodes need the same value.
    #[arg(long, env = "TRANDB_DEAD_AFTER", value_name = "DURATION", value_parser = super::duration)]
    pub dead_after: Option<Duration>,

    /// How to recover a shard that has permanently lost its majority
    ///
    /// All nodes need the same value. Use an automatic mode only if you always make sure that a node has stopped before
    /// you start another node with its name.
    #[arg(long, env = "TRANDB_RECOVERY", value_name = "WHEN",
        value_parser = recovery_mode())]
    pub recovery: Option<RecoveryMode>,

    /// As a shard's leader, serve reads under a lease of 200 ms, without asking other nodes
    ///
    /// Reads then rely on clocks. They may be stale if this node's clock stands still, as in a
    /// suspended virtual machine, or runs more than 20 % slower than that of a peer.
    #[arg(long, env = "TRANDB_READ_LEASE", value_parser = crate::words::switch)]
    pub read_lease: bool,

    /// Keep the cluster at its current protocol version, so that you can roll back to the previous release
    ///
    /// The cluster moves to a newer protocol version once all nodes support that version and no node has this flag.
    /// A recovery raises the version despite the flag.
    #[arg(long, env = "TRANDB_HOLD_VERSION", value_parser = crate::words::switch)]
    pub hold_version: bool,
}

/// Parses the values of `--recovery`.
fn recovery_mode() -> impl TypedValueParser<Value = RecoveryMode> {
    let modes = [
        ("manual", "Only by `trandb cluster recover` (the default)"),
        (
            "auto-if-leader",
            "Automatically, once all missing nodes have been replaced, but only from a replica that \
             was the leader",
        ),
        (
            "auto",
            "Automatically, once all missing nodes have been replaced, from the most complete \
             replica; writes that it had not received are lost",
        ),
    ];
    PossibleValuesParser::new(modes.map(|(name, help)| PossibleValue::new(name).help(help))).map(
        |name| match name.as_str() {
            "auto" => RecoveryMode::Auto,
            "auto-if-leader" => RecoveryMode::AutoIfLeader,
            _ => RecoveryMode::Manual,
        },
    )
}

impl ClusterFlags {
    /// Returns whether no flag is set, so that the server runs alone.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the replicas of each shard of a new cluster.
    fn founding_replicas(&self) -> NonZeroU8 {
        let founders = self.bootstrap_expect.unwrap_or_default();
        NonZeroU8::new(self.replicas.unwrap_or(founders.clamp(3, 5))).unwrap_or(NonZeroU8::MIN)
    }

    /// Returns the default of `--shards`: the least power of two that gives each founder a replica. Further shards on
    /// the same nodes would only make transactions and ranges more expensive.
    pub(crate) fn default_shards(&self) -> NonZeroU16 {
        let founders = self.bootstrap_expect.unwrap_or_default();
        let shards = u16::from(founders.div_ceil(self.founding_replicas().get()));
        NonZeroU16::new(shards.next_power_of_two()).unwrap_or(NonZeroU16::MIN)
    }
}

/// The configuration of a cluster node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberConfig {
    /// The node's name, addresses and zone.
    pub info: NodeInfo,
    /// The peer addresses of other nodes.
    pub peers: Vec<String>,
    /// The number of nodes that bootstrap the cluster; `None` to join an existing one.
    pub bootstrap_expect: Option<u8>,
    /// The number of replicas of each shard, if this node bootstraps the cluster.
    pub replicas: NonZeroU8,
    /// The address to listen on for peers.
    pub peer_listen: SocketAddr,
    /// How long a node may be unresponsive before its shards are re-replicated.
    pub dead_after: Duration,
    /// How to recover a shard that has permanently lost its majority.
    pub recovery: RecoveryMode,
}

/// The default of `--dead-after`.
const DEAD_AFTER_DEFAULT: Duration = Duration::from_secs(30);

/// The default of `--peer-listen`.
const PEER_LISTEN_DEFAULT: ([u8; 4], u16) = ([127, 0, 0, 1], 8081);

impl ClusterFlags {
    /// Returns the node's configuration for a server that listens at `listen`, or `None` if the
    /// server runs alone.
    ///
    /// # Errors
    ///
    /// Fails if the flags contradict each other. The message names the remedy.
    pub fn member_config(&self, listen: SocketAddr) -> anyhow::Result<Option<MemberConfig>> {
        let expect = self.bootstrap_expect;
        let peers: Vec<String> = self.peers.iter().chain(&self.join).cloned().collect();
        if peers.is_empty() && expect.is_none() {
            anyhow::ensure!(
                self.is_empty(),
                "--name, --zone, --replicas, --dead-after, --recovery, --read-lease, --hold-version, \
                 --advertise, --peer-listen and --peer-advertise configure a cluster node: add --peers with \
                 the addresses of the other nodes, or omit them"
            );
            return Ok(None);
        }
        let Some(name) = self.name.clone().filter(|name| !name.is_empty()) else {
            anyhow::bail!("a cluster node needs a unique name: set --name, such as n1");
        };
        for peer in &peers {
            let port = peer.rsplit_once(':').map(|(_, port)| port.parse::<u16>());
            anyhow::ensure!(
                matches!(port, Some(Ok(1..))),
                "--peers {peer:?} is invalid: an address is a host and a port, such as n2:8081"
            );
        }
        if let Some(expect) = expect {
            anyhow::ensure!(
                peers.len() + 1 >= usize::from(expect),
                "--bootstrap-expect {expect} needs the addresses of all these nodes in \
                 --peers, which has {}",
                peers.len()
            );
        }
        let peer_listen = self.peer_listen.unwrap_or(PEER_LISTEN_DEFAULT.into());
        let info = NodeInfo {
            name,
            peer_addr: advertised_address(
                self.peer_advertise.as_ref(),
                ("--peer-advertise", "--peer-listen"),
                peer_listen,
            )?,
            client_addr: advertised_address(
                self.advertise.as_ref(),
                ("--advertise", "--listen"),
                listen,
            )?,
            zone: self.zone.clone().unwrap_or_default(),
        };
        Ok(Some(MemberConfig {
            info,
            peers,
            bootstrap_expect: expect,
            replicas: self.founding_replicas(),
            peer_listen,
            dead_after: self.dead_after.unwrap_or(DEAD_AFTER_DEFAULT),
            recovery: self.recovery.unwrap_or_default(),
        }))
    }
}

/// Returns the address to advertise: the given one, or else the address listened on.
fn advertised_address(
    advertised: Option<&String>,
    (flag, listen_flag): (&str, &str),
    listen: SocketAddr,
) -> anyhow::Result<String> {
    if let Some(address) = advertised {
        return Ok(address.clone());
    }
    anyhow::ensure!(
        !listen.ip().is_unspecified() && listen.port() != 0,
        "{listen_flag} {listen} cannot be reached from other machines: set {flag} to an \
         address that can"
    );
    Ok(listen.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listen() -> SocketAddr {
        ([127, 0, 0, 1], 8080).into()
    }

    fn flags(peers: &[&str]) -> ClusterFlags {
        ClusterFlags {
            name: Some("n1".to_owned()),
            peers: peers.iter().map(|&peer| peer.to_owned()).collect(),
            ..ClusterFlags::default()
        }
    }

    #[test]
    fn no_flags_mean_a_single_server() {
        let member = ClusterFlags::default().member_config(listen());
        assert_eq!(member.expect("legal"), None);
    }

    #[test]
    fn advertised_addresses_default_to_listen_addresses() {
        let mut flags = flags(&["n2:8081"]);
        let member = flags.member_config(listen()).expect("legal").expect("one");
        assert_eq!(member.info.peer_addr, "127.0.0.1:8081");
        assert_eq!(member.info.client_addr, "127.0.0.1:8080");
        flags.peer_listen = Some(([0, 0, 0, 0], 7000).into());
        flags.peer_advertise = Some("n1:7000".to_owned());
        flags.advertise = Some("n1:80".to_owned());
        let member = flags.member_config(listen()).expect("legal").expect("one");
        assert_eq!(member.info.peer_addr, "n1:7000");
        assert_eq!(member.info.client_addr, "n1:80");
    }

    #[test]
    fn join_adds_to_the_peers() {
        let joins = ClusterFlags {
            join: vec!["n2:8081".to_owned()],
            ..flags(&["n3:8081"])
        };
        let member = joins.member_config(listen()).expect("legal").expect("one");
        assert_eq!(member.peers, ["n3:8081", "n2:8081"]);
    }

    #[test]
    fn replicas_default_to_bootstrap_size() {
        let all: Vec<String> = (2..9).map(|n| format!("n{n}:8081")).collect();
        let all: Vec<&str> = all.iter().map(String::as_str).collect();
        let replicas = |expect, said| {
            let flags = ClusterFlags {
                bootstrap_expect: expect,
                replicas: said,
                ..flags(&all)
            };
            let member = flags.member_config(listen()).expect("legal").expect("one");
            member.replicas.get()
        };
        let defaults = [None, Some(1), Some(3), Some(4), Some(5), Some(7)];
        let defaults = defaults.map(|expect| replicas(expect, None));
        assert_eq!(defaults, [3, 3, 3, 4, 5, 5]);
        assert_eq!(replicas(Some(3), Some(1)), 1);
    }

    #[test]
    fn inconsistent_flags_are_rejected_with_a_remedy() {
        let nameless = ClusterFlags {
            name: None,
            ..flags(&["n2:8081"])
        };
        let alone = ClusterFlags {
            zone: Some("here".to_owned()),
            ..ClusterFlags::default()
        };
        let unreachable = ClusterFlags {
            peer_listen: Some(([0, 0, 0, 0], 8081).into()),
            ..flags(&["n2:8081"])
        };
        let few = ClusterFlags {
            bootstrap_expect: Some(3),
            ..flags(&["n2:8081"])
        };
        for (flags, remedy) in [
            (nameless, "--name"),
            (alone, "--peers"),
            (unreachable, "--peer-advertise"),
            (few, "all these nodes"),
            (flags(&["n2"]), "a port"),
            (flags(&["n2:0"]), "a port"),
        ] {
            let error = flags.member_config(listen()).expect_err(remedy).to_string();
            assert!(error.contains(remedy), "{error}");
        }
        let everywhere = ([0, 0, 0, 0], 8080).into();
        let error = flags(&["n2:8081"]).member_config(everywhere);
        assert!(
            error
                .expect_err("0.0.0.0")
                .to_string()
                .contains("--advertise")
        );
    }
}
