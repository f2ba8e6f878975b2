//! A client stays with its database, against real servers.

use std::{future::pending, net::SocketAddr, process::Stdio, time::Duration};

use futures_util::future::join;
use tokio::time::timeout;
use trandb_client::{Client, ClientBuilder, Outcome};
use trandb_integration_tests::{
    TEST_TIMEOUT, eventually,
    in_process::LoopbackServer,
    process::{ServerProcess, run_cli},
    raw_http::{Request, send_request},
};
use trandb_processes::Signal;
use trandb_server::TestServer;

fn client_of(addresses: &[SocketAddr]) -> ClientBuilder {
    let urls = addresses.iter().map(|it| format!("http://{it}"));
    urls.fold(Client::builder(), ClientBuilder::endpoint)
}

async fn refusals_of(server: SocketAddr) -> usize {
    let client = client_of(&[server]).build().expect("legal");
    let metrics = client.metrics().await.expect("metrics");
    metrics
        .lines()
        .filter(|it| it.contains("wrong_database") && !it.ends_with(" 0"))
        .count()
}

#[tokio::test]
async fn addition_at_a_paused_server_reaches_no_other_database() {
    let (own, other) = (ServerProcess::start(&[]), LoopbackServer::start(&[]).await);
    let client = || {
        let client = client_of(&[own.address(), other.address]);
        client
            .timeout(Duration::from_mins(1))
            .build()
            .expect("legal")
    };
    let (old, new) = (client(), client());
    old.get("old").await.expect("a response");
    own.signal(Signal::SIGSTOP);
    let probe = Request::get("/livez");
    eventually("the server is paused", async || {
        let response = send_request(own.address(), &probe);
        timeout(Duration::from_millis(200), response).await.is_err()
    })
    .await;
    assert_eq!(new.add("new", 20).await.expect("added"), 20);
    let resume = async {
        eventually("a refused hedge", async || {
            refusals_of(other.address).await > 0
        })
        .await;
        own.signal(Signal::SIGCONT);
    };
    let add = async { old.add("old", 20).await };
    assert_eq!(tokio::join!(add, resume).0.expect("added"), 20);
    for (key, statuses) in [("old", [200, 404]), ("new", [404, 200])] {
        let read = Request::get(format!("/keys/{key}"));
        let at_own = send_request(own.address(), &read).await;
        assert_eq!(
            [at_own.status, other.send_request(&read).await.status],
            statuses
        );
    }
}

#[tokio::test]
async fn server_that_has_lost_its_data_is_another_database() {
    let server = ServerProcess::start(&[]);
    let address = server.address();
    let client = client_of(&[address]).build().expect("legal");
    let cache = client_of(&[address]).database("any");
    let cache = cache.build().expect("legal");
    let session = client.open_session(Duration::from_secs(3)).await;
    cache.put("cached", "1").await.expect("written");
    drop(server);
    let _server = ServerProcess::start(&["--listen", &address.to_string()]);

    let error = client.stat("payment").await.expect_err("refused");
    assert!(error.is_wrong_database(), "{error}");
    let error = client.put("payment", "1").await.expect_err("refused");
    assert!(error.is_wrong_database(), "{error}");
    assert_eq!(error.outcome(), Outcome::NotCommitted);
    assert_eq!(
        session.expect("a session").hold(pending::<()>()).await,
        None
    );
    let worker = client.queue("jobs").work(|_, _: u8| async { Ok(()) });
    let periodic = client.every("sum", Duration::from_secs(1), |_| async { Ok(()) });
    let ended = join(
        worker.run_until(pending::<()>(), TEST_TIMEOUT),
        periodic
            .expect("legal")
            .run_until(pending::<()>(), TEST_TIMEOUT),
    );
    assert_eq!(timeout(TEST_TIMEOUT, ended).await, Ok((false, false)));
    assert_eq!(cache.get("payment").await.expect("a response"), None);
}

#[tokio::test]
async fn reset_keeps_the_database() {
    let server = TestServer::builder().start().expect("a server");
    let client = client_of(&[server.address()]).build().expect("legal");
    client.put("k", "v").await.expect("written");
    client.reset_test_server().await.expect("reset");
    assert_eq!(client.get("k").await.expect("the same database"), None);
}

#[test]
fn command_uses_only_the_named_database() {
    let server = ServerProcess::start(&[]);
    let run = |line: &str| {
        let arguments: Vec<_> = line.split(' ').collect();
        run_cli(server.address(), &arguments, Stdio::null())
    };
    for line in ["put k v", "backup -", "lock k -- true"] {
        let ran = run(&format!("--database 0123456789abcdef {line}"));
        assert_eq!(ran.code, Some(4), "{line}: {ran:?}");
        assert!(ran.stderr.contains("`--database any`"), "{line}: {ran:?}");
    }
    let status = run("--json cluster status").stdout;
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    let id = status["database"].as_str().expect("an id");
    assert_eq!(run(&format!("--database {id} get k")).code, Some(1));
    assert_eq!(run("--database other get k").code, Some(2));
}
