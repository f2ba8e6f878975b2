//! The audit log and the backup directory among the files of others.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::Path,
    process::Stdio,
};

use trandb_integration_tests::{
    eventually,
    process::{ServerProcess, run_cli},
    raw_http::{Request, send_request},
};

use super::startup::refusal;

pub(crate) fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("it exists").permissions().mode() & 0o777
}

#[tokio::test]
async fn refusals_name_cause_and_remedy() {
    let folder = tempfile::tempdir().expect("a folder");
    symlink("unmounted", folder.path().join("link")).expect("own files");
    fs::write(folder.path().join("file"), "").expect("own files");
    let inside = |name| folder.path().join(name).display().to_string();
    for flag in ["--data-dir", "--backup-dir", "--audit-log"] {
        for (path, expected) in [
            (inside("link/own"), "link is a symbolic link to unmounted"),
            (inside("file/own"), "file is not a directory"),
            ("~/own".to_owned(), "write the full path"),
        ] {
            let message = refusal(&[flag, &path]).await;
            assert!(message.contains(expected), "{flag}: {message}");
        }
    }
    for (path, expected) in [("", "must be a file"), ("no/own", "create the directory")] {
        let message = refusal(&["--audit-log", &inside(path)]).await;
        assert!(message.contains(expected), "{message}");
    }

    let server = ServerProcess::start(&[]);
    for (path, expected) in [
        (inside("link"), "link is a symbolic link to unmounted"),
        (inside("no/own"), "does not exist: create it"),
        ("~/own".to_owned(), "write the full path"),
    ] {
        let message = run_cli(server.address(), &["backup", &path], Stdio::null()).stderr;
        assert!(message.contains(expected), "{message}");
    }
}

#[tokio::test]
async fn rotated_audit_log_begins_again_and_is_private() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("audit");
    let server = ServerProcess::start(&["--audit-log", path.to_str().expect("UTF-8")]);
    fs::rename(&path, folder.path().join("audit.1")).expect("own files");
    send_request(server.address(), &Request::get("/backup")).await;
    eventually("the request is logged", async || {
        fs::read_to_string(&path).is_ok_and(|lines| lines.contains("/backup"))
    })
    .await;
    assert_eq!(mode(&path), 0o600);
}

#[test]
fn first_start_accepts_the_servers_own_files() {
    let folder = tempfile::tempdir().expect("a folder");
    fs::create_dir(folder.path().join("backups")).expect("own files");
    let path = folder.path().display();
    ServerProcess::start(&[
        &format!("--data-dir={path}"),
        &format!("--backup-dir={path}/backups"),
        &format!("--audit-log={path}/audit"),
    ]);
}
