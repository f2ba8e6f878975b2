//! `trandb restore --prefix` from a single backup.

use std::fs;

use tempfile::NamedTempFile;
use trandb_backup::Encoder;
use trandb_client::{
    Client, TransactionOps,
    claim::{Claim, ClaimAction, ClaimPurpose},
    predicate::Predicates,
};
use trandb_common::{Key, Value, limits::RANGE_KEYS_MAX};
use trandb_server::TestServer;

use super::{Shell, file, json, records, sum};

pub(super) fn backup_of(shell: &Shell) -> NamedTempFile {
    let backup = file("");
    shell.ok(&format!("backup {}", backup.path().display()));
    backup
}

pub(super) fn restore(backup: &NamedTempFile, options: &str) -> String {
    format!("restore {} --json{options}", backup.path().display())
}

/// Returns the numbers of created, replaced, deleted, unchanged and kept keys, or the exit code of a failure.
fn repair(shell: &Shell, backup: &NamedTempFile, options: &str) -> Result<[u64; 5], i32> {
    let ran = shell.feed(&restore(backup, &format!(" --prefix={options}")), "");
    let count = |name| json(&ran.stderr)[name].as_u64().expect(name);
    match ran.code.expect("no signal") {
        0 => Ok(["created", "replaced", "deleted", "unchanged", "kept"].map(count)),
        code => Err(code),
    }
}

#[test]
fn only_replace_undoes_a_newer_write() {
    let shell = Shell::with(["p", "p/stays"]);
    shell.ok("put p/expires 1 --ttl 2h");
    shell.ok("put p/lost 1 --ttl 3h");
    let (backup, session) = (backup_of(&shell), shell.ok("session open --ttl 1h"));
    shell.ok("put p outside");
    let (changed, added) = ([0, 1, 0, 2, 0], [0, 0, 1, 3, 0]);
    for (write, undone) in [
        ("put p/expires 2 --ttl 2h", changed),
        (&format!("put p/expires 2 --session {session}"), changed),
        ("ttl p/expires --remove", changed),
        ("ttl p/stays 1h", changed),
        ("put p/new 1", added),
    ] {
        shell.ok(write);
        shell.ok("delete p/lost");
        assert_eq!(repair(&shell, &backup, "p/"), Err(3), "{write}");
        let kept = repair(&shell, &backup, "p/ --if-absent");
        assert_eq!(kept, Ok([1, 0, 0, undone[3] - 1, 1]), "{write}");
        let replaced = repair(&shell, &backup, "p/ --replace");
        assert_eq!(replaced, Ok(undone), "{write}");
        let hours = ["p/expires", "p/lost", "p/stays"].map(|key| shell.hours_left(key));
        assert_eq!(hours, [Some(2), Some(3), None], "{write}");
    }
    shell.ok(&format!("session close {session}"));
    shell.ok("delete p/lost");
    assert_eq!(repair(&shell, &backup, "p/"), Ok([1, 0, 0, 2, 0]));
    assert_eq!(shell.ok("get p"), "outside");
}

#[test]
fn repair_revives_no_expired_key() {
    let shell = Shell::with(["p/stays"]);
    shell.ok("put p/code 1 --ttl 1s");
    shell.ok("put p/paid 1 --ttl 1s");
    let backup = backup_of(&shell);
    shell.ok("put p/paid 2");
    shell.ok("delete p/stays");
    #[expect(clippy::disallowed_methods, reason = "the test has no runtime")]
    std::thread::sleep(std::time::Duration::from_millis(1_100));
    assert_eq!(
        repair(&shell, &backup, "p/ --if-absent"),
        Ok([1, 0, 0, 0, 1])
    );
    assert_eq!(repair(&shell, &backup, "p/ --replace"), Ok([0, 0, 1, 1, 0]));
}

#[test]
fn repair_compares_every_page_and_writes_every_transaction() {
    let keys = (0..RANGE_KEYS_MAX).map(|number| format!("p/{number:05}"));
    let shell = Shell::with(keys.chain((0..1_100).map(|number| format!("p/lost/{number}"))));
    let session = shell.ok("session open --ttl 1h");
    shell.ok(&format!("put p/x 1 --session {session}"));
    shell.ok("put p/y 1");
    let (backup, total) = (backup_of(&shell), RANGE_KEYS_MAX as u64 + 1);
    shell.feed("txn", "put p/y 7\nput p/z 7");
    shell.ok("delete --prefix p/lost/");
    let repaired = repair(&shell, &backup, "p/ --replace");
    assert_eq!(repaired, Ok([1_100, 1, 1, total, 0]));
    assert_eq!(sum(&shell.ok("export")).unsigned_abs(), total + 1_101);
}

#[test]
fn repair_neither_copies_nor_deletes_the_keys_of_the_tools() {
    let (source, shell) = (Shell::with(["a"]), Shell::with(["b", "trandb/restore"]));
    source.ok(r#"put trandb/mirror {"key_prefix":"","cursor":"any","time":0}"#);
    let repaired = repair(&shell, &backup_of(&source), " --replace");
    assert_eq!(repaired, Ok([1, 0, 1, 0, 0]));
    assert_eq!(shell.ok("list"), "a\ntrandb/restore");
}

#[test]
fn repair_beyond_the_prefix_of_a_mirror_only_adds_keys() {
    let (source, shell) = (Shell::with(["p/m/a"]), Shell::with(["q"]));
    source.ok(r#"put trandb/mirror {"key_prefix":"p/m/","cursor":"any","time":0}"#);
    let backup = backup_of(&source);
    for (options, expected) in [
        ("p/", Err(4)),
        ("q --replace", Err(4)),
        ("p/ --if-absent", Ok([1, 0, 0, 0, 0])),
        ("p/m/a --replace", Ok([0, 0, 0, 1, 0])),
    ] {
        assert_eq!(repair(&shell, &backup, options), expected, "{options}");
    }
}

#[test]
fn dry_run_lists_the_writes_and_a_busy_key_stops_no_other() {
    let shell = Shell::with(["p/a", "p/b", "p/lost"]);
    let backup = backup_of(&shell);
    let command = format!("restore {} --prefix p/ --replace", backup.path().display());
    shell.feed("txn", "put p/a 2\nput p/b 2\ndelete p/lost");
    let listed = shell.ok(&format!("{command} --dry-run"));
    assert_eq!(listed, "replace\tp/a\nreplace\tp/b\ncreate\tp/lost");
    shell.0.inject("conflict");
    let ran = shell.feed(&command, "");
    assert_eq!((ran.code, &*ran.stdout), (Some(3), "skipped\tp/a\n"));
    assert_eq!(shell.ok("get --prefix p/"), "p/a\t2\np/b\t1\np/lost\t1");
}

#[test]
fn replace_goes_back_no_further_than_it_was_told() {
    let (shell, folder) = (
        Shell::with(["p/new", "q/new"]),
        tempfile::tempdir().expect("a folder"),
    );
    let (mut encoder, header) = Encoder::begin(1_000_000_000_700);
    let block = encoder.block(vec![(
        Key::new("p/old").expect("legal"),
        Value::default(),
        None,
    )]);
    let path = folder.path().join("hourly");
    std::fs::write(&path, [header, block, encoder.end()].concat()).expect("written");
    for (time, options, code) in [
        ("02:30:00", "p/ --replace", 4),
        ("01:46:40", "q/ --replace", 4),
        ("02:30:00", "p/ --if-absent", 0),
        ("01:46:40", "p/ --replace", 0),
    ] {
        assert!(shell.ok("list").contains("p/new\n"));
        let folder = folder.path().display();
        let command = format!("restore {folder} --at 2001-09-09T{time}Z --prefix {options}");
        assert_eq!(shell.code(&command), Some(code), "{command}");
    }
    assert_eq!(shell.ok("list"), "p/old\nq/new");
}

#[tokio::test]
async fn dry_run_ends_like_the_real_run() {
    let source = Shell::with(["p/a"]);
    for key in 0..6 {
        let put = source
            .0
            .client()
            .put(format!("p/{key}"), vec![0; 1_000_000]);
        put.await.expect("written");
    }
    let backup = backup_of(&source);
    for (mebibytes, is_claimed, code) in [(5, false, 4), (50, false, 0), (50, true, 4)] {
        for options in ["", " --prefix p/"] {
            let server = TestServer::builder().memory_limit(mebibytes << 20).start();
            let shell = Shell(server.expect("a server"));
            if is_claimed {
                claim(&shell.0.client(), "p/").await;
            }
            for dry_run in [" --dry-run", ""] {
                let command = restore(&backup, &format!("{options}{dry_run}"));
                assert_eq!(shell.code(&command), Some(code), "{mebibytes} {command}");
            }
        }
    }
}

async fn claim(client: &Client, prefix: &str) {
    let (claim, mut predicates) = (
        Claim::new(1.into(), prefix, ClaimPurpose::Mirror),
        Predicates::default(),
    );
    predicates.set_claim(claim, ClaimAction::Take);
    let nothing = TransactionOps::default();
    client
        .commit_under_new_id(&nothing, &predicates)
        .await
        .expect("claimed");
}

#[tokio::test]
async fn database_that_mirrors_a_prefix_repairs_its_own_keys() {
    let shell = Shell::with(["own", "prices/tea"]);
    let client = Client::connect(format!("http://{}", shell.0.address())).expect("legal");
    let id = client.cluster_overview().await.expect("answered").database;
    let state = serde_json::json!({
        "key_prefix": "prices/", "cursor": null, "time": 0, "target": { "id": id, "recoveries": 0 }
    });
    shell.ok(&format!("put trandb/mirror {state}"));
    let backup = backup_of(&shell);
    shell.feed("txn", "put own 2\nput prices/tea 2\nput prices/new 2");
    // The mirror of an earlier release has no claim.
    assert_eq!(repair(&shell, &backup, "prices/ --replace"), Err(4));
    assert_eq!(repair(&shell, &backup, "p --replace"), Ok([0; 5]));
    claim(&client, "prices/").await;
    assert_eq!(repair(&shell, &backup, " --replace"), Ok([0, 1, 0, 0, 0]));
    assert_eq!(
        repair(&shell, &backup, "own --replace"),
        Ok([0, 0, 0, 1, 0])
    );
}

#[test]
fn empty_backup_empties_a_prefix_and_a_damaged_one_changes_nothing() {
    let (source, shell) = (Shell::with(["p/a", "z"]), Shell::with(["p/b", "q"]));
    let damaged = backup_of(&source);
    let bytes = fs::read(damaged.path()).expect("a backup");
    fs::write(damaged.path(), &bytes[..bytes.len() - 1]).expect("written");
    assert_eq!(repair(&shell, &damaged, "p/ --replace"), Err(4));
    source.ok("delete --all");
    let empty = backup_of(&source);
    for (options, code) in [
        ("p/ --replace --at 2020-01-01T00:00:00Z", 4),
        ("p/ --replace --if-absent", 2),
        ("p/ --replace --resume", 2),
    ] {
        assert_eq!(repair(&shell, &empty, options), Err(code), "{options}");
    }
    assert_eq!(repair(&shell, &empty, "p/ --replace"), Ok([0, 0, 1, 0, 0]));
    assert_eq!(shell.ok("list"), "q");
    assert_eq!(repair(&shell, &empty, "p/ --replace"), Err(4));
}

#[test]
fn backup_of_a_full_server_fits_into_one_of_the_same_size() {
    let start = || {
        Shell(
            TestServer::builder()
                .memory_limit(5 << 20)
                .start()
                .expect("a server"),
        )
    };
    let (source, target) = (start(), start());
    for first in (0..2_440).step_by(122) {
        let part = file(&records("k", first..first + 122, &"v".repeat(2_000)));
        source.ok(&format!("import {}", part.path().display()));
    }
    assert_eq!(
        source.feed("put more --file -", &"v".repeat(100_000)).code,
        Some(4)
    );
    target.ok(&restore(&backup_of(&source), ""));
    assert_eq!(target.ok("count k"), source.ok("count k"));
}
