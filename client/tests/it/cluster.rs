//! Requests that change the cluster.

use trandb_common::ErrorCode;

use crate::scripted::{Script, problem, respond};

#[tokio::test(start_paused = true)]
async fn leader_zone_is_set_and_removed() {
    for (zone, encoded) in [(Some("a&b"), "a%26b"), (None, "")] {
        let script = Script::new([respond(202, &[], "")]);
        script.client().set_leader_zone(zone).await.expect("set");
        let request = &script.sent()[0].request;
        assert_eq!(
            format!("{} {}", request.method(), request.uri()),
            format!("POST /cluster/leader-zone?zone={encoded}")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn refusal_speaks_of_no_write() {
    let script = Script::new([problem(ErrorCode::ClusterConflict)]);
    let error = script.client().reshard(3).await.expect_err("refused");
    assert_eq!(error.to_string(), "409 cluster_conflict: scripted");
}
