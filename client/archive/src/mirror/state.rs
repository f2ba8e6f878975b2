//! The state of a mirror, which is a key of its target.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use trandb_backup::{RESTORE_KEY, changes::Position};
use trandb_client::{
    Check, Client, Key, Mutation, TransactionOps, Value, Version,
    claim::{Claim, ClaimAction},
    predicate::Predicates,
};

use crate::{
    database::{Database, Fate},
    error::{Error, MirrorError},
    time::Time,
};

/// The key of the target that holds the state.
pub const STATE_KEY: &str = "trandb/mirror";

/// The longest commit that does not count as slow.
const PROMPT_COMMIT_MAX: Duration = Duration::from_secs(2);

/// Whether `key` belongs to a mirror or to a restore. It describes its own database, so no mirror or repair copies it.
pub fn is_bookkeeping(key: &Key) -> bool {
    [STATE_KEY, RESTORE_KEY].contains(&key.as_str())
}

/// The state of a mirror. It changes in the same transactions as the mirrored keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorState {
    /// A release that cannot promote held keys knows only the alias, and so refuses this state.
    #[serde(rename = "key_prefix", alias = "prefix")]
    pub(super) prefix: String,
    /// The id after which the watch continues; `None` until a copy of all keys is complete.
    pub(super) cursor: Option<String>,
    /// The time of the cursor, in milliseconds since 1970.
    pub(super) time: u64,
    /// The source's steady time of the cursor.
    pub(super) steady_time: Option<u64>,
    /// Set while the target has a part of the changes between the cursor and this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) partial_until: Option<u64>,
    /// Whether the source is itself a mirror, which was incomplete at the cursor.
    #[serde(default)]
    pub(super) is_source_incomplete: bool,
    /// Whether the source was being restored at the cursor.
    #[serde(default)]
    pub(super) is_source_being_restored: bool,
    /// Set once a promotion has begun: the last key whose expiry it has started, or the empty text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) promoted_through: Option<String>,
    /// Whether no key has a [postponed](super::expiry) time to live.
    #[serde(default)]
    pub(super) has_true_ttls: bool,
    /// The source and the target when the copy began.
    #[serde(default)]
    pub(super) source: Database,
    #[serde(default)]
    pub(super) target: Database,
    #[serde(default)]
    pub(super) writer: Writer,
}

/// The value of [`STATE_KEY`] after the promotion of a prefix. Without it the prefix would look like a new target
/// whenever its clients have emptied it, and a supervisor's restart would make it a mirror again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Promotion {
    promoted_prefix: String,
    source: Database,
    target: Database,
}

/// The process that writes a mirror.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Writer {
    /// The previous writer's term plus one. A state with a lower term has been brought back by a crash of the target.
    pub(super) term: u64,
    pub(super) id: String,
}

impl MirrorState {
    /// Reads the state of the mirror in `target`, and checks that its keys are those of one moment of the source.
    pub async fn check(target: &Client) -> Result<Self, Error> {
        let target = Target::open(target).await?;
        target.check_moment()?;
        let state = target.state.unwrap_or_default();
        // A shard that is down may have lost its keys. A listing needs all shards.
        target
            .client
            .list(&state.prefix)
            .limit(1)
            .await
            .map_err(Error::Target)?;
        Ok(state)
    }

    /// Parses the value of [`STATE_KEY`]; `None` if it is something else.
    pub fn parse(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }

    /// The prefix of the mirrored keys.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Whether some of the mirrored keys may have this prefix.
    pub(super) fn overlaps(&self, prefix: &str) -> bool {
        self.prefix.starts_with(prefix) || prefix.starts_with(&self.prefix)
    }

    /// Whether a mirror or a promotion has written this value of [`STATE_KEY`].
    pub fn is_own_value(value: &[u8]) -> bool {
        Self::parse(value).is_some() || serde_json::from_slice::<Promotion>(value).is_ok()
    }

    /// The moment of the source that the mirror has reached.
    pub fn time(&self) -> Time {
        Time(self.time)
    }

    /// Whether the mirrored keys matched one moment of the source when this state was written. The regular backups of a
    /// server read the same fields.
    pub fn is_consistent(&self) -> bool {
        self.cursor.is_some()
            && self.partial_until.is_none()
            && !self.is_source_incomplete
            && !self.is_source_being_restored
    }

    /// Takes note of the value that a key has in the source. Only [bookkeeping keys](is_bookkeeping) matter.
    pub(super) fn note_key_of_source(&mut self, key: &Key, value: Option<&Value>) {
        match key.as_str() {
            STATE_KEY => {
                let of_source = value.and_then(|value| Self::parse(value.as_bytes()));
                self.is_source_incomplete = of_source.is_some_and(|state| !state.is_consistent());
            }
            RESTORE_KEY => self.is_source_being_restored = value.is_some(),
            _ => {}
        }
    }

    pub(super) fn position(&self) -> Option<Position> {
        Some(Position {
            cursor: self.cursor.clone()?,
            time: self.time,
            steady_time: self.steady_time,
            followed_ms: 0,
        })
    }
}

/// The target, with the state that this process has last read or written.
pub(super) struct Target<'a> {
    pub(super) client: &'a Client,
    pub(super) claim: Option<&'a Claim>,
    pub(super) database: Database,
    pub(super) state: Option<MirrorState>,
    promotion: Option<Promotion>,
    pub(super) version: Option<Version>,
    /// A time to live counts from its commit. So a slow commit may have made some too long, and a sweep is due.
    pub(super) had_slow_commit: bool,
    /// Whether the source was being restored when this attempt began. `None` if the changes tell that, or if the
    /// source's token may not read it.
    pub(super) is_source_being_restored: Option<bool>,
}

pub(super) fn state_key() -> Key {
    Key::new(STATE_KEY).expect("a legal key")
}

fn to_value(state: &impl Serialize) -> Value {
    let json = serde_json::to_vec(state).expect("the state is plain data");
    Value::try_from(json).expect("the state is small")
}

impl<'a> Target<'a> {
    pub(super) async fn open(client: &'a Client) -> Result<Self, Error> {
        let entry = client.get(STATE_KEY).await.map_err(Error::Target)?;
        let promotion = entry
            .as_ref()
            .and_then(|entry| serde_json::from_slice(&entry.value).ok());
        let state = entry
            .as_ref()
            .filter(|_| promotion.is_none())
            .map(|entry| MirrorState::parse(&entry.value).ok_or(MirrorError::UnknownState));
        Ok(Self {
            client,
            claim: None,
            state: state.transpose()?,
            promotion,
            version: entry.map(|entry| entry.version),
            had_slow_commit: false,
            is_source_being_restored: None,
            database: Database::of(client).await.map_err(Error::Target)?,
        })
    }

    /// The fate of the target's data since the copy began.
    pub(super) fn fate(&self) -> Fate {
        let state = self.state.as_ref();
        state.map_or(Fate::Unknown, |state| {
            self.database.fate_since_copy(&state.target)
        })
    }

    /// Whether this database was a mirror of `prefix` in `source`, and has been promoted.
    pub(super) fn was_promoted(&self, prefix: &str, source: &Database) -> bool {
        self.promotion.as_ref().is_some_and(|promotion| {
            promotion.promoted_prefix == prefix
                && source.fate_since(&promotion.source) != Fate::Replaced
                && self.database.fate_since(&promotion.target) != Fate::Replaced
        })
    }

    /// Checks that the keys are those of one moment of the source.
    pub(super) fn check_moment(&self) -> Result<(), MirrorError> {
        match &self.state {
            None => Err(MirrorError::NoMirror),
            Some(_) if self.fate() == Fate::Recovered => Err(MirrorError::TargetRecovered),
            Some(_) if self.fate() == Fate::Replaced => Err(MirrorError::ForeignState),
            Some(state) if !state.is_consistent() => Err(MirrorError::Incomplete),
            Some(_) => Ok(()),
        }
    }

    /// Commits `writes`, and keeps the state.
    pub(super) async fn write(&mut self, writes: Vec<Mutation>) -> Result<(), Error> {
        self.commit_with(writes, self.state.as_ref().map(to_value))
            .await
    }

    /// Commits `writes` with a new state. It fails with [`MirrorError::Overtaken`] if the state is no longer the one
    /// that was last read or written.
    pub(super) async fn commit(
        &mut self,
        writes: Vec<Mutation>,
        state: MirrorState,
    ) -> Result<(), Error> {
        self.commit_with(writes, Some(to_value(&state))).await?;
        self.state = Some(state);
        Ok(())
    }

    /// Commits the last `writes` of a promotion, and removes the state. With `leaves_trace`, a prefix gets a
    /// [`Promotion`] in its place.
    pub(super) async fn end(
        &mut self,
        writes: Vec<Mutation>,
        leaves_trace: bool,
    ) -> Result<(), Error> {
        let state = self
            .state
            .as_ref()
            .filter(|state| leaves_trace && !state.prefix.is_empty());
        let promotion = state.map(|state| Promotion {
            promoted_prefix: state.prefix.clone(),
            source: state.source.clone(),
            target: self.database.without_earlier_runs(),
        });
        self.commit_with(writes, promotion.as_ref().map(to_value))
            .await?;
        (self.state, self.promotion) = (None, promotion);
        Ok(())
    }

    /// Commits `writes` with a new value of [`STATE_KEY`].
    async fn commit_with(
        &mut self,
        mut writes: Vec<Mutation>,
        value: Option<Value>,
    ) -> Result<(), Error> {
        let key = state_key();
        writes.retain(|write| !is_bookkeeping(write.key()));
        writes.push(match value {
            Some(value) => Mutation::put(key.clone(), value, None),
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
        let (mut predicates, began) = (Predicates::default(), Instant::now());
        if let Some(claim) = self.claim {
            predicates.set_claim(claim.clone(), ClaimAction::Use);
        }
        match self
            .client
            .commit_under_new_id(&operations, &predicates)
            .await
        {
            Ok(committed) => {
                self.version = committed.version(&key);
                self.had_slow_commit |= began.elapsed() > PROMPT_COMMIT_MAX;
                Ok(())
            }
            Err(error) if error.is_conflict() => Err(MirrorError::Overtaken.into()),
            // Only a change of the expiry fails if its key is missing.
            Err(error) if error.code() == Some("key_not_found") => {
                Err(MirrorError::KeyDeleted.into())
            }
            Err(error) => Err(Error::Target(error)),
        }
    }
}
