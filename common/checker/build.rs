//! Sets `PROGRAM_COMMIT`, such as `d0e35a8`, and `PROGRAM_VERSION`, the text of `--version`: `VERSION (COMMIT)`.
//!
//! All three programs share this build script. It is in the checker's folder because that crate is packaged alone.
//! Its variables do not begin with `TRANDB_`: `cargo run` passes them on, and the server would report them as unknown.

use std::{env, fs, path::Path, process::Command};

/// `git archive` replaces this text by the commit: see `.gitattributes`.
const ARCHIVED_COMMIT: &str = "$Format:%H$";

pub(crate) fn main() {
    // Without any such line, cargo would run the script again after each change in the package.
    println!("cargo::rerun-if-env-changed=PROFILE");
    // A debug build names no commit, so that a commit rebuilds nothing.
    let build = if env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        "debug build".to_owned()
    } else {
        find_commit().unwrap_or_else(|| "unknown commit".to_owned())
    };
    let version = env!("CARGO_PKG_VERSION");
    println!("cargo::rustc-env=PROGRAM_COMMIT={build}");
    println!("cargo::rustc-env=PROGRAM_VERSION={version} ({build})");
}

fn find_commit() -> Option<String> {
    println!("cargo::rerun-if-env-changed=SOURCE_COMMIT");
    abbreviate(ARCHIVED_COMMIT)
        .or_else(packaged_commit)
        .or_else(|| abbreviate(&env::var("SOURCE_COMMIT").ok()?))
        .or_else(checked_out_commit)
        .or_else(docker_context_commit)
}

/// Returns the first seven digits, or `None` if `commit` is not a hash.
fn abbreviate(commit: &str) -> Option<String> {
    let digits = commit.get(..7)?;
    let is_hash = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_hash.then(|| digits.to_owned())
}

/// Returns the commit that `cargo package` has recorded.
fn packaged_commit() -> Option<String> {
    let json = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    abbreviate(json.split('"').skip_while(|part| *part != "sha1").nth(2)?)
}

/// Returns `HEAD`, and lets cargo run the script again when `HEAD` moves.
fn checked_out_commit() -> Option<String> {
    // A copy of the sources may lie inside the repository of another project. Each package that uses this script is at
    // most two folders below TranDB's root.
    let root = git(&["rev-parse", "--show-cdup"])?;
    if root.len() > "../../".len() || !is_root(&root) {
        return None;
    }
    for name in ["HEAD", "refs/heads", "reftable"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        // Cargo treats a missing path as changed in every build.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    abbreviate(&git(&["rev-parse", "HEAD"])?)
}

/// Reads `HEAD` without git. Docker's build context has only the references of `.git`: see `.dockerignore`.
fn docker_context_commit() -> Option<String> {
    let root = ["..", "../.."].into_iter().find(|path| is_root(path))?;
    let read = |name: &str| {
        let path = format!("{root}/.git/{name}");
        let text = fs::read_to_string(&path).ok()?;
        println!("cargo::rerun-if-changed={path}");
        Some(text)
    };
    let head = read("HEAD")?;
    let Some(branch) = head.trim().strip_prefix("ref: ") else {
        return abbreviate(&head);
    };
    if let Some(commit) = read(branch) {
        return abbreviate(&commit);
    }
    let packed = read("packed-refs")?;
    let mut references = packed.lines().filter_map(|line| line.split_once(' '));
    abbreviate(references.find(|(_, name)| *name == branch)?.0)
}

fn is_root(path: &str) -> bool {
    Path::new(path).join("common/checker/build.rs").exists()
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
