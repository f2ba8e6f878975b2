//! The failures of a call's attempts, as far as they explain its error or end its retries.

use std::collections::BTreeSet;

use crate::error::Kind;

/// The record of one call.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    /// The text of the server's latest error.
    answer: Option<String>,
    /// The text of the latest refusal of a certificate.
    refusal: Option<String>,
    /// The indexes of the endpoints at which a certificate was refused.
    untrusted: BTreeSet<usize>,
}

impl Failures {
    /// Records a failure at the endpoint `index` of `count` endpoints, or at a leader outside of them.
    ///
    /// A refused certificate becomes an ordinary failure to connect, until all endpoints have refused.
    pub(crate) fn record(&mut self, failure: &mut Kind, index: Option<usize>, count: usize) {
        match failure {
            Kind::Problem(..) => self.answer = Some(failure.to_string()),
            Kind::Transport { endpoint, error } if error.is_untrusted => {
                self.untrusted.extend(index);
                error.is_untrusted = self.untrusted.len() == count;
                self.refusal = Some(format!("a refusal of a certificate at {endpoint}"))
                    .filter(|_| !error.is_untrusted);
            }
            _ => {}
        }
    }

    /// Returns the most telling failure. A dead node at the end must not hide the answer of a live node.
    pub(crate) fn most_telling(self) -> Option<String> {
        self.answer.or(self.refusal)
    }
}
