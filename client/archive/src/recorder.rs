//! Moves the changes of one chain from their watch to the disk.

use std::{future::pending, mem, pin::pin, time::Duration};

use tokio::time::{Instant, sleep_until};
use trandb_backup::changes::Batch;

use crate::{
    archive::Archive, chain::Chain, error::Error, files::blocking, overlay::change_bytes,
    segment_writer::SegmentWriter, source::Changes, time::Time,
};

/// The longest time and the most bytes for which changes wait for their sync.
const SYNC_DELAY: Duration = Duration::from_millis(100);
const UNSYNCED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The size from which the next changes go into a frame of their own.
const FRAME_BYTES: usize = 256 * 1024;

/// Records the changes of one chain.
pub(crate) struct Recorder {
    pub(crate) begin: Time,
    pub(crate) changes: Changes,
    /// The locked archive.
    archive: Archive,
    /// `None` during a write, and after a failed one.
    writer: Option<SegmentWriter>,
}

impl Recorder {
    pub(crate) fn new(archive: &Archive, chain: Chain, number: u64, changes: Changes) -> Self {
        Self {
            begin: chain.begin,
            archive: archive.clone(),
            writer: Some(SegmentWriter::new(chain, number, changes.position.clone())),
            changes,
        }
    }

    pub(crate) fn time(&self) -> Time {
        Time(self.changes.position.time)
    }

    /// Records until `stop` completes. All received changes are then synced, also after a failure of the watch.
    pub(crate) async fn record(
        &mut self,
        stop: impl Future<Output = ()>,
        on_saved: &(dyn Fn(Time) + Sync),
    ) -> Result<(), Error> {
        let mut stop = pin!(stop);
        let (mut unsynced, mut due) = (Unsynced::default(), None);
        loop {
            let sync_is_due = async {
                match due {
                    Some(due) => sleep_until(due).await,
                    None => pending().await,
                }
            };
            let end = tokio::select! {
                biased;
                () = &mut stop => Some(Ok(())),
                () = sync_is_due => None,
                batch = self.changes.next() => match batch {
                    Ok(batch) => {
                        due.get_or_insert_with(|| Instant::now() + SYNC_DELAY);
                        unsynced.add(batch);
                        if unsynced.bytes < UNSYNCED_BYTES_MAX {
                            continue;
                        }
                        None
                    }
                    Err(error) => Some(Err(error)),
                },
            };
            if due.take().is_some() {
                let batches = mem::take(&mut unsynced).batches;
                self.write(|writer| writer.append(batches)).await?;
                on_saved(self.time());
            }
            if let Some(end) = end {
                return end;
            }
        }
    }

    pub(crate) async fn write(
        &mut self,
        write: impl FnOnce(&mut SegmentWriter) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let mut writer = self
            .writer
            .take()
            .expect("a failed write ends the follower");
        let archive = self.archive.clone();
        let written = blocking(move || {
            // No other follower may begin before this write has ended.
            let _locked = archive;
            write(&mut writer).map(|()| writer)
        });
        self.writer = Some(written.await?);
        Ok(())
    }
}

/// The changes that wait for their sync. Small batches are joined, so that they compress better.
#[derive(Default)]
struct Unsynced {
    batches: Vec<Batch>,
    bytes: usize,
    last_batch_bytes: usize,
}

impl Unsynced {
    fn add(&mut self, batch: Batch) {
        let changes = batch
            .transactions
            .iter()
            .flat_map(|transaction| &transaction.changes);
        let bytes: usize = changes.map(|(key, change)| change_bytes(key, change)).sum();
        self.bytes += bytes;
        match self.batches.last_mut() {
            Some(last) if self.last_batch_bytes < FRAME_BYTES => {
                last.transactions.extend(batch.transactions);
                last.end = batch.end;
                self.last_batch_bytes += bytes;
            }
            _ => {
                self.batches.push(batch);
                self.last_batch_bytes = bytes;
            }
        }
    }
}
