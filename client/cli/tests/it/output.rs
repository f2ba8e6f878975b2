//! Files, full disks and pipes that close.

use std::{
    fs::{self, OpenOptions},
    io::{Read, Write as _},
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
};

use trandb_common::{ErrorCode, Problem};

use crate::{
    fake::{Fake, answer_with},
    run::{Ran, command_at, trandb_at},
};

fn names_in(folder: &Path) -> Vec<String> {
    let entries = folder.read_dir().expect("a folder");
    let mut names: Vec<String> = entries
        .map(|entry| {
            entry
                .expect("readable")
                .file_name()
                .into_string()
                .expect("UTF-8")
        })
        .collect();
    names.sort();
    names
}

#[test]
fn file_is_replaced_only_when_complete() {
    let fake = Fake::with([("a", &b"1"[..]), ("b", b"2")]);
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("out");
    let out = path.to_str().expect("UTF-8");
    fs::write(&path, "before").expect("written");

    trandb_at(&fake.url(), &["get", "absent", "--output", out]).fails_with(1);
    let failing = Fake::start();
    failing.answer_path(
        "/values",
        answer_with(&Problem::new(ErrorCode::InvalidHeader, "as told")),
    );
    let stderr = trandb_at(&failing.url(), &["export", "--output", out]).fails_with(4);
    assert!(
        stderr.contains(&format!("{out} is left as it was")),
        "{stderr}"
    );
    assert_eq!(fs::read_to_string(&path).expect("there"), "before");

    trandb_at(&fake.url(), &["export", "a", "--output", out]).ok();
    assert_eq!(
        fs::read_to_string(&path).expect("there"),
        "{\"key\":\"a\",\"text\":\"1\"}\n"
    );
    trandb_at(&fake.url(), &["get", "a", "--output", out]).ok();
    assert_eq!(fs::read_to_string(&path).expect("there"), "1");
    assert_eq!(names_in(folder.path()), ["out"]);
}

#[test]
fn replacement_keeps_permissions_and_links() {
    let fake = Fake::with([("a", &b"1"[..])]);
    let folder = tempfile::tempdir().expect("a folder");
    let (target, link) = (folder.path().join("target"), folder.path().join("link"));
    fs::write(&target, "before").expect("written");
    fs::set_permissions(&target, fs::Permissions::from_mode(0o640)).expect("set");
    symlink(&target, &link).expect("linked");

    let link_name = link.to_str().expect("UTF-8");
    trandb_at(&fake.url(), &["get", "a", "--output", link_name]).ok();
    assert!(link.is_symlink());
    assert_eq!(fs::read_to_string(&target).expect("there"), "1");
    let mode = fs::metadata(&target).expect("there").permissions().mode();
    assert_eq!(mode & 0o777, 0o640);

    // The file behind a descriptor is not replaced.
    let mut log = tempfile::NamedTempFile::new().expect("a file");
    for name in ["/dev/stdout", "/dev/fd/1"] {
        let mut command = command_at(&fake.url(), &["get", "a", "--output", name]);
        command.stdout(log.as_file().try_clone().expect("a handle"));
        Ran::from(command.output().expect("it runs")).ok();
        log.write_all(b";").expect("written");
    }
    assert_eq!(fs::read_to_string(&log).expect("there"), "1;1;");
}

#[test]
fn only_the_owner_can_read_a_new_file() {
    let fake = Fake::with([("a", &b"1"[..])]);
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("new");
    let name = path.to_str().expect("UTF-8");
    trandb_at(&fake.url(), &["get", "a", "--output", name]).ok();
    let mode = fs::metadata(&path).expect("there").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux has /dev/full")]
fn full_disk_exits_with_7() {
    let fake = Fake::with([("a", &b"1"[..])]);
    let full = || {
        OpenOptions::new()
            .write(true)
            .open("/dev/full")
            .expect("Linux has one")
    };
    for arguments in [
        &["get", "a"][..],
        &["list"],
        &["export"],
        &["put", "a", "2"],
        &["limits"],
    ] {
        let mut command = command_at(&fake.url(), arguments);
        let ran = Ran::from(command.stdout(full()).output().expect("it runs"));
        let stderr = ran.fails_with(7);
        assert!(
            stderr.contains("cannot write to standard output"),
            "{stderr}"
        );
        assert!(!stderr.contains("exported"), "{stderr}");
    }
    let arguments = ["export", "--output", "/dev/full"];
    let stderr = trandb_at(&fake.url(), &arguments).fails_with(7);
    assert!(stderr.contains("cannot write to /dev/full"), "{stderr}");

    let mut command = command_at(&fake.url(), &["put", "a", "2"]);
    let ran = Ran::from(command.stdout(full()).output().expect("it runs"));
    let stderr = ran.fails_with(7);
    assert!(
        stderr.contains("hint: the value is written, as e"),
        "{stderr}"
    );
    for (arguments, outcome) in [
        (
            &["put", "a", "2", "--json"][..],
            serde_json::json!("committed"),
        ),
        (&["get", "a", "--json"], serde_json::Value::Null),
    ] {
        let mut command = command_at(&fake.url(), arguments);
        let ran = Ran::from(command.stdout(full()).output().expect("it runs"));
        let error: serde_json::Value = serde_json::from_str(&ran.fails_with(7)).expect("an object");
        assert_eq!(error["outcome"], outcome, "{error}");
    }
}

/// A device or a pipe is written to directly.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux has /dev/full")]
fn full_device_reports_export_progress() {
    let names: Vec<String> = (0..2_000).map(|i| format!("{i:0>100}")).collect();
    let fake = Fake::with(names.iter().map(|name| (name.as_str(), &b"v"[..])));
    let arguments = ["export", "--output", "/dev/full"];
    let stderr = trandb_at(&fake.url(), &arguments).fails_with(7);
    assert!(stderr.contains(" keys exported, up to "), "{stderr}");
    assert!(!stderr.contains("left as it was"), "{stderr}");
}

#[test]
fn closed_pipe_is_silent() {
    let names: Vec<String> = (0..20_000).map(|i| format!("{i:0>100}")).collect();
    let fake = Fake::with(names.iter().map(|name| (name.as_str(), &b"v"[..])));
    for command in ["list", "export"] {
        let mut child = command_at(&fake.url(), &[command])
            .spawn()
            .expect("it runs");
        let mut first = [0; 100];
        let mut stdout = child.stdout.take().expect("piped");
        stdout.read_exact(&mut first).expect("a line");
        drop(stdout);
        let ran = Ran::from(child.wait_with_output().expect("it ends"));
        assert_eq!(ran.fails_with(141), "", "{command}");
    }
}
