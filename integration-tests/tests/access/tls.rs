//! TLS for clients and between nodes.

use std::process::Stdio;

use tokio::net::TcpListener;
use trandb_cluster::peer::network::{Accept as _, Network as _};
use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    process::{run_cli, run_to_exit},
    raw_http::{Request, send_request},
};
use trandb_security::Secret;
use trandb_server::tls::{PeerNetwork, PeerTls};

use super::{
    certificates::{new_issuer, write_peer},
    secrets::{PEER_TLS, Secrets, TLS, borrow},
};

#[tokio::test]
async fn plain_http_reaches_only_the_probes() {
    let secrets = Secrets::new();
    let server = secrets.start(TLS);
    for request in [Request::put("/keys/k", ""), Request::get("/metrics")] {
        let refused = send_request(server.address(), &request).await;
        refused.assert_problem(403, "forbidden");
        assert!(refused.text().contains("https://"));
    }
    for probe in ["/livez", "/readyz", "/readyz?strict"].map(Request::get) {
        send_request(server.address(), &probe)
            .await
            .assert_status(200);
    }
    let check = run_to_exit(
        &["healthcheck", "--listen", &server.address().to_string()],
        &[],
    )
    .await;
    assert_eq!(check.code, Some(0));
}

#[tokio::test]
async fn client_certificate_needs_the_right_authority() {
    let secrets = Secrets::new();
    let server = secrets.start(&format!("{TLS} --tls-client-ca @ca.pem --audit-log @audit"));
    let with = |name| {
        let [chain, key] = ["pem", "key"].map(|ending| secrets.read(&format!("{name}.{ending}")));
        secrets
            .https(server.address())
            .client_certificate(chain, key)
            .build()
            .expect("valid")
    };
    let without = secrets.https(server.address()).build().expect("valid");
    assert!(without.is_ready().await.expect("a probe"));
    assert_eq!(
        without.put("k", "").await.expect_err("refused").code(),
        Some("forbidden")
    );
    with("peer")
        .put("k", "")
        .await
        .expect_err("another authority");
    assert_eq!(with("client").get("k").await.expect("admitted"), None);
    eventually("both refusals are audited", async || {
        ["requires a client certificate", "UnknownIssuer"]
            .iter()
            .all(|reason| secrets.read("audit").contains(reason))
    })
    .await;
}

#[tokio::test]
async fn backup_command_presents_all_credentials() {
    let secrets = Secrets::new();
    let server = secrets.start(&format!("{TLS} --tls-client-ca @ca.pem --tokens @tokens"));
    secrets.write("token", "\u{feff}secret-admin\r\n");
    let flags = secrets.flags(&format!(
        "backup @all.backup --endpoint https://{} --ca-cert @ca.pem --client-cert @client.pem --client-key @client.key --token-file @token",
        server.address()
    ));
    let backup = run_cli(server.address(), &borrow(&flags), Stdio::null());
    assert_eq!(backup.code, Some(0), "{backup:?}");
    let flags = secrets.flags(&format!(
        "backup - --endpoint https://{} --ca-cert @ca.pem",
        server.address()
    ));
    let refused = run_cli(server.address(), &borrow(&flags), Stdio::null());
    assert_eq!(refused.code, Some(4), "{refused:?}");
}

#[tokio::test]
async fn new_certificate_drops_no_request() {
    let (old, new) = (Secrets::new(), Secrets::new());
    let server = old.start(TLS);
    let [kept, later] =
        [&old, &new].map(|secrets| secrets.https(server.address()).build().expect("valid"));
    // It only reads, since the acknowledgement of a write may need a second connection.
    kept.get("k").await.expect("trusted");
    old.write("server.pem", &new.read("server.pem"));
    eventually("the key is found not to match", async || {
        let fresh = old.https(server.address()).build().expect("valid");
        fresh.put("k", "").await.expect("the old pair stays");
        kept.get("k").await.expect("the connection stays");
        server.log().contains("not reloaded")
    })
    .await;
    old.write("server.key", &new.read("server.key"));
    eventually("the new certificate is served", async || {
        let is_new = later.get("k").await.is_ok();
        kept.get("k").await.expect("the connection stays");
        is_new
    })
    .await;
}

#[tokio::test]
async fn unusable_files_are_named_at_start() {
    let secrets = Secrets::new();
    for (flags, message) in [
        (
            TLS.replace("server.key", "client.key"),
            "client.key is not usable as the key",
        ),
        (
            TLS.replace("server.key", "ca.pem"),
            "ca.pem has no private key",
        ),
        (
            TLS.replace("server.pem", "tokens"),
            "tokens has no certificate",
        ),
        (
            PEER_TLS.replace("@peer-ca", "@ca"),
            "other nodes would refuse",
        ),
        (
            format!("{PEER_TLS} --peer-tls-name nodes.example"),
            "not valid for name \"nodes.example\"",
        ),
        (
            format!("{TLS} {PEER_TLS} --tls-client-ca @peer-ca.pem"),
            "share an authority",
        ),
        ("--tokens @ca.pem".to_owned(), "ca.pem: line 1"),
        ("--tokens @missing".to_owned(), "missing: No such file"),
        ("--audit-log @missing/audit".to_owned(), "cannot write"),
    ] {
        let output = run_to_exit(
            &borrow(&secrets.flags(&flags)),
            &[("TRANDB_LISTEN", "127.0.0.1:0")],
        )
        .await;
        assert!(
            output.code == Some(1) && output.stderr.contains(message),
            "{flags}: {output:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn largest_value_crosses_an_encrypted_cluster() {
    let secrets = Secrets::new();
    let cluster = ProcessCluster::start_with(
        3,
        &borrow(&secrets.flags(&format!("{TLS} {PEER_TLS} --shards 1"))),
    )
    .await;
    let value: Vec<u8> = (0..=250).cycle().take(4 << 20).collect();
    let clients =
        [0, 1, 2].map(|node| secrets.https(cluster.address(node)).build().expect("valid"));
    eventually("the shard has a leader", async || {
        clients[0].put("k", value.clone()).await.is_ok()
    })
    .await;
    for client in clients {
        eventually("the node returns the value", async || {
            client
                .get("k")
                .await
                .is_ok_and(|entry| entry.expect("written").value == value)
        })
        .await;
    }
}

#[tokio::test]
async fn nodes_verify_each_other() {
    let (ours, theirs) = (Secrets::new(), Secrets::new());
    // The stranger trusts both authorities, so only our checks can keep it out.
    theirs.write(
        "peer-ca.pem",
        &(theirs.read("peer-ca.pem") + &ours.read("peer-ca.pem")),
    );
    let [member, stranger] = [&ours, &theirs].map(|secrets| network(secrets, None));
    assert!(connects(&member, &member).await);
    assert!(!connects(&stranger, &member).await);
    assert!(!connects(&member, &stranger).await);
    assert!(!connects(&PeerNetwork::default(), &member).await);
}

#[tokio::test]
async fn required_name_keeps_out_others_of_the_same_issuer() {
    let (ours, theirs, issuer) = (Secrets::new(), Secrets::new(), new_issuer());
    write_peer(&ours, &issuer, "nodes.example");
    write_peer(&theirs, &issuer, "shop.example");
    let (member, stranger) = (
        network(&ours, Some("nodes.example")),
        network(&theirs, None),
    );
    assert!(connects(&member, &member).await);
    assert!(!connects(&stranger, &member).await);
    assert!(!connects(&member, &stranger).await);
    assert!(connects(&stranger, &network(&ours, None)).await);
    // Clients may then have the same issuer.
    ours.start(&format!(
        "{TLS} {PEER_TLS} --tls-client-ca @peer-ca.pem --peer-tls-name nodes.example"
    ));
}

#[tokio::test]
async fn nodes_need_the_same_secret_unless_both_allow_plain_peers() {
    let (old, new) = ("0123456789abcdef", "fedcba9876543210");
    let with = |secrets: &str| PeerNetwork {
        tls: Some(PeerTls::start_with_secret(Secret::Text(secrets.into())).expect("valid")),
        ..PeerNetwork::default()
    };
    let (member, stranger, plain) = (with(old), with(new), PeerNetwork::default());
    let adopting = PeerNetwork {
        allows_plain: true,
        ..member.clone()
    };
    let (before, after) = (
        with(&format!("{old} {new}")),
        with(&format!("{new}\n{old}")),
    );
    for (one, other, expected) in [
        (&member, &member, true),
        (&member, &stranger, false),
        (&member, &adopting, true),
        (&adopting, &plain, true),
        // The steps that replace a secret.
        (&member, &before, true),
        (&before, &after, true),
        (&after, &stranger, true),
        // The stranger accepts the member, so only the member's checks can keep it out.
        (&member, &after, false),
    ] {
        assert_eq!(connects(one, other).await, expected, "{one:?} {other:?}");
        assert_eq!(connects(other, one).await, expected, "{other:?} {one:?}");
    }
    assert!(!connects(&plain, &member).await && !connects(&member, &plain).await);
}

/// Returns whether a frame gets through. Like a node, the listener closes a connection that begins otherwise.
async fn connects(from: &PeerNetwork, to: &PeerNetwork) -> bool {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = socket.local_addr().expect("bound").to_string();
    let mut listener = to.listen(socket);
    let until_closed = async {
        let mut stream = from.connect(&address).await?;
        stream.write_u32(7).await?;
        stream.read_to_end(&mut Vec::new()).await
    };
    let received = async {
        while let Ok((mut stream, _)) = listener.accept().await
            && stream.read_u32().await.ok() != Some(7)
        {}
    };
    tokio::select! {
        biased;
        () = received => true,
        _ = until_closed => false,
    }
}

fn network(secrets: &Secrets, name: Option<&'static str>) -> PeerNetwork {
    let path = |name| secrets.flags(name).remove(0).into();
    let name = name.map(|name| name.try_into().expect("a name"));
    let tls = PeerTls::start(
        path("@peer.pem"),
        path("@peer.key"),
        path("@peer-ca.pem"),
        name,
    );
    PeerNetwork {
        tls: Some(tls.expect("valid")),
        ..PeerNetwork::default()
    }
}

#[tokio::test]
async fn certificate_and_token_are_both_needed() {
    let secrets = Secrets::new();
    let server = secrets.start(&format!("{TLS} --tls-client-ca @ca.pem --tokens @tokens"));
    let client = || secrets.https(server.address());
    let certified =
        || client().client_certificate(secrets.read("client.pem"), secrets.read("client.key"));
    for (client, refusal) in [
        (client().token("secret-admin"), Some("forbidden")),
        (certified(), Some("unauthorized")),
        (certified().token("secret-admin"), None),
    ] {
        let client = client.build().expect("valid");
        // A probe must not admit the later requests of its connection.
        assert!(client.is_ready().await.expect("a probe"));
        let error = client.put("k", "").await.err();
        assert_eq!(
            error.as_ref().map(trandb_client::Error::code),
            refusal.map(Some)
        );
    }
}

#[tokio::test]
async fn running_listener_follows_a_new_authority() {
    use tokio::io::AsyncWriteExt as _;
    let (old, new) = (Secrets::new(), Secrets::new());
    let (node, renewed) = (network(&old, None), network(&new, None));
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = socket.local_addr().expect("bound").to_string();
    let mut listener = node.listen(socket);
    for name in ["peer.pem", "peer.key", "peer-ca.pem"] {
        old.write(name, &new.read(name));
    }
    eventually("the node connects with its new files", async || {
        connects(&node, &renewed).await
    })
    .await;
    let connect = async {
        let mut stream = renewed.connect(&address).await.expect("trusted");
        stream.write_all(b"hello, node").await.expect("open");
        stream
    };
    let (accepted, _stream) = tokio::join!(listener.accept(), connect);
    assert!(accepted.is_ok());
}
