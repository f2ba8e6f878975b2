//! Commands, reads, listings and locks of one shard, compared with a versioned map. The fuzzer `shard` includes this
//! file.

use std::collections::{BTreeMap, BTreeSet};

use trandb_common::{Key, Value, Version};
use trandb_engine::{
    AttemptId, Command, Condition, ListQuery, ReadReply, Reply, Shard, Tags, VersionedValue,
};
use trandb_model::generator::Choices;

const EPOCH: u64 = 3;

/// A few keys, so that steps affect each other. Some are prefixes of others.
const KEYS: [&str; 8] = [
    "a",
    "a/",
    "a/b",
    "a/b/c",
    "b",
    "\u{e4}",
    "\0",
    "a key that is longer than 24 bytes",
];

/// Draws `steps` steps, and panics at the first difference.
pub(crate) fn run(choices: &mut Choices, steps: usize) {
    let mut state = ShardAndModel {
        shard: Shard::new(EPOCH),
        entries: BTreeMap::new(),
        writes: 0,
        locks: BTreeSet::new(),
    };
    for _ in 0..steps {
        state.step(choices);
        state.check_sizes();
    }
}

/// One of the few keys, or now and then a longer one.
fn key(choices: &mut Choices) -> Key {
    let suffix = if choices.one_in(8) {
        "/x".repeat(choices.below(200))
    } else {
        String::new()
    };
    Key::new(&format!("{}{suffix}", choices.pick(&KEYS))).expect("legal")
}

fn keys(choices: &mut Choices) -> Vec<Key> {
    (0..choices.below(3)).map(|_| key(choices)).collect()
}

/// A shard with its expected contents.
struct ShardAndModel {
    shard: Shard,
    entries: BTreeMap<Key, (Value, Version)>,
    writes: u64,
    /// The attempt, the key, and whether the lock is exclusive.
    locks: BTreeSet<(u128, Key, bool)>,
}

impl ShardAndModel {
    fn step(&mut self, choices: &mut Choices) {
        match choices.below(17) {
            0..6 => {
                let bytes_max = *choices.pick(&[40, 40, 600]);
                let value = Value::try_from(vec![*choices.pick(b"xyz"); choices.below(bytes_max)])
                    .expect("legal");
                self.apply(&Command::Put {
                    key: key(choices),
                    value,
                    condition: self.condition(choices),
                });
            }
            6..9 => self.apply(&Command::Delete {
                key: key(choices),
                condition: self.condition(choices),
            }),
            9..12 => self.read(&key(choices)),
            12 | 13 => self.list(&ListQuery {
                after: keys(choices).pop(),
                before: keys(choices).pop(),
                ..ListQuery::new(
                    ["", "a", "a/", "a/b", "ab"][choices.below(5)],
                    choices.below(6),
                )
            }),
            14 => self.lock(choices.below(4) as u128, &keys(choices), &keys(choices)),
            _ => {
                let attempt = choices.below(4) as u128;
                self.shard.unlock(AttemptId(attempt));
                self.locks.retain(|(holder, _, _)| *holder != attempt);
            }
        }
    }

    /// Mostly recent versions, and some of another epoch.
    fn condition(&self, choices: &mut Choices) -> Condition {
        let version = |choices: &mut Choices| Version {
            epoch: EPOCH - u64::from(choices.one_in(10)),
            counter: self.writes.saturating_sub(choices.below(12) as u64),
        };
        let mut tags = || match choices.below(6) {
            0..4 => None,
            4 => Some(Tags::Any),
            _ => Some(Tags::OneOf(
                (0..choices.below(8)).map(|_| version(choices)).collect(),
            )),
        };
        Condition {
            if_match: tags(),
            if_none_match: tags(),
        }
    }

    fn apply(&mut self, command: &Command) {
        let (before, growth) = (self.shard.bytes(), self.shard.growth(command));
        let reply = self.shard.apply(command);
        let (Command::Put { key, condition, .. } | Command::Delete { key, condition }) = command
        else {
            unreachable!("only plain commands are made");
        };
        let current = self.entries.get(key).map(|(_, version)| *version);
        let named = |tags: &Tags| {
            current.is_some_and(|current| match tags {
                Tags::Any => true,
                Tags::OneOf(versions) => versions.contains(&current),
            })
        };
        let holds =
            condition.if_match.iter().all(named) && !condition.if_none_match.iter().any(named);
        if let Some(holder) = self.holder(key, None) {
            assert_eq!(reply, Reply::Locked(holder));
        } else if !holds {
            assert_eq!(reply, Reply::ConditionFailed(current));
        } else if let Command::Put { value, .. } = command {
            self.writes += 1;
            let version = Version {
                epoch: EPOCH,
                counter: self.writes,
            };
            assert_eq!(reply, Reply::Written(version), "the next version");
            self.entries.insert(key.clone(), (value.clone(), version));
        } else {
            assert_eq!(reply, Reply::Deleted);
            self.writes += u64::from(self.entries.remove(key).is_some());
        }
        let after = self.shard.bytes();
        match (reply, growth) {
            (Reply::Locked(_) | Reply::ConditionFailed(_), _) => assert_eq!(after, before),
            (_, 0) => assert!(after <= before, "memory grew although the estimate was 0"),
            (_, growth) => assert_eq!(after, before + growth),
        }
        assert!(growth <= Shard::growth_max(command));
        assert!(Shard::growth_max(command) <= Shard::GROWTH_MAX);
    }

    fn read(&self, key: &Key) {
        let found = self.entries.get(key).cloned();
        let expected = match self.holder(key, Some(true)) {
            Some(holder) => ReadReply::Locked(holder),
            None => {
                ReadReply::Done(found.map(|(value, version)| VersionedValue { value, version }))
            }
        };
        assert_eq!(self.shard.read(key), expected);
    }

    fn list(&self, query: &ListQuery) {
        let is_asked_for = |key: &Key| {
            key.as_str().starts_with(&query.prefix)
                && query
                    .after
                    .as_ref()
                    .is_none_or(|after| key.as_bytes() > after.as_bytes())
                && query
                    .before
                    .as_ref()
                    .is_none_or(|before| key.as_bytes() < before.as_bytes())
        };
        let expected = self
            .entries
            .iter()
            .filter(|(key, _)| is_asked_for(key))
            .take(query.limit);
        let expected =
            expected.map(|(key, (value, version))| (key.clone(), *version, value.len() as u64));
        let listed = self
            .shard
            .list(query)
            .into_iter()
            .map(|row| (row.key, row.version, row.size));
        assert!(listed.eq(expected), "{query:?}");
    }

    fn lock(&mut self, attempt: u128, shared: &[Key], exclusive: &[Key]) {
        let granted = self.shard.lock(AttemptId(attempt), shared, exclusive);
        let others = |key: &Key, only_exclusive: bool| {
            self.locks.iter().any(|(holder, locked, is_exclusive)| {
                *holder != attempt && locked == key && (*is_exclusive || !only_exclusive)
            })
        };
        let busy = exclusive.iter().any(|key| others(key, false))
            || shared.iter().any(|key| others(key, true));
        assert_eq!(granted.is_err(), busy, "{granted:?}");
        if busy {
            return;
        }
        let with = |exclusive| move |key: &Key| (attempt, key.clone(), exclusive);
        self.locks.extend(shared.iter().map(with(false)));
        self.locks.extend(exclusive.iter().map(with(true)));
    }

    /// The smallest attempt that locks `key`, optionally only in the given mode.
    fn holder(&self, key: &Key, exclusive: Option<bool>) -> Option<AttemptId> {
        let holds = |(_, locked, how): &&(u128, Key, bool)| {
            locked == key && exclusive.is_none_or(|wanted| wanted == *how)
        };
        let first = self.locks.iter().find(holds)?;
        Some(AttemptId(first.0))
    }

    fn check_sizes(&self) {
        assert_eq!(self.shard.len(), self.entries.len());
        assert_eq!(self.shard.is_empty(), self.entries.is_empty());
        assert_eq!(self.shard.bytes() == 0, self.entries.is_empty());
    }
}
