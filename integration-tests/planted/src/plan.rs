//! How each bug gets into a build.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use crate::{
    bug::Bug,
    weave::{Change, Unwoven, Weaver},
};

/// All bugs of a run, whether they are selected or not.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) weaver: Weaver,
    pub(crate) entries: Vec<Entry>,
}

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) bug: Bug,
    /// The files that it changes, with their new texts.
    pub(crate) files: BTreeMap<PathBuf, String>,
    pub(crate) form: Form,
}

#[derive(Debug)]
pub(crate) enum Form {
    Woven(Change),
    /// It needs a build of its own, for this reason.
    Alone(String),
    /// It is not Rust.
    Unviable(String),
    /// Its patch does not apply.
    Stale(String),
}

impl Plan {
    pub(crate) fn new(root: &Path, bugs: Vec<Bug>) -> Self {
        let mut weaver = Weaver::default();
        let mut entries = Vec::new();
        for bug in bugs {
            let (files, form) = examine(&mut weaver, root, &bug)
                .unwrap_or_else(|error| (BTreeMap::new(), Form::Stale(format!("{error:#}"))));
            entries.push(Entry { bug, files, form });
        }
        Self { weaver, entries }
    }
}

impl Entry {
    pub(crate) fn change(&self) -> Option<&Change> {
        match &self.form {
            Form::Woven(change) => Some(change),
            _ => None,
        }
    }
}

fn examine(
    weaver: &mut Weaver,
    root: &Path,
    bug: &Bug,
) -> anyhow::Result<(BTreeMap<PathBuf, String>, Form)> {
    let files: BTreeMap<_, _> = bug.patched_files(root)?.into_iter().collect();
    let originals = files.keys().map(|path| fs::read_to_string(root.join(path)));
    let originals = originals.collect::<Result<Vec<_>, _>>()?;
    let versions = files.iter().zip(&originals);
    let versions = versions.map(|((path, new), old)| (path.as_path(), old.as_str(), new.as_str()));
    let form = match weaver.compare(versions) {
        Ok(change) => Form::Woven(change),
        Err(Unwoven::Shape(why)) => Form::Alone(why),
        Err(Unwoven::Syntax(why)) => Form::Unviable(why),
    };
    Ok((files, form))
}
