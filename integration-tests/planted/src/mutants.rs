//! Mechanical bugs: a sample of what `cargo mutants --list` proposes. `.cargo/mutants.toml` selects the
//! files.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};
use serde::Deserialize;

use crate::{
    bug::{Bug, Edit, Origin},
    hash::stable_hash,
    working_copy::state_dir,
};

/// The crates that are mutated if none is named.
const DEFAULT_CRATES: &[&str] = &[
    "common", "engine", "storage", "database", "security", "client", "cli", "verify", "checker",
];

#[derive(Debug, Deserialize)]
struct Mutant {
    package: String,
    file: PathBuf,
    function: Option<Function>,
    span: Span,
    replacement: String,
    genre: String,
}

#[derive(Debug, Deserialize)]
struct Function {
    function_name: String,
}

/// The end is not part of it.
#[derive(Debug, Deserialize)]
struct Span {
    start: Position,
    end: Position,
}

/// Both count from 1, the column in characters.
#[derive(Debug, Deserialize)]
struct Position {
    line: usize,
    column: usize,
}

/// Draws `count` mutants of each crate. The crates take turns, so that any beginning is a sample too. With `since`,
/// only the lines that have changed since that commit are mutated, in all crates unless some are named.
pub(crate) fn sample(
    root: &Path,
    crates: &[String],
    since: Option<&str>,
    count: usize,
    seed: u64,
) -> anyhow::Result<Vec<Bug>> {
    let mut crates: Vec<&str> = crates.iter().map(String::as_str).collect();
    if crates.is_empty() && since.is_none() {
        crates = DEFAULT_CRATES.into();
    }
    let mut cargo = Command::new("cargo");
    cargo
        .current_dir(root)
        .args(["mutants", "--list", "--json"]);
    if let Some(commit) = since {
        cargo.arg("--in-diff").arg(write_diff(root, commit)?);
        cargo.args(crates.is_empty().then_some("--workspace"));
    }
    for name in crates {
        cargo.arg(format!(
            "--package=trandb-{}",
            name.trim_start_matches("trandb-")
        ));
    }
    let output = cargo.stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "`cargo mutants --list` failed");
    ensure!(
        !output.stdout.trim_ascii().is_empty(),
        "no changed line has a mutant"
    );
    let mutants: Vec<Mutant> =
        serde_json::from_slice(&output.stdout).context("the list of mutants")?;
    let mut bugs = Vec::new();
    for (name, mutant) in draw(&mutants, count, seed) {
        let source = fs::read_to_string(root.join(&mutant.file))?;
        bugs.push(
            mutant
                .to_bug(name, &source)
                .context("a mutant is outside of its file")?,
        );
    }
    Ok(bugs)
}

/// Writes the changes of the Rust files since a commit into a file, and returns its path. A moved file has not changed.
fn write_diff(root: &Path, commit: &str) -> anyhow::Result<PathBuf> {
    let mut git = Command::new("git");
    git.current_dir(root).args([
        "diff",
        "--find-renames",
        "--no-color",
        "--src-prefix=a/",
        "--dst-prefix=b/",
        "--end-of-options",
        commit,
        "--",
        "*.rs",
    ]);
    let output = git.stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "git cannot compare with {commit}");
    let path = state_dir(root).join("changes.diff");
    fs::create_dir_all(state_dir(root))?;
    fs::write(&path, output.stdout)?;
    Ok(path)
}

/// Returns mutants with their names. An edit of one function leaves the lots of all others as they are.
fn draw(mutants: &[Mutant], count: usize, seed: u64) -> Vec<(String, &Mutant)> {
    let mut packages: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    let mut alike = BTreeMap::new();
    let mut at_place = BTreeMap::new();
    for mutant in mutants {
        let kind = (&mutant.file, mutant.function_name(), &mutant.replacement);
        let lot = stable_hash(&(seed, kind, next_number(&mut alike, kind)));
        let Position { line, column } = mutant.span.start;
        let place = format!("{}:{line}:{column}", mutant.file.display());
        let name = format!("{place}.{}", next_number(&mut at_place, place.clone()));
        packages
            .entry(&mutant.package)
            .or_default()
            .push((lot, name, mutant));
    }
    let mut drawn = Vec::new();
    for (package, mut mutants) in packages {
        eprintln!(
            "{package}: {} of {} mutants",
            count.min(mutants.len()),
            mutants.len()
        );
        mutants.sort_by_key(|(lot, ..)| *lot);
        drawn.extend(mutants.into_iter().take(count).enumerate());
    }
    drawn.sort_by_key(|(turn, _)| *turn);
    drawn
        .into_iter()
        .map(|(_, (_, name, mutant))| (name, mutant))
        .collect()
}

fn next_number<K: Ord>(counts: &mut BTreeMap<K, u32>, key: K) -> u32 {
    *counts
        .entry(key)
        .and_modify(|count| *count += 1)
        .or_insert(1)
}

impl Mutant {
    fn function_name(&self) -> &str {
        self.function
            .as_ref()
            .map_or("a constant", |function| &function.function_name)
    }

    fn to_bug(&self, name: String, source: &str) -> Option<Bug> {
        let (start, end) = (
            self.span.start.offset(source)?,
            self.span.end.offset(source)?,
        );
        let words: Vec<&str> = source
            .get(start..end)?
            .split_whitespace()
            .take(12)
            .collect();
        let (old, new, function) = (words.join(" "), &self.replacement, self.function_name());
        let description = match (self.genre.as_str(), new.as_str()) {
            ("FnValue", _) => format!("replace the body of {function} with `{new}`"),
            (_, "") => format!("delete `{old}` in {function}"),
            _ => format!("replace `{old}` with `{new}` in {function}"),
        };
        let text = format!("{} {new} {}", &source[..start], &source[end..]);
        Some(Bug {
            name,
            description,
            origin: Origin::Mutant(self.package.clone()),
            found_by: None,
            seeds_max: None,
            is_observable: true,
            edit: Edit::File(self.file.clone(), text),
        })
    }
}

impl Position {
    fn offset(&self, source: &str) -> Option<usize> {
        let lines = source.split_inclusive('\n').take(self.line.checked_sub(1)?);
        let start: usize = lines.map(str::len).sum();
        let characters = source[start..].chars().take(self.column.checked_sub(1)?);
        Some(start + characters.map(char::len_utf8).sum::<usize>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mutant(package: &str, line: usize) -> Mutant {
        let json = serde_json::json!({
            "package": package, "file": format!("{package}.rs"), "function": {"function_name": "f"},
            "span": {"start": {"line": line, "column": 3}, "end": {"line": line, "column": 5}},
            "replacement": "!=", "genre": "BinaryOperator",
        });
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn columns_count_characters() {
        let bug = mutant("a", 2).to_bug("name".into(), "ö\nä == b\n").unwrap();
        assert_eq!(bug.description, "replace `==` with `!=` in f");
        assert!(matches!(bug.edit, Edit::File(_, text) if text == "ö\nä  !=  b\n"));
    }

    #[test]
    fn larger_sample_begins_with_the_smaller_one() {
        let mutants: Vec<_> = (1..50)
            .flat_map(|line| [mutant("a", line), mutant("b", line)])
            .collect();
        let names = |count, seed| -> Vec<String> {
            draw(&mutants, count, seed)
                .into_iter()
                .map(|(name, _)| name)
                .collect()
        };
        assert_eq!(names(3, 1), names(9, 1)[..6]);
        assert_ne!(names(3, 1), names(3, 2));
    }
}
