//! The command `claim`, the claims in `cluster status`, and the refusals that claims cause.

use serde_json::{Value, json};
use trandb_common::{
    ErrorCode,
    wire::{cluster::ClusterStatus, transaction::CBOR_CONTENT_TYPE},
};
use wiremock::ResponseTemplate;

use crate::{
    fake::{Fake, refusal},
    run::{json_of, trandb_at},
};

const MIRROR: &str = "00000000000000aa";
const RESTORE: &str = "00000000000000bb";
const RUNS_ALONE: &str = "The server runs alone: it belongs to no cluster.\n";

fn claims() -> Value {
    json!([
        { "id": MIRROR, "prefix": "a\u{1b}[2J/", "purpose": "mirror" },
        { "id": RESTORE, "prefix": "b/", "purpose": "restore" },
    ])
}

fn server_with_claims() -> Fake {
    let fake = Fake::start();
    fake.set_cluster(ClusterStatus {
        ready: true,
        ..ClusterStatus::default()
    });
    let list = ResponseTemplate::new(200).set_body_json(json!({ "claims": claims() }));
    fake.answer_path("/claims", list);
    // The fake's own transactions have no claims.
    let id = "00000000-0000-0000-0000-000000000000";
    let committed = json!({ "id": id, "outcome": "committed", "versions": {}, "reads": [] });
    let body = minicbor_serde::to_vec(&committed).expect("CBOR");
    fake.answer_transactions(ResponseTemplate::new(200).set_body_raw(body, CBOR_CONTENT_TYPE));
    fake
}

fn transaction_count(fake: &Fake) -> usize {
    let requests = fake.requests().into_iter();
    requests.filter(|it| it == "POST /transactions ").count()
}

#[test]
fn list_has_one_claim_per_line() {
    let fake = server_with_claims();
    assert_eq!(
        trandb_at(&fake.url(), &["claim", "list"]).ok(),
        "\
CLAIM             PURPOSE  PREFIX
00000000000000aa  mirror   a\\u{1b}[2J/
00000000000000bb  restore  b/
"
    );
    let rows = trandb_at(&fake.url(), &["claim", "list", "--json"]).ok();
    assert_eq!(rows.lines().map(json_of).collect::<Value>(), claims());
}

#[test]
fn end_says_what_follows_and_needs_confirmation() {
    let fake = server_with_claims();
    let end = |id, more: &[&str]| trandb_at(&fake.url(), &[&["claim", "end", id], more].concat());
    for (id, consequence) in [(MIRROR, "the mirror stops"), (RESTORE, "the restore stops")] {
        let refused = end(id, &[]).fails_with(4);
        assert!(refused.contains(consequence), "{refused}");
        assert!(refused.contains("--yes"), "{refused}");
    }
    assert_eq!(transaction_count(&fake), 0);

    let ended = json_of(&end(RESTORE, &["--yes", "--json"]).ok());
    assert_eq!(
        json!([ended["claim"], ended["ended"]]),
        json!([RESTORE, true])
    );
    assert_ne!(transaction_count(&fake), 0);
}

#[test]
fn claim_that_is_not_listed_is_not_called_ended() {
    let fake = server_with_claims();
    let arguments = ["claim", "end", "00000000000000cc", "--yes"];
    let refused = trandb_at(&fake.url(), &arguments).fails_with(4);
    assert!(refused.contains("no claim 00000000000000cc"), "{refused}");
    assert_eq!(transaction_count(&fake), 0);
}

#[test]
fn status_shows_the_claims() {
    let fake = server_with_claims();
    assert_eq!(
        trandb_at(&fake.url(), &["cluster", "status"]).ok(),
        format!(
            "{RUNS_ALONE}
claim {MIRROR}: a mirror holds the keys with the prefix \"a\\u{{1b}}[2J/\"
claim {RESTORE}: a restore holds the keys with the prefix \"b/\"
"
        )
    );
    let status = json_of(&trandb_at(&fake.url(), &["cluster", "status", "--json"]).ok());
    assert_eq!(status["claims"], claims());
    assert_eq!(status["ready"], true);
}

#[test]
fn status_works_without_the_claims_and_does_not_retry() {
    for (code, reason, claims) in [
        (ErrorCode::RouteNotFound, "", json!([])),
        (ErrorCode::NotReady, "protocol_too_old", json!([])),
        (ErrorCode::Forbidden, "", Value::Null),
        (ErrorCode::ShardUnavailable, "", Value::Null),
    ] {
        let fake = server_with_claims();
        fake.answer_path("/claims", refusal(code, reason));
        let text = trandb_at(&fake.url(), &["cluster", "status"]).ok();
        assert_eq!(text, RUNS_ALONE);
        let requests = fake.requests().into_iter();
        assert_eq!(requests.filter(|it| it == "GET /claims ").count(), 1);
        let status = json_of(&trandb_at(&fake.url(), &["cluster", "status", "--json"]).ok());
        assert_eq!(status.get("claims"), Some(&claims), "{code:?}");
    }
}

#[test]
fn refusal_by_a_claim_does_not_blame_the_token() {
    for reason in ["claimed", "claim_ended", "too_many_claims"] {
        let fake = Fake::start();
        fake.answer("PUT", "a", refusal(ErrorCode::Forbidden, reason));
        let error = json_of(&trandb_at(&fake.url(), &["put", "a", "1", "--json"]).fails_with(4));
        assert_eq!(error["reason"], reason);
        let hint = error["hint"].as_str().expect("a hint");
        assert!(hint.contains("`trandb claim "), "{hint}");
    }
}
