//! The shards of a database that has split some of them.
//!
//! A database doubles its shards by splitting one after another (linear hashing; Litwin, 1980). In a doubling from
//! `N`, shard `r` gives the keys with `hash mod 2N = r + N` to its *child*, the new shard `r + N`. So the founding and
//! the present number of shards tell the shard of each key, and `hash mod shards` is true after each whole doubling.

use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};
use trandb_common::Key;
use twox_hash::XxHash3_64;

/// The number of a shard, starting at 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ShardId(pub u16);

impl std::fmt::Display for ShardId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// The division of the keys among the shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Layout {
    founding: NonZeroU16,
    count: NonZeroU16,
}

/// The keys of a shard that has split, or that a split has created: those with `hash mod modulus = shard`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Share {
    /// The shard.
    pub shard: ShardId,
    /// The number of shards at the end of the doubling that has led to this share.
    pub modulus: NonZeroU16,
}

/// The shard that a key has after all possible doublings. It tells the key's shard in every layout of its database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Slot(pub u16);

/// The shares that a split leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Split {
    /// The keys that stay.
    pub parent: Share,
    /// The keys that move.
    pub child: Share,
}

impl From<NonZeroU16> for Layout {
    /// The layout of a new database.
    fn from(count: NonZeroU16) -> Self {
        Self {
            founding: count,
            count,
        }
    }
}

impl Layout {
    /// The most shards that splits may lead to.
    pub const COUNT_MAX: u16 = trandb_common::limits::SHARDS_MAX;

    /// The layout of the same database with `count` shards, and at least the founding ones.
    #[must_use]
    pub fn with_count(self, count: u16) -> Self {
        let count = NonZeroU16::new(count).map_or(self.founding, |count| count.max(self.founding));
        Self { count, ..self }
    }

    /// The number of shards.
    pub fn count(self) -> NonZeroU16 {
        self.count
    }

    /// The number of shards with which the database has begun.
    pub fn founding(self) -> NonZeroU16 {
        self.founding
    }

    /// Whether any shard has split.
    pub fn has_split(self) -> bool {
        self.count != self.founding
    }

    /// The ids of all shards.
    pub fn shards(self) -> impl Iterator<Item = ShardId> + Clone {
        (0..self.count.get()).map(ShardId)
    }

    /// The numbers of shards after whole doublings, from the founding one up to [`COUNT_MAX`](Self::COUNT_MAX).
    pub fn doublings(self) -> impl Iterator<Item = NonZeroU16> {
        let double =
            |count: &NonZeroU16| Some(doubled(*count)).filter(|it| it.get() <= Self::COUNT_MAX);
        std::iter::successors(Some(self.founding), double)
    }

    /// The number of shards after the last whole doubling.
    fn whole(self) -> NonZeroU16 {
        let doublings = (self.count.get() / self.founding.get()).ilog2();
        NonZeroU16::new(self.founding.get() << doublings).unwrap_or(self.founding)
    }

    /// The shard of `key`.
    #[inline]
    pub fn route(self, key: &Key) -> ShardId {
        if !self.has_split() {
            return ShardId(key.shard(self.count));
        }
        self.route_by(|modulus| key.shard(modulus))
    }

    /// The slot of `key`.
    pub fn slot(self, key: &Key) -> Slot {
        Slot(key.shard(self.doublings().last().unwrap_or(self.founding)))
    }

    /// The shard of the keys in `slot`.
    pub fn route_slot(self, slot: Slot) -> ShardId {
        self.route_by(|modulus| slot.0 % modulus)
    }

    fn route_by(self, remainder: impl FnOnce(NonZeroU16) -> u16) -> ShardId {
        let whole = self.whole();
        let shard = remainder(doubled(whole));
        ShardId(if shard < self.count.get() {
            shard
        } else {
            shard - whole.get()
        })
    }

    /// The share of `shard`; `None` if it does not exist, or has all its founding keys.
    pub fn share(self, shard: ShardId) -> Option<Share> {
        let whole = self.whole();
        let is_ahead = shard.0 % whole.get() < self.count.get() - whole.get();
        let modulus = if is_ahead { doubled(whole) } else { whole };
        (shard.0 < self.count.get() && modulus != self.founding).then_some(Share { shard, modulus })
    }

    /// The split that adds the next shard.
    pub fn next_split(self) -> Split {
        let (count, whole) = (self.count.get(), self.whole());
        let share = |shard| Share {
            shard: ShardId(shard),
            modulus: doubled(whole),
        };
        Split {
            parent: share(count - whole.get()),
            child: share(count),
        }
    }

    /// The layout before the last split, if there was one.
    pub fn previous(self) -> Option<Self> {
        self.has_split()
            .then(|| self.with_count(self.count.get() - 1))
    }
}

impl Share {
    /// Whether the key with these bytes belongs to the share.
    pub(crate) fn contains(self, key: &[u8]) -> bool {
        XxHash3_64::oneshot(key) % u64::from(self.modulus.get()) == u64::from(self.shard.0)
    }

    /// Whether the keys in `slot` belong to the share.
    pub(crate) fn contains_slot(self, slot: Slot) -> bool {
        slot.0 % self.modulus == self.shard.0
    }

    /// The number of shards from which on the shard has this share.
    pub(crate) fn since(self) -> u16 {
        let half = (self.modulus.get() / 2).max(1);
        self.shard.0 % half + half + 1
    }

    /// The number of shards that certainly exist if a shard has this share. A child has it before its parent decides.
    pub fn proven_count(self) -> u16 {
        let is_child = self.shard.0 >= self.modulus.get() / 2;
        self.since() - u16::from(is_child)
    }
}

fn doubled(count: NonZeroU16) -> NonZeroU16 {
    count.saturating_add(count.get())
}

/// The shard of `key`. Without splits it is [`Key::shard`].
#[inline]
pub fn route(key: &Key, layout: impl Into<Layout>) -> ShardId {
    layout.into().route(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shard_of(key: &str, shards: u16) -> u16 {
        route(
            &Key::new(key).expect("legal"),
            NonZeroU16::new(shards).expect("not 0"),
        )
        .0
    }

    #[test]
    fn shard_hash_is_xxh3() {
        // XXH3_64bits of "a", from the reference implementation.
        assert_eq!(XxHash3_64::oneshot(b"a"), 0xe6c6_32b6_1e96_4e1f);
        assert_eq!(
            u64::from(shard_of("a", 997)),
            0xe6c6_32b6_1e96_4e1f_u64 % 997
        );
    }

    #[test]
    fn single_shard_owns_every_key() {
        assert_eq!((shard_of("a", 1), shard_of("b", 1)), (0, 0));
    }

    #[test]
    fn similar_keys_spread_evenly() {
        let mut counts = [0_u32; 16];
        for i in 0..16_000 {
            counts[usize::from(shard_of(&format!("user:{i:08}"), 16))] += 1;
        }
        // The mean is 1,000. A uniform hash leaves this range once in a billion runs.
        assert!(counts.iter().all(|n| (800..1200).contains(n)), "{counts:?}");
    }

    #[test]
    fn split_moves_only_the_keys_of_its_child() {
        let keys: Vec<_> = (0..500)
            .map(|i| Key::new(&format!("k{i}")).expect("legal"))
            .collect();
        for founding in [1, 3, 4] {
            let mut before = Layout::from(NonZeroU16::new(founding).expect("not 0"));
            for count in founding + 1..=8 * founding {
                let (after, split) = (before.with_count(count), before.next_split());
                assert_eq!(after.previous(), Some(before));
                for share in [split.parent, split.child] {
                    assert_eq!(
                        (after.share(share.shard), share.since()),
                        (Some(share), count)
                    );
                }
                assert_eq!(
                    [split.parent, split.child].map(Share::proven_count),
                    [count, count - 1]
                );
                assert_eq!(before.share(split.child.shard), None);
                for key in &keys {
                    let (from, to) = (before.route(key), after.route(key));
                    if split.child.contains(key.as_bytes()) {
                        assert_eq!((from, to), (split.parent.shard, split.child.shard));
                    } else {
                        assert_eq!(from, to);
                    }
                    assert!(
                        after
                            .share(to)
                            .is_none_or(|share| share.contains(key.as_bytes()))
                    );
                    if after.doublings().any(|whole| whole == after.count()) {
                        assert_eq!(to.0, key.shard(after.count()));
                    }
                }
                before = after;
            }
        }
    }
}
