//! The keys at one moment: a base with the changes up to that moment.
//!
//! The base is read as a stream. Memory holds the last change of each key that has changed since.

use std::{collections::BTreeMap, fs::File, mem, path::PathBuf};

use trandb_backup::{Block, Decoder, InvalidBackup, changes::Change};
use trandb_common::Key;

use crate::{
    blocks::{deadline_after, entry_bytes, groups, ttl_until},
    chain::Chain,
    error::Error,
    files::read_some,
    overlay::Overlay,
    time::Time,
};

/// The keys of one moment, as an iterator of blocks that fit into a transaction each. It blocks for the disk. Equal
/// moments have equal blocks.
#[derive(Debug)]
pub struct Moment {
    time: Time,
    base_time: Time,
    path: PathBuf,
    /// `None` after its end.
    base: Option<(File, Decoder)>,
    changes: BTreeMap<Key, Change>,
    /// The blocks of the new values, which follow the base.
    puts: std::vec::IntoIter<Block>,
}

impl Moment {
    /// Reads the changes of `chain` up to `at`, or as far as they reach.
    pub(crate) fn read(chain: &Chain, at: Option<Time>) -> Result<Self, Error> {
        let limit = at.map_or(u64::MAX, |at| at.0);
        let (mut overlay, mut complete) = (Overlay::default(), chain.begin.0);
        chain.read(|batch| {
            for transaction in batch.transactions {
                if transaction.time <= limit {
                    overlay.apply(transaction);
                }
            }
            complete = complete.max(batch.end.time);
            // A later transaction may have the time of the batch's end.
            batch.end.time <= limit
        })?;
        let time = Time(complete.min(limit));
        Self::new(chain.base(), chain.begin, time, overlay.into_changes())
    }

    fn new(
        path: PathBuf,
        base_time: Time,
        time: Time,
        changes: BTreeMap<Key, Change>,
    ) -> Result<Self, Error> {
        let file = File::open(&path).map_err(Error::at(&path))?;
        Ok(Self {
            time,
            base_time,
            path,
            base: Some((file, Decoder::default())),
            changes,
            puts: Vec::new().into_iter(),
        })
    }

    /// The time of the moment.
    pub fn time(&self) -> Time {
        self.time
    }

    /// Reads the base once by itself, so that its damage is found before the first block is used.
    pub fn verify_base(&self) -> Result<(), Error> {
        let mut base = Self::new(
            self.path.clone(),
            self.base_time,
            self.time,
            BTreeMap::new(),
        )?;
        base.try_for_each(|block| block.map(drop))
    }

    fn next_block(&mut self) -> Result<Option<Block>, Error> {
        while let Some((file, decoder)) = &mut self.base {
            let invalid = |defect: InvalidBackup| Error::Invalid {
                path: self.path.clone(),
                defect,
            };
            if let Some(block) = decoder.next_block().map_err(invalid)? {
                let block = self.unchanged(block);
                if !block.is_empty() {
                    return Ok(Some(block));
                }
                continue;
            }
            let bytes = read_some(file, &self.path)?;
            decoder.push(&bytes);
            if bytes.is_empty() {
                if decoder.finish().map_err(invalid)? != self.base_time.0 {
                    return Err(Error::Missing(self.path.clone()));
                }
                self.base = None;
                self.puts = self.take_puts().into_iter();
            }
        }
        Ok(self.puts.next())
    }

    /// The entries of a block of the base that still have their values.
    fn unchanged(&self, block: Block) -> Block {
        let entries = block.into_iter().filter_map(|(key, value, ttl)| {
            let deadline = match self.changes.get(&key) {
                None => ttl.map(|ttl| deadline_after(ttl, self.base_time.0)),
                Some(Change::Deadline(deadline)) => *deadline,
                Some(Change::Put(..) | Change::Delete) => return None,
            };
            Some((key, value, deadline.map(|at| ttl_until(at, self.time.0))))
        });
        entries.collect()
    }

    fn take_puts(&mut self) -> Vec<Block> {
        let now = self.time.0;
        let puts =
            mem::take(&mut self.changes)
                .into_iter()
                .filter_map(|(key, change)| match change {
                    Change::Put(value, deadline) => {
                        Some((key, value, deadline.map(|at| ttl_until(at, now))))
                    }
                    Change::Delete | Change::Deadline(_) => None,
                });
        groups(puts, entry_bytes).collect()
    }
}

impl Iterator for Moment {
    type Item = Result<Block, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_block().transpose()
    }
}
