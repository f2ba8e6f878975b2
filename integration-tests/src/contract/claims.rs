//! Claims, and the writes and reads that they exclude.

use super::Script;
use crate::raw_http::Request;

const MIRROR: &str = r#""id":"00000000000000aa","prefix":"m/","purpose":"mirror""#;
const RESTORE: &str = r#""id":"00000000000000bb","prefix":"","purpose":"restore""#;
const PUT: &str = r#"{"op":"put","key":"m/a","text":"copied"}"#;

pub(super) fn scripts() -> Vec<Script> {
    vec![Script::new("claims", claims())]
}

fn transaction(body: impl Into<String>) -> Request {
    Request::post("/transactions", body.into()).header("content-type", "application/json")
}

fn claims() -> Vec<Request> {
    // The ids that the server would generate differ between runs.
    let mut count = 0;
    let mut with_claim = |claim: &str, action: &str, writes: &str| {
        count += 1;
        let id = format!(r#""id":"00000000-0000-7000-8000-{count:012}""#);
        transaction(format!(
            r#"{{{id},"claim":{{{claim},"action":"{action}"}},"writes":[{writes}]}}"#
        ))
    };
    let id = "0199c2f4-5d1e-7c3a-9a41-2f60c1f0a7d2";
    let with_id = || Request::put("/keys/m%2Fb", "").header("idempotency-key", id);
    vec![
        with_claim(MIRROR, "use", PUT).about("a claim that was never taken"),
        with_claim(MIRROR, "take", PUT).about("taken, with a write"),
        with_claim(MIRROR, "take", "").about("taken again"),
        with_claim(RESTORE, "take", "").about("an overlapping claim"),
        Request::get("/claims"),
        Request::put("/keys/m%2Fa", "").about("a put"),
        Request::delete("/keys/m%2Fa").about("a delete"),
        Request::post("/keys/m%2Fb/add", "1").about("an update"),
        Request::post("/keys/m%2Fa/ttl", "")
            .header("ttl", "9")
            .about("an expiry"),
        with_id().about("a put with an id"),
        Request::delete("/keys?all=true").about("a deletion of many keys"),
        transaction(r#"{"writes":[{"op":"delete","prefix":"m"}]}"#)
            .about("the deletion of a range"),
        transaction(format!(
            r#"{{"writes":[{{"op":"delete","key":"own"}},{PUT}]}}"#
        ))
        .about("a transaction"),
        Request::put("/keys/m", "").about("a key beside the prefix"),
        Request::get("/keys/m%2Fa").about("a read"),
        with_claim(MIRROR, "use", PUT).about("the holder's write"),
        with_claim(MIRROR, "end", PUT).about("ended, with a write"),
        with_claim(MIRROR, "end", PUT).about("a write after the end"),
        with_claim(MIRROR, "end", "").about("ended again"),
        with_id().about("the refusal is the outcome of its id"),
        Request::put("/keys/m%2Fa", "").about("a put after the end"),
        with_claim(RESTORE, "take", "").about("all keys"),
        Request::put("/keys/m", "").about("a put during a restore"),
        Request::get("/keys/m").about("a read during a restore"),
        Request::get("/keys/m")
            .header("trandb-partial", "true")
            .about("a read that accepts a part of the keys"),
        Request::get("/keys/trandb%2Frestore").about("the record of a restore"),
        with_claim(RESTORE, "end", ""),
        Request::get("/keys/m").about("a read after the restore"),
        Request::get("/claims"),
        with_claim(&MIRROR.replace("aa", "AA"), "take", "").about("not an id"),
        with_claim(MIRROR, "steal", "").about("not an action"),
    ]
}
