//! Converts transactions with conditions and ranges for the client, and their results.

use trandb_client::{
    Committed, KeyRange, RangePage, TransactionOps, Update, Value,
    predicate::{
        KeyCondition, Predicates, RangeCheck, RangeDelete, RangeRead, RangeTest, ValueTest,
    },
};

use super::{convert_write, parse_key, refused, text};
use crate::{Condition, Error, Mutation, Page, Results, Transaction, Write};

pub(super) fn convert(transaction: &Transaction) -> Result<(TransactionOps, Predicates), Error> {
    let (mut operations, mut predicates) = (TransactionOps::default(), Predicates::default());
    for (at, condition) in transaction.conditions.iter().enumerate() {
        add_condition(&mut predicates, at, condition)?;
    }
    for (at, prefix) in transaction.range_reads.iter().enumerate() {
        let read = RangeRead::new(at, KeyRange::prefix(prefix), None, false);
        predicates.range_reads.push(read);
    }
    for (at, mutation) in transaction.mutations.iter().cloned().enumerate() {
        operations.writes.push(match mutation {
            Mutation::Put(key, value) => convert_write(&Write::put(key, value))?,
            Mutation::Delete(key) => convert_write(&Write::delete(key))?,
            Mutation::Add(key, amount) => trandb_client::Mutation::Update {
                key: parse_key(&key)?,
                update: Update::Add(amount),
                ttl: None,
            },
            Mutation::DeleteRange(prefix) => {
                let delete = RangeDelete::new(at, KeyRange::prefix(prefix));
                predicates.range_deletes.push(delete);
                continue;
            }
            Mutation::PutInSession {
                key,
                value,
                session,
            } => {
                predicates.join_session(at, parse_key(&key)?, session.parse().map_err(refused)?);
                convert_write(&Write::put(key, value))?
            }
        });
    }
    Ok((operations, predicates))
}

fn add_condition(
    predicates: &mut Predicates,
    at: usize,
    condition: &Condition,
) -> Result<(), Error> {
    let on_key = |key, test| Ok::<_, Error>(KeyCondition::new(at, parse_key(key)?, test));
    let mut on_range = |prefix: &String, test| {
        let check = RangeCheck::new(at, KeyRange::prefix(prefix), test);
        predicates.range_checks.push(check);
        Ok(())
    };
    let condition = match condition {
        Condition::RangeVersion(prefix, version) => {
            let version = version.as_deref().map(str::parse).transpose();
            return on_range(prefix, RangeTest::Version(version.map_err(refused)?));
        }
        Condition::CountAtMost(prefix, most) => {
            return on_range(prefix, RangeTest::CountAtMost(*most));
        }
        Condition::Exists(key, exists) => on_key(key, ValueTest::Exists(*exists))?,
        Condition::Equals(key, value) => {
            let value = Value::try_from(value.clone()).map_err(refused)?;
            on_key(key, ValueTest::Equals(value))?
        }
        Condition::AtLeast(key, least) => on_key(key, ValueTest::Between(*least, i64::MAX))?,
        Condition::AtMost(key, most) => on_key(key, ValueTest::Between(i64::MIN, *most))?,
        Condition::SessionAlive(session) => {
            KeyCondition::session_alive(at, session.parse().map_err(refused)?)
        }
    };
    predicates.conditions.push(condition);
    Ok(())
}

pub(super) fn convert_results(operations: &TransactionOps, committed: &Committed) -> Results {
    let updated = operations.updated();
    Results {
        pages: committed.pages().iter().map(convert_page).collect(),
        sums: updated.filter_map(|key| committed.integer(key)).collect(),
        deleted: committed.deleted().to_vec(),
        is_omitted: committed.results_omitted(),
    }
}

pub(super) fn convert_page(page: &RangePage) -> Page {
    let entries = page.values.iter();
    let entries = entries.map(|entry| (entry.key.as_str().to_owned(), text(&entry.value())));
    Page {
        entries: entries.collect(),
        version: page.range.version.map(|version| version.to_string()),
        next: page.next.as_ref().map(|next| next.as_str().to_owned()),
    }
}
