//! Faults of a simulated network and its processes, as data. Hosts count from 1.

use std::{iter, num::NonZeroU8, time::Duration};

use fastrand::Rng;
use serde::{Deserialize, Serialize};
use turmoil::Sim;

use super::{ClockRate, LATENCY_MIN, connection::reset_connections, host_name};

/// A fault, or the end of one. Faults of a leader or a follower refer to a single group, which the
/// test chooses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// Kills a process; another one starts on its host later.
    Crash {
        /// The host.
        host: usize,
        /// The downtime in milliseconds.
        back_ms: u64,
    },
    /// Kills the leader's process.
    CrashLeader {
        /// The downtime in milliseconds.
        back_ms: u64,
    },
    /// Kills a follower's process.
    CrashFollower {
        /// The follower, counted from 0.
        nth: usize,
        /// The downtime in milliseconds.
        back_ms: u64,
    },
    /// Shuts a process down as planned; another one starts on its host later.
    Stop {
        /// The host.
        host: usize,
        /// The downtime in milliseconds.
        back_ms: u64,
    },
    /// Drops all messages between two hosts.
    Partition {
        /// One host.
        a: usize,
        /// The other host.
        b: usize,
    },
    /// Drops all messages between the leader and a follower.
    PartitionFollower {
        /// The follower, counted from 0.
        nth: usize,
    },
    /// Drops all messages from one host to another.
    OneWay {
        /// The sender.
        from: usize,
        /// The receiver.
        to: usize,
    },
    /// Delays all messages between two hosts until `Heal`.
    HoldMessages {
        /// One host.
        a: usize,
        /// The other host.
        b: usize,
    },
    /// Delays all messages between a host and all others. To them the process looks paused, and
    /// comes back with its connections. Its clock and tasks go on: the simulator cannot pause them.
    HoldHostMessages {
        /// The host.
        host: usize,
    },
    /// Delays all messages between the leader's host and all others.
    HoldLeaderMessages,
    /// Drops all messages between a host and all others.
    Isolate {
        /// The host.
        host: usize,
    },
    /// Isolates the leader's host.
    IsolateLeader,
    /// Isolates a follower's host.
    IsolateFollower {
        /// The follower, counted from 0.
        nth: usize,
    },
    /// Closes all connections of the leader, whose process goes on. While its links are cut too, it seems to have ended.
    ResetLeaderConnections,
    /// Repairs the links between followers.
    HealFollowers,
    /// Drops all messages to the leader; its own messages arrive.
    DeafenLeader,
    /// Repairs all links, ends message loss and delivers delayed messages.
    Heal,
    /// Sets a fixed latency for all messages to and from a host, until the next `Latency`.
    Slow {
        /// The host.
        host: usize,
        /// The latency in milliseconds.
        latency_ms: u64,
    },
    /// Sets the maximum latency of all messages.
    Latency {
        /// The maximum in milliseconds.
        max_ms: u64,
    },
    /// Sets the rate of messages that break their link for a while.
    Loss {
        /// The rate per thousand messages.
        per_mille: u16,
    },
    /// Sets the rate of a host's monotonic clock, for later processes too. `Heal` does not reset it.
    Drift {
        /// The host.
        host: usize,
        /// The rate.
        rate: ClockRate,
    },
    /// Makes the leader's clock exact, and sets the rate of the followers' clocks.
    DriftFollowers {
        /// The rate.
        rate: ClockRate,
    },
    /// Transfers the leadership to another replica.
    TransferLeader,
    /// Drops applied entries from all logs, so that lagging replicas need a snapshot.
    CompactLogs,
    /// Removes a node from the cluster; another one starts on its host later.
    Remove {
        /// The host.
        host: usize,
        /// The downtime in milliseconds.
        back_ms: u64,
    },
    /// Asks a node to change the number of replicas.
    SetReplicas {
        /// The node's host.
        host: usize,
        /// The new number.
        replicas: NonZeroU8,
    },
    /// Asks a node to double the shards.
    Reshard {
        /// The node's host.
        host: usize,
        /// The number of doublings since the founding.
        doublings: usize,
    },
}

/// The part of a fault that concerns processes, which the test carries out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessFault {
    /// Kill a process, and start another one later.
    Crash {
        /// The host.
        host: usize,
        /// The downtime in milliseconds.
        back_ms: u64,
    },
    /// Shut a process down as planned, and start another one later.
    Stop {
        /// The host.
        host: usize,
        /// The downtime in milliseconds.
        back_ms: u64,
    },
    /// Transfer the leadership.
    TransferLeader,
    /// Drop applied entries from all logs.
    CompactLogs,
    /// Remove a node from the cluster, and start another one later.
    Remove {
        /// The host.
        host: usize,
        /// The downtime in milliseconds.
        back_ms: u64,
    },
    /// Ask a node to change the number of replicas.
    SetReplicas {
        /// The node's host.
        host: usize,
        /// The new number.
        replicas: NonZeroU8,
    },
    /// Ask a node to double the shards.
    Reshard {
        /// The node's host.
        host: usize,
        /// The number of doublings since the founding.
        doublings: usize,
    },
}

/// Sets the latency between two hosts.
fn set_latency(sim: &Sim<'_>, (a, b): (usize, usize), min: Duration, max: Duration) {
    // This call sets both bounds.
    sim.set_link_latency(host_name(a), host_name(b), min);
    sim.set_link_max_message_latency(host_name(a), host_name(b), max);
}

impl Fault {
    /// Returns the hosts whose clocks this fault sets, each with its rate. `led` is that of
    /// [`Hosts::inject`](super::Hosts::inject).
    pub(crate) fn clock_rates(self, led: &[usize]) -> Vec<(usize, ClockRate)> {
        match self {
            Self::Drift { host, rate } => vec![(host, rate)],
            Self::DriftFollowers { rate } => {
                let rates = iter::once(ClockRate::EXACT).chain(iter::repeat(rate));
                led.iter().copied().zip(rates).collect()
            }
            _ => Vec::new(),
        }
    }

    /// See [`Hosts::inject`](super::Hosts::inject).
    pub(crate) fn apply_to_links(
        self,
        sim: &mut Sim<'_>,
        hosts: usize,
        led: &[usize],
    ) -> Option<ProcessFault> {
        let leader = led.first().copied();
        let follower = |nth: usize| led.get(nth + 1).copied();
        let others = |host: usize| (1..=hosts).filter(move |other| *other != host);
        let isolate = |sim: &Sim<'_>, host: usize| {
            for other in others(host) {
                sim.partition(host_name(host), host_name(other));
            }
        };
        let hold = |sim: &Sim<'_>, host: usize| {
            for other in others(host) {
                sim.hold(host_name(host), host_name(other));
            }
        };
        match self {
            Self::Crash { host, back_ms } => return Some(ProcessFault::Crash { host, back_ms }),
            Self::CrashLeader { back_ms } => {
                let host = leader?;
                return Some(ProcessFault::Crash { host, back_ms });
            }
            Self::CrashFollower { nth, back_ms } => {
                let host = follower(nth)?;
                return Some(ProcessFault::Crash { host, back_ms });
            }
            Self::Stop { host, back_ms } => return Some(ProcessFault::Stop { host, back_ms }),
            Self::Remove { host, back_ms } => return Some(ProcessFault::Remove { host, back_ms }),
            Self::SetReplicas { host, replicas } => {
                return Some(ProcessFault::SetReplicas { host, replicas });
            }
            Self::Reshard { host, doublings } => {
                return Some(ProcessFault::Reshard { host, doublings });
            }
            Self::TransferLeader => return Some(ProcessFault::TransferLeader),
            Self::CompactLogs => return Some(ProcessFault::CompactLogs),
            Self::Partition { a, b } => sim.partition(host_name(a), host_name(b)),
            Self::PartitionFollower { nth } => {
                sim.partition(host_name(leader?), host_name(follower(nth)?));
            }
            Self::OneWay { from, to } => sim.partition_oneway(host_name(from), host_name(to)),
            Self::HoldMessages { a, b } => sim.hold(host_name(a), host_name(b)),
            Self::HoldHostMessages { host } => hold(sim, host),
            Self::HoldLeaderMessages => hold(sim, leader?),
            Self::Isolate { host } => isolate(sim, host),
            Self::IsolateLeader => isolate(sim, leader?),
            Self::IsolateFollower { nth } => isolate(sim, follower(nth)?),
            Self::ResetLeaderConnections => reset_connections(sim.lookup(host_name(leader?))),
            Self::HealFollowers => {
                let leader = leader?;
                for a in others(leader) {
                    for b in others(leader).filter(|b| *b > a) {
                        sim.repair(host_name(a), host_name(b));
                    }
                }
            }
            Self::DeafenLeader => {
                let leader = leader?;
                for other in others(leader) {
                    sim.partition_oneway(host_name(other), host_name(leader));
                }
            }
            Self::Heal => {
                sim.set_fail_rate(0.0);
                for a in 1..=hosts {
                    for b in a + 1..=hosts {
                        sim.repair(host_name(a), host_name(b));
                        sim.release(host_name(a), host_name(b));
                    }
                }
            }
            Self::Slow { host, latency_ms } => {
                let latency = Duration::from_millis(latency_ms);
                for other in others(host) {
                    set_latency(sim, (host, other), latency, latency);
                }
            }
            Self::Latency { max_ms } => {
                let max = Duration::from_millis(max_ms);
                sim.set_max_message_latency(max);
                for a in 1..=hosts {
                    for b in a + 1..=hosts {
                        set_latency(sim, (a, b), LATENCY_MIN, max);
                    }
                }
            }
            Self::Loss { per_mille } => sim.set_fail_rate(f64::from(per_mille) / 1_000.0),
            Self::Drift { .. } | Self::DriftFollowers { .. } => {}
        }
        None
    }
}

/// Draws a fault of one kind for a number of hosts.
pub type FaultKind = fn(&mut Rng, usize) -> Fault;

/// Draws the faults of a run, each with its time in milliseconds. Each seed uses only some of the
/// `kinds`, so that rare faults are not drowned by frequent ones. Links are healed often enough for
/// progress in between. One fault in three comes with a reset of the leader's connections.
pub fn draw_faults(
    rng: &mut Rng,
    hosts: usize,
    (begin_ms, end_ms): (u64, u64),
    kinds: &[FaultKind],
) -> Vec<(u64, Fault)> {
    let mut chosen: Vec<FaultKind> = kinds.iter().copied().filter(|_| rng.u8(..3) == 0).collect();
    if chosen.is_empty() {
        chosen.extend(rng.choice(kinds));
    }
    let mut faults = Vec::new();
    let mut now = begin_ms;
    while now < end_ms {
        let Some(kind) = rng.choice(&chosen) else {
            break;
        };
        if now.is_multiple_of(3) {
            faults.push((now, Fault::ResetLeaderConnections));
        }
        faults.push((now, kind(rng, hosts)));
        now += rng.u64(50..1_500);
        if rng.u8(..3) > 0 {
            faults.push((now, Fault::Heal));
            now += rng.u64(50..1_000);
        }
    }
    faults
}

/// Draws two different hosts.
fn two_hosts(rng: &mut Rng, hosts: usize) -> (usize, usize) {
    let a = rng.usize(1..=hosts);
    (a, 1 + (a - 1 + rng.usize(1..hosts)) % hosts)
}

impl Fault {
    /// Faults of links, and crashes.
    pub const KINDS: &'static [FaultKind] = &[
        |rng, hosts| Self::Crash {
            host: rng.usize(1..=hosts),
            back_ms: rng.u64(50..1_500),
        },
        |rng, _| Self::CrashLeader {
            back_ms: rng.u64(50..1_500),
        },
        |rng, hosts| {
            let (a, b) = two_hosts(rng, hosts);
            Self::Partition { a, b }
        },
        |rng, hosts| {
            let (from, to) = two_hosts(rng, hosts);
            Self::OneWay { from, to }
        },
        |rng, hosts| {
            let (a, b) = two_hosts(rng, hosts);
            Self::HoldMessages { a, b }
        },
        |rng, hosts| Self::Isolate {
            host: rng.usize(1..=hosts),
        },
        |_, _| Self::IsolateLeader,
        |rng, hosts| Self::HoldHostMessages {
            host: rng.usize(1..=hosts),
        },
        |_, _| Self::HoldLeaderMessages,
        |_, _| Self::DeafenLeader,
        |rng, hosts| Self::Slow {
            host: rng.usize(1..=hosts),
            latency_ms: rng.u64(20..300),
        },
        |rng, _| Self::Latency {
            max_ms: rng.u64(2..60),
        },
    ];

    /// Message loss.
    pub const LOSS: FaultKind = |rng, _| Self::Loss {
        per_mille: rng.u16(1..20),
    };

    /// Leadership transfers.
    pub const TRANSFER_LEADER: FaultKind = |_, _| Self::TransferLeader;

    /// Planned shutdowns.
    pub const STOP: FaultKind = |rng, hosts| Self::Stop {
        host: rng.usize(1..=hosts),
        back_ms: rng.u64(50..1_500),
    };

    /// Log compaction on all nodes.
    pub const COMPACT_LOGS: FaultKind = |_, _| Self::CompactLogs;

    /// Changes to three, four or five replicas, each of which survives a crash.
    pub const SET_REPLICAS: FaultKind = |rng, hosts| Self::SetReplicas {
        host: rng.usize(1..=hosts),
        replicas: NonZeroU8::MIN.saturating_add(rng.u8(2..=4)),
    };

    /// One doubling of the shards, and sometimes two.
    pub const RESHARD: FaultKind = |rng, hosts| Self::Reshard {
        host: rng.usize(1..=hosts),
        doublings: 1 + usize::from(rng.u8(..4) == 0),
    };
    /// Removals of members. The cluster needs more nodes than replicas.
    pub const REMOVE: FaultKind = |rng, hosts| Self::Remove {
        host: rng.usize(1..=hosts),
        back_ms: rng.u64(50..1_500),
    };
}
