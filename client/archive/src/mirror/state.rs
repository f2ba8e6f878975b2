//! The state of a mirror, which is a key of its target.

use serde::{Deserialize, Serialize};
use trandb_client::{
    Check, Client, Key, Mutation, TransactionOps, Value, Version, predicate::Predicates,
};

use crate::{error::Error, time::Time};

/// The key of the target that holds the state. A key of the source with this name is not mirrored.
pub const STATE_KEY: &str = "trandb/mirror";

/// The state of a mirror. It changes in the same transactions as the mirrored keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorState {
    pub(super) prefix: String,
    /// The id after which the watch continues; `None` until the first copy is complete.
    pub(super) cursor: Option<String>,
    /// The time of the cursor, in milliseconds since 1970.
    pub(super) time: u64,
    /// Set while the target has a part of the changes between the cursor and this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) partial_until: Option<u64>,
    /// Set once a promotion has begun: the last key whose expiry it has started, or the empty text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) promoted_through: Option<String>,
}

impl MirrorState {
    /// Reads the state of the mirror in `target`; `None` if that is no mirror.
    pub async fn read(target: &Client) -> Result<Option<Self>, Error> {
        Ok(Target::open(target).await?.state)
    }

    /// The moment of the source that the mirror has reached.
    pub fn time(&self) -> Time {
        Time(self.time)
    }

    /// Whether the keys are those of one moment.
    pub fn is_consistent(&self) -> bool {
        self.cursor.is_some() && self.partial_until.is_none()
    }
}

/// The target, with the state that this process has last read or written.
pub(super) struct Target<'a> {
    pub(super) client: &'a Client,
    pub(super) state: Option<MirrorState>,
    pub(super) version: Option<Version>,
    /// Whether the state is one that this process has written.
    pub(super) is_own: bool,
}

pub(super) fn state_key() -> Key {
    Key::new(STATE_KEY).expect("a legal key")
}

impl<'a> Target<'a> {
    pub(super) async fn open(client: &'a Client) -> Result<Self, Error> {
        let entry = client.get(STATE_KEY).await.map_err(Error::Target)?;
        let state = entry
            .as_ref()
            .map(|entry| serde_json::from_slice(&entry.value));
        let unknown = |_| {
            Error::Mirror(format!(
                "the key {STATE_KEY} of the target is not the state of a mirror"
            ))
        };
        Ok(Self {
            client,
            is_own: false,
            state: state.transpose().map_err(unknown)?,
            version: entry.map(|entry| entry.version),
        })
    }

    /// Commits `writes` with a new state, or with none. It fails if another process has changed the state.
    pub(super) async fn commit(
        &mut self,
        mut writes: Vec<Mutation>,
        state: Option<MirrorState>,
    ) -> Result<(), Error> {
        let key = state_key();
        writes.retain(|write| *write.key() != key);
        writes.push(match &state {
            Some(state) => {
                let json = serde_json::to_vec(state).expect("the state is plain data");
                Mutation::put(
                    key.clone(),
                    Value::try_from(json).expect("the state is small"),
                    None,
                )
            }
            None => Mutation::Delete { key: key.clone() },
        });
        let check = Check {
            key: key.clone(),
            version: self.version,
        };
        let operations = TransactionOps {
            checks: vec![check],
            writes,
            ..TransactionOps::default()
        };
        let predicates = Predicates::default();
        match self
            .client
            .commit_under_new_id(&operations, &predicates)
            .await
        {
            Ok(committed) => {
                (self.state, self.version) = (state, committed.version(&key));
                self.is_own = true;
                Ok(())
            }
            Err(error) if error.is_conflict() => Err(Error::Overtaken),
            Err(error) => Err(Error::Target(error)),
        }
    }
}
