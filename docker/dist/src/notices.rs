//! The licences of the crates that are linked into the programs.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs, io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};
use serde::Deserialize;

const PROGRAM_CRATES: &str =
    "--package trandb-server --package trandb-cli --package trandb-checker";

/// The beginnings of the names of licence files, in upper case.
const LICENCE_FILES: [&str; 5] = ["COPYING", "COPYRIGHT", "LICENCE", "LICENSE", "NOTICE"];

const INTRODUCTION: &str = "\
The programs of TranDB contain the Rust crates below. A crate without a file of its own is under the standard text of
its licence. The source of each crate is at its repository.

They also contain Rust's standard library (Apache-2.0 OR MIT), and the runtime of GCC (GPL-3.0-or-later WITH
GCC-exception-3.1). The GNU C Library is linked statically: see LICENSE-GLIBC.

";

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    authors: Vec<String>,
    license: Option<String>,
    repository: Option<String>,
    manifest_path: PathBuf,
    /// `None` for a crate of this workspace.
    source: Option<String>,
}

/// Returns the list of the crates, and then each licence text once, with the crates that have it.
pub(crate) fn collect(target: &str) -> anyhow::Result<String> {
    let mut notices = INTRODUCTION.to_owned();
    let mut texts: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for package in linked_packages(target)? {
        let name = format!("{} {}", package.name, package.version);
        let licence = package.license.context(format!("{name} has no licence"))?;
        writeln!(notices, "{name}: {licence}")?;
        for line in package.repository.iter().chain(&package.authors) {
            writeln!(notices, "    {line}")?;
        }
        for text in licence_texts(&package.manifest_path.with_file_name(""))? {
            texts.entry(text).or_default().insert(name.clone());
        }
    }
    let rule = "=".repeat(80);
    for (text, names) in texts {
        let names = Vec::from_iter(names).join("\n");
        writeln!(notices, "\n{rule}\n{names}\n{rule}\n\n{text}")?;
    }
    Ok(notices)
}

/// Returns the programs' dependencies from outside the workspace. `cargo metadata` alone would add those of the
/// features that only tests use.
fn linked_packages(target: &str) -> anyhow::Result<Vec<Package>> {
    let tree = cargo(&format!(
        "tree --edges normal,no-proc-macro --prefix none --target {target} {PROGRAM_CRATES}"
    ))?;
    // A line begins like `serde v1.0.200`.
    let linked: BTreeSet<(&str, &str)> = tree
        .lines()
        .filter_map(|line| {
            let (name, rest) = line.split_once(" v")?;
            Some((name, rest.split(' ').next()?))
        })
        .collect();
    let metadata = cargo(&format!(
        "metadata --format-version 1 --filter-platform {target}"
    ))?;
    let Metadata { mut packages } = serde_json::from_str(&metadata)?;
    packages.retain(|it| it.source.is_some() && linked.contains(&(&it.name, &it.version)));
    Ok(packages)
}

fn cargo(arguments: &str) -> anyhow::Result<String> {
    let output = Command::new("cargo")
        .args(arguments.split(' '))
        .args(["--locked", "--color=never"])
        .stderr(Stdio::inherit())
        .output()
        .context("cannot start cargo")?;
    ensure!(output.status.success(), "`cargo {arguments}` has failed");
    Ok(String::from_utf8(output.stdout)?)
}

/// Returns the texts of all licence files below `folder`. Code that a crate has taken over has them in subfolders.
fn licence_texts(folder: &Path) -> io::Result<Vec<String>> {
    let mut texts = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            texts.extend(licence_texts(&path)?);
        } else if is_licence_file(&path) {
            let text = String::from_utf8_lossy(&fs::read(&path)?).replace("\r\n", "\n");
            texts.push(text.trim_matches('\n').to_owned());
        }
    }
    Ok(texts)
}

fn is_licence_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_source = path.extension().is_some_and(|extension| extension == "rs");
    !is_source
        && LICENCE_FILES
            .iter()
            .any(|start| name.to_uppercase().starts_with(start))
}
