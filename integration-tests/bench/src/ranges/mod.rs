//! The speed of range reads, the cost of a snapshot to writers, and export and import.

mod export;
mod prefix;
mod snapshot;

use crate::{compare::Settings, report::Report, servers::ServerLauncher};

/// Runs all measurements. `export_keys` is the number of keys for export and import.
pub fn measure(
    launcher: &ServerLauncher,
    settings: &Settings,
    export_keys: u64,
) -> anyhow::Result<Report> {
    let mut report = Report::new(settings.clone());
    prefix::measure(launcher, settings, &mut report)?;
    snapshot::measure(launcher, settings, &mut report)?;
    let settings = Settings {
        keys: export_keys,
        ..settings.clone()
    };
    export::measure(launcher, &settings, &mut report)?;
    Ok(report)
}
