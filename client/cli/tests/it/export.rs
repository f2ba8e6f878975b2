//! Exports from a server without snapshots: concurrent changes, and the import of an export.

use std::{
    io::{BufRead, BufReader},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use trandb_common::{ErrorCode, Problem};
use wiremock::ResponseTemplate;

use crate::{
    fake::{Fake, refusal},
    run::{Ran, command_at, json_of, trandb_at, trandb_fed},
};

#[test]
fn an_export_imported_elsewhere_is_the_same_store() {
    let bytes: Vec<u8> = (0..=255).collect();
    let large = vec![b'x'; 300_000];
    let long_key = "é".repeat(512);
    let entries = [
        ("a", &b"Ada"[..]),
        ("empty", b""),
        ("bytes", &bytes),
        ("large", &large),
        (
            "line\nbreak\r\t\"quotes\"\\",
            b"{\"key\":\"x\",\"text\":\"y\"}\n",
        ),
        (
            "nul\0 esc\u{1b} csi\u{9b} del\u{7f} \u{202e}",
            "\u{1}\u{2}\u{3}".as_bytes(),
        ),
        ("🦀/ %2F+?#", "日本\u{2028}".as_bytes()),
        ("...", b"."),
        (&long_key, b"long key"),
    ];
    let (from, to) = (Fake::with(entries), Fake::start());

    let export = trandb_at(&from.url(), &["export", "--json"]);
    let bytes_in = |stderr: &str| {
        let summary: serde_json::Value = serde_json::from_str(stderr).expect("JSON");
        summary["bytes"].as_u64().expect("a number")
    };
    let exported_bytes = bytes_in(&export.stderr);
    let exported = export.ok();
    assert_eq!(exported.lines().count(), entries.len());
    let import = trandb_fed(&to.url(), &["import", "--json"], exported.as_bytes());
    assert_eq!(
        bytes_in(&import.stderr),
        exported_bytes,
        "size of the values"
    );
    import.ok();
    assert_eq!(to.entries(), from.entries());
    assert_eq!(trandb_at(&to.url(), &["export"]).ok(), exported);
}

#[test]
fn slow_values_keep_key_order() {
    let names: Vec<String> = (0..300).map(|i| format!("k/{i:03}")).collect();
    let fake = Fake::with(names.iter().map(|name| (name.as_str(), name.as_bytes())));
    fake.delay("k/000", Duration::from_millis(200));
    fake.delay("k/100", Duration::from_millis(100));
    let ran = trandb_at(&fake.url(), &["export", "k/"]);
    assert!(
        ran.stderr.starts_with("exported 300 keys: 1.46 KiB in "),
        "{}",
        ran.stderr
    );
    let expected: Vec<String> = names
        .iter()
        .map(|name| format!("{{\"key\":\"{name}\",\"text\":\"{name}\"}}"))
        .collect();
    assert_eq!(ran.ok().lines().collect::<Vec<_>>(), expected);
}

#[test]
fn deleted_keys_are_skipped_and_counted() {
    let fake = Fake::with([("a", &b"1"[..]), ("b", b"2"), ("c", b"3")]);
    fake.fail(
        "GET",
        "b",
        &Problem::new(ErrorCode::KeyNotFound, "deleted meanwhile"),
    );
    let ran = trandb_at(&fake.url(), &["export"]);
    let summary = "exported 2 keys, 1 deleted meanwhile: 2 B in ";
    assert!(ran.stderr.starts_with(summary), "{}", ran.stderr);
    assert_eq!(
        ran.ok(),
        "{\"key\":\"a\",\"text\":\"1\"}\n{\"key\":\"c\",\"text\":\"3\"}\n"
    );

    let ran = trandb_at(&fake.url(), &["export", "--json"]);
    let summary: serde_json::Value = serde_json::from_str(&ran.stderr).expect("JSON");
    assert_eq!(
        (&summary["exported"], &summary["vanished"]),
        (&2.into(), &1.into())
    );
}

#[test]
fn server_without_snapshots_is_named_in_the_summary() {
    let fake = Fake::with([("a", &b"1"[..])]);
    let stderr = trandb_at(&fake.url(), &["export"]).stderr;
    let note = "note: the export is not of one moment: the server's release has no snapshots\n";
    assert!(stderr.ends_with(note), "{stderr}");
    let stderr = trandb_at(&fake.url(), &["export", "--json"]).stderr;
    assert_eq!(json_of(&stderr)["consistent"], false);
}

#[test]
fn only_a_lack_of_snapshots_gives_up_the_one_moment() {
    for (reason, code) in [("protocol_too_old", 0), ("too_many_snapshots", 5)] {
        let fake = Fake::with([("a", &b"1"[..])]);
        fake.answer_path("/snapshots", refusal(ErrorCode::NotReady, reason));
        let ran = trandb_at(&fake.url(), &["export", "--retries=0"]);
        assert_eq!(
            (ran.code, ran.stdout.is_empty()),
            (Some(code), code != 0),
            "{ran:?}"
        );
    }
}

#[test]
fn snapshot_lasts_an_hour_for_a_file_and_a_day_for_a_pipe() {
    let fake = Fake::start();
    let file = tempfile::NamedTempFile::new().expect("a file");
    let to_file = ["export", "--output", file.path().to_str().expect("UTF-8")];
    for (arguments, ttl) in [(&to_file[..], 3_600), (&["export"], 86_400)] {
        assert_eq!(trandb_at(&fake.url(), arguments).code, Some(0));
        assert_eq!(fake.snapshot_request()["ttl"], ttl);
    }
}

#[test]
fn lost_snapshot_keeps_the_old_file_and_is_closed() {
    let (fake, id) = (Fake::start(), "0".repeat(32));
    let opened = serde_json::json!({ "snapshot": id, "watch": "w", "ttl": 60 });
    fake.answer_path(
        "/snapshots",
        ResponseTemplate::new(200).set_body_json(opened),
    );
    fake.answer_path(
        "/values",
        refusal(ErrorCode::CursorExpired, "snapshot_lost"),
    );
    let old = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&old, "old").expect("written");
    let export = [
        "export",
        "--json",
        "--output",
        old.path().to_str().expect("UTF-8"),
    ];
    let error = json_of(&trandb_at(&fake.url(), &export).fails_with(4));
    assert_eq!(error["reason"], "snapshot_lost");
    // This server refuses to close the snapshot.
    for part in [
        "--no-snapshot",
        "is left as it was",
        &format!("trandb snapshot close {id}"),
    ] {
        assert!(
            error["hint"].as_str().expect("a hint").contains(part),
            "{error}"
        );
    }
    assert_eq!(std::fs::read_to_string(&old).expect("there"), "old");
    assert_eq!(
        fake.requests().last(),
        Some(&format!("DELETE /snapshots/{id} "))
    );
}

#[test]
fn failure_reports_progress() {
    let fake = Fake::with([("a", &b"1"[..]), ("b", b"2"), ("c", b"3")]);
    fake.fail(
        "GET",
        "b",
        &Problem::new(ErrorCode::InvalidHeader, "as told"),
    );
    let ran = trandb_at(&fake.url(), &["export"]);
    assert_eq!(ran.stdout, b"{\"key\":\"a\",\"text\":\"1\"}\n");
    let stderr = ran.fails_with(4);
    assert!(
        stderr.contains("hint: 1 key exported, up to \"a\""),
        "{stderr}"
    );
    assert!(
        !stderr.contains("exported 1"),
        "no summary of a success: {stderr}"
    );
}

#[test]
fn interrupt_leaves_whole_lines() {
    let fake = Fake::with([("a", &b"1"[..]), ("b", b"2")]);
    fake.delay("b", Duration::from_mins(1));
    let mut command = command_at(&fake.url(), &["export", "--timeout", "60s"]);
    let child = command.spawn().expect("it runs");
    while !fake
        .requests()
        .iter()
        .any(|request| request.contains("/keys/b"))
    {
        std::thread::yield_now();
    }
    // The first key's response may or may not have arrived: both results are legal, half a line is
    // not.
    interrupt(&child);
    let ran = Ran::from(child.wait_with_output().expect("it ends"));
    let lines: Vec<_> = BufReader::new(&ran.stdout[..]).lines().collect();
    assert!(
        ran.stdout.is_empty() || ran.stdout.ends_with(b"\n"),
        "{lines:?}"
    );
    let stderr = ran.fails_with(130);
    assert!(
        stderr.starts_with("error: interrupted\n  hint: "),
        "{stderr}"
    );
}

pub(crate) fn interrupt(child: &std::process::Child) {
    let pid = i32::try_from(child.id()).expect("a process id");
    kill(Pid::from_raw(pid), Signal::SIGINT).expect("it runs");
}
