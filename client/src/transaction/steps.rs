//! The writes of a transaction to one key, with the results that the server would give.

use trandb_common::mutation::{MutationError, parse_integer};

use crate::{Key, Mutation, SessionId, Ttl, Update, Value};

/// One write, as the caller has made it.
#[derive(Debug, Clone)]
pub(super) struct Step {
    pub(super) write: Mutation,
    pub(super) session: Option<SessionId>,
}

impl From<Mutation> for Step {
    fn from(write: Mutation) -> Self {
        Self {
            write,
            session: None,
        }
    }
}

impl Step {
    pub(super) fn delete(key: &Key) -> Self {
        Mutation::Delete { key: key.clone() }.into()
    }

    /// Whether the step is a put or a delete, whose result does not depend on the old value.
    pub(super) fn replaces(&self) -> bool {
        !self.write.is_update() && !self.is_expiry()
    }

    pub(super) fn is_expiry(&self) -> bool {
        matches!(self.write, Mutation::SetTtl { .. })
    }

    pub(super) fn keeps_expiry(&self) -> bool {
        self.write.is_update() || self.write.keeps_ttl()
    }

    pub(super) fn is_delete(&self) -> bool {
        matches!(self.write, Mutation::Delete { .. })
    }

    pub(super) fn update(&self) -> Option<&Update> {
        match &self.write {
            Mutation::Update { update, .. } => Some(update),
            _ => None,
        }
    }

    /// Returns the value after the step.
    pub(super) fn apply(&self, old: Option<&Value>) -> Result<Option<Value>, MutationError> {
        match &self.write {
            Mutation::Update { update, .. } => update.apply(old).map(Some),
            Mutation::SetTtl { .. } => old.cloned().ok_or(MutationError::NoValue).map(Some),
            replacement => Ok(replacement.value().cloned()),
        }
    }
}

/// Whether the key has a value after `steps`, if they succeed.
pub(super) fn leaves_value(steps: &[Step]) -> bool {
    steps.last().is_some_and(|step| !step.is_delete())
}

/// Returns the one write that equals `steps` for any old value. Only steps of one kind have such a write.
pub(super) fn merge(steps: &[Step]) -> Option<Step> {
    let (first, rest) = steps.split_first()?;
    if rest.is_empty() || steps.iter().all(Step::is_expiry) {
        return steps.last().cloned();
    }
    let mut update = first.update()?.clone();
    for step in rest {
        update = match (update, step.update()?) {
            (Update::Add(sum), Update::Add(amount)) => Update::Add(sum.checked_add(*amount)?),
            (Update::Max(one), Update::Max(other)) => Update::Max(one.max(*other)),
            (Update::Append(head), tail @ Update::Append(_)) => {
                Update::Append(tail.apply(Some(&head)).ok()?)
            }
            _ => return None,
        };
    }
    let key = first.write.key().clone();
    Some(
        Mutation::Update {
            key,
            update,
            ttl: None,
        }
        .into(),
    )
}

/// Returns the time to live that `steps` give to a key without an expiry.
pub(super) fn final_ttl(steps: &[Step]) -> Option<Ttl> {
    steps.iter().fold(None, |ttl, step| {
        ttl.filter(|_| step.keeps_expiry()).or(step.write.ttl())
    })
}

/// Whether a put is to keep the expiry, but would take its key out of the session of an earlier step.
pub(super) fn lacks_session(steps: &[Step]) -> bool {
    let writes = || steps.iter().filter(|step| !step.is_expiry());
    writes().zip(writes().skip(1)).any(|(earlier, step)| {
        step.write.keeps_ttl() && earlier.session.is_some() && step.session.is_none()
    })
}

/// Returns the update that turns `old` into `new`, if there is one.
pub(super) fn difference(old: &Value, new: &Value) -> Option<Update> {
    if let Some(suffix) = new.as_bytes().strip_prefix(old.as_bytes()) {
        return suffix.try_into().ok().map(Update::Append);
    }
    let amount = parse_integer(new.as_bytes())?.checked_sub(parse_integer(old.as_bytes())?)?;
    Some(Update::Add(amount)).filter(|add| add.apply(Some(old)).as_ref() == Ok(new))
}
