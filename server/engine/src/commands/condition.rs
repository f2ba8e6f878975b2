//! Preconditions of a write: `If-Match` and `If-None-Match` of RFC 9110.

use serde::{Deserialize, Serialize};
use trandb_common::Version;

/// The versions that a precondition names.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Tags {
    /// `*`: any version.
    Any,
    /// One of these versions. Empty if the request named only entity tags that are not versions of
    /// TranDB.
    OneOf(Vec<Version>),
}

impl Tags {
    /// Whether `current` is in the set. An absent key (`None`) never is.
    pub fn contain(&self, current: Option<Version>) -> bool {
        match (self, current) {
            (_, None) => false,
            (Self::Any, Some(_)) => true,
            (Self::OneOf(versions), Some(current)) => versions.contains(&current),
        }
    }
}

/// A condition on a key's version, checked atomically with the write.
///
/// The default condition always holds.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Condition {
    /// The current version must be one of these.
    pub if_match: Option<Tags>,
    /// The current version must be none of these.
    pub if_none_match: Option<Tags>,
}

impl Condition {
    /// The key must have this version.
    pub fn version(expected: Version) -> Self {
        Self {
            if_match: Some(Tags::OneOf(vec![expected])),
            if_none_match: None,
        }
    }

    /// The key must be absent.
    pub fn absent() -> Self {
        Self {
            if_match: None,
            if_none_match: Some(Tags::Any),
        }
    }

    /// Whether the condition holds for a key with the version `current`, or for an absent key
    /// (`None`).
    pub fn holds(&self, current: Option<Version>) -> bool {
        self.if_match
            .as_ref()
            .is_none_or(|tags| tags.contain(current))
            && !self
                .if_none_match
                .as_ref()
                .is_some_and(|tags| tags.contain(current))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Version = Version {
        epoch: 1,
        counter: 1,
    };
    const B: Version = Version {
        epoch: 1,
        counter: 2,
    };
    /// The counter of `A` in an earlier epoch.
    const A_BEFORE: Version = Version {
        epoch: 0,
        counter: 1,
    };

    #[test]
    fn default_condition_always_holds() {
        assert!(Condition::default().holds(None));
        assert!(Condition::default().holds(Some(A)));
    }

    #[test]
    fn version_condition_requires_exact_version() {
        let condition = Condition::version(A);
        assert!(condition.holds(Some(A)));
        assert!(!condition.holds(Some(B)));
        assert!(!condition.holds(Some(A_BEFORE)));
        assert!(!condition.holds(None));
    }

    #[test]
    fn absent_condition_requires_no_value() {
        assert!(Condition::absent().holds(None));
        assert!(!Condition::absent().holds(Some(A)));
    }

    #[test]
    fn any_tag_matches_every_value() {
        let condition = Condition {
            if_match: Some(Tags::Any),
            if_none_match: None,
        };
        assert!(condition.holds(Some(B)));
        assert!(!condition.holds(None));
    }

    #[test]
    fn one_matching_tag_is_enough() {
        let condition = Condition {
            if_match: Some(Tags::OneOf(vec![A, B])),
            if_none_match: None,
        };
        assert!(condition.holds(Some(B)));
        let condition = Condition {
            if_match: None,
            if_none_match: Some(Tags::OneOf(vec![A, B])),
        };
        assert!(!condition.holds(Some(B)));
        assert!(condition.holds(None));
    }

    #[test]
    fn foreign_tags_match_nothing() {
        let nothing = Some(Tags::OneOf(Vec::new()));
        assert!(
            !Condition {
                if_match: nothing.clone(),
                if_none_match: None
            }
            .holds(Some(A))
        );
        assert!(
            Condition {
                if_match: None,
                if_none_match: nothing
            }
            .holds(Some(A))
        );
    }

    #[test]
    fn if_match_and_if_none_match_must_both_hold() {
        let condition = Condition {
            if_match: Some(Tags::Any),
            if_none_match: Some(Tags::OneOf(vec![A])),
        };
        assert!(!condition.holds(Some(A)));
        assert!(condition.holds(Some(B)));
        assert!(!condition.holds(None));
    }
}
