//! Draws a schedule from a seed.
//!
//! Two rules keep a wave within what the manual promises to survive:
//!
//! - At most one node of a cluster loses data, and a single server loses none. Under a lazy `--fsync` a crash loses
//!   data, and without a data directory every restart does.
//! - At most one fault starts, ends or pauses the process of a host.

use std::{ops::Range, time::Duration};

use fastrand::Rng;

use super::{Act, Cut, Disaster, Fault, HostId, Schedule, TimedFault, Wave};
use crate::settings::{Settings, Storage};

const MEMBERS_MIN: usize = 3;
const MEMBERS_MAX: usize = 5;

/// Draws of a fault before a wave does without it. Most faults suit only some settings.
const ATTEMPTS_MAX: usize = 20;

impl Schedule {
    /// Draws a schedule. `may_upgrade` changes nothing but the presence of the upgrade.
    pub(crate) fn draw(seed: u64, may_upgrade: bool) -> Self {
        let mut rng = Rng::with_seed(seed);
        let settings = Settings::draw(&mut rng);
        let mut planner = Planner {
            rng,
            settings: &settings,
            hosts: settings.founders,
            members: (0..settings.founders).map(HostId).collect(),
            former: Vec::new(),
            wave: Wave::default(),
            idle: Vec::new(),
            may_lose_data: false,
        };
        let mut acts = Vec::new();
        if planner.rng.u8(..3) == 0 {
            let upgrade = Act::Upgrade(planner.upgrade());
            acts.extend(may_upgrade.then_some(upgrade));
        }
        acts.push(Act::Waves((0..3).map(|_| planner.any_wave()).collect()));
        if let Some(disaster) = planner.disaster() {
            let waves = planner.waves_after(&disaster);
            acts.extend([Act::Disaster(disaster), Act::Waves(waves)]);
        }
        Self {
            seed,
            hosts: planner.hosts,
            settings,
            acts,
        }
    }
}

/// The deployment as it will be after the waves so far, and the wave that is being drawn.
struct Planner<'a> {
    rng: Rng,
    settings: &'a Settings,
    hosts: usize,
    members: Vec<HostId>,
    /// Hosts with the directory of a removed node.
    former: Vec<HostId>,
    wave: Wave,
    /// Members whose process no fault of this wave has taken, in a random order.
    idle: Vec<HostId>,
    /// Whether a node may still lose data in this wave.
    may_lose_data: bool,
}

impl Planner<'_> {
    fn upgrade(&mut self) -> Wave {
        self.begin_wave();
        let order = std::mem::take(&mut self.idle);
        // The last release may have known defects, which most need the loss of a majority.
        if let [lone, others @ ..] = &order[..]
            && !others.is_empty()
        {
            let (from, to, cut) = (vec![*lone], others.to_vec(), self.cut());
            self.add(0..8, 1..5, Fault::Partition { from, to, cut });
        }
        self.add(0..1, 0..2, Fault::Upgrade(order));
        self.end_wave()
    }

    fn any_wave(&mut self) -> Wave {
        self.begin_wave();
        let is_cluster = self.settings.is_cluster();
        let mut members_after = self.members.clone();
        if is_cluster && self.settings.has_disk() && self.rng.u8(..6) == 0 {
            self.restart_majority_apart();
        } else if is_cluster
            && let Some(change) = (0..ATTEMPTS_MAX).find_map(|_| self.change(&mut members_after))
        {
            self.add(0..4, 1..6, change);
        }
        for _ in 0..self.rng.u8(2..=3) {
            if let Some(disturbance) = (0..ATTEMPTS_MAX).find_map(|_| self.disturbance()) {
                self.add(0..5, 2..10, disturbance);
            }
        }
        self.members = members_after;
        self.end_wave()
    }

    /// A majority is down for long, and works again for some seconds before it meets the other nodes.
    fn restart_majority_apart(&mut self) {
        let majority = self.idle.split_off((self.members.len() - 1) / 2);
        let rest = std::mem::take(&mut self.idle);
        if self.settings.storage == Storage::Synced {
            self.add(0..1, 14..16, Fault::Crash(majority.clone()));
        } else {
            for &host in &majority {
                self.add(0..1, 14..16, Fault::Stop(host));
            }
        }
        let (from, to, cut) = (majority, rest, Cut::Both);
        self.add(8..10, 18..20, Fault::Partition { from, to, cut });
    }

    /// Draws a change of the members. Returns `None` if the drawn one is impossible now.
    fn change(&mut self, members_after: &mut Vec<HostId>) -> Option<Fault> {
        let has_disk = self.settings.has_disk();
        let host = *self.idle.last()?;
        let mut removed = None;
        let change = match self.rng.u8(..8) {
            0 if has_disk => {
                self.idle.pop();
                self.may_lose_data = false;
                Fault::LoseVolume(host)
            }
            1 if has_disk => {
                let staying = self.rng.usize(..self.idle.len());
                Fault::Move(self.idle.split_off(staying))
            }
            2 if self.members.len() < MEMBERS_MAX => {
                let new = self.free_host();
                members_after.push(new);
                Fault::Grow(new)
            }
            3 | 4 if self.members.len() > MEMBERS_MIN => {
                // A removed node that loses data cannot return under its name.
                if self.settings.storage != Storage::Synced {
                    self.idle.pop();
                }
                removed = Some(host);
                Fault::Shrink(host)
            }
            5 => {
                let new = self.free_host();
                members_after.push(new);
                self.may_lose_data = false;
                removed = self.idle.pop();
                Fault::Replace { dead: host, new }
            }
            6 | 7 => Fault::Return(vec![self.former.pop()?]),
            _ => return None,
        };
        members_after.retain(|member| Some(*member) != removed);
        self.former.extend(removed.filter(|_| has_disk));
        Some(change)
    }

    /// Draws a fault that leaves the members as they are. Returns `None` if the drawn one is impossible now.
    fn disturbance(&mut self) -> Option<Fault> {
        let settings = self.settings;
        let has = |kind| self.wave.0.iter().any(|timed| timed.fault.kind() == kind);
        let has_ballast = has("full-volume") || has("full-memory");
        let has_lost_volume = has("lost-volume");
        let fault = match self.rng.u8(..10) {
            0 | 1 if settings.storage == Storage::Synced && !self.idle.is_empty() => {
                let surviving = self.rng.usize(..self.idle.len());
                Fault::Crash(self.idle.split_off(surviving))
            }
            0 | 1 if self.may_lose_data => {
                self.may_lose_data = false;
                Fault::Crash(vec![self.idle.pop()?])
            }
            2 if settings.has_disk() || std::mem::take(&mut self.may_lose_data) => {
                Fault::Stop(self.idle.pop()?)
            }
            3 | 4 => Fault::Pause(self.idle.pop()?),
            5..=7 if settings.is_cluster() => self.partition(),
            // A first start on a full volume fails, as it should.
            8 if settings.has_disk() && !has_ballast && !has_lost_volume => {
                Fault::FullVolume(self.rng.choice(&self.members).copied()?)
            }
            9 if settings.has_small_memory && !has_ballast => Fault::FullMemory,
            _ => return None,
        };
        Some(fault)
    }

    /// Draws two sides. Hosts on neither side reach both.
    fn partition(&mut self) -> Fault {
        let mut from = self.members.clone();
        self.rng.shuffle(&mut from);
        let mut to = from.split_off(self.rng.usize(1..from.len()));
        if self.rng.u8(..3) == 0 {
            to.truncate(1);
        } else {
            to.extend(self.other_hosts());
        }
        let cut = self.cut();
        Fault::Partition { from, to, cut }
    }

    fn cut(&mut self) -> Cut {
        [Cut::Both, Cut::Both, Cut::Packets, Cut::Connections][self.rng.usize(..4)]
    }

    fn disaster(&mut self) -> Option<Disaster> {
        let is_lazy = matches!(self.settings.storage, Storage::Lazy(_));
        match self.rng.u8(..5) {
            0 | 1 if self.settings.is_cluster() => {
                // A majority of the replicas, and never all of them.
                let count = self.members.len().min(self.settings.replicas) / 2 + 1;
                self.rng.shuffle(&mut self.members);
                Some(Disaster::LoseMajority {
                    dead: self.members[..count].to_vec(),
                    removes: self.settings.has_disk() && self.rng.bool(),
                })
            }
            2 | 3 if is_lazy => Some(Disaster::CrashAll),
            _ => None,
        }
    }

    fn waves_after(&mut self, disaster: &Disaster) -> Vec<Wave> {
        let mut waves = Vec::new();
        if let Disaster::LoseMajority { dead, removes } = disaster {
            // Alone in its wave: a majority that reaches no recovered node may serve stale reads.
            self.add(0..1, 0..1, Fault::Return(dead.clone()));
            waves.push(self.end_wave());
            if *removes {
                for &host in dead {
                    self.add(0..2, 0..1, Fault::Grow(host));
                }
                waves.push(self.end_wave());
            }
        }
        waves.push(self.any_wave());
        waves
    }

    /// Returns a host without a node or a directory that is still of use.
    fn free_host(&mut self) -> HostId {
        let free = self.other_hosts().find(|host| !self.former.contains(host));
        free.unwrap_or_else(|| {
            self.hosts += 1;
            HostId(self.hosts - 1)
        })
    }

    fn other_hosts(&self) -> impl Iterator<Item = HostId> {
        let hosts = (0..self.hosts).map(HostId);
        hosts.filter(|host| !self.members.contains(host))
    }

    fn begin_wave(&mut self) {
        self.idle.clone_from(&self.members);
        self.rng.shuffle(&mut self.idle);
        self.may_lose_data = self.settings.is_cluster();
    }

    /// Adds a fault whose start and duration lie within these ranges of seconds.
    fn add(&mut self, start: Range<u64>, duration: Range<u64>, fault: Fault) {
        let mut draw = |seconds: Range<u64>| {
            Duration::from_millis(100 * self.rng.u64(seconds.start * 10..seconds.end * 10))
        };
        let (start, duration) = (draw(start), draw(duration));
        self.wave.0.push(TimedFault {
            start,
            duration,
            fault,
        });
    }

    fn end_wave(&mut self) -> Wave {
        self.wave.0.sort_by_key(|timed| timed.start);
        std::mem::take(&mut self.wave)
    }
}
