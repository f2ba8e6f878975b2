//! Saves the history and the picture of an anomaly.

use std::{
    fs,
    path::{Path, PathBuf},
};

use trandb_verify::{Anomaly, Report};

use crate::{failure::Failure, io::output::Output};

/// The files of an anomaly.
pub(super) struct Saved {
    pub(super) history: PathBuf,
    pub(super) picture: PathBuf,
}

/// Creates the folder, so that a wrong path fails before the run.
pub(super) fn prepare(folder: &Path) -> Result<(), Failure> {
    fs::create_dir_all(folder)
        .map_err(|error| Failure::local(format!("cannot create {}", folder.display()), &error))
}

/// Writes `verify-run-ID-WORKLOAD.jsonl` and `.html`.
pub(super) fn save(folder: &Path, report: &Report, anomaly: &Anomaly) -> Result<Saved, Failure> {
    let id = report
        .prefix
        .trim_end_matches('/')
        .rsplit('-')
        .next()
        .unwrap_or_default();
    let write = |extension: &str, text: &str| {
        let path = folder.join(format!("verify-run-{id}-{}.{extension}", anomaly.kind));
        let mut output = Output::open(Some(&path))?;
        output.write(text.as_bytes())?;
        output.finish().map(|()| path)
    };
    Ok(Saved {
        history: write("jsonl", &anomaly.history)?,
        picture: write("html", &anomaly.picture)?,
    })
}
