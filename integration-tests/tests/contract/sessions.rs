//! Sessions over HTTP: their keys, their end, and fencing tokens. Time is paused.

use std::time::Duration;

use serde_json::{Value as Json, json};
use tokio::time::sleep;
use trandb_common::{Key, Version};
use trandb_engine::AttemptId;
use trandb_integration_tests::{in_process::InProcessServer, raw_http::Request};

use super::{
    ranges::{json_of, lock, server_with, transaction},
    snapshots::{keys_of, refusal},
    watches::{Watch, put, run_maintenance},
};

async fn open(server: &InProcessServer, ttl: u64) -> String {
    let opened = json_of(
        server,
        Request::post("/sessions", json!({ "ttl": ttl }).to_string()),
    )
    .await;
    opened["session"].as_str().expect("an id").to_owned()
}

async fn write_under(
    server: &InProcessServer,
    session: &str,
    keys: impl IntoIterator<Item = impl AsRef<str>>,
) {
    let put = |key: &str| json!({"op": "put", "key": key, "text": "", "session": session});
    let writes: Vec<_> = keys.into_iter().map(|key| put(key.as_ref())).collect();
    for writes in writes.chunks(1024) {
        json_of(server, transaction(&json!({ "writes": writes }))).await;
    }
}

async fn count(server: &InProcessServer) -> Json {
    json_of(server, Request::get("/count")).await["count"].take()
}

#[tokio::test(start_paused = true)]
async fn keys_go_in_one_event_when_renewals_stop() {
    let server = server_with(["other"]).await;
    run_maintenance(&server);
    let session = open(&server, 10).await;
    write_under(&server, &session, ["a", "b", "c", "d", "left"]).await;
    for request in [
        Request::put("/keys/e", ""),
        Request::post("/keys/f/add", ""),
    ] {
        server
            .send_request(&request.header("trandb-session", &session))
            .await
            .assert_status(200);
    }
    put(&server, "left", "").await;
    let renew = Request::post(format!("/sessions/{session}/renew"), "");
    for _ in 0..3 {
        sleep(Duration::from_secs(9)).await;
        assert_eq!(
            json_of(&server, renew.clone()).await,
            json!({"session": session, "ttl": 10})
        );
    }
    sleep(Duration::from_millis(9_900)).await;
    assert_eq!(count(&server).await, 8);
    let events = Watch::begin(&server, "").await.until_quiet().await;
    assert_eq!(
        events.iter().map(keys_of).collect::<Vec<_>>(),
        [["a", "b", "c", "d", "e", "f"]]
    );
    assert_eq!(refusal(&server, renew).await, (409, json!("session_ended")));
    let stats = server.app.database().shard_stats().await;
    assert!(
        stats.iter().all(|(_, shard)| shard.sessions == 0),
        "{stats:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn close_deletes_more_keys_than_a_client_could() {
    let server = server_with(["other"]).await;
    let session = open(&server, 10).await;
    for batch in ["a", "b"] {
        write_under(
            &server,
            &session,
            (0..1024).map(|number| format!("{batch}{number}")),
        )
        .await;
    }
    let guarded = transaction(
        &json!({"checks": [{"session": session}], "writes": [{"op": "add", "key": "other", "number": 1}]}),
    );
    json_of(&server, guarded.clone()).await;
    for _ in 0..2 {
        server
            .send_request(&Request::delete(format!("/sessions/{session}")))
            .await
            .assert_status(204);
        assert_eq!(count(&server).await, 1);
    }
    assert_eq!(
        refusal(&server, guarded).await,
        (409, json!("session_ended"))
    );
    let writes = json!([{"op": "delete", "key": "x"}, {"op": "put", "key": "y", "text": "", "session": session}]);
    let refused = server
        .send_request(&transaction(&json!({ "writes": writes })))
        .await;
    assert!(
        refused.text().contains(r#""at":"writes[1]""#),
        "{refused:?}"
    );
}

/// A lock holds the deletion up, and meanwhile one of its keys leaves the session.
#[tokio::test(start_paused = true)]
async fn close_deletes_the_other_keys_if_one_leaves_meanwhile() {
    let server = server_with(["other"]).await;
    let (session, database) = (open(&server, 60).await, server.app.database());
    write_under(&server, &session, ["a", "b", "c"]).await;
    lock(&server, "a").await;
    let close = Request::delete(format!("/sessions/{session}"));
    let (closed, ()) = tokio::join!(server.send_request(&close), async {
        sleep(Duration::from_millis(1)).await;
        put(&server, "b", "stays").await;
        let shard = database.shard_of(&Key::new("a").expect("legal"));
        server.shards.unlock_keys(shard, AttemptId(1)).await;
    });
    assert_eq!((closed.status, count(&server).await), (204, json!(2)));
}

#[tokio::test(start_paused = true)]
async fn full_session_refuses_a_key() {
    let server = InProcessServer::new(&["--shards=1"]);
    let session = open(&server, 10).await;
    write_under(
        &server,
        &session,
        (0..4096).map(|number| format!("k{number}")),
    )
    .await;
    let put = Request::put("/keys/more", "").header("trandb-session", &session);
    assert_eq!(refusal(&server, put).await, (409, json!("session_full")));
}

#[tokio::test(start_paused = true)]
async fn keys_that_leave_a_full_session_make_room() {
    let server = InProcessServer::new(&["--shards=2"]);
    let keys_in = |shard| -> Vec<String> {
        let shard_of = |key: &str| {
            server
                .app
                .database()
                .shard_of(&Key::new(key).expect("legal"))
        };
        let keys = (0..9_999).map(|number| format!("k{number:04}"));
        keys.filter(|key| shard_of(key).0 == shard).collect()
    };
    // One of the two shards is the home of the transactions, and the other one prepares.
    for keys in [keys_in(0), keys_in(1)] {
        let (session, (members, new)) = (open(&server, 10).await, keys.split_at(4096));
        write_under(&server, &session, members).await;
        let join = |key: &str| json!({"op": "put", "key": key, "text": "", "session": session});
        let cases = [
            (json!({"op": "delete", "key": members[0]}), 2, 409),
            (json!({"op": "delete", "key": members[0]}), 1, 200),
            (json!({"op": "delete", "key": members[0]}), 1, 409),
            (json!({"op": "delete", "prefix": members[1]}), 1, 200),
            (json!({"op": "put", "key": members[2], "text": ""}), 1, 200),
            (json!({"op": "persist", "key": members[3]}), 1, 409),
            (join(&members[3]), 1, 409),
        ];
        for ((write, added, status), new) in cases.into_iter().zip(new.chunks(2)) {
            let mut writes = vec![json!({"op": "delete", "key": "home"}), write];
            writes.extend(new[..added].iter().map(|key| join(key)));
            let request = transaction(&json!({ "writes": writes }));
            assert_eq!(
                server.send_request(&request).await.status,
                status,
                "{writes:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn locked_key_delays_only_its_own_session() {
    let server = server_with(["other"]).await;
    run_maintenance(&server);
    for (ttl, keys) in [(1, ["a", "b"]), (2, ["c", "d"])] {
        write_under(&server, &open(&server, ttl).await, keys).await;
    }
    lock(&server, "a").await;
    sleep(Duration::from_secs(3)).await;
    let listing = json_of(&server, Request::get("/keys?consistent=false")).await;
    let keys: Vec<_> = listing["keys"]
        .as_array()
        .expect("keys")
        .iter()
        .map(|row| &row["key"])
        .collect();
    assert_eq!(keys, ["a", "b", "other"]);
}

#[tokio::test(start_paused = true)]
async fn each_holder_of_a_lock_has_a_greater_fencing_token() {
    let (server, mut last) = (server_with(["other"]).await, 0);
    for _ in 0..3 {
        let session = open(&server, 10).await;
        let take = Request::put("/keys/lock", "")
            .header("if-none-match", "*")
            .header("trandb-session", &session);
        let taken = server.send_request(&take).await;
        let token: u128 = taken
            .header("trandb-fencing-token")
            .expect("a token")
            .parse()
            .expect("a number");
        let version: Version = taken.version().parse().expect("a version");
        assert_eq!(
            token,
            (u128::from(version.epoch) << 64) + u128::from(version.counter)
        );
        assert!(token > std::mem::replace(&mut last, token));
        server.send_request(&take).await.assert_status(412);
        server
            .send_request(&Request::delete(format!("/sessions/{session}")))
            .await
            .assert_status(204);
    }
}
