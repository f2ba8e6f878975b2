//! The working copy of the repository into which bugs are planted.
//!
//! It is stored in `target/planted/tree` and reused between runs. Unchanged files are not written
//! again, so that cargo rebuilds only what a bug affects.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;

/// The root directory of the repository.
pub(crate) fn repository_root() -> &'static Path {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).unwrap_or(here)
}

/// The directory for binaries built from the working copy.
pub(crate) fn artifact_dir() -> PathBuf {
    repository_root().join("target/planted/programs")
}

/// The directory for intermediate build files: the repository's own, since the dependencies are the
/// same. The workspace's crates are told apart by their [profile](PROFILE).
pub(crate) fn build_dir() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR").map_or_else(|| repository_root().join("target"), PathBuf::from)
}

/// The environment for builds of the working copy. Cargo identifies a workspace crate by its path
/// in the workspace and its profile. With the same profile, the next build of the repository would
/// reuse a crate with a planted bug. The working copy is therefore built without debug information.
pub(crate) const PROFILE: (&str, &str) = ("CARGO_PROFILE_DEV_DEBUG", "false");

#[derive(Debug)]
pub(crate) struct WorkingCopy {
    folder: PathBuf,
}

/// A planted bug. Dropping it restores the files.
#[derive(Debug)]
#[must_use]
pub(crate) struct PlantedBug {
    /// The original files.
    originals: Vec<(PathBuf, Vec<u8>)>,
}

impl WorkingCopy {
    /// Copies all files that git tracks or would add, including uncommitted changes.
    pub(crate) fn create() -> anyhow::Result<Self> {
        let tree = Self {
            folder: repository_root().join("target/planted/tree"),
        };
        fs::create_dir_all(&tree.folder)?;
        let wanted = files_below(repository_root())?;
        for gone in files_below(&tree.folder)?.difference(&wanted) {
            fs::remove_file(tree.folder.join(gone))?;
        }
        for path in &wanted {
            let (from, to) = (repository_root().join(path), tree.folder.join(path));
            let bytes = fs::read(&from).with_context(|| from.display().to_string())?;
            write_if_changed(&to, &bytes)?;
        }
        Ok(tree)
    }

    /// The root directory of the working copy.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Plants a bug by writing its patched files. Their paths are below [`Self::folder`].
    pub(crate) fn plant(
        &self,
        patched_files: Vec<(PathBuf, String)>,
    ) -> anyhow::Result<PlantedBug> {
        let mut planted = PlantedBug {
            originals: Vec::new(),
        };
        for (path, text) in patched_files {
            let path = self.folder.join(path);
            planted.originals.push((path.clone(), fs::read(&path)?));
            fs::write(&path, text)?;
        }
        Ok(planted)
    }
}

impl Drop for PlantedBug {
    fn drop(&mut self) {
        for (path, bytes) in &self.originals {
            // The next run restores the file from the repository.
            if let Err(error) = fs::write(path, bytes) {
                eprintln!("{}: {error}", path.display());
            }
        }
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
