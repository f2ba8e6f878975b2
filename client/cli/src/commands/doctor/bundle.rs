//! The archive of `trandb doctor --bundle`.

use std::{io, path::Path};

use flate2::{Compression, write::GzEncoder};
use serde_json::to_vec_pretty;
use trandb_client::slow::SlowRequests;

use super::{finding::Report, survey::Survey};
use crate::{
    failure::{Exit, Failure},
    io::output::Output,
};

/// Writes the findings and the responses of all nodes as a compressed tar file.
pub(super) fn write(path: &Path, survey: &Survey, report: &Report) -> Result<(), Failure> {
    let bytes =
        pack(survey, report).map_err(|error| Failure::local("cannot pack the bundle", &error))?;
    let mut output = Output::open(Some(path))?;
    if output.is_terminal() {
        let what = "a bundle is binary, and is not written to a terminal";
        return Err(Failure::new(Exit::Refused, what).with_hint("name a file"));
    }
    output.write(&bytes)?;
    output.finish()
}

pub(super) fn pack(survey: &Survey, report: &Report) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    let mut add = |name: &str, bytes: &[u8]| {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(survey.time_ms / 1000);
        archive.append_data(&mut header, format!("trandb-doctor/{name}"), bytes)
    };
    // The prefix of a claim is a part of its keys.
    let mut report = report.clone();
    report.claims.clear();
    add("findings.txt", report.to_string().as_bytes())?;
    add("findings.json", &to_vec_pretty(&report)?)?;
    for (number, node) in (1..).zip(&survey.nodes) {
        // The name comes from a server, and must not become a path.
        let name = node.name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let path = |file| format!("{number}-{name:.64}/{file}");
        add(&path("cluster.json"), &to_vec_pretty(&node.cluster)?)?;
        add(&path("metrics.txt"), node.metrics.0.as_bytes())?;
        if let Some(slow) = node.slow.clone().map(without_keys) {
            add(&path("slow.json"), &to_vec_pretty(&slow)?)?;
        }
        if let Ok(diagnostics) = &node.diagnostics {
            add(&path("diagnostics.json"), &to_vec_pretty(diagnostics)?)?;
        }
    }
    archive.into_inner()?.finish()
}

/// Keeps only the first segment of each path.
fn without_keys(mut slow: SlowRequests) -> SlowRequests {
    for request in &mut slow.requests {
        if let Some((slash, _)) = request.path.match_indices('/').nth(1) {
            request.path.replace_range(slash.., "/...");
        }
    }
    slow
}
