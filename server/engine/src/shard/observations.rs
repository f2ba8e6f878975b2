//! A shard's part of an [optimistic read](crate::OptimisticRead).

use trandb_common::{Key, Version, limits::TRANSACTION_BYTES_MAX};

use crate::{Check, LogTime, Observation, TransactionOps, Unsettled, command::read_bytes};

use super::Shard;

impl Shard {
    pub(super) fn observe(
        &self,
        part: &TransactionOps,
        now: LogTime,
    ) -> Result<Observation, Unsettled> {
        self.check_settled(part.looked_at(), now)?;
        let mut reads: Vec<_> = part.reads.iter().map(|key| self.find(key)).collect();
        let checked = part
            .checks
            .iter()
            .map(|check| self.current_version(&check.key));
        let read = reads.iter().map(|found| Some(found.as_ref()?.version));
        let versions = checked.chain(read).collect();
        let read_bytes = read_bytes(&reads);
        if read_bytes > TRANSACTION_BYTES_MAX as u64 {
            reads.clear();
        }
        Ok(Observation {
            versions,
            reads,
            read_bytes,
            latest: self.version(self.counter),
        })
    }

    /// Checks that the keys have had these versions ever since the shard's latest version was `since`.
    pub(super) fn confirm(
        &self,
        checks: &[Check],
        since: Version,
        now: LogTime,
    ) -> Result<(), Unsettled> {
        self.check_settled(checks.iter().map(|check| &check.key), now)?;
        let has_absent_key = checks.iter().any(|check| check.version.is_none());
        let is_unchanged = since.epoch == self.epoch
            && self.failed_checks(checks).is_empty()
            && !(has_absent_key && self.newest_removed > since.counter);
        is_unchanged.then_some(()).ok_or(Unsettled::Changed)
    }

    /// Checks that no key is about to change, by a prepared write or by its expiry.
    fn check_settled<'a>(
        &self,
        keys: impl Iterator<Item = &'a Key> + Clone,
        now: LogTime,
    ) -> Result<(), Unsettled> {
        if keys
            .clone()
            .any(|key| self.locks.exclusive_holder(key).is_some())
        {
            return Err(Unsettled::Locked);
        }
        if self.entries.expiring_count() == 0 {
            return Ok(());
        }
        let now = self.to_steady_time(now.max(self.clock));
        let is_due = |key: &&Key| self.entries.get(key).is_some_and(|entry| entry.is_due(now));
        let due: Vec<_> = keys.filter(is_due).cloned().collect();
        due.is_empty().then_some(()).ok_or(Unsettled::Due(due))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use trandb_common::Value;

    use super::*;
    use crate::{Command, Condition};

    fn key(number: u8) -> Key {
        Key::new(&number.to_string()).expect("legal")
    }

    /// Puts or deletes a key.
    fn write(shard: &mut Shard, (number, is_put): (u8, bool)) {
        let (key, condition) = (key(number), Condition::default());
        let value = Value::try_from("v").expect("legal");
        let _ = shard.apply(&if is_put {
            Command::Put {
                key,
                value,
                condition,
            }
        } else {
            Command::Delete { key, condition }
        });
    }

    fn writes() -> impl Strategy<Value = Vec<(u8, bool)>> {
        prop::collection::vec((0..3_u8, any::<bool>()), 0..8)
    }

    proptest! {
        #[test]
        fn key_is_never_confirmed_after_a_put(before in writes(), after in writes()) {
            let mut shard = Shard::new(1);
            for step in before {
                write(&mut shard, step);
            }
            let since = shard.version(shard.counter);
            let checks = [Check { key: key(0), version: shard.current_version(&key(0)) }];
            prop_assert_eq!(shard.confirm(&checks, since, LogTime(0)), Ok(()));
            let mut was_put = false;
            for step in after {
                write(&mut shard, step);
                was_put |= step == (0, true);
                prop_assert!(!was_put || shard.confirm(&checks, since, LogTime(0)).is_err());
            }
        }
    }
}
