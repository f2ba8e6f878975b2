//! The growth of a single server's costs with its number of keys.
//!
//! The server is filled, overwritten, restarted and backed up once for each number of keys. It runs
//! with `--fsync everysec`, so that latencies show the stalls of snapshots instead of syncs.
//!
//! Two controls keep the sizes comparable. A server without a directory shows the stalls of the machine itself,
//! whose maximum grows with the length of a run. Every start reads from the disk, since only the smaller
//! directories stay in the page cache.
//!
//! The machine's speed drifts while the directories are filled. So starts and backups of the smallest and the largest
//! one are compared afterwards, in the order A B B A.

use std::{
    collections::BTreeSet,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Context;

use super::{
    backup, monitor,
    store::{Store, read_all, write_all},
};
use crate::{
    compare::{Row, Settings},
    report::Report,
    servers::{Server, ServerLauncher},
    stats::{Goal, Quartiles},
    system,
    workload::KEY_BYTES,
};

/// Passes over all keys. The log reaches its full length only after the first.
const OVERWRITES: usize = 2;

/// The goal for disk use applies from this amount of data. Below it, the minimum log dominates.
const DISK_GOAL_MIN_BYTES: f64 = 128.0 * MIB;

/// The goal for the longest request applies up to this number of keys. In a longer run, pauses of
/// the machine dominate.
const LATENCY_GOAL_MAX_KEYS: u64 = 1_000_000;

const MIB: f64 = 1024.0 * 1024.0;

const LATENCY: &str = "overwrites: longest latency, ms";
const LATENCY_IN_MEMORY: &str = "overwrites without a directory: longest latency, ms";
const DISK_FINAL: &str = "directory vs raw data, after overwrites";
const DISK_PEAK: &str = "directory vs raw data, peak";
const SNAPSHOT_TIME: &str = "snapshot of a shard: seconds";
const START_TIME: &str = "start: seconds";
const START_MEMORY: &str = "start: peak memory, MiB";
const OVERWRITE_MEMORY: &str = "overwrites: peak memory, MiB";
const BACKUP_TIME: &str = "backup: seconds";
const BACKUP_SIZE: &str = "backup: size, MiB";
const BACKUP_MEMORY: &str = "backup: peak memory, MiB";

/// Measurements that should not grow with the number of keys.
const BOUNDED: [&str; 3] = [LATENCY, DISK_FINAL, DISK_PEAK];

/// Times that should grow linearly, and are compared in pairs.
const PAIRED: [&str; 2] = [START_TIME, BACKUP_TIME];

/// The pairs of such a comparison. A start with 10 million keys takes many seconds.
const PAIRS: usize = 4;

/// Other measurements that should grow linearly.
const LINEAR: [&str; 5] = [
    OVERWRITE_MEMORY,
    SNAPSHOT_TIME,
    START_MEMORY,
    BACKUP_SIZE,
    BACKUP_MEMORY,
];

fn row_name(measurement: &str, keys: u64) -> String {
    format!("{measurement} ({keys} keys)")
}

/// Measures each number of keys, then compares the largest with the smallest. A ratio of 1 means
/// linear growth.
pub(super) fn measure(
    launcher: &ServerLauncher,
    settings: &Settings,
    parent: &Path,
    key_counts: &[u64],
    report: &mut Report,
) -> anyhow::Result<()> {
    let key_counts: BTreeSet<u64> = key_counts.iter().copied().collect();
    let mut stores = Vec::new();
    for &keys in &key_counts {
        let mut run = GrowthRun {
            settings: Settings {
                keys,
                ..settings.clone()
            },
            report,
        };
        if run.selects_any(&BOUNDED) || run.selects_any(&PAIRED) || run.selects_any(&LINEAR) {
            let store = Store::trandb(launcher, parent, "everysec")?;
            run.measure(&store)
                .with_context(|| format!("{keys} keys"))?;
            stores.push((store, run.settings.clone()));
        }
        if run.selects_any(&[LATENCY_IN_MEMORY]) {
            let server = launcher.trandb(&[])?;
            write_all(&server, &run.settings)?;
            let longest = run.overwrite(&server)?;
            run.add(LATENCY_IN_MEMORY, Goal::None, longest.as_secs_f64() * 1e3);
        }
    }
    let [small, .., large] = &stores[..] else {
        return Ok(());
    };
    let (smallest, largest) = (small.1.keys, large.1.keys);
    let ratio_name = |measurement| format!("{measurement} (per key, {largest} vs {smallest} keys)");
    let names = PAIRED.map(ratio_name);
    if !names.iter().all(|name| settings.skips(name)) {
        for (name, ratios) in names.iter().zip(compare_times([small, large])?) {
            let figure = Quartiles::from_samples(ratios).context("no pairs")?;
            report.add(Row::new(name, Goal::None, figure, None));
        }
    }
    for measurement in LINEAR {
        let per_key = |keys| {
            let name = row_name(measurement, keys);
            let row = report.rows.iter().find(|row| row.name == name)?;
            Some(row.figure.median / keys as f64)
        };
        if let (Some(small), Some(large)) = (per_key(smallest), per_key(largest)) {
            let figure = Quartiles::exact(large / small);
            report.add(Row::new(&ratio_name(measurement), Goal::None, figure, None));
        }
    }
    Ok(())
}

/// Returns the ratios of each [`PAIRED`] time per key: the second store's to the first one's.
fn compare_times(stores: [&(Store, Settings); 2]) -> anyhow::Result<[Vec<f64>; 2]> {
    let mut times = [Vec::new(), Vec::new()];
    for side in [0, 1, 1, 0].repeat(PAIRS / 2) {
        let (store, settings) = stores[side];
        evict_from_page_cache(store.path())?;
        let (server, start_time) = store.restart(settings)?;
        let backup_start = Instant::now();
        backup::download(server.address())?;
        let both = [start_time, backup_start.elapsed()];
        times[side].push(both.map(|time| time.as_secs_f64() / settings.keys as f64));
        server.stop()?;
    }
    let pairs = || times[0].iter().zip(&times[1]);
    Ok([0, 1].map(|time| {
        pairs()
            .map(|(first, second)| second[time] / first[time])
            .collect()
    }))
}

/// Drops the files below `path` from the page cache.
fn evict_from_page_cache(path: &Path) -> anyhow::Result<()> {
    if path.is_dir() {
        return path
            .read_dir()?
            .try_for_each(|entry| evict_from_page_cache(&entry?.path()));
    }
    system::evict_file(path)
}

/// The measurements of one number of keys.
struct GrowthRun<'a> {
    settings: Settings,
    report: &'a mut Report,
}

impl GrowthRun<'_> {
    fn measure(&mut self, store: &Store) -> anyhow::Result<()> {
        let server = store.start()?;
        write_all(&server, &self.settings)?;
        self.measure_overwrites(&server, store.path())?;
        server.stop()?;

        evict_from_page_cache(store.path())?;
        let (server, elapsed) = store.restart(&self.settings)?;
        self.add_peak_memory(START_MEMORY, &server)?;
        self.add(START_TIME, Goal::None, elapsed.as_secs_f64());
        read_all(&server, &self.settings)?;

        if self.selects_any(&[BACKUP_TIME, BACKUP_SIZE, BACKUP_MEMORY]) {
            server.take_peak_resident_bytes()?;
            let start = Instant::now();
            let bytes = backup::download(server.address())?;
            self.add(BACKUP_TIME, Goal::None, start.elapsed().as_secs_f64());
            self.add(BACKUP_SIZE, Goal::None, bytes as f64 / MIB);
            self.add_peak_memory(BACKUP_MEMORY, &server)?;
        }
        server.stop()
    }

    /// Overwrites all keys, and returns the longest latency.
    fn overwrite(&self, server: &Server) -> anyhow::Result<Duration> {
        (0..OVERWRITES).try_fold(Duration::ZERO, |longest, _| {
            write_all(server, &self.settings).map(|latency| latency.max(longest))
        })
    }

    fn measure_overwrites(&mut self, server: &Server, directory: &Path) -> anyhow::Result<()> {
        server.take_peak_resident_bytes()?;
        let (longest, activity) = monitor::observe(directory, || self.overwrite(server));
        let goal = if self.settings.keys > LATENCY_GOAL_MAX_KEYS {
            Goal::None
        } else {
            Goal::AtMost(22.0)
        };
        self.add(LATENCY, goal, longest?.as_secs_f64() * 1e3);
        self.add_peak_memory(OVERWRITE_MEMORY, server)?;

        let raw_bytes = self.settings.keys as f64 * (KEY_BYTES + self.settings.value_size) as f64;
        let goal = if raw_bytes < DISK_GOAL_MIN_BYTES {
            Goal::None
        } else {
            Goal::AtMost(3.0)
        };
        self.add(DISK_FINAL, goal, activity.final_bytes as f64 / raw_bytes);
        self.add(DISK_PEAK, goal, activity.peak_bytes as f64 / raw_bytes);

        let name = row_name(SNAPSHOT_TIME, self.settings.keys);
        let note = format!(
            "{} snapshots were observed",
            activity.snapshot_seconds.len()
        );
        match Quartiles::from_samples(activity.snapshot_seconds) {
            Some(figure) => self.add_row(Row::new(&name, Goal::None, figure, Some(note))),
            None => self.report.add_skipped(format!("{name}: {note}")),
        }
        Ok(())
    }

    fn selects_any(&self, measurements: &[&str]) -> bool {
        let settings = &self.settings;
        measurements
            .iter()
            .any(|measurement| !settings.skips(&row_name(measurement, settings.keys)))
    }

    fn add_peak_memory(&mut self, measurement: &str, server: &Server) -> anyhow::Result<()> {
        let bytes = server.take_peak_resident_bytes()?;
        self.add(measurement, Goal::None, bytes as f64 / MIB);
        Ok(())
    }

    fn add(&mut self, measurement: &str, goal: Goal, value: f64) {
        let name = row_name(measurement, self.settings.keys);
        self.add_row(Row::new(&name, goal, Quartiles::exact(value), None));
    }

    fn add_row(&mut self, row: Row) {
        if !self.settings.skips(&row.name) {
            self.report.add(row);
        }
    }
}
