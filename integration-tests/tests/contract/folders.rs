//! Listings that stop at a delimiter, with the keys that random programs lack. Time is paused.

use serde_json::Value as Json;
use trandb_common::path;
use trandb_integration_tests::{in_process::InProcessServer, raw_http::Request};

use super::ranges::{json_of, server_with};

fn escape(key: &str) -> String {
    path::of_key(&key.try_into().expect("a key")).replace("/keys/", "")
}

/// Returns the keys and folders of a listing that is read in pages of one row.
async fn names(server: &InProcessServer, query: &str) -> Vec<Json> {
    let (mut names, mut after) = (Vec::new(), String::new());
    while names.len() < 20 {
        let page = json_of(
            server,
            Request::get(format!("/keys?limit=1&{query}{after}")),
        )
        .await;
        let Some(next) = page["next"].as_str() else {
            break;
        };
        after = format!("&after={}", escape(next));
        names.push(
            page["folders"]
                .get(0)
                .unwrap_or(&page["keys"][0]["key"])
                .clone(),
        );
    }
    names
}

#[tokio::test(start_paused = true)]
async fn pages_skip_exactly_the_keys_of_a_folder() {
    let (greatest, longest) = ("\u{10ffff}".repeat(255), format!("{}.", "z".repeat(1023)));
    let mut keys = ["-", ".\0", "/", "a", "a.", "a/", "bb.", "ccc.", &longest]
        .map(str::to_owned)
        .to_vec();
    for (folder, end) in [(".", '\u{ffff}'), ("a.", '\u{7ff}'), ("bb.", '\u{7f}')] {
        keys.push(format!("{folder}{greatest}{end}"));
    }
    keys.push(format!("ccc.{greatest}"));
    let server = server_with(keys.iter().map(|key| escape(key))).await;
    let opened = json_of(&server, Request::post("/snapshots", "{}")).await;
    let snapshot = format!("snapshot={}", opened["snapshot"].as_str().expect("an id"));
    for moment in ["", "consistent=true", &snapshot] {
        let mut expected = ["-", ".", "/", "a", "a.", "a/", "bb.", "ccc.", &longest];
        assert_eq!(
            names(&server, &format!("delimiter=.&{moment}")).await,
            expected
        );
        expected.reverse();
        assert_eq!(
            names(&server, &format!("delimiter=.&reverse=true&{moment}")).await,
            expected
        );
    }
}

#[tokio::test(start_paused = true)]
async fn no_request_ignores_a_delimiter() {
    let server = server_with(["a"]).await;
    for request in [
        Request::get("/keys?delimiter="),
        Request::get(format!("/keys?{}", "delimiter=/&".repeat(9))),
        Request::get(format!("/keys?delimiter={}", "/".repeat(1025))),
        Request::get("/count?delimiter=/"),
        Request::get("/values?prefix=a&delimiter=/"),
        Request::delete("/keys?prefix=a&delimiter=/"),
    ] {
        server
            .send_request(&request)
            .await
            .assert_problem(400, "invalid_query");
    }
}
