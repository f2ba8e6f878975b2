//! The working copy of the repository into which bugs are planted.
//!
//! It is stored in `target/planted/tree` and reused between runs. Unchanged files are not written
//! again, so that cargo rebuilds only what has changed. The repository is read once, and can be edited
//! during a run.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use anyhow::Context as _;

const LINTS: &str = "[workspace.lints.rust]\n";

/// A bug need not be tidy, and may panic for certain.
const ALLOWED: &str =
    "warnings = \"allow\"\narithmetic_overflow = \"allow\"\nunconditional_panic = \"allow\"\n";

/// The root directory of the repository.
pub(crate) fn repository_root() -> &'static Path {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).unwrap_or(here)
}

/// The folder for all that is kept between runs.
pub(crate) fn state_dir(root: &Path) -> PathBuf {
    root.join("target/planted")
}

#[derive(Debug)]
pub(crate) struct WorkingCopy {
    folder: PathBuf,
    originals: BTreeMap<PathBuf, Vec<u8>>,
    /// Keeps other runs out.
    _lock: File,
}

impl WorkingCopy {
    /// Reads all files that git tracks or would add, including uncommitted changes.
    pub(crate) fn open(root: &Path) -> anyhow::Result<Self> {
        let state = state_dir(root);
        let folder = state.join("tree");
        fs::create_dir_all(&folder)?;
        let lock = File::create(state.join("lock"))?;
        lock.try_lock()
            .context("another run uses the working copy")?;
        // Tests look for recorded histories beside the repository.
        if let Ok(shared) = root.join("../shared").canonicalize() {
            let _ = fs::remove_file(state.join("shared"));
            symlink(shared, state.join("shared"))?;
        }
        let mut originals = BTreeMap::new();
        for path in files_below(root)? {
            let mut bytes =
                fs::read(root.join(&path)).with_context(|| path.display().to_string())?;
            if path == Path::new("Cargo.toml") {
                let manifest = String::from_utf8(bytes)?;
                bytes = manifest.replace(LINTS, &[LINTS, ALLOWED].concat()).into();
            }
            originals.insert(path, bytes);
        }
        // Cargo also reads the repository's file, above the copy. With its flags twice, no dependency would be shared.
        originals.remove(Path::new(".cargo/config.toml"));
        Ok(Self {
            folder,
            originals,
            _lock: lock,
        })
    }

    /// The root directory of the working copy.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Makes the copy equal to the repository, except for these files.
    pub(crate) fn write(&self, changed: &BTreeMap<PathBuf, String>) -> anyhow::Result<()> {
        for path in files_below(&self.folder)? {
            if !self.originals.contains_key(&path) {
                fs::remove_file(self.folder.join(path))?;
            }
        }
        for (path, original) in &self.originals {
            let bytes = changed.get(path).map_or(&original[..], String::as_bytes);
            write_if_changed(&self.folder.join(path), bytes)?;
        }
        Ok(())
    }
}

/// The files that git tracks or would add, as paths below `folder`.
fn files_below(folder: &Path) -> anyhow::Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    let walk = ignore::WalkBuilder::new(folder)
        .hidden(false)
        .require_git(false)
        .parents(false)
        .filter_entry(|entry| entry.file_name() != ".git")
        .build();
    for entry in walk {
        let path = entry?.into_path();
        if path.is_file() {
            files.insert(path.strip_prefix(folder)?.to_owned());
        }
    }
    Ok(files)
}

fn write_if_changed(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    if fs::read(path).is_ok_and(|there| there == bytes) {
        return Ok(());
    }
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    fs::write(path, bytes).with_context(|| path.display().to_string())
}
