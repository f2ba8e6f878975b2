//! The delays and the network fault of a step, as data. `faults::network` draws and injects them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Delays and fault of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// Delay of the request, in milliseconds.
    pub request_ms: u32,
    /// Delay of the response, in milliseconds.
    pub response_ms: u32,
    /// Injected fault, if any.
    pub fault: Option<NetworkFault>,
}

/// A fault between client and server. Times are in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkFault {
    /// The connection is refused: nothing was sent.
    ConnectionRefused,
    /// The request is lost.
    RequestLost {
        /// Whether the client sees no error and runs into its timeout.
        silent: bool,
    },
    /// The request is executed, but its response is lost.
    ResponseLost {
        /// Whether the client sees no error and runs into its timeout.
        silent: bool,
    },
    /// The connection breaks, and the request arrives later.
    LateRequest {
        /// Delay after the error.
        after_ms: u32,
    },
    /// The request arrives twice.
    DuplicateRequest {
        /// Delay of the second copy.
        after_ms: u32,
    },
    /// The body arrives in pieces.
    SlowBody {
        /// Number of pieces.
        pieces: u8,
        /// Pause between pieces.
        pause_ms: u32,
    },
    /// The connection breaks within the body.
    TruncatedBody {
        /// Percentage of the body that arrives.
        percent: u8,
    },
    /// The client drops the call.
    CancelledCall {
        /// Time until it does.
        after_ms: u32,
    },
}

impl NetworkFault {
    /// Name in reports.
    pub fn name(&self) -> &'static str {
        match self {
            Self::ConnectionRefused => "connection refused",
            Self::RequestLost { .. } => "request lost",
            Self::ResponseLost { .. } => "response lost",
            Self::LateRequest { .. } => "late request",
            Self::DuplicateRequest { .. } => "duplicate request",
            Self::SlowBody { .. } => "slow body",
            Self::TruncatedBody { .. } => "truncated body",
            Self::CancelledCall { .. } => "cancelled call",
        }
    }

    /// Whether the request can arrive after the call has returned.
    pub(crate) fn may_outlive_call(&self) -> bool {
        matches!(
            self,
            Self::LateRequest { .. } | Self::DuplicateRequest { .. }
        )
    }
}

impl fmt::Display for NetworkFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())?;
        match self {
            Self::ConnectionRefused => Ok(()),
            Self::RequestLost { silent } | Self::ResponseLost { silent } => {
                f.write_str(if *silent { " silently" } else { "" })
            }
            Self::LateRequest { after_ms }
            | Self::DuplicateRequest { after_ms }
            | Self::CancelledCall { after_ms } => {
                write!(f, " after {after_ms} ms")
            }
            Self::SlowBody { pieces, pause_ms } => {
                write!(f, ": {pieces} pieces, {pause_ms} ms between")
            }
            Self::TruncatedBody { percent } => write!(f, " after {percent} %"),
        }
    }
}

impl fmt::Display for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (out, back) = (self.request_ms, self.response_ms);
        write!(f, "{out} + {back} ms")?;
        match &self.fault {
            Some(fault) => write!(f, ", {fault}"),
            None => Ok(()),
        }
    }
}
