//! The keys of each transaction.
//!
//! Cold transactions have no keys in common, so they never conflict. Hot transactions draw their
//! keys from a Zipf distribution and conflict often: the most frequent key is an eighth of all
//! draws.

use std::num::NonZeroU16;

use anyhow::{Context, ensure};
use trandb_common::Key;
use trandb_engine::{ShardId, route};

use crate::workload::key_text;

/// Number of hot keys. They are the first ones.
pub const HOT_KEYS: u64 = 1_000;

/// Number of hot transactions.
pub const HOT_TRANSACTIONS: u64 = 10_000;

/// Exponent `s` of the Zipf distribution: the frequency of the key with rank `r` is proportional to
/// `1 / r^s`.
const ZIPF_EXPONENT: f64 = 0.99;

const SEED: u64 = 1;

/// The shards of a transaction's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyPlacement {
    /// All keys are in one shard.
    OneShard,
    /// Each key is in a different shard.
    SeparateShards,
}

/// The transactions of a run: first the cold ones, then [`HOT_TRANSACTIONS`] hot ones.
#[derive(Debug)]
pub struct TransactionPlan {
    /// The numbers of each transaction's keys.
    pub transactions: Vec<Vec<u64>>,
    /// Number of cold transactions.
    pub cold_count: u64,
}

impl TransactionPlan {
    /// Plans transactions of `key_count` keys each, out of `keys` keys in total.
    ///
    /// # Errors
    ///
    /// There are too few keys or shards.
    pub fn new(
        keys: u64,
        key_count: usize,
        placement: KeyPlacement,
        shards: NonZeroU16,
    ) -> anyhow::Result<Self> {
        let mut transactions = Self::cold(keys, key_count, placement, shards)?;
        let cold_count = transactions.len() as u64;
        let (shards, mut random) = (place_keys(keys, shards)?, fastrand::Rng::with_seed(SEED));
        for _ in 0..HOT_TRANSACTIONS {
            transactions.push(draw_hot(&shards, key_count, placement, &mut random)?);
        }
        Ok(Self {
            transactions,
            cold_count,
        })
    }

    /// Like [`new`](Self::new), but returns only the cold transactions.
    pub fn cold(
        keys: u64,
        key_count: usize,
        placement: KeyPlacement,
        shards: NonZeroU16,
    ) -> anyhow::Result<Vec<Vec<u64>>> {
        ensure!(
            placement == KeyPlacement::OneShard || key_count <= usize::from(shards.get()),
            "{shards} shards are too few for transactions over {key_count} shards"
        );
        let mut transactions = plan_cold(&place_keys(keys, shards)?, key_count, placement);
        ensure!(
            !transactions.is_empty(),
            "{keys} keys are too few for transactions of {key_count} keys"
        );
        let mut random = fastrand::Rng::with_seed(SEED);
        random.shuffle(&mut transactions);
        // Each shard is the home of some transactions.
        for keys in &mut transactions {
            random.shuffle(keys);
        }
        Ok(transactions)
    }
}

/// Returns each key with its shard.
fn place_keys(keys: u64, shards: NonZeroU16) -> anyhow::Result<Vec<(ShardId, u64)>> {
    (0..keys)
        .map(|key| Ok((route(&Key::try_from(&key_text(key)[..])?, shards), key)))
        .collect()
}

/// Plans transactions without common keys.
fn plan_cold(keys: &[(ShardId, u64)], key_count: usize, placement: KeyPlacement) -> Vec<Vec<u64>> {
    let mut shards = std::collections::BTreeMap::<ShardId, Vec<u64>>::new();
    for &(shard, key) in keys {
        shards.entry(shard).or_default().push(key);
    }
    let mut shards: Vec<Vec<u64>> = shards.into_values().collect();
    match placement {
        KeyPlacement::OneShard => {
            let groups = shards
                .iter()
                .flat_map(|shard| shard.chunks_exact(key_count));
            groups.map(<[u64]>::to_vec).collect()
        }
        KeyPlacement::SeparateShards => {
            let mut transactions = Vec::new();
            loop {
                shards.sort_by_key(|shard| std::cmp::Reverse(shard.len()));
                let group: Vec<u64> = shards
                    .iter_mut()
                    .take(key_count)
                    .filter_map(Vec::pop)
                    .collect();
                if group.len() < key_count {
                    return transactions;
                }
                transactions.push(group);
            }
        }
    }
}

/// Draws the keys of a hot transaction. Repeats draws that do not fit the placement.
fn draw_hot(
    keys: &[(ShardId, u64)],
    key_count: usize,
    placement: KeyPlacement,
    random: &mut fastrand::Rng,
) -> anyhow::Result<Vec<u64>> {
    const DRAWS_MAX: usize = 1_000_000;
    let hot = &keys[..keys.len().min(usize::try_from(HOT_KEYS)?)];
    let weights: Vec<f64> = (1..=hot.len())
        .scan(0.0, |sum, rank| {
            *sum += (rank as f64).powf(-ZIPF_EXPONENT);
            Some(*sum)
        })
        .collect();
    let sum = weights.last().copied().context("there are no keys")?;
    let mut chosen: Vec<(ShardId, u64)> = Vec::with_capacity(key_count);
    for _ in 0..DRAWS_MAX {
        if chosen.len() == key_count {
            return Ok(chosen.into_iter().map(|(_, key)| key).collect());
        }
        let drawn = random.f64() * sum;
        let (shard, key) = hot[weights.partition_point(|&weight| weight <= drawn)];
        let fits = chosen
            .iter()
            .all(|&(other_shard, other_key)| match placement {
                KeyPlacement::OneShard => shard == other_shard && key != other_key,
                KeyPlacement::SeparateShards => shard != other_shard,
            });
        if fits {
            chosen.push((shard, key));
        }
    }
    anyhow::bail!("the hot keys are too few for transactions of {key_count} keys")
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashMap};

    use super::*;

    const SHARDS: NonZeroU16 = NonZeroU16::new(16).unwrap();

    fn shard(key: u64) -> ShardId {
        route(&Key::try_from(&key_text(key)[..]).unwrap(), SHARDS)
    }

    #[test]
    fn keys_are_placed_as_requested() {
        for key_count in [1, 2, 8] {
            for (placement, expected) in [
                (KeyPlacement::OneShard, 1),
                (KeyPlacement::SeparateShards, key_count),
            ] {
                let plan = TransactionPlan::new(10_000, key_count, placement, SHARDS).unwrap();
                assert_eq!(
                    plan.transactions.len() as u64,
                    plan.cold_count + HOT_TRANSACTIONS
                );
                for keys in &plan.transactions {
                    let different: BTreeSet<u64> = keys.iter().copied().collect();
                    assert_eq!(different.len(), key_count, "{keys:?}");
                    let shards: BTreeSet<ShardId> = keys.iter().map(|&key| shard(key)).collect();
                    assert_eq!(shards.len(), expected, "{keys:?}");
                }
            }
        }
    }

    #[test]
    fn cold_transactions_share_no_keys() {
        for placement in [KeyPlacement::OneShard, KeyPlacement::SeparateShards] {
            let plan = TransactionPlan::new(10_000, 4, placement, SHARDS).unwrap();
            let cold = &plan.transactions[..usize::try_from(plan.cold_count).unwrap()];
            let keys: Vec<u64> = cold.iter().flatten().copied().collect();
            let different: BTreeSet<u64> = keys.iter().copied().collect();
            assert_eq!(different.len(), keys.len());
            assert!(keys.len() > 9_900, "{placement:?}: {}", keys.len());
        }
    }

    #[test]
    fn hot_keys_follow_zipf_distribution() {
        let plan = TransactionPlan::new(10_000, 1, KeyPlacement::OneShard, SHARDS).unwrap();
        let mut counts = HashMap::<u64, u32>::new();
        for keys in &plan.transactions[usize::try_from(plan.cold_count).unwrap()..] {
            *counts.entry(keys[0]).or_default() += 1;
        }
        // About 1 / (1 + 1/2 + … + 1/1000), which is an eighth.
        assert!((1_150..1_450).contains(&counts[&0]), "{}", counts[&0]);
        assert!(counts.keys().all(|&key| key < HOT_KEYS));
    }

    #[test]
    fn impossible_plans_are_rejected() {
        let two_shards = NonZeroU16::new(2).unwrap();
        assert!(TransactionPlan::new(10_000, 4, KeyPlacement::SeparateShards, two_shards).is_err());
        assert!(TransactionPlan::new(3, 4, KeyPlacement::OneShard, SHARDS).is_err());
    }
}
