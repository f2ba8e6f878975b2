//! Random membership changes: clusters that grow, shrink and grow again.
//!
//! There are more hosts than replicas of a shard, so shards move between nodes and return to
//! earlier ones. No acknowledged write may get lost.

use std::collections::BTreeSet;

use fastrand::Rng;
use trandb_simulation::{Fault, FaultKind, draw_faults};

use super::plan::{Change, Plan};

/// The largest cluster.
const HOSTS: usize = 5;

/// When the link faults end, in milliseconds.
const FAULTS_MS: u64 = 15_000;

impl Plan {
    /// Draws a cluster and its membership changes. Two thirds of the seeds have no other faults.
    pub(crate) fn with_membership_changes(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let founders = *rng.choice(&[1, 1, 1, 2, 3, 5]).expect("not empty");
        // Shards move only if there are more nodes than replicas.
        let replicas = *rng.choice(&[1, 2, 2, 3, 3, 3, 4, 5]).expect("not empty");
        let changes = draw_changes(&mut rng, founders, replicas);
        let mut plan = Self {
            hosts: HOSTS,
            founders,
            replicas,
            shards: rng.u16(1..=5),
            clients: 1,
            keys: *rng.choice(&[10, 10, 50]).expect("not empty"),
            pause_ms: *rng.choice(&[10, 30, 60]).expect("not empty"),
            key_bytes: *rng.choice(&[10, 200]).expect("not empty"),
            // A short log forces new replicas to take a snapshot; a long one has all entries for them.
            log_compact_at_bytes: *rng
                .choice(&[2_000, 10_000_000, 10_000_000])
                .expect("not empty"),
            dead_after_ms: *rng.choice(&[2_000, 30_000]).expect("not empty"),
            faults_end_ms: 0,
            changes,
            ..Self::fault_free(seed)
        };
        let latency = Fault::Latency {
            max_ms: *rng.choice(&[10, 50, 100]).expect("not empty"),
        };
        plan.faults.push((0, latency));
        if rng.u8(..3) == 0 {
            let kinds: Vec<FaultKind> =
                [Fault::KINDS, &[Fault::LOSS, Fault::TRANSFER_LEADER]].concat();
            plan.faults
                .extend(draw_faults(&mut rng, HOSTS, (0, FAULTS_MS), &kinds));
            // The membership changes crash processes themselves, when it is safe.
            plan.faults.retain(|(_, fault)| {
                !matches!(fault, Fault::Crash { .. } | Fault::CrashLeader { .. })
            });
            plan.faults
                .extend([Fault::Heal, latency].map(|end| (FAULTS_MS, end)));
        }
        plan
    }
}

/// Draws changes of single members. The cluster grows beyond the number of replicas, so that shards
/// move, and shrinks, so that they return.
fn draw_changes(rng: &mut Rng, founders: usize, replicas: u8) -> Vec<Change> {
    let mut members: BTreeSet<usize> = (1..=founders).collect();
    // Time for the log of the initial members to grow.
    let mut changes = vec![Change::Pause {
        ms: rng.u64(..2_000),
    }];
    let replicas = usize::from(replicas);
    for round in 0..rng.usize(2..5) {
        let size = if round % 2 == 0 {
            rng.usize(HOSTS.min(replicas + 1)..=HOSTS)
        } else {
            rng.usize(1..=replicas)
        };
        while members.len() != size {
            let grows = members.len() < size;
            let candidates = (1..=HOSTS).filter(|host| members.contains(host) != grows);
            let host = *rng.choice(&candidates.collect::<Vec<_>>()).expect("some");
            // With fewer replicas the crashed process could hold the only copy.
            let may_crash = members.len() >= 3 && replicas >= 3;
            changes.push(if grows {
                members.insert(host);
                Change::Join { host }
            } else {
                members.remove(&host);
                if may_crash && rng.bool() {
                    let removed_after_ms = rng.u64(..4_000);
                    Change::Die {
                        host,
                        removed_after_ms,
                    }
                } else {
                    Change::Leave { host }
                }
            });
            match rng.u8(..4) {
                0 => changes.push(Change::Pause {
                    ms: rng.u64(..1_500),
                }),
                1 => {}
                _ => changes.push(Change::Settle),
            }
        }
        if rng.bool() {
            changes.push(Change::CompactLogs);
        }
        if members.len() >= 3 && replicas >= 3 && rng.bool() {
            let mut hosts: Vec<usize> = members.iter().copied().collect();
            rng.shuffle(&mut hosts);
            changes.push(Change::Restart {
                host: hosts[0],
                back_ms: rng.u64(50..3_000),
                leaving: rng.bool().then(|| members.take(&hosts[1])).flatten(),
            });
        }
    }
    changes
}
