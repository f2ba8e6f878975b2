//! Exports: their failures, and the import of an export.

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use trandb_common::ErrorCode;
use wiremock::ResponseTemplate;

use crate::{
    fake::{Fake, refusal},
    run::{json_of, trandb_at, trandb_fed},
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
fn export_without_a_snapshot_fails() {
    for reason in ["protocol_too_old", "too_many_snapshots"] {
        let fake = Fake::with([("a", &b"1"[..])]);
        fake.answer_path("/snapshots", refusal(ErrorCode::NotReady, reason));
        let ran = trandb_at(&fake.url(), &["export", "--retries=0"]);
        assert!(ran.code == Some(5) && ran.stdout.is_empty(), "{ran:?}");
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
    fake.answer_path(
        "DELETE /snapshots/00000000000000000000000000000000",
        ResponseTemplate::new(404),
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
        "fewer writes",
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

pub(crate) fn interrupt(child: &std::process::Child) {
    let pid = i32::try_from(child.id()).expect("a process id");
    kill(Pid::from_raw(pid), Signal::SIGINT).expect("it runs");
}
