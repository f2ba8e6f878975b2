//! Writes a group of records with different keys, in as few requests as possible.
//!
//! A refused transaction has written nothing, and does not tell which record is at fault. So its first half is
//! tried, and so on down to a single PUT, whose refusal names the line.

use std::collections::HashSet;

use trandb_client::{
    Check, Client, Error, Key, Mutation, Outcome, TransactionOps, predicate::Predicates,
};
use trandb_common::limits::TRANSACTION_OPERATIONS_MAX;

use crate::{
    failure::Failure,
    io::{export_format::Record, input::NumberedRecord},
};

#[derive(Clone)]
pub(super) struct Writer {
    pub(super) client: Client,
    pub(super) if_absent: bool,
}

/// The effect of a record that is done.
#[derive(Debug, Clone, Copy)]
pub(super) enum Effect {
    Put,
    /// The key had a value and kept it.
    Kept,
}

/// The result of a group.
pub(super) struct Written {
    /// All records in their order. A record has no effect if a failure came first.
    pub(super) records: Vec<(NumberedRecord, Option<Effect>)>,
    pub(super) result: Result<(), Failure>,
}

impl Writer {
    /// The most records in a group. With `--if-absent` each needs a check as well.
    pub(super) fn keys_max(&self) -> usize {
        TRANSACTION_OPERATIONS_MAX / if self.if_absent { 2 } else { 1 }
    }

    pub(super) async fn write(&self, group: Vec<NumberedRecord>) -> Written {
        let mut records: Vec<_> = group.into_iter().map(|record| (record, None)).collect();
        let result = self.write_all(&mut records).await;
        Written { records, result }
    }

    /// Each round finishes a record, or halves the size of the next request.
    async fn write_all(
        &self,
        records: &mut [(NumberedRecord, Option<Effect>)],
    ) -> Result<(), Failure> {
        let mut size = records.len();
        loop {
            let open = records.iter_mut().filter(|(_, effect)| effect.is_none());
            let mut part: Vec<_> = open.take(size).collect();
            let sent: Vec<_> = part.iter().map(|(sent, _)| &sent.record).collect();
            let result = match sent[..] {
                [] => return Ok(()),
                [record] => self.put(record).await,
                _ => self.commit(&sent).await.map(|()| Effect::Put),
            };
            let error = match result {
                Ok(effect) => {
                    for record in part {
                        record.1 = Some(effect);
                    }
                    continue;
                }
                Err(error) => error,
            };
            let is_refusal = error.outcome() == Outcome::NotCommitted && !error.is_retryable();
            if part.len() == 1 || !is_refusal {
                return Err(Failure::from(error).at_line(part[0].0.line));
            }
            let present: HashSet<&Key> = error
                .failed_checks()
                .iter()
                .map(|check| &check.key)
                .collect();
            let tried = part.len();
            part.retain(|(sent, _)| present.contains(&sent.record.key));
            if part.is_empty() {
                size = tried / 2;
            }
            for record in part {
                record.1 = Some(Effect::Kept);
            }
        }
    }

    async fn commit(&self, records: &[&Record]) -> Result<(), Error> {
        let mut operations = TransactionOps::default();
        for Record { key, value, ttl } in records {
            if self.if_absent {
                operations.checks.push(Check {
                    key: key.clone(),
                    version: None,
                });
            }
            operations
                .writes
                .push(Mutation::put(key.clone(), value.clone(), *ttl));
        }
        self.client
            .commit_under_new_id(&operations, &Predicates::default())
            .await?;
        Ok(())
    }

    async fn put(&self, record: &Record) -> Result<Effect, Error> {
        let mut write = self.client.put(&record.key, record.value.clone());
        if let Some(ttl) = record.ttl {
            write = write.ttl(ttl.into());
        }
        if !self.if_absent {
            return write.await.map(|_| Effect::Put);
        }
        match write.if_absent().await {
            Ok(_) => Ok(Effect::Put),
            Err(error) if error.is_conflict() => Ok(Effect::Kept),
            Err(error) => Err(error),
        }
    }
}
