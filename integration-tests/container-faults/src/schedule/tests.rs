use std::collections::BTreeSet;

use super::{Act, Disaster, Fault, HostId, Schedule, Wave};
use crate::{docker::HOSTS_MAX, settings::Storage};

fn schedules() -> impl Iterator<Item = Schedule> {
    (0..2_000).map(|seed| Schedule::draw(seed, true))
}

fn waves(schedule: &Schedule) -> impl Iterator<Item = &Wave> {
    schedule.acts.iter().flat_map(|act| match act {
        Act::Upgrade(wave) => std::slice::from_ref(wave),
        Act::Waves(waves) => waves,
        Act::Disaster(_) => &[],
    })
}

/// Returns the hosts whose process the fault starts, ends or pauses, and whether they lose data by it.
fn effect(fault: &Fault, storage: Storage) -> (Vec<HostId>, bool) {
    match fault {
        Fault::Crash(hosts) => (hosts.clone(), storage != Storage::Synced),
        Fault::Stop(host) => (vec![*host], storage == Storage::Memory),
        Fault::Move(hosts) => (hosts.clone(), storage == Storage::Memory),
        Fault::LoseVolume(host) | Fault::Replace { dead: host, .. } => (vec![*host], true),
        Fault::Pause(host) | Fault::Grow(host) => (vec![*host], false),
        Fault::Return(hosts) | Fault::Upgrade(hosts) => (hosts.clone(), false),
        Fault::Partition { .. } | Fault::FullVolume(_) | Fault::FullMemory | Fault::Shrink(_) => {
            (Vec::new(), false)
        }
    }
}

#[test]
fn no_wave_exceeds_what_the_manual_promises() {
    for schedule in schedules() {
        assert!(schedule.hosts <= HOSTS_MAX, "{schedule}");
        for wave in waves(&schedule) {
            let (mut taken, mut losses) = (BTreeSet::new(), 0);
            for timed in &wave.0 {
                let (hosts, loses_data) = effect(&timed.fault, schedule.settings.storage);
                losses += if loses_data { hosts.len() } else { 0 };
                let is_first = hosts.into_iter().all(|host| taken.insert(host));
                assert!(is_first, "{schedule}");
            }
            let losses_max = usize::from(schedule.settings.is_cluster());
            assert!(losses <= losses_max, "{schedule}");
        }
    }
}

#[test]
fn fifty_seeds_draw_every_kind_of_fault() {
    let mut kinds = BTreeSet::new();
    for schedule in schedules().take(50) {
        let faults = waves(&schedule).flat_map(|wave| &wave.0);
        kinds.extend(faults.map(|timed| timed.fault.kind()));
        kinds.extend(schedule.acts.iter().filter_map(|act| match act {
            Act::Disaster(disaster) => Some(disaster.kind()),
            _ => None,
        }));
    }
    let all = Fault::KINDS.into_iter().chain(Disaster::KINDS);
    assert_eq!(kinds, all.collect());
}

#[test]
fn faults_overlap_in_most_waves() {
    let (mut all, mut overlapping) = (0, 0);
    for schedule in schedules() {
        for wave in waves(&schedule) {
            let mut pairs = wave.0.windows(2);
            let overlaps = pairs.any(|pair| pair[1].start < pair[0].start + pair[0].duration);
            all += 1;
            overlapping += usize::from(overlaps);
        }
    }
    assert!(overlapping * 4 > all * 3, "{overlapping} of {all}");
}

#[test]
fn seed_has_the_same_faults_without_its_upgrade() {
    for with in schedules().take(50) {
        let without = Schedule::draw(with.seed, false);
        let rest = &with.acts[usize::from(with.begins_with_upgrade())..];
        assert!(!without.begins_with_upgrade());
        assert_eq!(format!("{:?}", without.acts), format!("{rest:?}"));
    }
}
