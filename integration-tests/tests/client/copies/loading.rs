//! A prefix that a restore or a mirror has written only in part cannot be read.

use std::{future::pending, net::SocketAddr, time::Duration};

use tokio::time::sleep;
use trandb_archive::{Consent, Mirror, MirrorProgress, MirrorState, StartOver, promote};
use trandb_client::{
    Client, Reason, TransactionOps,
    claim::{Claim, ClaimAction, ClaimPurpose},
    predicate::Predicates,
};
use trandb_integration_tests::{
    process::ServerProcess,
    raw_http::{Request, send_request},
};
use trandb_processes::Signal;

use super::{
    fixtures::{mirror_of_jobs, run_for},
    site::{Site, TrueClock},
};

/// Every kind of read of the keys with `prefix`.
fn reads(prefix: &str) -> Vec<Request> {
    let post =
        |path, body: String| Request::post(path, body).header("content-type", "application/json");
    let targets = [
        format!("/keys/{prefix}1"),
        format!("/keys/{prefix}1?stale=true"),
        format!("/keys?prefix={prefix}"),
        format!("/keys?prefix={prefix}&stale=true"),
        format!("/count?prefix={prefix}"),
        format!("/values?prefix={prefix}"),
        format!("/values?key=own&key={prefix}1"),
    ];
    let transactions = [
        format!(r#"{{"reads":[{{"key":"{prefix}1"}}]}}"#),
        format!(r#"{{"reads":[{{"prefix":"{prefix}"}}]}}"#),
        format!(
            r#"{{"checks":[{{"key":"{prefix}2","version":null}}],"writes":[{{"op":"delete","key":"own"}}]}}"#
        ),
    ];
    let mut all = Vec::from(targets.map(Request::get));
    all.extend(transactions.map(|body| post("/transactions", body)));
    all.push(post("/snapshots", format!(r#"{{"prefix":"{prefix}"}}"#)));
    all
}

async fn assert_is_loading(server: SocketAddr, client: &Client) {
    for read in reads("a").into_iter().chain([Request::get("/count")]) {
        let response = send_request(server, &read).await;
        assert!(
            response.text().contains(r#""reason":"loading""#),
            "{read:?}: {}",
            response.text()
        );
        let partial = read.header("trandb-partial", "true");
        assert!(
            send_request(server, &partial).await.status < 300,
            "{partial:?}"
        );
    }
    let head = Request::head("/keys/a1");
    send_request(server, &head).await.assert_status(503);
    let head = head.header("trandb-partial", "true");
    send_request(server, &head).await.assert_status(200);
    for read in reads("b") {
        assert!(send_request(server, &read).await.status < 300, "{read:?}");
    }
    let error = client.watch("a").initial().await.expect_err("loading");
    assert_eq!(error.reason(), Some(Reason::Loading));
    let ready = send_request(server, &Request::get("/readyz")).await;
    assert_eq!((ready.status, &*ready.text()), (200, "degraded: loading\n"));
}

#[tokio::test]
async fn restore_refuses_all_reads_of_its_prefix_also_after_a_restart() {
    let folder = tempfile::tempdir().expect("a folder");
    let start = || {
        let server = ServerProcess::start(&["--data-dir", &folder.path().display().to_string()]);
        let builder = Client::builder().endpoint(format!("http://{}", server.address()));
        let client = builder.retries(trandb_client::RetryPolicy::none()).build();
        (server, client.expect("legal"))
    };
    let (mut server, client) = start();
    for key in ["a1", "b1"] {
        client.put(key, "1").await.expect("written");
        client.get(key).await.expect("read");
    }
    let (claim, mut take) = (
        Claim::new(1.into(), "a", ClaimPurpose::Restore),
        Predicates::default(),
    );
    take.set_claim(claim.clone(), ClaimAction::Take);
    let nothing = TransactionOps::default();
    client
        .commit_under_new_id(&nothing, &take)
        .await
        .expect("taken");
    assert_is_loading(server.address(), &client).await;

    server.signal(Signal::SIGTERM);
    server.wait_for_exit().await;
    let (server, client) = start();
    assert_is_loading(server.address(), &client).await;

    client.end_claim(&claim).await.expect("given up");
    for read in reads("a") {
        assert!(
            send_request(server.address(), &read).await.status < 300,
            "{read:?}"
        );
    }
    let ready = send_request(server.address(), &Request::get("/readyz")).await;
    assert_eq!(ready.text(), "ok\n");
}

/// Runs `mirror` until its full copy begins.
async fn interrupt_copy(mirror: &Mirror) {
    let (began, mut has_begun) = tokio::sync::watch::channel(false);
    let report = |progress| {
        began.send_replace(matches!(progress, MirrorProgress::Copying(_)));
    };
    let stop = async { drop(has_begun.wait_for(|it| *it).await) };
    mirror.run(&report, stop).await.expect("stopped");
}

async fn is_loading(site: &Site, key: &str) -> bool {
    let read = site.client_without_retries().get(key).await;
    read.map_or_else(|error| error.reason() == Some(Reason::Loading), |_| false)
}

#[tokio::test(start_paused = true)]
async fn mirror_refuses_reads_only_during_a_full_copy() {
    let clock = TrueClock::start();
    let (source, target) = (Site::start("source", clock), Site::start("target", clock));
    source.client().put("jobs/1", "1").await.expect("written");
    target.delay("/transactions", Duration::from_millis(1));

    interrupt_copy(&mirror_of_jobs(&source, &target)).await;
    assert!(is_loading(&target, "jobs/1").await);
    assert!(!is_loading(&target, "own").await);
    let status = MirrorState::check(&target.client()).await;
    assert!(
        matches!(status, Err(trandb_archive::Error::Mirror(_))),
        "{status:?}"
    );

    assert!(
        run_for(&mirror_of_jobs(&source, &target), 2)
            .await
            .is_none()
    );
    assert!(!is_loading(&target, "jobs/1").await);

    let start_over = Some(StartOver::default());
    interrupt_copy(&Mirror::new(
        source.client(),
        target.client(),
        "jobs/".into(),
        start_over,
    ))
    .await;
    assert!(is_loading(&target, "jobs/1").await);

    promote(&target.client(), Consent::Partial)
        .await
        .expect("promoted");
    assert!(!is_loading(&target, "jobs/1").await);
}

#[tokio::test(start_paused = true)]
async fn mirror_of_an_incomplete_source_refuses_reads() {
    let clock = TrueClock::start();
    let (source, target) = (Site::start("source", clock), Site::start("target", clock));
    let mirror = mirror_of_jobs(&source, &target);
    let story = async {
        sleep(Duration::from_secs(2)).await;
        assert!(!is_loading(&target, "jobs/1").await);
        for key in ["trandb/restore", "jobs/partial"] {
            source.client().put(key, "{}").await.expect("written");
        }
        let reader = target.client_without_retries();
        while !reader
            .accepting_partial()
            .get("jobs/partial")
            .await
            .is_ok_and(|it| it.is_some())
        {
            sleep(Duration::from_millis(1)).await;
        }
        assert!(is_loading(&target, "jobs/partial").await);
    };
    tokio::select! {
        ended = mirror.run(&|_| {}, pending()) => panic!("{ended:?}"),
        () = story => {}
    }
}
