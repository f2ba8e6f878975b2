//! A key-value store with versions: get, put, append, delete, and conditional writes.

use crate::{
    history::Value,
    linearizability::{
        model::{Decision, Model, Operation, Rank},
        models::{Condition, KvAction, KvOp, appends},
        unique_values::{self, Access, RegisterOperation},
    },
};

/// The guarantees that versions give.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Versions {
    /// Versions are unique per write.
    #[default]
    Opaque,
    /// The versions of a key grow with each write. They are numbers or pairs of numbers. The check
    /// then takes nearly linear time.
    Ordered,
}

/// A key-value store without any values at first.
#[derive(Debug, Clone, Default)]
pub struct Kv {
    /// The guarantees that versions give.
    pub versions: Versions,
    /// The value that missing keys read as, for stores that do not distinguish missing from empty
    /// keys. Appends to missing keys start with it.
    pub absent: Option<Value>,
}

/// The state of a key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Held {
    /// `None` if the key has no value. [`Value::Nil`] if no read shows the value.
    value: Option<Value>,
    /// `None` if the key has no value, or if its write did not return a version.
    version: Option<Value>,
    /// The greatest known version, if versions are ordered.
    latest: Option<Rank>,
}

/// The state of a value that no read shows.
const UNREAD_VALUE: Option<Value> = Some(Value::Nil);

impl Kv {
    /// Returns the text that an append extends.
    fn current_text(&self, held: &Held) -> String {
        let value = held.value.as_ref().or(self.absent.as_ref());
        value.map_or_else(String::new, Value::to_string)
    }

    /// Returns the position of a version in the order of versions, if they are ordered.
    fn version_rank(&self, version: &Value) -> Option<Rank> {
        match (self.versions, version) {
            (Versions::Ordered, Value::Int(number)) => Some((0, *number)),
            (Versions::Ordered, Value::List(numbers)) => match numbers[..] {
                [Value::Int(epoch), Value::Int(counter)] => Some((epoch, counter)),
                _ => None,
            },
            _ => None,
        }
    }

    /// Writes a value. Returns `None` if `version` is not greater than the previous one.
    fn write(&self, held: &Held, value: Value, version: Option<&Value>) -> Option<Held> {
        let latest = version.and_then(|version| self.version_rank(version));
        let in_order = latest.is_none() || latest > held.latest;
        in_order.then(|| Held {
            value: Some(value),
            version: version.cloned(),
            latest: latest.or(held.latest),
        })
    }

    /// Sets the version of the current value if it is unknown. Returns `None` if it is another one.
    fn bind_version(&self, held: &Held, version: &Value) -> Option<Held> {
        match (&held.value, &held.version) {
            (None, _) => None,
            (Some(_), Some(known)) => (known == version).then(|| held.clone()),
            (Some(value), None) => self.write(held, value.clone(), Some(version)),
        }
    }

    fn get(&self, held: &Held, value: Option<&Value>, version: Option<&Value>) -> Option<Held> {
        let present = held.value.as_ref().or(self.absent.as_ref())?;
        if value.is_some_and(|value| value != present) {
            return None;
        }
        version.map_or_else(
            || Some(held.clone()),
            |version| self.bind_version(held, version),
        )
    }

    /// Returns the state if the condition can hold in it.
    fn require(&self, held: &Held, condition: Option<&Condition>) -> Option<Held> {
        match condition {
            None => Some(held.clone()),
            Some(Condition::Absent) => held.value.is_none().then(|| held.clone()),
            Some(Condition::Present) => held.value.is_some().then(|| held.clone()),
            Some(Condition::Version(version)) => self.bind_version(held, version),
        }
    }

    /// Returns the state if the condition can be false in it.
    fn require_not(
        &self,
        held: &Held,
        condition: &Condition,
        current: Option<&Value>,
    ) -> Option<Held> {
        let held = match current {
            None => held.clone(),
            Some(Value::Nil) => held.value.is_none().then(|| held.clone())?,
            Some(version) => self.bind_version(held, version)?,
        };
        let excluded = match condition {
            Condition::Absent => held.value.is_none(),
            Condition::Present => held.value.is_some(),
            // An unknown version may differ from the expected one.
            Condition::Version(version) => held.version.as_ref() == Some(version),
        };
        (!excluded).then_some(held)
    }
}

impl Model for Kv {
    type Op = KvOp;
    type State = Held;
    type Part = Value;

    fn initial(&self) -> Held {
        Held {
            value: None,
            version: None,
            latest: None,
        }
    }

    fn step(&self, held: &Held, op: &KvOp) -> Option<Held> {
        match &op.action {
            KvAction::GetAbsent => held.value.is_none().then(|| held.clone()),
            KvAction::Get { value, version } => self.get(held, value.as_ref(), version.as_ref()),
            KvAction::Put {
                value,
                condition,
                version,
            } => {
                let held = self.require(held, condition.as_ref())?;
                self.write(&held, value.clone(), version.as_ref())
            }
            KvAction::Append(added) => {
                let text = self.current_text(held) + &added.to_string();
                self.write(held, Value::Text(text.into()), None)
            }
            KvAction::AppendTo { before, added } => {
                let text = self.current_text(held);
                if held.value == UNREAD_VALUE || text != before.to_string() {
                    return None;
                }
                self.write(held, Value::Text((text + &added.to_string()).into()), None)
            }
            KvAction::AppendUnseen => self.write(held, Value::Nil, None),
            KvAction::Delete { condition } => {
                let held = self.require(held, condition.as_ref())?;
                Some(Held {
                    value: None,
                    version: None,
                    ..held
                })
            }
            KvAction::ConditionFailed { condition, current } => {
                self.require_not(held, condition, current.as_ref())
            }
        }
    }

    /// A read may reveal the version of an unknown write. This changes the state, but only forbids
    /// later operations. An earlier read of the same state is therefore equally legal.
    fn is_read(&self, op: &KvOp) -> bool {
        match op.action {
            KvAction::GetAbsent | KvAction::Get { .. } | KvAction::ConditionFailed { .. } => true,
            KvAction::Put { .. }
            | KvAction::Append(_)
            | KvAction::AppendTo { .. }
            | KvAction::AppendUnseen
            | KvAction::Delete { .. } => false,
        }
    }

    fn part(&self, op: &KvOp) -> Value {
        op.key.clone()
    }

    fn rank(&self, op: &KvOp) -> Option<Rank> {
        match &op.action {
            KvAction::Put {
                version: Some(version),
                ..
            } => self.version_rank(version),
            _ => None,
        }
    }

    fn refine(&self, part: &[&Operation<KvOp>]) -> Option<Vec<KvOp>> {
        appends::refine(self.absent.as_ref(), part)
    }

    fn decide(&self, part: &[&Operation<KvOp>]) -> Option<Decision> {
        let items: Option<Vec<_>> = part
            .iter()
            .map(|operation| {
                let access = match &operation.op.action {
                    KvAction::GetAbsent if self.absent.is_none() => Access::Read(None),
                    KvAction::Get {
                        value: Some(value),
                        version: None,
                    } => Access::Read(Some(value)),
                    KvAction::Put {
                        value,
                        condition: None,
                        version: None,
                    } => Access::Write(Some(value)),
                    // Versions, conditions and deletes need the search.
                    _ => return None,
                };
                Some(RegisterOperation {
                    interval: operation.interval,
                    unknown: operation.unknown,
                    access,
                })
            })
            .collect();
        unique_values::decide(self.absent.as_ref(), &items?)
    }

    fn describe(&self, op: &KvOp) -> String {
        let key = &op.key;
        match &op.action {
            KvAction::GetAbsent => format!("get {key}: absent"),
            KvAction::Get { value, version } => {
                let value = value
                    .as_ref()
                    .map_or_else(|| "a value".into(), Value::to_string);
                format!("get {key}: {value}{}", format_version(version.as_ref()))
            }
            KvAction::Put {
                value,
                condition,
                version,
            } => format!(
                "put {key} := {value}{}{}",
                format_condition(condition.as_ref()),
                format_version(version.as_ref()),
            ),
            KvAction::Append(added) | KvAction::AppendTo { added, .. } => {
                format!("append {key} += {added}")
            }
            KvAction::AppendUnseen => format!("append {key}"),
            KvAction::Delete { condition } => {
                format!("delete {key}{}", format_condition(condition.as_ref()))
            }
            KvAction::ConditionFailed { condition, current } => {
                let found = match current {
                    None => String::new(),
                    Some(Value::Nil) => ", it is absent".into(),
                    Some(version) => format!(", it has version {version}"),
                };
                format!(
                    "write {key}{} refused{found}",
                    format_condition(Some(condition))
                )
            }
        }
    }
}

fn format_version(version: Option<&Value>) -> String {
    version.map_or_else(String::new, |version| format!(" (version {version})"))
}

fn format_condition(condition: Option<&Condition>) -> String {
    match condition {
        None => String::new(),
        Some(Condition::Absent) => " if absent".into(),
        Some(Condition::Present) => " if present".into(),
        Some(Condition::Version(version)) => format!(" if version {version}"),
    }
}
