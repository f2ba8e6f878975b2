//! Reports a verdict as text or JSON, an exit code, and a picture of an illegal history.

use std::{
    fmt::{self, Write as _},
    fs,
    io::{self, Write as _},
    path::PathBuf,
    process::ExitCode,
};

use serde_json::{Value as Json, json};
use trandb_checker::{
    Evidence, Verdict,
    escape::{self, Line},
    history::{BadHistory, Operations},
    picture::{Bar, Picture, Window},
};

use crate::{
    args::Arguments,
    check::{CheckResult, SourceLines},
    source::Source,
};

/// The result of a check, ready to be printed.
pub(crate) struct Report {
    name: String,
    model: String,
    result: Result<CheckResult, BadHistory>,
    picture: Option<PathBuf>,
}

impl Report {
    /// Creates a report, and writes the picture if one is wanted.
    pub(crate) fn new(
        arguments: &Arguments,
        source: &Source,
        result: Result<CheckResult, BadHistory>,
    ) -> Self {
        let mut report = Self {
            name: Source::name(arguments),
            model: arguments.model.name(),
            result,
            picture: None,
        };
        if let Some(path) = picture_path(arguments, source)
            && let Ok(checked) = &report.result
            && let Verdict::Illegal(evidence) = &checked.verdict
        {
            match report.draw(arguments, source, checked, evidence) {
                Ok(html) => match fs::write(&path, html) {
                    Ok(()) => report.picture = Some(path),
                    Err(error) => print_error(&format!("{}: {error}", path.display())),
                },
                Err(error) => print_error(&format!("no picture: {error}")),
            }
        }
        report
    }

    /// Reports a history that could not be opened.
    pub(crate) fn unreadable(arguments: &Arguments, reason: String) -> Self {
        Self {
            name: Source::name(arguments),
            model: arguments.model.name(),
            result: Err(BadHistory::whole(reason)),
            picture: None,
        }
    }

    /// Prints verdicts and JSON to standard output, and unusable histories to standard error.
    pub(crate) fn print(&self, as_json: bool) {
        if as_json {
            print_output(&format!("{}\n", escape::json(&self.json().to_string())));
        } else if self.result.is_ok() {
            print_output(&self.to_string());
        } else {
            print_error(&self.to_string());
        }
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        match &self.result {
            Ok(CheckResult {
                verdict: Verdict::Ok,
                ..
            }) => ExitCode::SUCCESS,
            Ok(CheckResult {
                verdict: Verdict::Illegal(_),
                ..
            }) => ExitCode::from(1),
            Ok(CheckResult {
                verdict: Verdict::Unknown(_),
                ..
            })
            | Err(_) => ExitCode::from(2),
        }
    }

    fn draw(
        &self,
        arguments: &Arguments,
        source: &Source,
        checked: &CheckResult,
        evidence: &[Evidence],
    ) -> Result<String, BadHistory> {
        let window = Window::around(evidence, checked.operations);
        let (events, progress) = source.events(arguments)?;
        let mut bars = Vec::new();
        let come_back = checked.format.lets_processes_come_back();
        for completed in Operations::new(events).letting_processes_come_back(come_back) {
            let completed = completed?;
            if window.contains(completed.id) {
                bars.push(Bar::from(&completed));
            }
        }
        progress.finish_and_clear();
        bars.sort_unstable_by_key(|bar| bar.id);
        let picture = Picture {
            name: &self.name,
            model: &self.model,
            operations: checked.operations,
            evidence,
            window: &window,
            bars: &bars,
        };
        Ok(picture.to_string())
    }

    fn json(&self) -> Json {
        let mut object = json!({ "file": self.name, "model": self.model });
        let checked = match &self.result {
            Ok(checked) => checked,
            Err(bad) => {
                object["verdict"] = "unusable".into();
                object["line"] = bad.line.into();
                object["reason"] = bad.reason.as_str().into();
                return object;
            }
        };
        object["format"] = checked.format.name().into();
        object["operations"] = checked.operations.into();
        if let Some(note) = &checked.note {
            object["note"] = note.as_str().into();
        }
        match &checked.verdict {
            Verdict::Ok => object["verdict"] = "legal".into(),
            Verdict::Unknown(reason) => {
                object["verdict"] = "unknown".into();
                object["reason"] = reason.as_str().into();
            }
            Verdict::Illegal(evidence) => {
                let evidence = evidence.iter().map(|e| evidence_json(e, &checked.lines));
                object["verdict"] = "illegal".into();
                object["evidence"] = evidence.collect();
                let picture = self.picture.as_ref().map(|path| path.to_string_lossy());
                object["picture"] = picture.into();
            }
        }
        object
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, model, .. } = self;
        let checked = match &self.result {
            Ok(checked) => checked,
            Err(BadHistory {
                line: Some(line),
                reason,
            }) => {
                return write!(f, "{name}:{line}: {}", Line(reason));
            }
            Err(BadHistory { line: None, reason }) => return write!(f, "{name}: {}", Line(reason)),
        };
        let CheckResult {
            format,
            operations,
            lines,
            verdict,
            note,
        } = checked;
        let what = format!("{name} ({model}, {format}, {operations} operations)");
        match verdict {
            Verdict::Ok => writeln!(f, "legal: {what}")?,
            Verdict::Unknown(reason) => writeln!(f, "unknown: {what}: {}", Line(reason))?,
            Verdict::Illegal(_) => writeln!(f, "illegal: {what}")?,
        }
        if let Some(note) = note {
            writeln!(f, "note: {}", Line(note))?;
        }
        if let Verdict::Illegal(evidence) = verdict {
            for evidence in evidence {
                writeln!(f)?;
                write_evidence(evidence, lines, f)?;
            }
        }
        if let Some(path) = &self.picture {
            writeln!(f, "\npicture: {}", Line(&path.to_string_lossy()))?;
        }
        Ok(())
    }
}

/// Writes the evidence with the process and lines of each operation.
fn write_evidence(
    evidence: &Evidence,
    lines: &[SourceLines],
    f: &mut fmt::Formatter<'_>,
) -> fmt::Result {
    let mut located = evidence.clone();
    for shown in &mut located.operations {
        if let Some(lines) = lines.get(shown.id.0) {
            let mut head = format!("process {}, line {}", lines.process, lines.call);
            match lines.ret {
                Some(line) if line == lines.call => {}
                Some(line) => write!(head, " to {line}")?,
                None => head.push_str(", never returned"),
            }
            shown.text = format!("{head}: {}", shown.text);
        }
    }
    write!(f, "{located}")
}

fn evidence_json(evidence: &Evidence, lines: &[SourceLines]) -> Json {
    let operations = evidence.operations.iter().map(|shown| {
        let lines = lines.get(shown.id.0);
        json!({
            "id": shown.id.0,
            "process": lines.map(|lines| lines.process),
            "line": lines.map(|lines| lines.call),
            "returns_in_line": lines.and_then(|lines| lines.ret),
            "text": shown.text,
            "offending": shown.offending,
        })
    });
    let edges = evidence.edges.iter().map(|edge| {
        json!({
            "from": edge.from.0,
            "to": edge.to.0,
            "kind": edge.kind,
            "reason": edge.reason,
        })
    });
    json!({
        "anomaly": evidence.anomaly,
        "sentence": evidence.sentence,
        "operations": operations.collect::<Vec<_>>(),
        "edges": edges.collect::<Vec<_>>(),
    })
}

fn picture_path(arguments: &Arguments, source: &Source) -> Option<PathBuf> {
    match (&arguments.html, source) {
        _ if arguments.no_html => None,
        (Some(path), _) => Some(path.clone()),
        (None, Source::File(path)) => {
            let mut name = path.clone().into_os_string();
            name.push(".html");
            Some(name.into())
        }
        (None, Source::Stdin | Source::Pipe(_) | Source::Buffered(..)) => None,
    }
}

/// Ignores write errors: a closed pipe does not change the verdict.
fn print_output(text: &str) {
    let _ = io::stdout().lock().write_all(text.as_bytes());
}

fn print_error(text: &str) {
    let _ = writeln!(io::stderr().lock(), "trandb-check: {}", Line(text));
}
