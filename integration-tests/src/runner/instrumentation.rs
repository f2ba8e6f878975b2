//! The instruments that record a run.

use std::sync::{Arc, OnceLock};

use crate::{counts::Tally, recorder::Recorder, trace::Trace};

/// Recorder, fault counter and trace of a run.
#[derive(Debug, Clone)]
pub(super) struct Instrumentation {
    pub(super) recorder: Recorder,
    pub(super) tally: Tally,
    pub(super) trace: Trace,
    /// The verdict on the [program](crate::programs).
    pub(super) anomaly: Arc<OnceLock<String>>,
}

impl Instrumentation {
    pub(super) fn start() -> Self {
        Self::with_trace(Trace::start())
    }

    pub(super) fn with_trace(trace: Trace) -> Self {
        Self {
            recorder: Recorder::new(trace.clone()),
            tally: Tally::default(),
            anomaly: Arc::default(),
            trace,
        }
    }
}
