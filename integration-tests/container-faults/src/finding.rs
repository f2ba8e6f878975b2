//! The report of a run that has failed.

use std::{fs, path::Path};

use trandb_verify::Anomaly;

use crate::schedule::{HostId, Schedule};

/// The lines of each log that are printed. The saved files have all.
const LOG_LINES: usize = 30;

/// A broken promise, with the material to understand it.
pub(crate) struct Finding {
    /// The first error. It holds [`Anomalies`] if a workload of `trandb-verify` has found some.
    pub(crate) error: anyhow::Error,
    pub(crate) timeline: String,
    pub(crate) logs: Vec<(HostId, String)>,
}

/// Anomalies, shown with their smallest histories.
#[derive(Debug)]
pub(crate) struct Anomalies(pub(crate) Vec<Anomaly>);

impl Finding {
    /// Prints the finding, and saves it with whole logs and histories in a folder below `output`.
    pub(crate) fn report(&self, schedule: &Schedule, output: &Path) -> anyhow::Result<()> {
        let folder = output.join(format!("seed-{}", schedule.seed));
        fs::create_dir_all(&folder)?;
        let Self {
            error, timeline, ..
        } = self;
        let summary = format!("FINDING: {error:#}\n\n{schedule}\nwhat was done:\n{timeline}");
        println!("\n{summary}");
        fs::write(folder.join("finding.txt"), summary)?;
        for (host, log) in &self.logs {
            let lines: Vec<_> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(LOG_LINES)..];
            println!("end of the log of {host}:\n{}\n", last.join("\n"));
            fs::write(folder.join(format!("{host}.log")), log)?;
        }
        let anomalies = error.downcast_ref::<Anomalies>();
        for anomaly in anomalies.into_iter().flat_map(|anomalies| &anomalies.0) {
            let path = folder.join(anomaly.workload_name());
            fs::write(path.with_extension("jsonl"), &anomaly.history)?;
            fs::write(path.with_extension("html"), &anomaly.picture)?;
        }
        println!("whole logs and histories: {}", folder.display());
        Ok(())
    }
}

impl std::error::Error for Anomalies {}

impl std::fmt::Display for Anomalies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for anomaly in &self.0 {
            let (workload, name) = (anomaly.workload_name(), &anomaly.name);
            writeln!(f, "{name} in the workload {workload}: {}", anomaly.summary)?;
            for step in &anomaly.steps {
                let (called, returned) = (step.called.as_secs_f32(), step.returned.as_secs_f32());
                let mark = if step.is_offending { '>' } else { ' ' };
                let node = step.node.as_deref().unwrap_or("-");
                write!(
                    f,
                    "{mark} {called:8.3} to {returned:8.3} s  {node}  {}",
                    step.text
                )?;
                match &step.error {
                    Some(error) => writeln!(f, " ({error})")?,
                    None => writeln!(f)?,
                }
            }
        }
        Ok(())
    }
}
