//! The refusals of snapshots and sessions. Their ids differ between runs, so the scripts name one that never existed.

use super::Script;
use crate::raw_http::Request;

const ID: &str = "0123456789abcdef0000000000000009";

pub(super) fn scripts() -> Vec<Script> {
    vec![
        Script::new("snapshots", snapshots()),
        Script::new("sessions", sessions()),
    ]
}

fn snapshots() -> Vec<Request> {
    let bodies = [
        (r#"{"ttl":0}"#, "no time"),
        (r#"{"ttl":86401}"#, "more than a day"),
        (r#"{"perfix":"a"}"#, "a misspelt field"),
        (r#"["a",60]"#, "a list"),
    ];
    let mut requests: Vec<_> = bodies
        .map(|(body, about)| Request::post("/snapshots", body).about(about))
        .into();
    requests.extend([
        Request::post("/snapshots?prefix=a", "").about("options in the query"),
        Request::get(format!("/keys/a?snapshot={ID}")).about("a key of an unknown snapshot"),
        Request::get(format!("/keys?snapshot={ID}")).about("its listing"),
        Request::get(format!("/count?prefix=a&snapshot={ID}")).about("its count"),
        Request::get(format!("/values?key=a&snapshot={ID}")).about("its values"),
        Request::get("/keys/a?snapshot=1").about("not an id"),
        Request::put(format!("/keys/a?snapshot={ID}"), "").about("a write"),
        Request::delete(format!("/snapshots/{ID}")).about("it has ended already"),
        Request::delete("/snapshots/1").about("not an id in the path"),
    ]);
    requests
}

fn sessions() -> Vec<Request> {
    let transaction = |body: &str| {
        Request::post("/transactions", body.replace("ID", ID))
            .header("content-type", "application/json")
    };
    let under_session = |request: Request| request.header("trandb-session", ID);
    vec![
        Request::post("/sessions", r#"{"ttl":"1"}"#).about("not a number"),
        Request::post("/sessions", "").header("ttl", "9").about("options in a header"),
        Request::post(format!("/sessions/{ID}/renew"), "").about("an unknown session"),
        under_session(Request::put("/keys/a", "")).about("a put under it"),
        under_session(Request::post("/keys/a/add", "")).about("an update under it"),
        under_session(Request::delete("/keys/a")).about("a delete takes no session"),
        under_session(Request::put("/keys/a", "").header("if-match", "*")).about("a condition without a version"),
        Request::put("/keys/a", "").header("trandb-session", "1").about("not an id"),
        transaction(r#"{"checks":[{"session":"ID"}]}"#).about("a check of it"),
        transaction(r#"{"writes":[{"op":"delete","key":"b"},{"op":"put","key":"a","text":"","session":"ID"}]}"#)
            .about("a write under it"),
        transaction(r#"{"checks":[{"session":"ID","key":"a"}]}"#).about("a session and a key"),
        transaction(r#"{"writes":[{"op":"delete","key":"a","session":"ID"}]}"#).about("a delete under it"),
        under_session(transaction(r#"{"reads":[{"key":"a"}]}"#)).about("the header in a transaction"),
        Request::delete(format!("/sessions/{ID}")).about("it has ended already"),
    ]
}
