//! The findings of the doctor, as text and as JSON.

use std::fmt;

use serde::Serialize;
use trandb_client::claim::Claim;

use super::last_backup::LastBackup;
use crate::{commands::claim, io::escape};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Severity {
    /// A fault that exists now or is imminent.
    Problem,
    /// A risk or an unwise setting.
    Warning,
}

/// A kind of finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) struct Check {
    pub(super) severity: Severity,
    /// The stable name for programs.
    pub(super) code: &'static str,
    remedy: &'static str,
}

impl Check {
    pub(super) const fn problem(code: &'static str, remedy: &'static str) -> Self {
        Self {
            severity: Severity::Problem,
            code,
            remedy,
        }
    }

    pub(super) const fn warning(code: &'static str, remedy: &'static str) -> Self {
        Self {
            severity: Severity::Warning,
            code,
            remedy,
        }
    }
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct Finding {
    #[serde(flatten)]
    pub(super) check: Check,
    /// The affected nodes; empty if the finding concerns the whole database.
    nodes: Vec<String>,
    detail: String,
}

#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Report {
    /// The nodes that have responded.
    examined: Vec<String>,
    /// The patterns of the partitions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) partitions: Vec<String>,
    /// The claims that the token may see.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) claims: Vec<Claim>,
    pub(super) last_backup: Option<LastBackup>,
    /// The things that could not be read, each with the cause.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) unchecked: Vec<String>,
    /// Problems precede warnings.
    pub(super) findings: Vec<Finding>,
}

impl Report {
    pub(super) fn new(examined: Vec<String>) -> Self {
        Self {
            examined,
            ..Self::default()
        }
    }

    /// Adds a finding about the whole database.
    pub(super) fn add(&mut self, check: Check, detail: impl Into<String>) {
        self.insert(check, Vec::new(), detail.into());
    }

    /// Adds a finding about a node. Equal findings about several nodes become one.
    pub(super) fn add_at(&mut self, node: &str, check: Check, detail: impl Into<String>) {
        let detail = detail.into();
        let mut findings = self.findings.iter_mut();
        match findings.find(|found| found.check == check && found.detail == detail) {
            Some(found) => found.nodes.push(node.to_owned()),
            None => self.insert(check, vec![node.to_owned()], detail),
        }
    }

    fn insert(&mut self, check: Check, nodes: Vec<String>, detail: String) {
        self.findings.push(Finding {
            check,
            nodes,
            detail,
        });
        self.findings.sort_by_key(|found| found.check.severity);
    }

    pub(super) fn count(&self, severity: Severity) -> usize {
        let findings = self.findings.iter();
        findings
            .filter(|found| found.check.severity == severity)
            .count()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Finding {
            check,
            nodes,
            detail,
        } in &self.findings
        {
            f.write_str(match check.severity {
                Severity::Problem => "PROBLEM  ",
                Severity::Warning => "warning  ",
            })?;
            if !nodes.is_empty() {
                write!(f, "{}: ", escape::message(&nodes.join(", ")))?;
            }
            writeln!(f, "{}", escape::message(detail))?;
            writeln!(f, "         {}\n", check.remedy)?;
        }
        if !self.partitions.is_empty() {
            writeln!(
                f,
                "partitions: {}",
                escape::message(&self.partitions.join(" "))
            )?;
        }
        for claim in &self.claims {
            writeln!(f, "{}", claim::describe(claim))?;
        }
        for unchecked in &self.unchecked {
            writeln!(f, "not checked: {}", escape::message(unchecked))?;
        }
        match &self.last_backup {
            Some(last) => writeln!(f, "last backup: {}", escape::message(&last.to_string()))?,
            None => writeln!(f, "last backup: none that an examined node knows of")?,
        }
        writeln!(
            f,
            "{} examined: {}, {}",
            counted(self.examined.len(), "node"),
            counted(self.count(Severity::Problem), "problem"),
            counted(self.count(Severity::Warning), "warning"),
        )
    }
}

/// Formats "1 node" or "2 nodes".
pub(super) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Joins the first few items, and counts the rest.
pub(super) fn listed(items: impl IntoIterator<Item = impl ToString>) -> String {
    const LISTED_MAX: usize = 5;
    let mut items = items.into_iter().map(|item| item.to_string());
    let first: Vec<_> = items.by_ref().take(LISTED_MAX).collect();
    match items.count() {
        0 => first.join(", "),
        rest => format!("{} and {rest} more", first.join(", ")),
    }
}
