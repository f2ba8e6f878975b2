//! Rebuilds the shards from their snapshots and the records after them.
//!
//! All shards move through the log together, in short rounds. So they never hold much more than they did at one moment,
//! and the directory opens in the memory in which it was written.

use std::{
    num::{NonZeroU16, NonZeroUsize},
    ops::Range,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use parking_lot::Mutex;
use tracing::info;
use trandb_engine::{Limits, Shard, SnapshotRestorer};
use trandb_storage::{JournalReplay, Position, ReplayStep, SnapshotReader, StreamId};

use super::record::Record;

/// The size of the records of one round, in bytes. A larger record is applied alone.
const ROUND_BYTES: usize = 1 << 20;

/// The records that are decoded before any is applied, so that their cache misses overlap.
const PREFETCHED_RECORDS: usize = 128;

/// The memory that the sort of a shard takes for each key, in bytes.
const SORT_BYTES_PER_KEY: u64 = 16;

/// The running sorts may take about this fraction of the data's memory. With fewer shards, none is sorted.
const SORT_DIVISOR: u16 = 8;

/// The interval between log lines about a long load.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// A shard with the work that is waiting for it.
#[derive(Default)]
struct Loading {
    stream: u64,
    shard: Option<Shard>,
    has_due_snapshot: bool,
    /// The end of each record in the log, and its place in the round's buffer.
    records: Vec<(Position, Range<usize>)>,
}

/// Returns the shards. A shard without any record is `None`.
pub(super) fn load(
    mut replay: JournalReplay,
    count: NonZeroU16,
) -> anyhow::Result<Vec<Option<Shard>>> {
    let progress = Progress::start();
    let threads = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let loading = |stream| Loading {
        stream,
        ..Loading::default()
    };
    let mut shards: Vec<_> = (0..count.get().into()).map(loading).collect();
    let mut round = Vec::new();
    while let Some(step) = replay.next_step()? {
        match step {
            ReplayStep::Snapshots(streams) => {
                apply_round(&mut shards, &mut round, threads)?;
                for stream in streams {
                    shard_of(&mut shards, stream)?.has_due_snapshot = true;
                }
                let due = shards.iter_mut().filter(|it| it.has_due_snapshot);
                in_parallel(due, threads, |it| {
                    let snapshot = replay.open_snapshot(StreamId(it.stream))?;
                    it.load_snapshot(snapshot, count, &progress)
                        .with_context(|| format!("cannot load the snapshot of shard {}", it.stream))
                })?;
            }
            ReplayStep::Record(record) => {
                let place = 0..record.bytes.len();
                progress.add(place.end);
                if round.len() + place.end > ROUND_BYTES {
                    apply_round(&mut shards, &mut round, threads)?;
                }
                let shard = shard_of(&mut shards, record.stream)?;
                let begin = round.len();
                shard
                    .records
                    .push((record.position, begin..begin + place.end));
                if place.end > ROUND_BYTES {
                    shard.apply(record.bytes)?;
                } else {
                    round.extend_from_slice(record.bytes);
                }
            }
        }
    }
    apply_round(&mut shards, &mut round, threads)?;
    drop((replay, round));

    let mut shards: Vec<_> = shards.into_iter().map(|it| it.shard).collect();
    let keys: usize = shards.iter().flatten().map(Shard::len).sum();
    let bytes: u64 = shards.iter().flatten().map(Shard::bytes).sum();
    let sort_bytes = SORT_BYTES_PER_KEY * keys as u64 / u64::from(count.get());
    let sorts = bytes / u64::from(SORT_DIVISOR) / sort_bytes.max(1);
    let sorts = usize::try_from(sorts).unwrap_or(threads).clamp(1, threads);
    in_parallel(shards.iter_mut().flatten(), sorts, |shard| {
        shard.restore_order();
        Ok(())
    })?;
    let milliseconds = progress.started_at.elapsed().as_millis();
    info!(keys, bytes, milliseconds, "data loaded");
    Ok(shards)
}

fn shard_of(shards: &mut [Loading], stream: StreamId) -> anyhow::Result<&mut Loading> {
    let shard = usize::try_from(stream.0).ok();
    shard
        .and_then(|shard| shards.get_mut(shard))
        .with_context(|| format!("the data directory has no shard {}", stream.0))
}

/// Applies the waiting records of all shards, and empties their buffer.
fn apply_round(shards: &mut [Loading], round: &mut Vec<u8>, threads: usize) -> anyhow::Result<()> {
    let due = shards.iter_mut().filter(|it| !it.records.is_empty());
    in_parallel(due, threads, |it| it.apply(round))?;
    round.clear();
    Ok(())
}

/// Runs `work` on all `items`, on this thread and on up to `threads - 1` others.
fn in_parallel<T: Send>(
    items: impl Iterator<Item = T>,
    threads: usize,
    work: impl Fn(T) -> anyhow::Result<()> + Sync,
) -> anyhow::Result<()> {
    let items: Vec<_> = items.collect();
    let (helpers, items) = (1..threads.min(items.len()), Mutex::new(items.into_iter()));
    let (next, limits) = (|| items.lock().next(), Limits::current());
    let run = || std::iter::from_fn(next).try_for_each(&work);
    thread::scope(|scope| {
        let helpers: Vec<_> = helpers
            .map(|_| scope.spawn(|| limits.apply_to(run).0))
            .collect();
        run()?;
        let mut results = helpers
            .into_iter()
            .map(|it| it.join().expect("loading never panics"));
        results.try_for_each(|result| result)
    })
}

impl Loading {
    fn load_snapshot(
        &mut self,
        mut snapshot: SnapshotReader,
        shards: NonZeroU16,
        progress: &Progress,
    ) -> anyhow::Result<()> {
        let mut restorer = SnapshotRestorer::default();
        while let Some(chunk) = snapshot.next_chunk()? {
            progress.add(chunk.len());
            if let Some(mut shard) = restorer.add(&chunk)? {
                // The end of the file is checked too.
                snapshot.next_chunk()?;
                // One sort at the end is far cheaper than finding the place of each new key. A record that reads a range
                // sorts its shard earlier.
                if shards.get() >= SORT_DIVISOR {
                    shard.suspend_order();
                }
                (self.shard, self.has_due_snapshot) = (Some(shard), false);
                return Ok(());
            }
        }
        anyhow::bail!("its end is missing")
    }

    /// Applies the waiting records, which lie in `buffer`.
    fn apply(&mut self, buffer: &[u8]) -> anyhow::Result<()> {
        let stream = self.stream;
        let context = |end: Position| {
            format!(
                "the log cannot be replayed: the record of shard {stream} that ends at {}",
                end.0
            )
        };
        let mut decoded = Vec::new();
        for batch in std::mem::take(&mut self.records).chunks(PREFETCHED_RECORDS) {
            for (end, place) in batch {
                let record = Record::decode(&buffer[place.clone()]);
                decoded.push((*end, record.with_context(|| context(*end))?));
            }
            if let Some(shard) = &self.shard {
                let keys = decoded.iter().filter_map(|(_, record)| record.key());
                keys.for_each(|key| shard.prefetch(key));
            }
            for (end, record) in decoded.drain(..) {
                record
                    .replay(&mut self.shard)
                    .with_context(|| context(end))?;
            }
        }
        Ok(())
    }
}

/// Reports in the log how much has been read.
struct Progress {
    started_at: Instant,
    bytes: AtomicUsize,
    next_report: Mutex<Instant>,
}

impl Progress {
    fn start() -> Self {
        let started_at = Instant::now();
        Self {
            started_at,
            bytes: AtomicUsize::new(0),
            next_report: Mutex::new(started_at + PROGRESS_INTERVAL),
        }
    }

    /// Adds `bytes` that were read.
    fn add(&self, bytes: usize) {
        let bytes = bytes + self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let now = Instant::now();
        let mut next_report = self.next_report.lock();
        if now >= *next_report {
            *next_report = now + PROGRESS_INTERVAL;
            info!(bytes, "loading data");
        }
    }
}
