//! A brute-force check: tries every set of transactions that may have happened, in every order.

use std::collections::BTreeMap;

use trandb_checker::history::{Outcome, Value};
use trandb_checker::serializability::{
    Consistency, KeyRange, ListOp, RangeOp, RegisterOp, Transaction, Version,
};

/// A serial database that checks whether a transaction can run next.
trait Database: Clone + Default {
    type Op;
    fn run(&mut self, ops: &[Self::Op]) -> bool;
}

#[derive(Clone, Default)]
struct Lists(BTreeMap<Value, Vec<Value>>);

impl Database for Lists {
    type Op = ListOp;

    fn run(&mut self, ops: &[ListOp]) -> bool {
        ops.iter().all(|op| match op {
            ListOp::Append { key, element } => {
                self.0.entry(key.clone()).or_default().push(element.clone());
                true
            }
            ListOp::Read { list: None, .. } => true,
            ListOp::Read {
                key,
                list: Some(list),
            } => self.0.get(key).map_or(&[][..], Vec::as_slice) == list,
        })
    }
}

/// The value of a register, its version if known, and the greatest version so far.
type State = (Option<Value>, Option<Version>, Option<Version>);

#[derive(Clone, Default)]
struct Registers(BTreeMap<Value, State>);

impl Database for Registers {
    type Op = RegisterOp;

    fn run(&mut self, ops: &[RegisterOp]) -> bool {
        let mut own: BTreeMap<&Value, (&Value, Option<Version>)> = BTreeMap::new();
        for op in ops {
            match op {
                RegisterOp::Write {
                    key,
                    value,
                    version,
                } => {
                    own.insert(key, (value, *version));
                }
                RegisterOp::Read { value: None, .. } => {}
                RegisterOp::Read {
                    key,
                    value: Some(value),
                    version,
                } => {
                    if let Some((own, _)) = own.get(key) {
                        if *own != value {
                            return false;
                        }
                        continue;
                    }
                    let state = self.0.entry(key.clone()).or_default();
                    if state.0.as_ref().unwrap_or(&Value::Nil) != value {
                        return false;
                    }
                    // An initially missing register has no version.
                    if state.0.is_none() && version.is_some() {
                        return false;
                    }
                    match (state.1, *version) {
                        (Some(known), Some(version)) if known != version => return false,
                        (_, None) | (Some(_), Some(_)) => {}
                        (None, Some(version)) => {
                            if state.2.is_some_and(|greatest| greatest >= version) {
                                return false;
                            }
                            (state.1, state.2) = (Some(version), Some(version));
                        }
                    }
                }
            }
        }
        for (key, (value, version)) in own {
            let state = self.0.entry(key.clone()).or_default();
            if version.is_some() && state.2 >= version {
                return false;
            }
            *state = (Some(value.clone()), version, version.or(state.2));
        }
        true
    }
}

/// An ordered map. It shares no code with the check, not even the test of a key against a range.
#[derive(Clone, Default)]
pub(super) struct Ordered(BTreeMap<Value, Value>);

impl Ordered {
    /// Runs an operation, and replaces its result with the true one.
    pub(super) fn execute(&mut self, op: &mut RangeOp) {
        match op {
            RangeOp::Read { key, value } => {
                *value = Some(self.0.get(key).cloned().unwrap_or_default());
            }
            RangeOp::Write { key, value } if value.is_nil() => drop(self.0.remove(key)),
            RangeOp::Write { key, value } => drop(self.0.insert(key.clone(), value.clone())),
            RangeOp::ReadRange { range, entries } => {
                let all = self.0.clone().into_iter();
                *entries = Some(all.filter(|(key, _)| covers(range, key)).collect());
            }
            RangeOp::DeleteRange { range } => self.0.retain(|key, _| !covers(range, key)),
            _ => panic!("{op:?}"),
        }
    }
}

fn covers(range: &KeyRange, key: &Value) -> bool {
    let key = key.to_string();
    match range {
        KeyRange::Prefix(prefix) => key.starts_with(prefix),
        KeyRange::Between { start, end } => {
            let text = |bound: &Option<Value>| bound.as_ref().map(Value::to_string);
            (text(start).unwrap_or_default()..text(end).unwrap_or("~".to_owned())).contains(&key)
        }
        _ => panic!("{range:?}"),
    }
}

impl Database for Ordered {
    type Op = RangeOp;

    fn run(&mut self, ops: &[RangeOp]) -> bool {
        ops.iter().all(|op| {
            let mut executed = op.clone();
            self.execute(&mut executed);
            executed == *op
                || matches!(
                    op,
                    RangeOp::Read { value: None, .. } | RangeOp::ReadRange { entries: None, .. }
                )
        })
    }
}

fn must_precede<M>(one: &Transaction<M>, two: &Transaction<M>, consistency: Consistency) -> bool {
    let session = consistency >= Consistency::StrongSessionSerializable
        && one.process == two.process
        && one.id < two.id;
    let real_time = consistency == Consistency::StrictSerializable
        && matches!((one.interval, two.interval), (Some(one), Some(two)) if one.ret < two.call);
    one.outcome == Outcome::Ok && (session || real_time)
}

fn extend<D: Database>(
    database: &D,
    left: &[&Transaction<D::Op>],
    consistency: Consistency,
) -> bool {
    let needed = |one: &&Transaction<D::Op>| one.outcome == Outcome::Ok;
    if !left.iter().any(needed) {
        return true;
    }
    left.iter().enumerate().any(|(place, next)| {
        // Omitted transactions never run. Later ones must not be required to run earlier.
        let mut rest = left.to_vec();
        rest.remove(place);
        if rest
            .iter()
            .any(|other| must_precede(other, next, consistency))
        {
            return false;
        }
        let mut database = database.clone();
        database.run(&next.ops) && extend(&database, &rest, consistency)
    })
}

fn is_legal<D: Database>(transactions: &[Transaction<D::Op>], consistency: Consistency) -> bool {
    let may: Vec<&Transaction<D::Op>> = transactions
        .iter()
        .filter(|one| one.outcome != Outcome::Failed)
        .collect();
    extend(&D::default(), &may, consistency)
}

pub(crate) fn lists_are_legal(
    transactions: &[Transaction<ListOp>],
    consistency: Consistency,
) -> bool {
    is_legal::<Lists>(transactions, consistency)
}

pub(crate) fn registers_are_legal(
    transactions: &[Transaction<RegisterOp>],
    consistency: Consistency,
) -> bool {
    is_legal::<Registers>(transactions, consistency)
}

pub(crate) fn ranges_are_legal(
    transactions: &[Transaction<RangeOp>],
    consistency: Consistency,
) -> bool {
    is_legal::<Ordered>(transactions, consistency)
}
