//! The result of a run as text.

use std::{fmt, time::Duration};

use indicatif::HumanCount;
use trandb_verify::{
    Anomaly, Counts, Options, Phase, Report, Skipped, Step, Verdict, WorkloadKind,
};

use super::{Summary, System, files::Saved};
use crate::io::{escape::message as escaped, table::table, words::counted};

/// Describes a run before it starts.
pub(super) fn plan(options: &Options, workloads: &[WorkloadKind], nodes: usize) -> String {
    let workloads: Vec<_> = workloads.iter().map(|workload| workload.name()).collect();
    format!(
        "verifying {} for {} through {}, below {:?}",
        workloads.join(", "),
        humantime::format_duration(options.duration),
        counted(nodes, "node"),
        options.prefix,
    )
}

/// Returns the facts that limit the verdict or need an action.
pub(super) fn warnings(report: &Report, system: System) -> Vec<String> {
    let removal = |prefix: &str| match system {
        System::Trandb => format!("`trandb delete --prefix {prefix:?}` removes them"),
        System::Etcd | System::Redis => "they can be deleted".to_owned(),
    };
    let mut warnings = Vec::new();
    for node in report.nodes.iter().filter(|node| node.counts.ok == 0) {
        let cause = node.last_error.as_deref().unwrap_or("it got none");
        warnings.push(format!("no operation succeeded at {}: {cause}", node.name));
    }
    if report.watch_restarts > 0 {
        let count = report.watch_restarts;
        warnings.push(format!(
            "watches that could not resume, and started over: {count}"
        ));
    }
    if let Some(prefix) = &report.other_run {
        warnings.push(format!(
            "another run has keys below {prefix:?}; if it has ended, {}",
            removal(prefix)
        ));
    }
    if !report.is_cleaned_up {
        let prefix = &report.prefix;
        warnings.push(format!(
            "keys may be left below {prefix:?}; {}",
            removal(prefix)
        ));
    }
    warnings
}

pub(super) fn phase_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Before => "before",
        Phase::During => "during",
        Phase::After => "after",
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let report = &self.report;
        let counts = report.counts();
        let operations = format!(
            "{} operations, {} with unknown outcome",
            HumanCount(counts.total()),
            HumanCount(counts.unknown)
        );
        match &report.verdict {
            Verdict::Passed => writeln!(
                f,
                "{}: {operations}, no anomaly",
                guarantees(&self.workloads)
            )?,
            Verdict::Undecided(reason) => {
                writeln!(
                    f,
                    "undecided: {}; {operations}, no anomaly so far",
                    escaped(reason)
                )?;
            }
            Verdict::Anomalies(anomalies) => {
                let workloads: Vec<_> = anomalies.iter().map(Anomaly::workload_name).collect();
                writeln!(f, "ANOMALY in {}: {operations}", workloads.join(", "))?;
            }
        }
        writeln!(f, "longest stall: {}", format_time(report.longest_stall()))?;
        write!(f, "\n{}", workload_table(report, &self.workloads))?;
        write_skipped(f, &report.skipped)?;
        if report.phases.len() > 1 {
            write!(f, "\n{}", phase_table(report))?;
        }
        if report.nodes.len() > 1 || counts.ok < counts.total() {
            write!(f, "\n{}", node_table(report))?;
        }
        if let Verdict::Anomalies(anomalies) = &report.verdict {
            self.write_anomalies(f, anomalies)?;
        }
        if !self.warnings.is_empty() {
            writeln!(f)?;
        }
        self.warnings
            .iter()
            .try_for_each(|warning| writeln!(f, "warning: {}", escaped(warning)))
    }
}

impl Summary {
    /// Writes the steps of the first anomaly only: the others usually have the same cause.
    fn write_anomalies(&self, f: &mut fmt::Formatter<'_>, anomalies: &[Anomaly]) -> fmt::Result {
        for (index, (anomaly, saved)) in anomalies.iter().zip(&self.saved).enumerate() {
            let (kind, name) = (anomaly.kind, &anomaly.name);
            writeln!(f, "\n{kind}, {name}: {}", escaped(&anomaly.summary))?;
            if index == 0 || saved.is_none() {
                write_steps(f, anomaly)?;
            }
            if let Some(Saved { history, picture }) = saved {
                writeln!(f, "  picture: {}", escaped(&picture.to_string_lossy()))?;
                let history = escaped(&history.to_string_lossy());
                match kind.model() {
                    Some(model) => {
                        writeln!(f, "  history: {history} (trandb-check --model {model})")?;
                    }
                    None => writeln!(f, "  history: {history}")?,
                }
            }
        }
        if self.system == System::Trandb {
            writeln!(
                f,
                "\nLost writes are expected after a loss of memory with --in-memory, and after a recovery.\n\
                 Otherwise this is a defect of TranDB. Report it with this output, these files, the logs of\n\
                 all nodes, and the bundle of `trandb doctor --bundle FILE`."
            )?;
        }
        Ok(())
    }
}

/// Writes one line for the workloads of each reason.
fn write_skipped(f: &mut fmt::Formatter<'_>, skipped: &[Skipped]) -> fmt::Result {
    for (index, Skipped { reason, .. }) in skipped.iter().enumerate() {
        let has_reason = |other: &&Skipped| other.reason == *reason;
        if skipped[..index].iter().find(has_reason).is_none() {
            let names = skipped.iter().filter(has_reason).map(|one| one.kind.name());
            writeln!(
                f,
                "skipped {}: {reason}",
                names.collect::<Vec<_>>().join(", ")
            )?;
        }
    }
    Ok(())
}

fn write_steps(f: &mut fmt::Formatter<'_>, anomaly: &Anomaly) -> fmt::Result {
    if anomaly.kind == WorkloadKind::Watch {
        writeln!(
            f,
            "  An append is a write. A watcher's read lists the values that it got for the key."
        )?;
    }
    for step in &anomaly.steps {
        let mark = if step.is_offending { '>' } else { ' ' };
        writeln!(f, "  {mark} {}", escaped(&describe(step)))?;
    }
    for constraint in &anomaly.constraints {
        writeln!(f, "    {}", escaped(constraint))?;
    }
    writeln!(f, "  keys: below {:?}", anomaly.prefix)
}

fn describe(step: &Step) -> String {
    let (called, returned) = (step.called.as_secs_f64(), step.returned.as_secs_f64());
    let node = step.node.as_ref().map(|node| format!(" at {node}"));
    let error = step.error.as_ref().map(|error| format!(" ({error})"));
    let (node, error) = (node.unwrap_or_default(), error.unwrap_or_default());
    let (id, actor, text) = (&step.id, &step.actor, &step.text);
    format!("#{id}, {called:.3} to {returned:.3} s, {actor}{node}: {text}{error}")
}

/// Names the guarantees that the workloads have tested.
fn guarantees(workloads: &[WorkloadKind]) -> &'static str {
    let has = |workload| workloads.contains(&workload);
    match (
        has(WorkloadKind::Registers),
        has(WorkloadKind::Transactions),
    ) {
        (true, true) => "linearizable and strictly serializable",
        (true, false) => "linearizable",
        (false, true) => "strictly serializable",
        (false, false) => "consistent",
    }
}

fn workload_table(report: &Report, workloads: &[WorkloadKind]) -> String {
    let rows = workloads.iter().map(|kind| {
        let counts = report.operations.get(kind.name()).copied();
        let [ok, failed, unknown] = count_cells(counts.unwrap_or_default());
        [kind.to_string(), ok, failed, unknown]
    });
    table(["WORKLOAD", "OK", "FAILED", "UNKNOWN"], &[1, 2, 3], rows)
}

fn phase_table(report: &Report) -> String {
    let rows = report.phases.iter().map(|phase| {
        let [ok, failed, unknown] = count_cells(phase.counts);
        let name = phase_name(phase.phase).to_owned();
        [
            name,
            format_time(phase.duration),
            ok,
            failed,
            unknown,
            format_time(phase.longest_stall),
        ]
    });
    let head = ["PHASE", "TIME", "OK", "FAILED", "UNKNOWN", "LONGEST STALL"];
    table(head, &[1, 2, 3, 4, 5], rows)
}

fn node_table(report: &Report) -> String {
    let rows = report.nodes.iter().map(|node| {
        let [ok, failed, unknown] = count_cells(node.counts);
        let error = node
            .last_error
            .as_deref()
            .map_or_else(|| "-".to_owned(), escaped);
        [escaped(&node.name), ok, failed, unknown, error]
    });
    let head = ["NODE", "OK", "FAILED", "UNKNOWN", "LAST ERROR"];
    table(head, &[1, 2, 3], rows)
}

fn count_cells(counts: Counts) -> [String; 3] {
    [counts.ok, counts.failed, counts.unknown].map(|count| HumanCount(count).to_string())
}

fn format_time(time: Duration) -> String {
    if time < Duration::from_secs(1) {
        format!("{} ms", time.as_millis())
    } else {
        format!("{:.1} s", time.as_secs_f64())
    }
}
