//! Additions, appends, maxima and times to live. No response shows a remaining time, which depends on the clock.

use trandb_common::limits::VALUE_BYTES_MAX;

use super::Script;
use crate::raw_http::Request;

pub(super) fn scripts() -> Vec<Script> {
    vec![
        Script::new("updates", updates()),
        Script::new("updates-in-transactions", in_transactions()),
        Script::new("ttl", ttl()),
    ]
}

fn id(number: usize) -> String {
    format!("00000000-0000-4000-8000-{number:012}")
}

fn updates() -> Vec<Request> {
    let once = |path, body, number| Request::post(path, body).header("idempotency-key", id(number));
    let long = "longer than any integer";
    vec![
        Request::post("/keys/n/add", "").about("an empty body adds 1 to 0"),
        Request::post("/keys/n/add", "-5\r\n").about("a negative number with a line end"),
        Request::post("/keys/n/add", "1")
            .header("if-match", "\"{v1}\"")
            .about("a failed condition"),
        Request::post("/keys/n/add", "1.5").about("not an integer"),
        Request::post("/keys/n/max", "-9").about("a lesser number"),
        Request::post("/keys/n/max", "").about("no number"),
        once("/keys/n/add", "10", 1).about("with an id"),
        Request::post("/keys/n/max", "9223372036854775807").about("a greater number"),
        once("/keys/n/add", "10", 1).about("repeated: the same sum"),
        once("/keys/n/add", "11", 1).about("another amount under the id"),
        Request::post("/keys/n/add", "1").about("an overflow"),
        Request::post("/keys/t/append", "a").about("appends to nothing"),
        once("/keys/t/append", long, 2).about("with an id"),
        once("/keys/t/append", long, 2).about("repeated: without the value"),
        Request::post("/keys/t/add", "1").about("the value is no integer"),
        Request::post("/keys/t/append", vec![b'x'; VALUE_BYTES_MAX])
            .about("the value would be too large"),
        Request::get("/keys/t").about("unchanged by the errors"),
        Request::put("/keys/t/add", "1").about("a key with a slash by mistake"),
    ]
}

fn in_transactions() -> Vec<Request> {
    let writes = [
        (
            r#"{"op":"add","key":"n","number":2},{"op":"append","key":"t","text":"a"},{"op":"max","key":"m","number":-1,"ttl":900}"#,
            "results follow the reads",
        ),
        (
            r#"{"op":"append","key":"t","value":"AP8="},{"op":"ttl","key":"n","ttl":900},{"op":"persist","key":"m"}"#,
            "bytes; expiries have no versions",
        ),
        (
            r#"{"op":"add","key":"n","number":1},{"op":"add","key":"t","number":1}"#,
            "one failure aborts all",
        ),
        (r#"{"op":"ttl","key":"none","ttl":5}"#, "no value to expire"),
        (r#"{"op":"add","key":"n","text":"1"}"#, "no number"),
        (r#"{"op":"ttl","key":"n"}"#, "no time"),
        (
            r#"{"op":"put","key":"n","text":"","ttl":0}"#,
            "a time of zero",
        ),
        (
            r#"{"op":"put","key":"p","text":"","ttl":900}"#,
            "unchanged by the errors",
        ),
    ];
    let request = |(number, (writes, about))| {
        let body = format!(
            r#"{{"id":"{}","reads":[{{"key":"n"}}],"writes":[{writes}]}}"#,
            id(number)
        );
        Request::post("/transactions", body)
            .header("content-type", "application/json")
            .about(about)
    };
    writes.into_iter().enumerate().map(request).collect()
}

fn ttl() -> Vec<Request> {
    let put = |ttl| Request::put("/keys/k", "v").header("ttl", ttl);
    let extend = |key| Request::post(format!("/keys/{key}/ttl"), "").header("ttl", "900");
    let mut requests = vec![
        put("4294967295").about("the longest time"),
        extend("k")
            .header("if-match", "\"{v1}\"")
            .about("a renewal"),
        extend("none").about("no value"),
        Request::post("/keys/k/ttl", "30").about("no header"),
        Request::delete("/keys/k/ttl").about("removes the expiry"),
        Request::get("/keys/k").about("the first version, without an expiry"),
        put("1").header("ttl", "1").about("twice"),
    ];
    requests.extend(
        ["0", "-1", "+1", "1.5", "30s", "", "4294967296"]
            .map(|ttl| put(ttl).about("an invalid time")),
    );
    requests
}
