//! Checks of workloads with invariants that need no search, as in Jepsen.
//!
//! Every reported anomaly is certain. Other anomalies may go unnoticed, because an invariant is
//! weaker than a model.
//!
//! Tests: `checker-tests/tests/it/workload.rs`.

pub mod bank;
pub mod counter;
pub mod long_fork;
pub mod set_full;

use crate::evidence::{Evidence, Verdict};

/// Maximum number of pieces of evidence.
const EVIDENCE_MAX: usize = 8;

/// Returns `Ok` if there is no evidence.
fn verdict(mut evidence: Vec<Evidence>) -> Verdict {
    evidence.truncate(EVIDENCE_MAX);
    if evidence.is_empty() {
        Verdict::Ok
    } else {
        Verdict::Illegal(evidence)
    }
}
