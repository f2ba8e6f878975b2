//! The failures of a call's attempts, as far as they explain its error or end its retries.

use std::collections::BTreeSet;

use trandb_common::ErrorCode;

use crate::{
    effect::Effect,
    error::{Kind, may_retry},
};

/// The record of one call.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    /// The text of the server's latest error.
    answer: Option<String>,
    /// The text of the latest refusal of a certificate.
    refusal: Option<String>,
    /// The indexes of the endpoints at which a certificate was refused, or a foreign response allows no retry.
    broken: BTreeSet<usize>,
    /// The indexes of the endpoints that have another database.
    pub(crate) strangers: BTreeSet<usize>,
    /// Whether the latest failure is final only at its endpoint, and another endpoint has not failed in that way.
    may_bypass: bool,
}

impl Failures {
    /// Records a failure at the endpoint `index` of `count` endpoints, or at a leader outside of them.
    ///
    /// A refused certificate becomes an ordinary failure to connect, until all endpoints are broken.
    pub(crate) fn record(&mut self, failure: &mut Kind, index: Option<usize>, count: usize) {
        self.may_bypass = false;
        match failure {
            Kind::Problem(..) => {
                self.answer = Some(failure.to_string());
                if failure.has_code(ErrorCode::WrongDatabase) {
                    self.strangers.extend(index);
                    self.may_bypass = self.strangers.len() < count;
                }
            }
            Kind::Transport { endpoint, error } if error.is_untrusted => {
                self.broken.extend(index);
                error.is_untrusted = self.broken.len() == count;
                self.refusal = (!error.is_untrusted)
                    .then(|| format!("a refusal of a certificate at {endpoint}"));
            }
            _ if failure.is_foreign() && !may_retry(Effect::Read, failure) => {
                self.broken.extend(index);
                self.may_bypass = self.broken.len() < count;
            }
            _ => {}
        }
    }

    /// Returns whether the call may go on after its `latest` recorded failure.
    pub(crate) fn may_go_on(&self, effect: Effect, latest: &Kind) -> bool {
        let is_harmless = effect != Effect::Write || latest.has_code(ErrorCode::WrongDatabase);
        may_retry(effect, latest) || (self.may_bypass && is_harmless)
    }

    /// Returns the most telling failure. A dead node at the end must not hide the answer of a live node.
    pub(crate) fn most_telling(self) -> Option<String> {
        self.answer.or(self.refusal)
    }
}
