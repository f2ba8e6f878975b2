//! The memory of the reports that clients have yet to read: metrics, diagnostics and the state of the cluster.
//!
//! Reports have a limit of their own, since an operator needs them most while the bodies in flight are full.

use axum::{body::to_bytes, response::Response};
use bytes::Bytes;
use http_body::Body as _;
use trandb_common::ErrorCode;
use trandb_database::ceiling::{Ceiling, Counted, Pool, Share};

use crate::rejection::Rejection;

const PATHS: [&str; 5] = ["/metrics", "/cluster", "/activity", "/diagnostics", "/slow"];

/// Smaller reports are bounded by the number of connections.
const UNCOUNTED_BYTES_MAX: u64 = 16 << 10;

/// The room for reports. Clones share it.
#[derive(Debug, Clone)]
pub struct Reports(Pool);

impl Reports {
    /// Creates the room of a process with this `ceiling`.
    pub fn under(ceiling: &Ceiling) -> Self {
        Self(ceiling.pool(Share::REPORTS))
    }

    /// Returns the room if the route `path` sends a report.
    pub fn for_path(&self, path: &str) -> Option<Self> {
        PATHS.contains(&path).then(|| self.clone())
    }

    /// Counts the body of `report` until it is sent, or refuses it.
    pub async fn admit(self, report: Response) -> Result<Response, Rejection> {
        let size = report.body().size_hint().lower();
        if size <= UNCOUNTED_BYTES_MAX {
            return Ok(report);
        }
        let permit = self.0.try_take(size).ok_or_else(|| {
            let detail = "Other clients have yet to read their reports. Retry later, and look for a stalled monitor.";
            Rejection::new(ErrorCode::Overloaded, detail)
        })?;
        let (head, body) = report.into_parts();
        // The body is in memory: reading it cannot fail.
        let bytes = to_bytes(body, usize::MAX).await.unwrap_or_default();
        let counted = Bytes::from_owner(Counted(bytes, permit));
        Ok(Response::from_parts(head, counted.into()))
    }
}
