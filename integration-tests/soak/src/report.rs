//! Results of the layers, and the report made of them.

use std::{collections::BTreeSet, time::Duration};

use trandb_integration_tests::{counts::Counts, faults, report::FailureReport, workloads};

use crate::render::Block;

/// A failure that the run has found.
#[derive(Debug, Clone)]
pub(crate) struct Finding {
    /// Name of the anomaly, or how a program failed.
    pub(crate) what: String,
    /// Explanation with the evidence.
    pub(crate) reason: String,
    /// Command that repeats the failure.
    pub(crate) replay: String,
    /// Folder or file with the details.
    pub(crate) saved: String,
}

impl Finding {
    /// Converts the report of a failing seed.
    pub(crate) fn from_failure(found: &FailureReport) -> Self {
        Self {
            what: found.smallest.anomaly().to_owned(),
            reason: format!("{}\n{}", found.smallest, found.smallest.scenario),
            replay: found.replay_command(),
            saved: match &found.saved_to {
                Ok(folder) => folder.display().to_string(),
                Err(error) => format!("nothing: {error}"),
            },
        }
    }
}

/// A count that a recipe has printed.
#[derive(Debug, Clone)]
pub(crate) struct Tally {
    /// `fault` or `operations`.
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    pub(crate) count: u64,
}

/// Result of one layer.
#[derive(Debug, Clone, Default)]
pub(crate) struct LayerResult {
    /// Reason if the layer was skipped.
    pub(crate) not_run: Option<String>,
    pub(crate) findings: Vec<Finding>,
    /// Number of seeds, and the first one.
    pub(crate) seeds: String,
    pub(crate) counts: Counts,
    /// The faults and operations of a layer that runs no scenarios.
    pub(crate) tallies: Vec<Tally>,
    /// Number of histories checked.
    pub(crate) histories_checked: Option<u64>,
    /// Number of executions, and their unit.
    pub(crate) executions: Option<(u64, String)>,
    pub(crate) took: Duration,
    /// Time spent on building.
    pub(crate) built: Duration,
}

impl LayerResult {
    pub(crate) fn not_run(reason: String) -> Self {
        Self {
            not_run: Some(reason),
            ..Self::default()
        }
    }

    fn verdict(&self) -> String {
        match (&self.not_run, self.findings.len()) {
            (Some(reason), _) => format!("skipped: {reason}"),
            (None, 0) => "nothing found".to_owned(),
            (None, findings) => format!("FOUND {findings}"),
        }
    }
}

/// Results of all layers.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// Command that repeats the run.
    pub(crate) replay: String,
    /// Commit, machine, start and end.
    pub(crate) environment: Vec<String>,
    /// Whether the run was interrupted.
    pub(crate) stopped: bool,
    pub(crate) layers: Vec<(&'static str, LayerResult)>,
}

impl Report {
    pub(crate) fn findings(&self) -> usize {
        self.layers
            .iter()
            .map(|(_, outcome)| outcome.findings.len())
            .sum()
    }

    /// One-line summary.
    pub(crate) fn headline(&self) -> String {
        let not_run = self
            .layers
            .iter()
            .filter(|(_, o)| o.not_run.is_some())
            .count();
        let found = match self.findings() {
            0 => "nothing found".to_owned(),
            findings => format!("FOUND {findings}"),
        };
        let layers = self.layers.len();
        let partly = match not_run {
            0 => String::new(),
            _ => format!(" ({not_run} of {layers} layers skipped)"),
        };
        let stopped = if self.stopped { "; INTERRUPTED" } else { "" };
        format!("{found}{partly}{stopped}")
    }

    /// Renders the report as blocks.
    pub(crate) fn blocks(&self) -> Vec<Block> {
        let mut blocks = vec![Block::Title(format!(
            "TranDB soak test: {}",
            self.headline()
        ))];
        blocks.push(Block::Code(format!("repeat it with: {}", self.replay)));
        blocks.extend(self.environment.iter().cloned().map(Block::Line));
        self.push_findings(&mut blocks);
        blocks.push(Block::Heading("Layers".to_owned()));
        blocks.push(self.layer_table());
        let what = self.layers.iter().filter_map(|(name, outcome)| {
            let (_, unit) = outcome.executions.as_ref()?;
            Some(format!("{name}: {unit}"))
        });
        let what: Vec<String> = what.collect();
        if !what.is_empty() {
            let units = format!("Units of the executions: {}.", what.join("; "));
            blocks.push(Block::Line(units));
        }
        if self
            .layers
            .iter()
            .any(|(_, outcome)| outcome.histories_checked.is_some())
        {
            self.push_operations(&mut blocks);
            self.push_faults(&mut blocks);
        }
        self.push_tallies(&mut blocks);
        blocks
    }

    fn push_tallies(&self, blocks: &mut Vec<Block>) {
        for (name, LayerResult { tallies, .. }) in &self.layers {
            if tallies.is_empty() {
                continue;
            }
            let never = tallies.iter().filter(|tally| tally.count == 0);
            let never: Vec<String> = never.map(|tally| tally.name.clone()).collect();
            let rows = tallies.iter().map(|Tally { kind, name, count }| {
                vec![(*kind).to_owned(), name.clone(), count.to_string()]
            });
            blocks.push(Block::Heading(format!("Faults and operations of {name}")));
            blocks.extend(never_occurred_warning(&never));
            blocks.push(Block::table(&["kind", "name", "count"], rows.collect()));
        }
    }

    fn push_findings(&self, blocks: &mut Vec<Block>) {
        for (name, outcome) in &self.layers {
            for finding in &outcome.findings {
                blocks.push(Block::Heading(format!("Found by {name}")));
                blocks.push(Block::Warning(finding.what.clone()));
                blocks.push(Block::Code(finding.reason.clone()));
                blocks.push(Block::Line("Repeat it with:".to_owned()));
                blocks.push(Block::Code(finding.replay.clone()));
                blocks.push(Block::Line(format!("Saved: {}", finding.saved)));
            }
        }
    }

    fn layer_table(&self) -> Block {
        let dash = || "-".to_owned();
        let rows = self.layers.iter().map(|(name, outcome)| {
            let if_checked = |number: u64| {
                if outcome.histories_checked.is_some() {
                    number.to_string()
                } else {
                    dash()
                }
            };
            vec![
                (*name).to_owned(),
                outcome.verdict(),
                outcome.seeds.clone(),
                if_checked(outcome.counts.runs),
                if_checked(outcome.counts.operations()),
                outcome
                    .histories_checked
                    .map_or_else(dash, |checked| checked.to_string()),
                outcome
                    .executions
                    .as_ref()
                    .map_or_else(dash, |(number, _)| number.to_string()),
                outcome.took.as_secs().to_string(),
                outcome.built.as_secs().to_string(),
            ]
        });
        let header = [
            "layer",
            "verdict",
            "seeds",
            "runs",
            "operations",
            "histories checked",
            "executions",
            "seconds",
            "building before",
        ];
        Block::table(&header, rows.collect())
    }

    /// Sums the counts of the layers that run scenarios.
    fn counts(&self) -> Counts {
        let mut sum = Counts::default();
        for (_, outcome) in &self.layers {
            sum.merge(&outcome.counts);
        }
        sum
    }

    fn push_operations(&self, blocks: &mut Vec<Block>) {
        const OUTCOMES: [&str; 4] = ["ok", "failed", "refused", "unknown"];
        let counts = self.counts();
        let functions: BTreeSet<&str> = workloads::ALL
            .iter()
            .flat_map(|w| w.functions.iter().copied())
            .collect();
        let mut never = Vec::new();
        let rows = functions.iter().map(|function| {
            let counted = OUTCOMES.map(|outcome| {
                let name = format!("{function} {outcome}");
                let count = counts.operations.get(&name).copied();
                if count.is_none() && is_possible(function, outcome) {
                    never.push(name);
                }
                count.map_or_else(|| "-".to_owned(), |count| count.to_string())
            });
            [(*function).to_owned()]
                .into_iter()
                .chain(counted)
                .collect()
        });
        let table = Block::table(
            &["operation", "ok", "failed", "refused", "unknown"],
            rows.collect(),
        );
        blocks.push(Block::Heading("Operations and their outcomes".to_owned()));
        blocks.extend(never_occurred_warning(&never));
        blocks.push(table);
    }

    fn push_faults(&self, blocks: &mut Vec<Block>) {
        let with_histories = self
            .layers
            .iter()
            .filter(|(_, outcome)| outcome.histories_checked.is_some());
        let with_histories: Vec<_> = with_histories.collect();
        let mut names: BTreeSet<&str> = faults::names().collect();
        let sum = self.counts();
        names.extend(sum.faults.keys().map(String::as_str));
        let never = names.iter().filter(|name| !sum.faults.contains_key(**name));
        let never: Vec<String> = never.map(|name| (*name).to_owned()).collect();
        let rows = names.iter().map(|name| {
            let counted = with_histories.iter().map(|(_, outcome)| {
                let count = outcome.counts.faults.get(*name);
                count.map_or_else(|| "-".to_owned(), u64::to_string)
            });
            [(*name).to_owned()].into_iter().chain(counted).collect()
        });
        let mut header = vec!["fault"];
        header.extend(with_histories.iter().map(|(name, _)| *name));
        let table = Block::table(&header, rows.collect());
        blocks.push(Block::Heading("Faults".to_owned()));
        blocks.extend(never_occurred_warning(&never));
        blocks.push(Block::Line(format!(
            "{} runs had none.",
            sum.fault_free_runs
        )));
        blocks.push(table);
    }
}

/// Whether a function can have this outcome. Only writes have conditions and unknown outcomes.
fn is_possible(function: &str, outcome: &str) -> bool {
    match outcome {
        "refused" | "unknown" => ["put", "delete"].contains(&function),
        _ => true,
    }
}

fn never_occurred_warning(never: &[String]) -> Option<Block> {
    (!never.is_empty()).then(|| Block::Warning(format!("NEVER OCCURRED: {}", never.join(", "))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render;

    #[test]
    fn report_warns_of_missing_coverage() {
        let mut counts = Counts::default();
        counts.operations.insert("get ok".to_owned(), 41);
        counts.faults.insert("slow body".to_owned(), 42);
        let report = Report {
            layers: vec![
                (
                    "simulation",
                    LayerResult {
                        counts,
                        histories_checked: Some(1),
                        ..LayerResult::default()
                    },
                ),
                ("fuzz", LayerResult::not_run("no <tool>".to_owned())),
            ],
            ..Report::default()
        };
        assert_eq!(report.headline(), "nothing found (1 of 2 layers skipped)");
        let text = render::text(&report.blocks());
        assert!(text.contains("skipped: no <tool>"), "{text}");
        let never: Vec<&str> = text
            .lines()
            .filter(|line| line.contains("NEVER OCCURRED"))
            .collect();
        assert_eq!(never.len(), 2, "{text}");
        assert!(
            never[0].contains("delete unknown") && !never[0].contains("get ok"),
            "{text}"
        );
        assert!(!never[0].contains("list refused"), "{text}");
        assert!(
            never[1].contains("truncated body") && !never[1].contains("slow body"),
            "{text}"
        );
    }
}
