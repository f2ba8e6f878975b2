//! Execution of planned transactions. Each attempt is recorded as an operation.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::timeout;
use trandb_client::{
    Check, Committed, Entry, Error, Operations, RetryPolicy, TransactionBody, Value, Write,
};
use trandb_common::Key;

use super::ScriptedClient;
use crate::{
    faults::network::{Backend, ClientTransport},
    recorder::{
        Caller, Completion, Invocation, Observation, PendingOperation, Recorder,
        TransactionInvocation,
    },
    workloads::{Delivery, NetworkFault, Style, Transaction, content},
};

/// Attempts after the first.
const RETRIES_MAX: u32 = 2;

impl<D: Backend> ScriptedClient<D> {
    /// Executes a transaction. A fault hits the commit of the first attempt.
    pub(super) async fn transact(&mut self, plan: &Transaction, delivery: &Delivery) {
        if plan.style == Style::Interactive {
            return self.transact_interactively(plan, delivery).await;
        }
        let unchanged = plan.style == Style::OneShotIfUnchanged;
        let written = plan.writes.iter().filter(|_| unchanged);
        let seen = written.map(|write| {
            let seen = self.last_seen.get(&write.key);
            Observation {
                key: write.key.clone(),
                value: seen.map(|(value, _)| value.clone()),
                version: seen.map(|(_, version)| *version),
            }
        });
        let seen = seen.collect();
        let writes = plan.writes.iter().map(|write| {
            let seen = self
                .last_seen
                .get(&write.key)
                .map(|(value, _)| value.as_str());
            let value = write.content.as_ref().map(|content| content.text(seen));
            (write.key.clone(), value)
        });
        let body = TransactionInvocation {
            observations: seen,
            reads: plan.reads.clone(),
            writes: writes.collect(),
        };
        self.invoke(Invocation::Transaction(body), delivery.clone())
            .await;
    }

    async fn transact_interactively(&mut self, plan: &Transaction, delivery: &Delivery) {
        let attempts = Attempts {
            recorder: &self.recorder,
            transport: &self.transport,
            process: self.process,
            caller: self.caller,
            plan,
            delivery,
            last: Mutex::default(),
        };
        let retries = RetryPolicy::default()
            .max_retries(RETRIES_MAX)
            .min_delay(Duration::from_millis(5));
        let transaction = self.client.transaction(|tx| attempts.run(tx));
        let transaction = transaction.retries(retries).into_future();
        let result = match delivery.fault {
            Some(NetworkFault::CancelledCall { after_ms }) => {
                let time = Duration::from_millis(after_ms.into());
                timeout(time, transaction).await.ok()
            }
            _ => Some(transaction.await),
        };
        let Attempt { call, body, .. } = std::mem::take(&mut *attempts.last());
        let Some(call) = call else { return };
        let invocation = Invocation::Transaction(body);
        let completion = match result {
            Some(Ok(())) => Completion::Committed {
                versions: BTreeMap::new(),
                reads: Some(Vec::new()),
            },
            Some(Err(error)) => Completion::from_error(&invocation, &error),
            None => {
                self.tally.count("call cancelled in time");
                Completion::cancelled(&invocation)
            }
        };
        self.complete(call, &invocation, completion);
    }

    /// Sends a transaction as a single request.
    pub(super) async fn commit(&self, body: &TransactionInvocation) -> Result<Completion, Error> {
        let committed = self.client.commit(to_request_body(body)).await?;
        Ok(to_completion(&committed, body.reads.len()))
    }

    /// Reads several keys atomically.
    pub(super) async fn get_many(&self, keys: &[String]) -> Result<Completion, Error> {
        let found = self.client.get_many(keys.iter().map(String::as_str));
        Ok(Completion::Values(
            found
                .await?
                .iter()
                .map(|entry| entry.as_ref().map(to_text_and_version))
                .collect(),
        ))
    }
}

/// Attempts of one interactive transaction.
struct Attempts<'a, D> {
    recorder: &'a Recorder,
    transport: &'a ClientTransport<D>,
    process: i64,
    caller: Caller,
    plan: &'a Transaction,
    delivery: &'a Delivery,
    last: Mutex<Attempt>,
}

#[derive(Default)]
struct Attempt {
    /// Number of earlier attempts.
    number: usize,
    call: Option<PendingOperation>,
    body: TransactionInvocation,
}

impl<D: Backend> Attempts<'_, D> {
    async fn run(&self, tx: trandb_client::Transaction) -> Result<(), Error> {
        let (call, number) = self.begin();
        let mut body = TransactionInvocation::default();
        // Covers both kinds of reads: a single key, and several at once.
        if let Some((first, others)) = self.plan.reads.split_first() {
            let mut found = vec![tx.get(first.as_str()).await?];
            found.extend(tx.get_many(others.iter().map(String::as_str)).await?);
            let found = self.plan.reads.iter().zip(found);
            body.observations
                .extend(found.map(|(key, value)| Observation {
                    key: key.clone(),
                    value: value.map(|bytes| content::to_text(&bytes)),
                    version: None,
                }));
        }
        let blocked =
            self.plan.if_absent && body.observations.iter().any(|seen| seen.value.is_some());
        for write in self.plan.writes.iter().filter(|_| !blocked) {
            let seen = body.observations.iter().find(|seen| seen.key == write.key);
            let seen = seen.and_then(|seen| seen.value.as_deref());
            let content = write.content.clone();
            let value = content.map(|content| content.for_attempt(number).text(seen));
            match &value {
                Some(value) => tx.put(write.key.as_str(), to_value(value))?,
                None => tx.delete(write.key.as_str())?,
            }
            body.writes.push((write.key.clone(), value));
        }
        self.recorder
            .update_invocation(call, Invocation::Transaction(body.clone()));
        self.last().body = body;
        Ok(())
    }

    /// Starts an attempt. The previous one is recorded as aborted.
    fn begin(&self) -> (PendingOperation, usize) {
        let mut last = self.last();
        let mut delivery = self.delivery.clone();
        if let Some(before) = last.call {
            let conflict = Completion::Aborted("conflict".to_owned());
            self.recorder.complete(before, conflict);
            last.number += 1;
            delivery.fault = None;
        }
        let planned = TransactionInvocation {
            reads: self.plan.reads.clone(),
            ..TransactionInvocation::default()
        };
        last.body = TransactionInvocation::default();
        let invocation = Invocation::Transaction(planned);
        let call = self
            .recorder
            .invoke(self.process, self.caller, invocation.clone());
        last.call = Some(call);
        self.transport.prepare_commit(call, invocation, delivery);
        (call, last.number)
    }

    fn last(&self) -> MutexGuard<'_, Attempt> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn to_request_body(body: &TransactionInvocation) -> TransactionBody {
    let key = |key: &str| Key::new(key).expect("a legal key");
    let checks = body.observations.iter().map(|seen| Check {
        key: key(&seen.key),
        version: seen.version,
    });
    let writes = body.writes.iter().map(|(name, value)| match value {
        Some(value) => Write::Put {
            key: key(name),
            value: to_value(value),
        },
        None => Write::Delete { key: key(name) },
    });
    TransactionBody::new(Operations {
        checks: checks.collect(),
        reads: body.reads.iter().map(|name| key(name)).collect(),
        writes: writes.collect(),
    })
    .expect("a legal transaction")
}

fn to_value(text: &str) -> Value {
    Value::copy_from(&content::to_bytes(text)).expect("a legal value")
}

fn to_text_and_version(entry: &Entry) -> (String, trandb_client::Version) {
    (content::to_text(&entry.value), entry.version)
}

fn to_completion(committed: &Committed, invocation: usize) -> Completion {
    let versions = committed.versions().iter();
    let reads = committed.reads().iter();
    let reads = reads.map(|(_, entry)| entry.as_ref().map(to_text_and_version));
    // A retried request returns no reads.
    let has_reads = committed.reads().len() == invocation;
    Completion::Committed {
        versions: versions
            .map(|(key, version)| (key.to_string(), *version))
            .collect(),
        reads: has_reads.then(|| reads.collect()),
    }
}
