//! Calls to nodes whose host names lead nowhere, as after the restart of a pod.

use std::{future::pending, io, net::SocketAddr, sync::Arc, time::Duration};

use tokio::time::sleep;
use trandb_cluster::{
    ids::GroupId,
    peer::{
        IpHints, Listener, Peers,
        network::{Accept, Network},
    },
    transport::{Request, Transport as _},
};
use turmoil::{
    Sim,
    net::{TcpListener, TcpStream},
};

use super::support::{address, deadline_in_ms, echo, handler, identity, request};

/// A network in which the host name `outdated` leads nowhere.
struct OutdatedDns(Option<Arc<IpHints>>);

impl Network for OutdatedDns {
    type Stream = TcpStream;

    async fn connect(&self, addr: &str) -> io::Result<TcpStream> {
        if addr.starts_with("outdated:") {
            return pending().await;
        }
        TcpStream::connect(addr).await
    }

    fn ip_hints(&self) -> Option<Arc<IpHints>> {
        self.0.clone()
    }
}

struct Port(TcpListener, Option<Arc<IpHints>>);

impl Accept for Port {
    type Stream = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        self.0.accept().await
    }

    fn ip_hints(&self) -> Option<Arc<IpHints>> {
        self.1.clone()
    }
}

/// Starts a node that advertises `addr`, and listens on `port` of the current host.
async fn start(node: u64, addr: &str, port: u16) -> Peers {
    let hints = IpHints::for_node_at(addr);
    let socket = TcpListener::bind(("0.0.0.0", port)).await.expect("free");
    let listener = Listener::new(Port(socket, hints.clone()), identity(node));
    let echoing = handler(|_, request| echo(request));
    tokio::spawn(listener.serve(echoing, pending(), Duration::ZERO));
    Peers::new(OutdatedDns(hints), identity(node))
}

/// Whether any node at `addr` answers the second of two calls. The first call finds out whether the name works.
async fn reaches(peers: &Peers, addr: &str) -> bool {
    let to = address(0, addr);
    let probe = || Request {
        group: GroupId::BOOTSTRAP,
        ..request("probe")
    };
    let _ = peers.call(&to, probe(), deadline_in_ms(5000)).await;
    peers.call(&to, probe(), deadline_in_ms(5000)).await.is_ok()
}

/// A simulation with the host `seed`, whose node advertises `addr`.
fn with_seed(addr: &'static str) -> Sim<'static> {
    let mut sim = turmoil::Builder::new()
        .rng_seed(1)
        .tick_duration(Duration::from_millis(10))
        .simulation_duration(Duration::from_mins(5))
        .build();
    sim.host("seed", move || async move {
        start(1, addr, 1).await;
        pending().await
    });
    sim
}

#[test]
fn restarted_node_is_found_through_a_third_node_for_a_minute() {
    let mut sim = with_seed("seed:1");
    sim.host("restarted", || async {
        assert!(reaches(&start(2, "outdated:1", 1).await, "seed:1").await);
        pending().await
    });
    for (node, seconds, is_found) in [(3, 30, true), (4, 70, false)] {
        sim.client(format!("n{node}"), async move {
            sleep(Duration::from_secs(seconds)).await;
            let peers = start(node, &format!("n{node}:1"), 1).await;
            assert!(reaches(&peers, "seed:1").await);
            assert_eq!(reaches(&peers, "outdated:1").await, is_found);
            // A call to the node's id has a connection of its own.
            let to = address(2, "outdated:1");
            let first = peers.call(&to, request("first"), deadline_in_ms(5000));
            assert_eq!(first.await.is_ok(), is_found);
            Ok(())
        });
    }
    sim.run().expect("no host fails");
}

#[test]
fn hint_that_leads_to_another_node_is_not_used() {
    let mut sim = with_seed("seed:1");
    sim.client("gateway", async {
        start(2, "gateway:1", 1).await;
        assert!(reaches(&start(3, "outdated:1", 2).await, "seed:1").await);
        let peers = start(4, "gateway:3", 3).await;
        assert!(reaches(&peers, "seed:1").await);
        assert!(!reaches(&peers, "outdated:1").await);
        Ok(())
    });
    sim.run().expect("no host fails");
}

#[test]
fn node_without_hints_is_called_as_usual() {
    let mut sim = with_seed("192.0.2.1:1");
    sim.client("n2", async {
        assert!(reaches(&start(2, "n2:1", 1).await, "seed:1").await);
        Ok(())
    });
    sim.run().expect("no host fails");
}
