//! Explains transactions on registers, and reports anomalies.

use super::{EVIDENCE_PER_ANOMALY_MAX, RegisterHistory, UNEXPLAINED_READS_MAX};
use crate::evidence::{Evidence, Verdict};
use crate::history::{OperationId, Value};
use crate::serializability::explain::{self, Explain, enumerate};
use crate::serializability::graph::{EdgeKind, Graph, GraphEdge};
use crate::serializability::{Options, RegisterOp, Version, cycles};

impl<'a> RegisterHistory<'a> {
    /// Reports a read that no write explains.
    pub(super) fn report_unexplained_read(
        &mut self,
        reader: u32,
        key: u32,
        value: &'a Value,
        version: Option<Version>,
    ) {
        self.unexplained_reads += 1;
        if self.unexplained_reads > UNEXPLAINED_READS_MAX {
            return;
        }
        let candidates: Vec<(u32, bool)> = self
            .writes_of(key, value)
            .map(|write| (write.transaction, write.is_last))
            .collect();
        let failed = |&&(writer, _): &&(u32, bool)| self.failed(writer);
        let own = candidates.iter().find(|&&(writer, _)| writer == reader);
        let inner = candidates.iter().find(|one| !one.1 && !failed(one));
        let other = candidates.iter().find(|one| one.1 && !failed(one));
        let aborted = candidates.iter().find(failed);
        let same_version = self.writes.iter().find(|write| {
            let is_it = write.key == key && write.version == version && write.is_last;
            is_it && version.is_some() && !self.failed(write.transaction)
        });
        let what = format!(
            "{} read {} as {}",
            self.id(reader),
            self.keys.names[key as usize],
            with_version(value, version)
        );
        let (anomaly, sentence, writer) = if own.is_some() {
            (
                "internal",
                format!("{what}, before it wrote that itself"),
                None,
            )
        } else if let Some(&(writer, _)) = inner {
            let id = self.id(writer);
            (
                "G1b",
                format!("{what}, which {id} wrote but overwrote itself"),
                Some(writer),
            )
        } else if let Some(write) = same_version {
            let (id, value) = (self.id(write.transaction), write.value);
            let sentence = format!("{what}, but at this version {id} wrote {value}");
            ("version-reuse", sentence, Some(write.transaction))
        } else if let Some(&(writer, _)) = other {
            let id = self.id(writer);
            let sentence = format!("{what}, but what {id} wrote has another version");
            ("version-reuse", sentence, Some(writer))
        } else if let Some(&(writer, _)) = aborted {
            let id = self.id(writer);
            (
                "G1a",
                format!("{what}, a write of the failed {id}"),
                Some(writer),
            )
        } else {
            (
                "garbage-read",
                format!("{what}, which was never written"),
                None,
            )
        };
        let both: Vec<u32> = [reader].into_iter().chain(writer).collect();
        self.report_anomaly(anomaly, sentence, &both);
    }

    pub(super) fn illegal_verdict(
        &mut self,
        graph: &Graph,
        options: &Options,
        addition: &str,
    ) -> Verdict {
        let limit = options.evidence_max.max(1);
        let mut evidence = std::mem::take(&mut self.evidence);
        evidence.truncate(limit);
        for mut cycle in cycles::find(graph, &self.covered, limit - evidence.len()) {
            let mut found = self.explain_cycle(graph, &mut cycle);
            if cycle.steps.iter().any(|step| step.label.is_inferred()) {
                found.sentence.push_str(addition);
            }
            evidence.push(found);
        }
        if evidence.is_empty() {
            return Verdict::Unknown(
                "there is a cycle, but its steps could not be found".to_owned(),
            );
        }
        Verdict::Illegal(evidence)
    }

    /// Reports that every order of the writes closes a cycle, if no single cycle shows it.
    pub(super) fn unorderable_verdict(&self, undecided: &[u32]) -> Verdict {
        let ids: Vec<OperationId> = undecided.iter().map(|&one| self.id(one)).collect();
        let sentence = format!(
            "whatever the order of the writes of {}, some dependencies form a cycle",
            enumerate(&ids)
        );
        Verdict::Illegal(vec![explain::finding(
            self,
            "not-serializable",
            sentence,
            undecided,
        )])
    }

    pub(super) fn report_anomaly(&mut self, anomaly: &str, sentence: String, transactions: &[u32]) {
        let same = |other: &&Evidence| other.anomaly == anomaly;
        if self.evidence.iter().filter(same).count() < EVIDENCE_PER_ANOMALY_MAX {
            let finding = explain::finding(self, anomaly, sentence, transactions);
            self.evidence.push(finding);
        }
    }

    /// Describes the value and version in a slot.
    pub(super) fn describe_slot(&self, slot: u32) -> String {
        self.write_in_slot(slot).map_or_else(
            || "nil (initially)".to_owned(),
            |write| with_version(write.value, write.version),
        )
    }
}

/// Formats a value as `3` or `3 (version 7)`.
pub(super) fn with_version(value: &Value, version: Option<Version>) -> String {
    version.map_or_else(
        || value.to_string(),
        |version| format!("{value} (version {version})"),
    )
}

impl Explain for RegisterHistory<'_> {
    fn id(&self, transaction: u32) -> OperationId {
        self.transactions[transaction as usize].id
    }

    fn text(&self, transaction: u32) -> String {
        if let Some(recorded) = self.ranges {
            return explain::describe_ops(&recorded[transaction as usize].ops);
        }
        let ops = self.transactions[transaction as usize].ops.iter();
        let texts: Vec<String> = ops
            .map(|op| match op {
                RegisterOp::Write {
                    key,
                    value,
                    version,
                } => {
                    format!("write {key} {}", with_version(value, *version))
                }
                RegisterOp::Read {
                    key, value: None, ..
                } => format!("read {key} ?"),
                RegisterOp::Read {
                    key,
                    value: Some(value),
                    version,
                } => {
                    format!("read {key} {}", with_version(value, *version))
                }
            })
            .collect();
        texts.join("; ")
    }

    fn reason(&self, step: &GraphEdge) -> String {
        if let Some(reason) = self.phantom_reason(step) {
            return reason;
        }
        let (from, to) = (self.id(step.from), self.id(step.to));
        let kind = step.label.kind();
        let key = step.label.key();
        let name = self
            .keys
            .names
            .get(key as usize)
            .map_or(&Value::Nil, |name| *name);
        let wrote = |transaction| self.describe_slot(self.own_slot(transaction, key));
        let read = |transaction| {
            let mut reads = self.reads.iter();
            let read = reads.find(|read| read.transaction == transaction && read.key == key);
            read.map_or_else(|| "nil".to_owned(), |read| self.describe_slot(read.slot))
        };
        match kind {
            EdgeKind::Ww => format!(
                "{from} wrote {name} as {}, before {to} wrote {}",
                wrote(step.from),
                wrote(step.to)
            ),
            EdgeKind::Wr => format!(
                "{to} read {name} as {}, which {from} wrote",
                wrote(step.from)
            ),
            EdgeKind::Rw => format!(
                "{from} read {name} as {}, before {to} wrote {}",
                read(step.from),
                wrote(step.to)
            ),
            _ => explain::order_reason(kind, from, to),
        }
    }
}
