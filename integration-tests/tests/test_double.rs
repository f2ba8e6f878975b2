//! The flags `--testing`, `--testing-faults` and `--load` of the binary, and faults that meet other features.

use std::time::Duration;

use tokio::time::sleep;
use trandb_client::{Client, Error, Outcome, RetryPolicy};
use trandb_integration_tests::{
    process::{ServerProcess, run_to_exit},
    raw_http::{Connection, Request, send_request},
};
use trandb_processes::Signal;
use trandb_server::TestServer;

const MINUTE: Duration = Duration::from_mins(1);

async fn start_without_retries() -> (TestServer, Client) {
    let server = TestServer::start_without_port().await;
    let client = server.client_builder().retries(RetryPolicy::none()).build();
    (server, client.expect("a client"))
}

/// Without the header each of these requests would take the fast path.
#[tokio::test]
async fn ordinary_server_refuses_testing() {
    let server = ServerProcess::start(&[]);
    let mut connection = Connection::open(server.address()).await;
    let put = || Request::put("/keys/k", "1");
    connection.send_request(&put()).await.assert_status(200);
    for request in [
        Request::put("/keys/k", "2"),
        Request::post("/keys/k/add", ""),
        Request::get("/keys/k"),
    ] {
        let request = request.header("Trandb-Test", "delay=1ms");
        let response = connection.send_request(&request).await;
        response.assert_problem(400, "invalid_header");
        assert!(response.text().contains("without --testing"));
    }
    let reset = Request::post("/testing/reset", "");
    let response = connection.send_request(&reset).await;
    response.assert_problem(403, "forbidden");
    let read = connection.send_request(&Request::get("/keys/k")).await;
    assert_eq!(read.text(), "1");
    assert!(!server.log().contains("TESTING"));
}

#[tokio::test]
async fn rates_reach_simple_requests_not_probes() {
    let server = ServerProcess::start(&["--testing", "--testing-faults", "503=100%"]);
    let put = send_request(server.address(), &Request::put("/keys/k", "v")).await;
    put.assert_problem(503, "shard_unavailable");
    for path in ["/readyz", "/metrics", "/limits", "/backup"] {
        send_request(server.address(), &Request::get(path))
            .await
            .assert_status(200);
    }
    assert!(server.log().contains("TESTING IS ON"), "{}", server.log());
}

#[tokio::test]
async fn silent_request_does_not_delay_shutdown() {
    let mut server = ServerProcess::start(&["--testing", "--drain-timeout", "1h"]);
    let mut silent = Connection::open(server.address()).await;
    let put = Request::put("/keys/k", "v").header("trandb-test", "timeout");
    silent.send(put.encode()).await;
    let written = async {
        let get = Request::get("/keys/k");
        while send_request(server.address(), &get).await.status != 200 {}
    };
    let written = tokio::time::timeout(trandb_integration_tests::TEST_TIMEOUT, written);
    written.await.expect("a committed write");
    server.signal(Signal::SIGTERM);
    silent.expect_close().await;
    assert!(server.wait_for_exit().await.success());
}

#[tokio::test]
async fn file_is_loaded_before_serving() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, r#"{"key":"k","text":"v"}"#).expect("a file");
    let server = ServerProcess::start(&["--load", file.path().to_str().expect("UTF-8")]);
    let response = send_request(server.address(), &Request::get("/keys/k")).await;
    assert_eq!(response.text(), "v");
}

#[tokio::test]
async fn contradicting_flags_name_the_remedy() {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path().to_str().expect("UTF-8");
    for (flags, remedy) in [
        (&["--testing-faults", "cut=1%"][..], "needs --testing"),
        (&["--load", "x", "--data-dir", folder], "trandb import"),
        (
            &["--load=x", "--name=n", "--advertise=n:1", "--join=n:2"],
            "trandb import",
        ),
        (&["--load", folder], "Is a directory"),
    ] {
        let exited = run_to_exit(&[flags, &["--listen", "127.0.0.1:0"]].concat(), &[]).await;
        assert_eq!(exited.code, Some(1), "{flags:?}: {}", exited.stderr);
        assert!(exited.stderr.contains(remedy), "{}", exited.stderr);
    }
}

#[tokio::test(start_paused = true)]
async fn late_write_meets_the_state_of_its_own_time() -> Result<(), Error> {
    for fault in ["unknown,committed=later", "delay=30s"] {
        for guard in ["none", "version", "session"] {
            let (server, client) = start_without_retries().await;
            let old = client.put("k", "old").await?;
            let session = client.open_session(10 * MINUTE).await?;
            let late = match guard {
                "version" => client.put("k", "late").if_version(old),
                "session" => client.put("k", "late").session(session.id()),
                _ => client.put("k", "late"),
            };
            server.inject(fault);
            assert_eq!(
                late.without_id().await.expect_err(fault).outcome(),
                Outcome::Unknown
            );
            session.close().await?;
            client.put("k", "new").await?;
            sleep(MINUTE).await;
            let expected = if guard == "none" { "late" } else { "new" };
            assert_eq!(
                client.get("k").await?.expect("a value").value,
                expected,
                "{fault}, {guard}"
            );
        }
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn rival_takes_a_lock_but_spares_a_key_that_conflicts_already() -> Result<(), Error> {
    let (server, client) = start_without_retries().await;
    let client = client.unguarded();
    for renews in [true, false] {
        server.inject("conflict");
        assert!(client.try_lock("lock", MINUTE).await?.is_none());
        sleep(MINUTE).await;
        let lock = client
            .try_lock("lock", MINUTE)
            .await?
            .expect("the rival's has expired");
        let old = client.get("lock").await?.expect("a value").version;
        server.inject("conflict");
        assert!(!if renews {
            lock.renew().await?
        } else {
            lock.release().await?
        });
        let rewritten = client.get("lock").await?;
        server.inject("conflict");
        client
            .delete("lock")
            .if_version(old)
            .await
            .expect_err("stale");
        assert!(rewritten.is_some() && rewritten == client.get("lock").await?);
        client.delete("lock").await?;
    }
    Ok(())
}
