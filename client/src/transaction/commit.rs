//! The commit request, and the recovery of its outcome if no response arrives.
//!
//! The request carries an id, so it is safe to retry: the server runs it once. If time runs out
//! without a response, the client asks the server to abort the transaction. The reply is final:
//! either the transaction was already committed, or it never will be.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use http::{Request, Response, header::CONTENT_TYPE};
use tokio::time::{Instant, sleep_until};
use trandb_common::{
    Outcome, Reason, TransactionBody, TransactionId, TransactionOps, Version,
    mutation::parse_integer,
    predicate::{Predicates, RangeRead},
    wire::transaction::{self as wire, CBOR_CONTENT_TYPE},
};

use super::subject::name_subject;
use crate::{
    Check, Client, Entry, Error, InvalidKey, Key, RangePage, TransactionStatus,
    call::FollowsOpenAttempt,
    effect::Effect,
    error::Kind,
    mistakes::refuse_zero_bound,
    request::{build_request, parse_keys},
    response::{self, AttemptError},
    write_age::WriteAge,
};

/// The time to resolve an unknown outcome, after the timeout of the call.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A committed transaction.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Committed {
    id: Option<TransactionId>,
    versions: BTreeMap<Key, Version>,
    reads: Vec<(Key, Option<Entry>)>,
    results: BTreeMap<Key, Bytes>,
    pages: Vec<RangePage>,
    deleted: Vec<u64>,
    results_omitted: bool,
}

impl Committed {
    /// Adds the results that the client has computed.
    pub(super) fn with_results(mut self, results: BTreeMap<Key, Bytes>) -> Self {
        self.results.extend(results);
        self
    }

    /// Returns the transaction's id, or `None` if there was nothing to commit and no request was
    /// sent.
    pub fn id(&self) -> Option<TransactionId> {
        self.id
    }

    /// Returns the version that the transaction gave `key`, or `None` if it did not put it.
    pub fn version(&self, key: &Key) -> Option<Version> {
        self.versions.get(key).copied()
    }

    /// Returns the version of every key that was put.
    pub fn versions(&self) -> &BTreeMap<Key, Version> {
        &self.versions
    }

    /// Returns the new value of a key that was updated, unless the
    /// [results were omitted](Self::results_omitted).
    pub fn result(&self, key: &Key) -> Option<&Bytes> {
        self.results.get(key)
    }

    /// Returns the [result](Self::result) of an addition or a maximum.
    pub fn integer(&self, key: &Key) -> Option<i64> {
        parse_integer(self.result(key)?)
    }

    /// Returns the results of the body's reads in their order, as of the commit and before its
    /// writes.
    pub fn reads(&self) -> &[(Key, Option<Entry>)] {
        &self.reads
    }

    /// Like [`reads`](Self::reads), for the ranges that [`Client::commit_with`] has read.
    pub fn pages(&self) -> &[RangePage] {
        &self.pages
    }

    /// Returns the number of keys that each deleted range had, in the order of the deletions.
    pub fn deleted(&self) -> &[u64] {
        &self.deleted
    }

    /// Returns whether reads, pages, results and numbers of deleted keys are missing. A commit that is sent again
    /// returns them again, unless they exceed the 64 KiB that the server retains.
    pub fn results_omitted(&self) -> bool {
        self.results_omitted
    }
}

impl Client {
    /// Returns the values of `keys` in their order, as one consistent snapshot. A key without a
    /// value yields `None`.
    ///
    /// ```
    /// # use trandb_client::Client;
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/memory.rs"));
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let client = Client::builder().transport(memory::Memory::default()).build()?;
    /// client.put("a", "1").await?;
    /// let found = client.get_many(["a", "b"]).await?;
    /// assert_eq!(found[0].as_ref().expect("a value").value, "1");
    /// assert!(found[1].is_none());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if a key is invalid or repeated, if there are more than 1,024 keys or 16 MiB of
    /// values, and like [`get`](Self::get).
    pub async fn get_many<K: TryInto<Key, Error: Into<InvalidKey>>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<Entry>>, Error> {
        let keys = parse_keys(keys)?;
        match keys.as_slice() {
            [] => return Ok(Vec::new()),
            // A plain read of one key is already consistent, and cheaper.
            [key] => return Ok(vec![self.get(key).await?]),
            _ => {}
        }
        let operations = TransactionOps {
            reads: keys,
            ..TransactionOps::default()
        };
        let committed = self
            .read_at_one_moment(&operations, &Predicates::default())
            .await?;
        Ok(committed
            .reads
            .into_iter()
            .map(|(_, found)| found)
            .collect())
    }

    /// Commits `body` in one request. Most callers use [`transaction`](Self::transaction) or
    /// [`begin`](Self::begin) instead, which build the body.
    ///
    /// # Errors
    ///
    /// The error [is a conflict](Error::is_conflict) if a check failed;
    /// [`failed_checks`](Error::failed_checks) lists them. The outcome is unknown only if no server
    /// could be reached, not even to abort the transaction.
    pub async fn commit(&self, body: TransactionBody) -> Result<Committed, Error> {
        let operations = TransactionOps::from(&**body.operations());
        self.commit_under_new_id(&operations, &Predicates::default())
            .await
    }

    /// Returns a new unique id for [`commit_as`](Self::commit_as).
    pub fn new_id(&self) -> TransactionId {
        self.sender.transaction_ids.next()
    }

    /// Like [`commit`](Self::commit), under an id chosen by the caller. The same body can be sent
    /// again for five minutes, even from another process, and runs once. Each response has the same reads, unless the
    /// [results were omitted](Committed::results_omitted). Each copy must be sent under the same [locks](crate::Lock).
    ///
    /// The server keeps the outcome for that whole time. It frees the outcomes of [`commit`](Self::commit) and of a
    /// [`Transaction`](crate::Transaction) early, so prefer those unless the id is needed.
    ///
    /// # Errors
    ///
    /// Fails like [`commit`](Self::commit), and if another body was sent under the id.
    pub async fn commit_as(
        &self,
        id: TransactionId,
        body: TransactionBody,
    ) -> Result<Committed, Error> {
        self.commit_ops(id, &TransactionOps::from(&**body.operations()))
            .await
    }

    /// Like [`commit_as`](Self::commit_as), with all kinds of writes.
    pub async fn commit_ops(
        &self,
        id: TransactionId,
        operations: &TransactionOps,
    ) -> Result<Committed, Error> {
        self.commit_with(id, operations, &Predicates::default())
            .await
    }

    /// Like [`commit_ops`](Self::commit_ops), with conditions and ranges.
    /// [`check_failures`](Error::check_failures) lists those that do not hold.
    ///
    /// The conditions see the data **before** the writes, unlike those of a [`Transaction`](crate::Transaction). So a
    /// lower bound of 0 beside a subtraction from the same key is refused.
    pub async fn commit_with(
        &self,
        id: TransactionId,
        operations: &TransactionOps,
        predicates: &Predicates,
    ) -> Result<Committed, Error> {
        refuse_zero_bound(operations, predicates)?;
        // Never acknowledged: the server would forget the outcome, and run the caller's next copy again.
        self.send_commit(id, operations, predicates).await
    }

    /// Like [`commit_with`](Self::commit_with), under a new id that is used only by this call. The client then lets
    /// the server forget the outcome.
    pub async fn commit_under_new_id(
        &self,
        operations: &TransactionOps,
        predicates: &Predicates,
    ) -> Result<Committed, Error> {
        refuse_zero_bound(operations, predicates)?;
        Box::pin(self.commit_once(operations, predicates)).await
    }

    /// Like [`commit_under_new_id`](Self::commit_under_new_id), for bounds that the client has computed.
    pub(super) async fn commit_once(
        &self,
        operations: &TransactionOps,
        predicates: &Predicates,
    ) -> Result<Committed, Error> {
        let id = self.new_id();
        let result = self.send_commit(id, operations, predicates).await;
        self.acknowledge_later(id, predicates.home(operations), &result);
        result.map_err(Error::with_drawn_id)
    }

    /// Queues the acknowledgement of a write that has left an outcome at the server.
    pub(crate) fn acknowledge_later<A>(
        &self,
        id: TransactionId,
        home: Key,
        result: &Result<A, Error>,
    ) {
        let is_outcome = |error: &Error| {
            error.is_conflict() || error.is_lock_lost() || error.reason() == Some(Reason::Claimed)
        };
        if !result.as_ref().err().is_none_or(is_outcome) {
            return;
        }
        let pending = &self.sender.pending_acks;
        pending.add(id, home);
        if pending.has_full_batch() {
            let (client, batch, cleanup) =
                (self.clone(), pending.take(), self.sender.cleanups.begin());
            tokio::spawn(async move {
                let _ = client.acknowledge(batch).await;
                drop(cleanup);
            });
        } else if let Some(due) = pending.schedule() {
            let client = self.clone();
            tokio::spawn(async move {
                sleep_until(due).await;
                client.acknowledge_outcomes().await
            });
        }
    }

    /// Lets the server forget the outcomes of this client's writes now. The client does so by itself with each commit,
    /// after 64 writes, and after two seconds. After an error the outcomes stay for their ten minutes.
    pub async fn acknowledge_outcomes(&self) -> Result<(), Error> {
        loop {
            let batch = self.sender.pending_acks.take();
            if batch.is_empty() {
                return Ok(());
            }
            self.acknowledge(batch).await?;
        }
    }

    async fn acknowledge(&self, batch: Vec<wire::Acknowledged>) -> Result<(), Error> {
        let Some(written) = batch.iter().filter_map(|it| Key::new(&it.key).ok()).max() else {
            return Ok(());
        };
        // A transaction needs an operation. This check takes no lock, and a token that may write a key may check any
        // longer key with that prefix.
        let key = Key::new(&format!("{written}\0")).unwrap_or(written);
        let operations = TransactionOps {
            checks: vec![Check {
                key: key.clone(),
                version: None,
            }],
            ..TransactionOps::default()
        };
        let request =
            self.transaction_request(None, &operations, &Predicates::default(), || batch)?;
        match self
            .accepting_partial()
            .send(Some(&key), Effect::Read, request, response::parse_commit)
            .await
        {
            Err(error) if !error.is_conflict() => Err(error),
            _ => Ok(()),
        }
    }

    async fn send_commit(
        &self,
        id: TransactionId,
        operations: &TransactionOps,
        predicates: &Predicates,
    ) -> Result<Committed, Error> {
        let acknowledged = || self.sender.pending_acks.take();
        let mut request =
            self.transaction_request(Some(id), operations, predicates, acknowledged)?;
        let write = self.guard(&mut request).await?;
        let reads = (operations.reads.as_slice(), predicates.range_reads.len());
        let read = |response: &Response<Bytes>| read_committed(response, Some(reads));
        // A repeated response lacks its reads if they were too large to be retained.
        let read_again = |response: &Response<Bytes>| read_committed(response, None);
        let home = predicates.home(operations);
        let sent = self
            .send_with_id(id, &home, request, read, read_again)
            .await;
        write.finish(sent.map_err(|error| name_subject(error, operations, predicates)))
    }

    /// Sends a write that carries `id`, and resolves an unknown outcome. `read_again` reads the response after that.
    pub(crate) async fn send_with_id<A>(
        &self,
        id: TransactionId,
        home: &Key,
        mut request: Request<Bytes>,
        read: impl Fn(&Response<Bytes>) -> Result<A, AttemptError>,
        read_again: impl Fn(&Response<Bytes>) -> Result<A, AttemptError>,
    ) -> Result<A, Error> {
        let age = self.sender.unsettled.age_of(id);
        if !age.is_within_limit() {
            return Err(Error::outcome_expired(id));
        }
        request.extensions_mut().insert(age.clone());
        let read = |response: &Response<Bytes>| {
            if response.extensions().get::<FollowsOpenAttempt>().is_some() {
                self.sender.pending_acks.withhold(id);
            }
            read(response)
        };
        match self
            .send(Some(home), Effect::IdempotentWrite, request.clone(), read)
            .await
        {
            Err(error) if error.outcome() == Outcome::Unknown => {
                self.sender.pending_acks.withhold(id);
                let age = age.for_settling();
                let resolved = self.resolve_outcome(id, &age, error, request, read_again);
                Box::pin(resolved).await.inspect_err(|error| {
                    if error.outcome() == Outcome::Unknown {
                        self.sender.unsettled.add(id, age);
                    }
                })
            }
            sent => sent,
        }
    }

    /// Runs a transaction that only checks and reads, and so needs no id.
    pub(super) async fn read_at_one_moment(
        &self,
        operations: &TransactionOps,
        predicates: &Predicates,
    ) -> Result<Committed, Error> {
        self.refuse_in_function()?;
        let request = self.transaction_request(None, operations, predicates, Vec::new)?;
        let reads = (operations.reads.as_slice(), predicates.range_reads.len());
        let read = |response: &Response<Bytes>| read_committed(response, Some(reads));
        let home = predicates.home(operations);
        let sent = self.send(Some(&home), Effect::Read, request, read).await;
        sent.map_err(|error| name_subject(error, operations, predicates))
    }

    /// Reads a range or one page of it.
    pub(super) async fn read_range(&self, read: RangeRead) -> Result<RangePage, Error> {
        let (operations, mut predicates) = (TransactionOps::default(), Predicates::default());
        predicates.range_reads.push(read);
        let mut committed = self.read_at_one_moment(&operations, &predicates).await?;
        // `read_committed` has counted the pages.
        Ok(committed.pages.remove(0))
    }

    /// Validates a transaction, and builds its request. An invalid transaction takes no acknowledgements.
    fn transaction_request(
        &self,
        id: Option<TransactionId>,
        operations: &TransactionOps,
        predicates: &Predicates,
        acknowledged: impl FnOnce() -> Vec<wire::Acknowledged>,
    ) -> Result<Request<Bytes>, Error> {
        let valid = predicates.validate(operations);
        valid.map_err(|error| Error::invalid(Kind::InvalidTransaction(error)))?;
        let mut request = wire::TransactionRequest::new(id, operations, predicates);
        request.timeout_ms = Some(milliseconds(self.sender.timeout));
        request.acknowledged = acknowledged().into_iter().collect();
        let body = minicbor_serde::to_vec(request).map_err(|error| {
            let what = "the transaction cannot be encoded as CBOR";
            Error::configuration(what, Some(error.to_string().into()))
        })?;
        let head = Request::post("/transactions").header(CONTENT_TYPE, CBOR_CONTENT_TYPE);
        build_request(head, body.into())
    }

    /// Returns the outcome of the transaction `id`, or `None` if the server does not know it.
    /// Outcomes are kept for ten minutes.
    pub async fn transaction_status(
        &self,
        id: TransactionId,
    ) -> Result<Option<TransactionStatus>, Error> {
        let parse = response::parse_transaction_status;
        self.read("", &format!("/transactions/{id}"), parse).await
    }

    /// Aborts the transaction `id`, unless it is already committed.
    ///
    /// After [`TransactionStatus::NotCommitted`] it can never commit, even if its request is still
    /// on the way. The call fails for a write of this client whose outcome has been unknown for nine minutes: the
    /// server may have forgotten its commit.
    pub async fn abort_transaction(&self, id: TransactionId) -> Result<TransactionStatus, Error> {
        let deadline = Instant::now() + self.sender.timeout;
        let age = self.sender.unsettled.age_of(id);
        self.abort_until(id, &age, deadline).await
    }

    async fn abort_until(
        &self,
        id: TransactionId,
        age: &WriteAge,
        deadline: Instant,
    ) -> Result<TransactionStatus, Error> {
        if !age.is_within_limit() {
            return Err(Error::outcome_expired(id));
        }
        let request = Request::post(format!("/transactions/{id}/abort")).extension(age.clone());
        let request = build_request(request, Bytes::new())?;
        let call = self.call(Effect::IdempotentWrite, &request);
        let sent = call.until(deadline).send(response::parse_abort);
        sent.await.map_err(|error| error.with_transaction(id))
    }

    /// Resolves an unknown outcome, if any server can be reached.
    ///
    /// `request` is the one that failed with `error`. It is sent once more if the transaction was
    /// committed.
    async fn resolve_outcome<A>(
        &self,
        id: TransactionId,
        age: &WriteAge,
        error: Error,
        mut request: Request<Bytes>,
        read: impl Fn(&Response<Bytes>) -> Result<A, AttemptError>,
    ) -> Result<A, Error> {
        request.extensions_mut().insert(age.clone());
        let deadline = Instant::now() + RESOLVE_TIMEOUT;
        match self.abort_until(id, age, deadline).await {
            Err(_) if !age.is_within_limit() => Err(Error::outcome_expired(id)),
            Ok(TransactionStatus::NotCommitted) => {
                Err(Error::aborted(id, error).with_subject_of(request.uri()))
            }
            Ok(TransactionStatus::Committed) => {
                let call = self.call(Effect::IdempotentWrite, &request);
                let again = call.until(deadline).send(read);
                again.await.map_err(|_| error.with_transaction(id))
            }
            Ok(TransactionStatus::InProgress) | Err(_) => Err(error.with_transaction(id)),
        }
    }
}

/// `POST /transactions`. If `expected_reads` is given, the response must contain the reads of exactly these
/// keys, and this number of pages.
fn read_committed(
    response: &Response<Bytes>,
    expected_reads: Option<(&[Key], usize)>,
) -> Result<Committed, AttemptError> {
    let body = response::parse_commit(response)?;
    let results = body.results.iter();
    let results = results.filter_map(|result| Some((result.key.clone(), result.value()?)));
    let mut committed = Committed {
        id: Some(body.id),
        versions: body.versions,
        results: results.collect(),
        deleted: body.deleted,
        results_omitted: body.results_omitted,
        ..Committed::default()
    };
    for read in body.reads.into_iter().flatten() {
        match read {
            wire::ReadResult::Key(found) => {
                let entry = found
                    .version
                    .zip(found.value)
                    .map(|(version, value)| Entry {
                        value: value.into_bytes(),
                        version,
                    });
                committed.reads.push((found.key, entry));
            }
            wire::ReadResult::Range(page) => committed.pages.push(page),
            _ => {}
        }
    }
    let has_reads = |(keys, pages): (&[Key], usize)| {
        committed.reads.iter().map(|(key, _)| key).eq(keys) && committed.pages.len() == pages
    };
    if body.outcome != wire::Decision::Committed || !expected_reads.is_none_or(has_reads) {
        let what = "does not belong to this transaction";
        return Err(response::invalid_response(response.status(), what));
    }
    Ok(committed)
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
