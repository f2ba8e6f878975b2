//! The memory of the reports that clients have yet to read: metrics, diagnostics and the state of the cluster.
//!
//! Reports have a limit of their own, since an operator needs them most while the bodies in flight are full.

use std::sync::Arc;

use axum::{body::to_bytes, response::Response};
use bytes::Bytes;
use http_body::Body as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use trandb_common::ErrorCode;

use crate::rejection::Rejection;

const PATHS: [&str; 5] = ["/metrics", "/cluster", "/activity", "/diagnostics", "/slow"];

/// The limit for all reports together.
const BYTES_MAX: u32 = 16 << 20;

/// Smaller reports are bounded by the number of connections.
const UNCOUNTED_BYTES_MAX: u32 = 16 << 10;

/// The room for reports. Clones share it.
#[derive(Debug, Clone)]
pub struct Reports(Arc<Semaphore>);

impl Default for Reports {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(BYTES_MAX as usize)))
    }
}

impl Reports {
    /// Returns the room if the route `path` sends a report.
    pub fn for_path(&self, path: &str) -> Option<Self> {
        PATHS.contains(&path).then(|| self.clone())
    }

    /// Counts the body of `report` until it is sent, or refuses it.
    pub async fn admit(self, report: Response) -> Result<Response, Rejection> {
        let size = u32::try_from(report.body().size_hint().lower()).unwrap_or(u32::MAX);
        if size <= UNCOUNTED_BYTES_MAX {
            return Ok(report);
        }
        let permit = self.0.try_acquire_many_owned(size.min(BYTES_MAX)).map_err(|_| {
            let detail = "Other clients have yet to read 16 MiB of reports. Retry later, and look for a stalled monitor.";
            Rejection::new(ErrorCode::Overloaded, detail)
        })?;
        let (head, body) = report.into_parts();
        // The body is in memory: reading it cannot fail.
        let bytes = to_bytes(body, usize::MAX).await.unwrap_or_default();
        let counted = Bytes::from_owner(Counted {
            bytes,
            _permit: permit,
        });
        Ok(Response::from_parts(head, counted.into()))
    }
}

struct Counted {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
