//! The result of a run as one JSON object.

use serde_json::{Value as Json, json};
use trandb_verify::{Anomaly, Counts, Verdict};

use super::{Summary, files::Saved, text::phase_name};

pub(super) fn summary(summary: &Summary) -> Json {
    let report = &summary.report;
    let (verdict, reason, anomalies) = match &report.verdict {
        Verdict::Passed => ("passed", None, &[][..]),
        Verdict::Anomalies(anomalies) => ("anomaly", None, &anomalies[..]),
        Verdict::Undecided(reason) => ("undecided", Some(reason), &[][..]),
    };
    let anomalies = anomalies.iter().zip(&summary.saved);
    let phases = report.phases.iter().map(|phase| {
        json!({
            "phase": phase_name(phase.phase),
            "seconds": phase.duration.as_secs_f64(),
            "operations": counts(phase.counts),
            "longest_stall_seconds": phase.longest_stall.as_secs_f64(),
        })
    });
    let nodes = report.nodes.iter().map(|node| {
        json!({"node": node.name, "operations": counts(node.counts), "last_error": node.last_error})
    });
    let by_workload = report
        .operations
        .iter()
        .map(|(&name, &operations)| (name, counts(operations)));
    let skipped = report.skipped.iter();
    let skipped = skipped.map(|one| json!({"workload": one.kind.name(), "reason": one.reason}));
    json!({
        "verdict": verdict,
        "reason": reason,
        "interrupted": summary.is_interrupted,
        "workloads": summary.workloads.iter().map(|workload| workload.name()).collect::<Json>(),
        "skipped": skipped.collect::<Json>(),
        "prefix": report.prefix,
        "operations": counts(report.counts()),
        "operations_by_workload": by_workload.collect::<Json>(),
        "longest_stall_seconds": report.longest_stall().as_secs_f64(),
        "watch_events": report.watch_events,
        "phases": phases.collect::<Json>(),
        "nodes": nodes.collect::<Json>(),
        "anomalies": anomalies.map(|(found, saved)| anomaly(found, saved.as_ref())).collect::<Json>(),
        "cleaned_up": report.is_cleaned_up,
        "warnings": summary.warnings,
    })
}

fn counts(counts: Counts) -> Json {
    json!({"total": counts.total(), "ok": counts.ok, "failed": counts.failed, "unknown": counts.unknown})
}

fn anomaly(anomaly: &Anomaly, saved: Option<&Saved>) -> Json {
    let steps = anomaly.steps.iter().map(|step| {
        json!({
            "id": step.id,
            "actor": step.actor,
            "node": step.node,
            "called_seconds": step.called.as_secs_f64(),
            "returned_seconds": step.returned.as_secs_f64(),
            "text": step.text,
            "error": step.error,
            "offending": step.is_offending,
        })
    });
    json!({
        "workload": anomaly.workload_name(),
        "model": anomaly.kind.model(),
        "prefix": anomaly.prefix,
        "anomaly": anomaly.name,
        "sentence": anomaly.summary,
        "steps": steps.collect::<Json>(),
        "constraints": anomaly.constraints,
        "history": saved.map(|saved| saved.history.to_string_lossy()),
        "picture": saved.map(|saved| saved.picture.to_string_lossy()),
    })
}
