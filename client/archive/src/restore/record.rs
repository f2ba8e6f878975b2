//! The record of a restore, which is a key of its target until the restore is verified.

use serde::{Deserialize, Serialize};
use trandb_backup::RESTORE_KEY;
use trandb_client::{
    Check, Client, Key, Mutation, TransactionOps, Value, Version, predicate::Predicates,
};

use crate::{
    archive::MomentPlace,
    digest::Digest,
    error::{Error, RestoreError},
    time::Time,
};

/// The record that identifies the data being restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRecord {
    pub(super) time: Time,
    /// `None` if the origin can be read only once.
    pub(super) contents: Option<Digest>,
    /// `None` for a single backup.
    pub(super) moment: Option<MomentPlace>,
}

impl RestoreRecord {
    /// Reads the record of an unfinished restore.
    pub async fn read(target: &Client) -> Result<Option<Self>, Error> {
        Ok(Self::read_with_version(target)
            .await?
            .map(|(record, _)| record))
    }

    /// The place of the moment in its archive; `None` for a single backup.
    pub fn moment(&self) -> Option<MomentPlace> {
        self.moment
    }

    pub(super) async fn read_with_version(
        target: &Client,
    ) -> Result<Option<(Self, Version)>, Error> {
        let entry = match target.get(RESTORE_KEY).await {
            Ok(Some(entry)) => entry,
            Err(error) if !is_forbidden(&error) => return Err(error.into()),
            _ => return Ok(None),
        };
        let record =
            serde_json::from_slice(&entry.value).map_err(|_| RestoreError::NotEmpty(key()))?;
        Ok(Some((record, entry.version)))
    }

    /// Whether both records are of the same keys.
    pub(super) fn matches(&self, other: &Self) -> bool {
        self.time == other.time
            && self
                .contents
                .zip(other.contents)
                .is_none_or(|(own, other)| own == other)
    }

    /// Replaces the record that has `version`, or creates one. Returns the new version, or `None` if the token may not
    /// write it.
    pub(super) async fn write(
        &self,
        target: &Client,
        version: Option<Version>,
    ) -> Result<Option<Version>, Error> {
        let json = serde_json::to_vec(self).expect("a record is plain data");
        let value = Value::try_from(json).expect("a record is small");
        replace(target, version, Mutation::put(key(), value, None)).await
    }

    /// The condition that the record still has `version`.
    pub(super) fn check(version: Version) -> Check {
        Check {
            key: key(),
            version: Some(version),
        }
    }

    /// Deletes the record that has `version`.
    pub(super) async fn delete(target: &Client, version: Version) -> Result<(), Error> {
        replace(target, Some(version), Mutation::Delete { key: key() })
            .await
            .map(drop)
    }
}

fn key() -> Key {
    Key::new(RESTORE_KEY).expect("a legal key")
}

async fn replace(
    target: &Client,
    version: Option<Version>,
    write: Mutation,
) -> Result<Option<Version>, Error> {
    let operations = TransactionOps {
        checks: vec![Check {
            key: key(),
            version,
        }],
        writes: vec![write],
        ..TransactionOps::default()
    };
    match target
        .commit_under_new_id(&operations, &Predicates::default())
        .await
    {
        Ok(committed) => Ok(committed.version(&key())),
        Err(error) if error.is_conflict() => Err(RestoreError::Overtaken.into()),
        Err(error) if is_forbidden(&error) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// A token may be limited to the keys of its backup.
pub(super) fn is_forbidden(error: &trandb_client::Error) -> bool {
    error.code() == Some("forbidden")
}
