//! A deployment: nodes with disks, and the operations of their operator.

use std::{fmt, num::NonZeroU8};

use fastrand::Rng;
use serde::{Deserialize, Serialize};

/// The disks of a simulated cluster, and what happens to its hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent draws")]
pub struct Deployment {
    /// Whether writes are acknowledged before they are synced.
    pub has_lazy_syncs: bool,
    /// Whether host 1 begins as a single server. The first operation that needs a cluster converts it.
    pub begins_alone: bool,
    /// Whether the hosts are in three zones.
    pub has_zones: bool,
    /// Whether one of two survivors dies right after their recovery.
    pub loses_a_survivor: bool,
    /// Whether a node crashes at each election between two operations.
    #[serde(default)]
    pub crashes_voters: bool,
    /// The operations, each after a pause in milliseconds. An operation that would be a mistake is left out.
    pub operations: Vec<(u64, Operation)>,
}

/// A step of the operator, or an accident of the hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Kills the node of a host. It misses all that follows, until it is started.
    Kill(usize),
    /// Like [`Kill`](Self::Kill), with a planned shutdown.
    Stop(usize),
    /// Starts the next host that is down. A new or a removed one joins with an empty disk.
    Start(usize),
    /// Starts the next node that was removed or is old, from one of the earlier copies of its disk.
    Return(usize, usize),
    /// Empties the disk of a member, and starts it again.
    Rebuild(usize),
    /// Removes a member.
    Remove(usize),
    /// Kills all nodes but those of these hosts, which may be the same, and recovers the cluster.
    Recover(usize, usize),
    /// Like [`Recover`](Self::Recover), but the second host dies some milliseconds after a node has frozen. It comes
    /// back if the flag is `true`. The command is repeated.
    InterruptRecovery([usize; 2], u64, bool),
    /// Cuts these hosts off from the others, recovers them, and repairs the network. If the flag is `true`, the other
    /// side is recovered too.
    Divide([usize; 2], bool),
    /// Kills the survivors of a recovery, starts at most so many old nodes, and then the survivors. If the flag is
    /// `true`, the old nodes are recovered meanwhile. Without old nodes, the host first survives a recovery.
    StartOldFirst(usize, usize, bool),
    /// Starts copies of the disks at other addresses, beside their originals. The host's disk is among them.
    Rehearse(usize, Rehearsal),
    /// Asks for this many doublings of the founding shards.
    Reshard(usize),
    /// Sets the number of replicas.
    SetReplicas(NonZeroU8),
    /// Prefers the leaders in the zone of a host.
    SetLeaderZone(usize),
    /// Restarts a node without `--hold-version`, and all others if the flag is `true`.
    Upgrade(usize, bool),
    /// Restarts a node at another address, and all others if the flag is `true`.
    Move(usize, bool),
    /// Cuts the power of all hosts.
    CutPower,
    /// Lets the disk of the next host that leads a shard hang for some milliseconds.
    StallDisk(usize, u64),
    /// Leaves the disk of a host full for some milliseconds.
    FillDisk(usize, u64),
    /// Steps the wall clocks by some seconds.
    StepClock(i64),
    /// Lets the cluster time of a node leap by some hours.
    LeapClock(usize, u64),
}

impl Operation {
    /// Whether it may recover the cluster that the clients use.
    pub fn recovers(&self) -> bool {
        matches!(
            self,
            Self::Recover(..)
                | Self::InterruptRecovery(..)
                | Self::Divide(..)
                | Self::StartOldFirst(..)
        )
    }
}

/// The use of a copied cluster. It always gets two more nodes, and its copied nodes restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsal {
    /// The number of disks that are copied, if there are as many.
    pub disks: usize,
    /// Whether the copy is recovered.
    pub recovers: bool,
    /// Whether the added nodes take the names of the members that were not copied.
    pub reuses_names: bool,
}

/// Draws an operation from a generator, and a function that draws a host.
type Draw = fn(&mut Rng, &dyn Fn(&mut Rng) -> usize) -> Operation;

/// Each kind of operation, with its weight.
const KINDS: [(usize, Draw); 21] = [
    (4, |rng, host| Operation::Kill(host(rng))),
    (1, |rng, host| Operation::Stop(host(rng))),
    (3, |rng, host| Operation::Start(host(rng))),
    (3, |rng, host| Operation::Return(host(rng), rng.usize(..8))),
    (2, |rng, host| Operation::Rebuild(host(rng))),
    (2, |rng, host| Operation::Remove(host(rng))),
    (3, |rng, host| Operation::Recover(host(rng), host(rng))),
    (2, |rng, host| {
        Operation::InterruptRecovery([host(rng), rng.usize(1..=3)], rng.u64(..300), rng.bool())
    }),
    (2, |rng, host| {
        Operation::Divide([host(rng), host(rng)], rng.bool())
    }),
    (2, |rng, host| {
        Operation::StartOldFirst(host(rng), rng.usize(1..=4), rng.u8(..2) == 0)
    }),
    (2, |rng, host| {
        let disks = [1, 1, 2, 5][rng.usize(..4)];
        let rehearsal = Rehearsal {
            disks,
            recovers: rng.usize(..=disks) == 0 || disks == 1 && rng.bool(),
            reuses_names: rng.u8(..3) == 0,
        };
        Operation::Rehearse(host(rng), rehearsal)
    }),
    (4, |rng, _| {
        Operation::Reshard(1 + usize::from(rng.u8(..4) == 0))
    }),
    (2, |rng, _| {
        Operation::SetReplicas(NonZeroU8::MIN.saturating_add(rng.u8(..5)))
    }),
    (1, |rng, host| Operation::SetLeaderZone(host(rng))),
    (1, |rng, host| Operation::Upgrade(host(rng), rng.bool())),
    (1, |rng, host| Operation::Move(host(rng), rng.bool())),
    (2, |_, _| Operation::CutPower),
    (1, |rng, host| {
        Operation::StallDisk(host(rng), rng.u64(500..16_000))
    }),
    (1, |rng, host| {
        Operation::FillDisk(host(rng), rng.u64(500..16_000))
    }),
    (1, |rng, _| Operation::StepClock(rng.i64(-7_200..7_200))),
    (1, |rng, host| {
        Operation::LeapClock(host(rng), rng.u64(1..5))
    }),
];

impl Deployment {
    /// Draws a deployment. Each has only some kinds of operations, and most of them concern one host. So the same node
    /// often misses one operation and takes part in the next.
    pub fn draw(rng: &mut Rng, hosts: usize) -> Self {
        let mut lots = Vec::new();
        while lots.len() < 8 {
            let chosen = KINDS.iter().filter(|(weight, _)| rng.usize(..6) <= *weight);
            lots = chosen
                .flat_map(|(weight, draw)| vec![*draw; *weight])
                .collect();
        }
        let favourite = rng.usize(1..=hosts);
        let host = |rng: &mut Rng| {
            if rng.u8(..3) > 0 {
                favourite
            } else {
                rng.usize(1..=hosts)
            }
        };
        let begins_alone = rng.u8(..6) == 0;
        Self {
            has_lazy_syncs: !begins_alone && rng.u8(..4) == 0,
            begins_alone,
            has_zones: rng.bool(),
            loses_a_survivor: false,
            crashes_voters: false,
            operations: (0..rng.usize(4..=9))
                .map(|_| {
                    let pause_ms_max = [50, 1_000, 3_000, 3_000][rng.usize(..4)];
                    (
                        rng.u64(..pause_ms_max),
                        lots[rng.usize(..lots.len())](rng, &host),
                    )
                })
                .collect(),
        }
    }

    /// Whether any operation is of a kind.
    pub fn has(&self, is_of_kind: fn(&Operation) -> bool) -> bool {
        self.operations
            .iter()
            .any(|(_, operation)| is_of_kind(operation))
    }
}

impl fmt::Display for Deployment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("on disks")?;
        for (is_on, what) in [
            (self.has_lazy_syncs, "with lazy syncs"),
            (self.begins_alone, "from a single server"),
            (self.has_zones, "in zones"),
            (self.loses_a_survivor, "with survivors that die"),
            (self.crashes_voters, "with voters that crash"),
        ] {
            if is_on {
                write!(f, ", {what}")?;
            }
        }
        let mut operations = self.operations.iter();
        operations.try_for_each(|(pause, it)| write!(f, "\n{pause:>+7} ms  {it:?}"))
    }
}
