//! Rules for test executables. Each one compiles and links the code that it tests, so they are few. No test may lie
//! outside of them.

use std::path::{Path, PathBuf};

use cargo_metadata::{Package, Target};

use super::{assert_no_violations, members, read, relative, sources};

/// The beginning of the comment above a `[[test]]` that says why its crate needs it.
const REASON: &str = "# A second executable: ";

#[test]
fn a_crate_has_one_test_executable_or_a_reason() {
    let mut violations = Vec::new();
    for package in members() {
        let manifest = read(package.manifest_path.as_std_path());
        let has_reason = |name: &str| {
            let table = format!("[[test]]\nname = \"{name}\"\n");
            let mut paragraphs = manifest.split("\n\n");
            paragraphs.any(|text| text.starts_with(REASON) && format!("{text}\n").contains(&table))
        };
        let names = test_targets(&package).map(|target| target.name.as_str());
        let without_reason: Vec<&str> = names.filter(|name| !has_reason(name)).collect();
        if without_reason.len() > 1 {
            violations.push(format!("{}: {without_reason:?}", package.name));
        }
    }
    assert_no_violations(
        &violations,
        &format!("make them modules of one executable, or write `{REASON}…` above the [[test]]"),
    );
}

/// Cargo does not notice a file that no module declares.
#[test]
fn every_file_of_tests_is_in_an_executable() {
    let (mut violations, mut checked) = (Vec::new(), 0);
    let sources = sources();
    for package in members() {
        let folder = folder_of(package.manifest_path.as_std_path()).join("tests");
        let is_root = |path: &Path| test_targets(&package).any(|target| target.src_path == path);
        for path in sources.iter().filter(|path| path.starts_with(&folder)) {
            checked += 1;
            if has_tests(path) && !is_root(path) && !is_declared(path) {
                violations.push(relative(path));
            }
        }
    }
    assert!(checked > 100, "only {checked} files found");
    assert_no_violations(
        &violations,
        "declare it with `mod` in the `main.rs` or `mod.rs` above it",
    );
}

#[test]
fn libraries_and_programs_with_unit_tests_run_them() {
    let (mut violations, mut checked) = (Vec::new(), 0);
    let packages = members();
    let real_path = |target: &Target| target.src_path.canonicalize().expect("a file");
    let tested: Vec<PathBuf> = packages
        .iter()
        .flat_map(test_targets)
        .map(real_path)
        .collect();
    for package in &packages {
        let targets = package.targets.iter();
        let targets = targets.filter(|target| (target.is_lib() || target.is_bin()) && !target.test);
        for target in targets.filter(|target| !tested.contains(&real_path(target))) {
            checked += 1;
            let files = files_of_module(target.src_path.as_std_path());
            violations.extend(
                files
                    .iter()
                    .filter(|path| has_tests(path))
                    .map(|path| relative(path)),
            );
        }
    }
    assert!(checked > 0, "no target has `test = false`");
    assert_no_violations(
        &violations,
        "remove `test = false` from its target in Cargo.toml",
    );
}

fn test_targets(package: &Package) -> impl Iterator<Item = &Target> {
    package.targets.iter().filter(|target| target.is_test())
}

fn folder_of(file: &Path) -> &Path {
    file.parent().expect("a file is in a folder")
}

fn has_tests(file: &Path) -> bool {
    let is_test = |line: &str| line.starts_with("#[test]") || line.starts_with("#[tokio::test");
    read(file).lines().map(str::trim_start).any(is_test)
}

/// Whether the module above `file` declares it, and so on up to a `main.rs`.
fn is_declared(file: &Path) -> bool {
    let folder = match file.file_name() {
        Some(name) if name == "mod.rs" => folder_of(folder_of(file)),
        _ => folder_of(file),
    };
    let declares =
        |parent: &Path| parent.is_file() && submodules(parent).iter().any(|it| it == file);
    let parents = [folder.join("mod.rs"), folder.with_extension("rs")];
    declares(&folder.join("main.rs"))
        || parents
            .iter()
            .any(|parent| declares(parent) && is_declared(parent))
}

/// Returns `file` and the files of all modules below it.
fn files_of_module(file: &Path) -> Vec<PathBuf> {
    let below = submodules(file)
        .into_iter()
        .flat_map(|it| files_of_module(&it));
    below.chain([file.to_owned()]).collect()
}

/// Returns the files of the modules that `file` declares.
fn submodules(file: &Path) -> Vec<PathBuf> {
    let owns_folder = ["lib.rs", "main.rs", "mod.rs"]
        .iter()
        .any(|name| file.ends_with(name));
    let folder = if owns_folder {
        folder_of(file).to_owned()
    } else {
        file.with_extension("")
    };
    let text = read(file);
    let code = text.lines().filter(|line| !super::is_comment(line));
    let names = code.filter_map(|line| {
        line.strip_suffix(';')?
            .rsplit_once("mod ")
            .map(|(_, name)| name)
    });
    let candidates = names.flat_map(|name| [format!("{name}.rs"), format!("{name}/mod.rs")]);
    candidates
        .map(|name| folder.join(name))
        .filter(|path| path.is_file())
        .collect()
}
