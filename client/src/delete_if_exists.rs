//! The delete that tells whether it has found a value.
//!
//! The delete is a transaction with the condition that the key exists. Its outcome is the answer, so every retry gets
//! the same answer.

use trandb_common::predicate::{KeyCondition, Predicates, ValueTest};

use crate::{
    Client, Error, InvalidKey, Key, Mutation, TransactionId, TransactionOps, request::parse_key,
};

impl Client {
    /// Deletes `key`, and returns whether it had a value. The write has an id, so a retry does not change the answer.
    pub async fn delete_if_exists(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<bool, Error> {
        let (operations, predicates) = deletion(parse_key(key)?);
        match self.commit_under_new_id(&operations, &predicates).await {
            Err(error) if error.is_conflict() => Ok(false),
            result => result.map(|_| true),
        }
    }

    /// Like [`delete_if_exists`](Self::delete_if_exists), under the caller's id as in [`commit_as`](Self::commit_as).
    /// A repeat gets the same answer. The error [is a conflict](Error::is_conflict) if the id was aborted.
    pub async fn delete_if_exists_as(
        &self,
        id: TransactionId,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<bool, Error> {
        let (operations, predicates) = deletion(parse_key(key)?);
        match self.commit_with(id, &operations, &predicates).await {
            Err(error) if !error.check_failures().is_empty() => Ok(false),
            result => result.map(|_| true),
        }
    }
}

fn deletion(key: Key) -> (TransactionOps, Predicates) {
    let (mut operations, mut predicates) = (TransactionOps::default(), Predicates::default());
    let exists = KeyCondition::new(0, key.clone(), ValueTest::Exists(true));
    predicates.conditions.push(exists);
    operations.writes.push(Mutation::Delete { key });
    (operations, predicates)
}
