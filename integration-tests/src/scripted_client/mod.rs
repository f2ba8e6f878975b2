//! A client that executes the steps of a schedule and records them.

mod transact;

use std::{collections::BTreeMap, time::Duration};

use tokio::time::{sleep, timeout};
use trandb_client::{Client, Error, ListPage, Value, Version};

use crate::{
    counts::Tally,
    faults::network::{Backend, ClientTransport},
    recorder::{Caller, Completion, Invocation, PendingOperation, Precondition, Recorder},
    workloads::{Call, Condition, Delivery, NetworkFault, Step, content},
};

/// A recording client with its own transport.
#[derive(Debug)]
pub struct ScriptedClient<D> {
    client: Client,
    transport: ClientTransport<D>,
    caller: Caller,
    process: i64,
    recorder: Recorder,
    tally: Tally,
    last_seen: BTreeMap<String, (String, Version)>,
    writes_with_ids: bool,
}

impl<D: Backend> ScriptedClient<D> {
    /// Creates a client that sends its requests through `transport`.
    pub fn new(
        client: Client,
        transport: ClientTransport<D>,
        caller: Caller,
        recorder: Recorder,
        tally: Tally,
    ) -> Self {
        Self {
            client,
            transport,
            caller,
            process: recorder.new_process(),
            recorder,
            tally,
            last_seen: BTreeMap::new(),
            writes_with_ids: false,
        }
    }

    /// Sets whether plain writes have transaction ids.
    #[must_use]
    pub fn with_write_ids(mut self, writes_with_ids: bool) -> Self {
        self.writes_with_ids = writes_with_ids;
        self
    }

    /// Executes one step.
    pub async fn run_step(&mut self, step: &Step) {
        sleep(Duration::from_millis(u64::from(step.think_ms))).await;
        match &step.call {
            Call::List { prefix, limit } => self.list(prefix, *limit, &step.delivery).await,
            Call::Transaction(plan) => self.transact(plan, &step.delivery).await,
            call => {
                let invocation = self.to_invocation(call);
                self.invoke(invocation, step.delivery.clone()).await;
            }
        }
    }

    /// Lists all pages. Each is an operation of its own, and a fault hits the first.
    pub async fn list(&mut self, prefix: &str, limit: usize, delivery: &Delivery) {
        let mut after = None;
        let mut delivery = delivery.clone();
        loop {
            let invocation = Invocation::List {
                prefix: prefix.to_owned(),
                after,
                limit,
            };
            match self.invoke(invocation, delivery.clone()).await {
                Completion::Page(ListPage {
                    next: Some(next), ..
                }) => {
                    after = Some(next.as_str().to_owned());
                }
                _ => return,
            }
            delivery.fault = None;
        }
    }

    /// Turns a planned call into an invocation, based on the values last seen.
    fn to_invocation(&self, call: &Call) -> Invocation {
        let key = call.keys().first().copied().unwrap_or_default().to_owned();
        let seen = self.last_seen.get(&key);
        let precondition = |condition: Condition| match (condition, seen) {
            (Condition::None, _) => None,
            (Condition::LastSeen, Some((_, version))) => Some(Precondition::Version(*version)),
            (Condition::Absent | Condition::LastSeen, _) => Some(Precondition::Absent),
        };
        match call {
            Call::Get { .. } => Invocation::Get { key },
            Call::Stat { .. } => Invocation::Stat { key },
            Call::Put {
                content, condition, ..
            } => {
                let value = content.text(seen.map(|(value, _)| value.as_str()));
                Invocation::Put {
                    size: content::size_of(&value).unwrap_or_default(),
                    precondition: precondition(*condition),
                    key,
                    value,
                }
            }
            Call::Delete { condition, .. } => Invocation::Delete {
                // The client library has no conditional delete of an absent key.
                precondition: precondition(*condition)
                    .filter(|precondition| *precondition != Precondition::Absent),
                key,
            },
            Call::GetMany { keys } => Invocation::GetMany { keys: keys.clone() },
            Call::List { .. } | Call::Transaction(_) => {
                unreachable!("handled by `run_step`")
            }
        }
    }

    /// Executes and records an operation.
    pub async fn invoke(&mut self, invocation: Invocation, delivery: Delivery) -> Completion {
        let cancel_after = match delivery.fault {
            Some(NetworkFault::CancelledCall { after_ms }) => {
                Some(Duration::from_millis(after_ms.into()))
            }
            _ => None,
        };
        let call = self
            .recorder
            .invoke(self.process, self.caller, invocation.clone());
        self.transport
            .prepare_request(call, invocation.clone(), delivery);
        let sending = self.send(&invocation);
        let completion = match cancel_after {
            None => sending.await,
            Some(time) => timeout(time, sending).await.unwrap_or_else(|_| {
                self.tally.count("call cancelled in time");
                Completion::cancelled(&invocation)
            }),
        };
        self.complete(call, &invocation, completion)
    }

    /// Records a completion and remembers its values.
    fn complete(
        &mut self,
        call: PendingOperation,
        invocation: &Invocation,
        completion: Completion,
    ) -> Completion {
        let completion = self.recorder.complete(call, completion);
        if completion.is_indeterminate() {
            self.process = self.recorder.new_process();
        }
        self.remember(invocation, &completion);
        completion
    }

    async fn send(&self, invocation: &Invocation) -> Completion {
        let client = &self.client;
        let completion = match invocation {
            Invocation::Get { key } => client.get(key.as_str()).await.map(|found| {
                let shown =
                    |entry: trandb_client::Entry| (content::to_text(&entry.value), entry.version);
                Completion::Value(found.map(shown))
            }),
            Invocation::Stat { key } => {
                let found = client.stat(key.as_str()).await;
                found.map(|found| Completion::Stat(found.map(|stat| (stat.version, stat.size))))
            }
            Invocation::Put {
                key,
                value,
                precondition,
                ..
            } => self.put(key, value, *precondition).await,
            Invocation::Delete { key, precondition } => {
                let delete = client.delete(key.as_str());
                let delete = match precondition {
                    Some(Precondition::Version(version)) => delete.if_version(*version),
                    Some(Precondition::Absent) | None => delete,
                };
                let delete = if self.writes_with_ids {
                    delete
                } else {
                    delete.without_id()
                };
                delete.await.map(|()| Completion::Deleted)
            }
            Invocation::List {
                prefix,
                after,
                limit,
            } => {
                let list = client.list(prefix.as_str()).limit(*limit);
                let list = match after {
                    Some(after) => list.after(after.as_str()),
                    None => list,
                };
                list.await.map(Completion::Page)
            }
            Invocation::GetMany { keys } => self.get_many(keys).await,
            Invocation::Transaction(body) => self.commit(body).await,
            Invocation::Status { id } => {
                client.transaction_status(*id).await.map(Completion::Status)
            }
        };
        completion.unwrap_or_else(|error| Completion::from_error(invocation, &error))
    }

    async fn put(
        &self,
        key: &str,
        value: &str,
        precondition: Option<Precondition>,
    ) -> Result<Completion, Error> {
        let bytes = content::to_bytes(value);
        let value = Value::copy_from(&bytes).expect("a legal value");
        let put = self.client.put(key, value);
        let put = match precondition {
            None => put,
            Some(Precondition::Absent) => put.if_absent(),
            Some(Precondition::Version(version)) => put.if_version(version),
        };
        let put = if self.writes_with_ids {
            put
        } else {
            put.without_id()
        };
        put.await.map(Completion::Written)
    }

    fn remember(&mut self, invocation: &Invocation, completion: &Completion) {
        let key = invocation.key().unwrap_or_default();
        match (invocation, completion) {
            (_, Completion::Value(found)) => self.remember_key(key, found.clone()),
            (Invocation::Put { value, .. }, Completion::Written(version)) => {
                self.remember_key(key, Some((value.clone(), *version)));
            }
            (_, Completion::Deleted) => self.remember_key(key, None),
            (Invocation::GetMany { keys }, Completion::Values(values)) => {
                for (key, found) in keys.iter().zip(values) {
                    self.remember_key(key, found.clone());
                }
            }
            (Invocation::Transaction(body), Completion::Committed { versions, reads }) => {
                for (key, found) in body.reads.iter().zip(reads.iter().flatten()) {
                    self.remember_key(key, found.clone());
                }
                for (key, value) in &body.writes {
                    let version = versions.get(key).copied();
                    self.remember_key(key, value.clone().zip(version));
                }
            }
            // Completions without a value keep the last one. A write based on an outdated value fails.
            _ => {}
        }
    }

    fn remember_key(&mut self, key: &str, found: Option<(String, Version)>) {
        match found {
            Some(found) => drop(self.last_seen.insert(key.to_owned(), found)),
            None => drop(self.last_seen.remove(key)),
        }
    }
}

impl Completion {
    /// Completion of a cancelled call.
    fn cancelled(invocation: &Invocation) -> Self {
        let reason = "cancelled by the client".to_owned();
        if invocation.is_write() {
            Self::Unknown(reason)
        } else {
            Self::Failed(reason)
        }
    }
}
