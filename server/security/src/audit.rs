//! The audit log: one line of JSON for each refusal, each administrative request, and each change of a claim.
//!
//! A line has neither the body nor the credentials of its request.

use std::{
    fs::File,
    io::{self, Write},
    net::SocketAddr,
    num::NonZeroU32,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, anyhow};
use http::{Method, Response, StatusCode, request};
use serde_json::{Value, json};
use tracing::warn;
use trandb_common::{
    Problem,
    claim::{Claim, ClaimAction},
};
use trandb_storage::{OpenError, private};
use trandb_telemetry::{logging::LineWriter, metrics::ErrorCodeLabel, rate::LineLimit};

use super::Principal;

/// A flood of refusals or claims must neither fill the disk nor displace the lines of administration.
const LINES_PER_SECOND: NonZeroU32 = NonZeroU32::new(100).expect("not zero");

/// Longer paths and reasons are truncated.
const TEXT_CHARS_MAX: usize = 256;

/// The audit log. It never delays a request.
#[derive(Debug)]
pub struct AuditLog {
    writer: LineWriter,
    refusals: LineLimit,
    claims: LineLimit,
}

impl AuditLog {
    /// Appends to a file, or to standard output if `path` is `-`.
    pub fn open(path: &Path) -> anyhow::Result<Arc<Self>> {
        let report = |dropped| {
            warn!(
                dropped,
                "lines of the audit log were dropped since the start"
            );
        };
        let writer = if path == Path::new("-") {
            LineWriter::start(io::stdout(), report)?
        } else {
            let file = ReopenedFile {
                path: path.to_owned(),
                is_failing: false,
            };
            file.open()
                .map_err(|error| explain(path, error))
                .with_context(|| format!("cannot write {}", path.display()))?;
            LineWriter::start(file, report)?
        };
        Ok(Arc::new(Self {
            writer,
            refusals: LineLimit::new(LINES_PER_SECOND),
            claims: LineLimit::new(LINES_PER_SECOND),
        }))
    }

    /// Waits up to a second until all lines are written.
    pub fn flush(&self) {
        self.writer.flush(Duration::from_secs(1));
    }

    /// Begins the entry of a request. Only admitted administration is logged with its query.
    pub fn begin(
        self: &Arc<Self>,
        head: &request::Parts,
        client: Option<SocketAddr>,
        principal: Principal,
        is_administration: bool,
    ) -> AuditEntry {
        let with_query = head.uri.path_and_query().filter(|_| is_administration);
        let path = with_query.map_or(head.uri.path(), |path| path.as_str());
        AuditEntry {
            log: Arc::clone(self),
            is_administration,
            client,
            principal,
            method: head.method.clone(),
            path: path.chars().take(TEXT_CHARS_MAX).collect(),
            status: None,
            code: None,
            reason: None,
            claim: AuditedClaim::default(),
        }
    }

    /// Logs a client whose certificate has ended its handshake.
    pub fn refuse_certificate(&self, client: Option<SocketAddr>, error: &rustls::Error) {
        if let Some(suppressed) = self.refusals.admit() {
            self.write(json!({ "event": "handshake", "client": client, "reason": error.to_string(), "suppressed": suppressed }));
        }
    }

    fn write(&self, mut line: Value) {
        #[expect(clippy::disallowed_methods, reason = "log lines carry the time")]
        let now = SystemTime::now();
        line["time"] = humantime::format_rfc3339_millis(now).to_string().into();
        // The writer counts its failures.
        let _ = self
            .writer
            .clone()
            .write_all(format!("{line}\n").as_bytes());
    }
}

/// A request that may get a line. The line is written on drop, so that a cancelled request leaves one, too.
pub struct AuditEntry {
    log: Arc<AuditLog>,
    is_administration: bool,
    client: Option<SocketAddr>,
    principal: Principal,
    method: Method,
    path: String,
    status: Option<StatusCode>,
    code: Option<ErrorCodeLabel>,
    reason: Option<String>,
    /// The handler of a transaction gets a clone, because only it knows the body.
    pub claim: AuditedClaim,
}

/// The claim that a request takes or ends.
pub type AuditedClaim = Arc<OnceLock<(Claim, ClaimAction)>>;

impl AuditEntry {
    /// Adds the first sentence of a refusal that precedes the handler.
    #[must_use]
    pub fn with_reason(mut self, refusal: Option<&Problem>) -> Self {
        let sentence = refusal.and_then(|problem| problem.detail.split(". ").next());
        self.reason = sentence.map(|text| text.chars().take(TEXT_CHARS_MAX).collect());
        self
    }

    /// Completes the entry with the response to its request.
    pub fn finish<B>(mut self, response: &Response<B>) {
        self.status = Some(response.status());
        self.code = response.extensions().get().cloned();
    }

    fn write(&self, event: &str, suppressed: u64) {
        self.log.write(json!({
            "event": event,
            "client": self.client,
            "token": self.principal.name(),
            "method": format!("{:.16}", self.method.as_str()),
            "path": self.path,
            "status": self.status.map(u16::from),
            "code": self.code.as_ref().map(|code| &code.0),
            "reason": self.reason,
            "claim": self.claim.get().map(|(claim, _)| claim),
            "action": self.claim.get().map(|(_, action)| action),
            "suppressed": suppressed,
        }));
    }
}

impl Drop for AuditEntry {
    fn drop(&mut self) {
        let is_refusal = matches!(
            self.status,
            Some(
                StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::MISDIRECTED_REQUEST
            )
        );
        if self.is_administration {
            self.write("administration", 0);
        } else if !is_refusal && self.claim.get().is_some() {
            if let Some(suppressed) = self.log.claims.admit() {
                self.write("claim", suppressed);
            }
        } else if is_refusal && let Some(suppressed) = self.log.refusals.admit() {
            self.write("refusal", suppressed);
        }
    }
}

/// Says why the file `path` cannot be opened, and what to do.
fn explain(path: &Path, error: io::Error) -> anyhow::Error {
    let folder = path.parent().filter(|folder| *folder != Path::new(""));
    let folder = folder.unwrap_or(Path::new("."));
    // The folder may be one for all logs of the machine, which must keep its owner.
    if error.kind() == io::ErrorKind::PermissionDenied {
        return anyhow!("{error}: create the file, and give it to the user that runs this process");
    }
    match private::explain(folder, path, "open", error) {
        OpenError::Io { cause, .. } if !folder.exists() => {
            anyhow!("{cause}: create the directory {}", folder.display())
        }
        OpenError::Io { cause, .. } => cause.into(),
        explained => explained.into(),
    }
}

/// A file that is opened for each line, so that it can be rotated without a signal.
struct ReopenedFile {
    path: PathBuf,
    is_failing: bool,
}

impl ReopenedFile {
    fn open(&self) -> io::Result<File> {
        private::file().append(true).open(&self.path)
    }
}

impl Write for ReopenedFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let written = self.open().and_then(|mut file| file.write(line));
        if let Err(error) = &written
            && !self.is_failing
        {
            warn!(%error, "the audit log cannot be written: its lines are dropped");
        }
        self.is_failing = written.is_err();
        written
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
