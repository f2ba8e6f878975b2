//! The patterns of the client's documentation, under all faults.
#![expect(unreachable_pub, reason = "the documentation shows public functions")]

#[path = "../../../client/src/patterns/compare_and_set.rs"]
mod compare_and_set;
#[path = "../../../client/src/patterns/read_after_unknown.rs"]
mod read_after_unknown;
#[path = "../../../client/src/patterns/retry_with_id.rs"]
mod retry_with_id;

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;
use trandb_client::{Client, Key};
use trandb_server::TestServer;

use super::{client_without_retries, text};

const CALLS: usize = 100;

/// Returns a server with all faults, and two clients.
async fn start() -> (TestServer, [Client; 2]) {
    let server = TestServer::start_without_port().await;
    server.set_faults("unknown=5%,timeout=5%,cut=5%,conflict=5%,503=5%,delay=5%,seed=7");
    let clients = [1, 2].map(|seed| server.client_builder().jitter_seed(seed).build());
    (server, clients.map(|client| client.expect("a client")))
}

/// Ends the faults, and waits for late writes.
async fn settle(server: &TestServer) {
    server.set_faults("none");
    sleep(Duration::from_mins(2)).await;
}

#[tokio::test(start_paused = true)]
async fn retry_with_id_credits_once() {
    let (server, [client, _]) = start().await;
    // Without the client's own retries every fault reaches the pattern.
    for client in [client, client_without_retries(&server)] {
        for _ in 0..CALLS {
            let account = Key::new("account").expect("a key");
            let credited = retry_with_id::credit(&client, account, 1).await;
            credited.expect("credited");
        }
    }
    settle(&server).await;
    let balance = text(&server.client(), "account").await;
    assert_eq!(balance, Some((2 * CALLS).to_string()));
    assert_eq!(server.injected().len(), 5, "all but conflict");
}

#[tokio::test(start_paused = true)]
async fn read_after_unknown_finds_the_owner() {
    let (server, [ada, bob]) = start().await;
    let mut owners = Vec::new();
    for name in (0..CALLS).map(|number| number.to_string()) {
        let claims = tokio::try_join!(
            read_after_unknown::claim(&ada, &name, "ada"),
            read_after_unknown::claim(&bob, &name, "bob"),
        );
        let (is_adas, is_bobs) = claims.expect("two answers");
        assert_ne!(is_adas, is_bobs, "{name}");
        owners.push((name, if is_adas { "ada" } else { "bob" }));
    }
    settle(&server).await;
    for (name, owner) in owners {
        assert_eq!(text(&ada, &name).await.as_deref(), Some(owner));
    }
    assert_eq!(server.injected().len(), 5, "all but conflict");
}

#[tokio::test(start_paused = true)]
async fn compare_and_set_changes_once() {
    let (server, clients) = start().await;
    let grow = async |client| {
        for _ in 0..CALLS {
            let changed = compare_and_set::modify(client, "log", |old| [old, b"x"].concat());
            changed.await.expect("changed");
        }
    };
    join_all(clients.iter().map(grow)).await;
    settle(&server).await;
    assert_eq!(text(&clients[0], "log").await, Some("x".repeat(2 * CALLS)));
    assert_eq!(server.injected().len(), 6);
}
