//! The database that is copied, with its model: every state that it has had.

use std::{collections::BTreeMap, time::Duration};

use fastrand::Rng;
use futures_util::TryStreamExt as _;
use trandb_archive::STATE_KEY;
use trandb_backup::Block;
use trandb_client::{Client, Ttl};

use super::site::{Loss, Site, TrueClock};

/// The key that tells the states apart. It has the index of its state.
const SERIAL: &str = "serial";

/// The error of a time to live by roundings and by the time that a copy takes, in milliseconds.
const DEADLINE_ERROR_MS: u64 = 4_000;

/// Values with their deadlines in true time. No key expires within a run.
pub(super) type Keys = BTreeMap<String, (String, Option<u64>)>;

pub(super) struct Source {
    pub(super) site: Site,
    clock: TrueClock,
    pub(super) states: Vec<Keys>,
}

fn entry(key: &str, value: &[u8], ttl: Option<Ttl>, now: u64) -> (String, (String, Option<u64>)) {
    let text = String::from_utf8_lossy(value).into_owned();
    (
        key.to_owned(),
        (text, ttl.map(|ttl| now + 1_000 * u64::from(ttl))),
    )
}

/// The keys of a database at the true time `now`, without the state of a mirror. Some may be missing.
pub(super) async fn keys_of(client: &Client, now: u64) -> Keys {
    let entries: Vec<_> = client
        .accepting_partial()
        .list("")
        .stream_values()
        .try_collect()
        .await
        .expect("all keys");
    let entries = entries.iter().filter(|it| it.key.as_str() != STATE_KEY);
    entries
        .map(|it| entry(it.key.as_str(), &it.value(), it.ttl, now))
        .collect()
}

/// The keys of a moment at the true time `now`.
pub(super) fn keys_in(blocks: impl Iterator<Item = Block>, now: u64) -> Keys {
    blocks
        .flatten()
        .map(|(key, value, ttl)| entry(key.as_str(), value.as_bytes(), ttl, now))
        .collect()
}

/// The index of the state that `keys` claim to be.
pub(super) fn serial(keys: &Keys) -> Option<usize> {
    Some(keys.get(SERIAL)?.0.parse().expect("a number"))
}

/// The values, and whether they expire.
pub(super) fn values(keys: &Keys) -> Vec<(&str, &str, bool)> {
    keys.iter()
        .map(|(key, (value, deadline))| (&**key, &**value, deadline.is_some()))
        .collect()
}

#[track_caller]
pub(super) fn assert_same(found: &Keys, expected: &Keys) {
    assert_eq!(values(found), values(expected));
    for ((key, (_, found)), (_, expected)) in found.iter().zip(expected.values()) {
        let error = found.unwrap_or(0).abs_diff(expected.unwrap_or(0));
        assert!(
            error <= DEADLINE_ERROR_MS,
            "the deadline of {key} is {found:?}, not {expected:?}"
        );
    }
}

/// Writes `keys` into an empty database.
pub(super) async fn fill(client: &Client, keys: &Keys, now: u64) {
    for (key, (value, deadline)) in keys {
        let put = client.put(key, value.clone());
        let put = match deadline {
            Some(deadline) => put.ttl(Duration::from_millis(deadline - now)),
            None => put,
        };
        put.await.expect("written");
    }
}

impl Source {
    pub(super) fn start(clock: TrueClock) -> Self {
        Self {
            site: Site::start("source", clock),
            clock,
            states: vec![Keys::new()],
        }
    }

    pub(super) fn present(&self) -> &Keys {
        self.states.last().expect("there is a first state")
    }

    pub(super) fn last_serial(&self) -> usize {
        self.states.len() - 1
    }

    /// Commits one transaction with several kinds of changes.
    pub(super) async fn write(&mut self, rng: &mut Rng) {
        let (mut keys, text) = (self.present().clone(), self.states.len().to_string());
        let transaction = self.site.client().begin();
        transaction.put(SERIAL, text.clone()).expect("legal");
        keys.insert(SERIAL.to_owned(), (text.clone(), None));
        for number in rng.choose_multiple(0..16, 5) {
            let (key, ttl) = (
                format!("k{number:02}"),
                Duration::from_secs(rng.u64(10_000..20_000)),
            );
            let deadline = Some(self.clock.now() + 1_000 * ttl.as_secs());
            let (sent, after) = match (rng.u8(..6), keys.remove(&key)) {
                (0, _) => (transaction.delete(&key), None),
                (1, Some((value, _))) => (transaction.set_ttl(&key, ttl), Some((value, deadline))),
                (2, Some((value, _))) => (transaction.persist(&key), Some((value, None))),
                (3, _) => (
                    transaction.put_with_ttl(&key, text.clone(), ttl),
                    Some((text.clone(), deadline)),
                ),
                _ => (
                    transaction.put(&key, text.clone()),
                    Some((text.clone(), None)),
                ),
            };
            sent.expect("legal");
            keys.extend(after.map(|after| (key, after)));
        }
        transaction.commit().await.expect("committed");
        self.states.push(keys);
    }

    /// Restarts the database with what `loss` leaves.
    pub(super) async fn lose(&mut self, loss: Loss, rng: &mut Rng) {
        let mut keys = self.present().clone();
        match loss {
            Loss::Changes => {}
            Loss::Writes => keys = self.states[self.last_serial().saturating_sub(2)].clone(),
            Loss::Shard => keys.retain(|_, _| rng.bool()),
            Loss::All => keys.clear(),
        }
        if loss != Loss::All {
            keys.remove(trandb_backup::RESTORE_KEY);
            keys.insert(SERIAL.to_owned(), (self.states.len().to_string(), None));
        }
        let now = self.clock.now();
        self.site
            .restart(loss, async |client| fill(client, &keys, now).await)
            .await;
        self.states.push(keys);
        // The copy has rounded the times to live.
        self.read_back().await;
    }

    /// Takes over the keys that something else has written.
    pub(super) async fn read_back(&mut self) {
        *self.states.last_mut().expect("a state") =
            keys_of(&self.site.client(), self.clock.now()).await;
    }
}
