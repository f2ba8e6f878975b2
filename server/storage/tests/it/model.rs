//! A journal on a simulated disk, beside a model of what it must still hold after a crash.

use std::{
    collections::BTreeMap,
    future::Future,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use trandb_storage::{
    DataDir, Fsync, Journal, JournalDriver, JournalOptions, JournalReplay, OpenError, Position,
    ReplayStep, StreamId, disk::SimulatedDisk,
};

/// Streams with a lower number take snapshots. The others only release records.
pub(crate) const SNAPSHOT_STREAMS: u64 = 3;
const STREAMS: u64 = 5;

/// The last action, which may close the journal and open it again.
const REOPEN: u8 = 19;

/// The ids of records, by their streams.
pub(crate) type Ids = BTreeMap<StreamId, Vec<u64>>;

/// A record that was appended. Its content follows from its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Appended {
    end: Position,
    stream: StreamId,
    id: u64,
}

/// The journal and what is known of it.
pub(crate) struct Model {
    pub(crate) disk: SimulatedDisk,
    random: fastrand::Rng,
    fsync: Fsync,
    journal: Option<Journal>,
    appended: Vec<Appended>,
    /// Ids of all records of a stream up to its latest snapshot or release. They need not be found
    /// as records, but as part of the snapshot.
    released: BTreeMap<StreamId, Position>,
    durable: Position,
    next_id: u64,
}

/// The machine has crashed, or the disk refused an operation.
#[derive(Debug)]
pub(crate) struct Crashed;

fn content(id: u64) -> Vec<u8> {
    let mut random = fastrand::Rng::with_seed(id);
    let length = match random.u8(..10) {
        0 => 0,
        1 => random.usize(..5000),
        _ => random.usize(..200),
    };
    let mut bytes = id.to_le_bytes().to_vec();
    bytes.extend((0..length).map(|_| random.u8(..)));
    bytes
}

fn id_of(bytes: &[u8]) -> u64 {
    let id = u64::from_le_bytes(bytes[..8].try_into().expect("it begins with its id"));
    assert!(bytes == content(id), "record {id} has another content");
    id
}

pub(crate) fn options(fsync: Fsync) -> JournalOptions {
    JournalOptions {
        fsync,
        segment_bytes: 2048,
        log_bytes: 8192,
        driver: JournalDriver::Owner,
    }
}

/// Returns the ids of each stream's records, with those in its snapshot. The log must end at `end`.
pub(crate) fn read_ids(mut replay: JournalReplay, end: Position) -> Result<Ids, OpenError> {
    let mut found = Ids::new();
    let mut last = Position::default();
    while let Some(step) = replay.next_step()? {
        match step {
            ReplayStep::Snapshots(streams) => {
                for stream in streams {
                    let mut snapshot = replay.open_snapshot(stream)?;
                    while let Some(chunk) = snapshot.next_chunk()? {
                        let ids = chunk.as_chunks().0.iter().copied().map(u64::from_le_bytes);
                        found.entry(stream).or_default().extend(ids);
                    }
                }
            }
            ReplayStep::Record(record) => {
                assert!(last < record.position && record.position <= end);
                last = record.position;
                let ids = found.entry(record.stream).or_default();
                ids.push(id_of(record.bytes));
            }
        }
    }
    Ok(found)
}

/// Polls a future once.
pub(crate) fn poll<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => Some(value),
        Poll::Pending => None,
    }
}

impl Model {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        Self {
            disk: SimulatedDisk::new(seed),
            fsync: [Fsync::Always, Fsync::Always, Fsync::Never][random.usize(..3)],
            random,
            journal: None,
            appended: Vec::new(),
            released: BTreeMap::new(),
            durable: Position::default(),
            next_id: 0,
        }
    }

    /// Opens the journal, and checks that it holds all that was durable, in order and without gaps.
    pub(crate) fn open(&mut self) -> Result<(), OpenError> {
        self.journal = None;
        let directory = DataDir::on_disk(Arc::new(self.disk.clone()))?;
        let options = options(self.fsync);
        let (journal, replay) = Journal::open(&directory, options)?;
        let end = journal.end();
        assert!(
            self.durable <= end,
            "{:?} was durable, {end:?} is the end",
            self.durable
        );

        let mut found = read_ids(replay, end)?;

        self.appended.retain(|record| record.end <= end);
        for released in self.released.values_mut() {
            *released = end.min(*released);
        }
        for stream in (0..STREAMS).map(StreamId) {
            let records = self
                .appended
                .iter()
                .filter(|record| record.stream == stream);
            let (released, kept): (Vec<&Appended>, Vec<_>) =
                records.partition(|record| Some(&record.end) <= self.released.get(&stream));
            let found = found.remove(&stream).unwrap_or_default();
            let expected: Vec<u64> = released.iter().chain(&kept).map(|r| r.id).collect();
            let missing = expected.len().checked_sub(found.len());
            let missing = missing.expect("no other records");
            assert_eq!(found, expected[missing..], "{stream:?}");
            let missing_max = if stream.0 < SNAPSHOT_STREAMS {
                0
            } else {
                released.len()
            };
            assert!(missing <= missing_max, "{stream:?} lacks {missing} records");
        }
        self.durable = journal.durable();
        self.journal = Some(journal);
        Ok(())
    }

    /// Uses the journal in a random way.
    pub(crate) fn run(&mut self, actions: usize) -> Result<(), Crashed> {
        for _ in 0..actions {
            let action = self.random.u8(..=REOPEN);
            self.act(action)?;
            let journal = self.journal.as_ref().expect("it is open");
            self.durable = self.durable.max(journal.durable());
        }
        Ok(())
    }

    fn act(&mut self, action: u8) -> Result<(), Crashed> {
        let journal = self.journal.as_ref().expect("it is open");
        match action {
            0..10 => self.append(),
            10..16 => journal.step().map_err(|_| Crashed)?,
            16 => {
                let stream = StreamId(self.random.u64(..SNAPSHOT_STREAMS));
                self.snapshot(stream)?;
            }
            17 => {
                let stream = StreamId(self.random.u64(SNAPSHOT_STREAMS..STREAMS));
                let index = self.random.usize(..=self.appended.len());
                let until = self.appended.get(index).map(|record| record.end);
                let until = until.unwrap_or_default();
                let released = self.released.entry(stream).or_default();
                *released = until.max(*released);
                journal.release(stream, until);
            }
            18 => match poll(journal.wait_snapshot_due()) {
                Some(stream) if stream.0 < SNAPSHOT_STREAMS => self.snapshot(stream)?,
                Some(stream) => {
                    self.released.insert(stream, journal.end());
                    journal.release(stream, journal.end());
                }
                None => {}
            },
            _ => {
                if self.random.u8(..4) == 0 {
                    let closed = poll(journal.close()).expect("the owner's thread closes it");
                    closed.map_err(|_| Crashed)?;
                    self.durable = journal.end();
                    self.open().map_err(|_| Crashed)?;
                }
            }
        }
        Ok(())
    }

    fn append(&mut self) {
        let journal = self.journal.as_ref().expect("it is open");
        let stream = StreamId(self.random.u64(..STREAMS));
        let id = self.next_id;
        self.next_id += 1;
        let end = journal.append(stream, &content(id));
        self.appended.push(Appended { end, stream, id });
    }

    fn snapshot(&mut self, stream: StreamId) -> Result<(), Crashed> {
        let journal = self.journal.as_ref().expect("it is open");
        let position = journal.end();
        let records = self.appended.iter().filter(|r| r.stream == stream);
        let ids: Vec<u8> = records.flat_map(|r| r.id.to_le_bytes()).collect();
        let write = || {
            let mut snapshot = journal.begin_snapshot(stream, position)?;
            for chunk in ids.chunks(800) {
                snapshot.write_chunk(chunk)?;
            }
            snapshot.finish()
        };
        write().map_err(|_| Crashed)
    }

    /// Takes a checkpoint while the journal goes on, and returns the model of what it must hold after a power cut.
    pub(crate) fn checkpoint(&mut self) -> Self {
        let journal = self.journal.as_ref().expect("it is open");
        let mut copy = Self {
            appended: self.appended.clone(),
            released: self.released.clone(),
            durable: journal.end(),
            next_id: self.next_id,
            ..Self::new(self.random.u64(..))
        };
        let checkpoint = journal.begin_checkpoint().expect("no fault");
        for _ in 0..100 {
            let action = self.random.u8(..REOPEN);
            self.act(action).expect("no fault");
        }
        let path = checkpoint.write().expect("no fault");
        copy.disk = self
            .disk
            .duplicate_folder(path.trim_start_matches("simulated/"));
        copy.disk.crash();
        copy
    }

    /// Closes the journal, as a clean stop does.
    pub(crate) fn stop(&mut self) {
        let journal = self.journal.take().expect("it is open");
        let closed = poll(journal.close()).expect("the owner's thread closes it");
        closed.expect("no fault");
    }

    /// Drops the journal without closing it, as a killed process does.
    pub(crate) fn kill(&mut self) {
        self.journal = None;
    }
}
