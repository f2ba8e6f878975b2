//! Checks that the chain which is being written can be restored.
//!
//! Each complete file is read once. Later audits read the files again only if a size or a modification time has
//! changed.

use std::{
    path::{Path, PathBuf},
    time::SystemTime,
};

use trandb_backup::changes::Position;

use crate::{archive::chain::Chain, error::Error, files::blocking, restore::Origin as _};

/// The number of blocks of a base that one call reads. This bounds the wait of a follower that is stopping.
const BLOCKS_PER_CALL: usize = 64;

/// The size of a file and its time of change.
type Stamp = (u64, SystemTime);

/// The files of a chain that were found intact.
pub(super) struct Audit {
    chain: Chain,
    /// The base, and then the complete segments.
    intact: Vec<(PathBuf, Stamp)>,
    /// The end of the last of these segments.
    end: Option<Position>,
}

impl Audit {
    pub(super) fn new(chain: Chain) -> Self {
        Self {
            chain,
            intact: Vec::new(),
            end: None,
        }
    }

    /// Fails if a complete file of the chain is missing or damaged.
    pub(super) async fn check(&mut self) -> Result<(), Error> {
        let intact = self.intact.clone();
        let stamps = blocking(move || {
            intact
                .iter()
                .map(|(path, _)| stamp(path))
                .collect::<Result<Vec<_>, _>>()
        });
        let is_unchanged = stamps
            .await?
            .iter()
            .eq(self.intact.iter().map(|(_, stamp)| stamp));
        if !is_unchanged || self.intact.is_empty() {
            (self.intact, self.end) = (vec![self.read_base().await?], None);
        }
        while let Some(segment) = self.read_next_segment().await? {
            self.intact.push(segment);
        }
        Ok(())
    }

    async fn read_base(&self) -> Result<(PathBuf, Stamp), Error> {
        let chain = self.chain.clone();
        let opened = blocking(move || Ok::<_, Error>((stamp(&chain.base())?, chain.open_base()?)));
        let (stamp, reader) = opened.await?;
        let mut rest = Some(reader);
        while let Some(mut reader) = rest {
            rest = blocking(move || {
                for _ in 0..BLOCKS_PER_CALL {
                    if reader.next_block()?.is_none() {
                        return Ok(None);
                    }
                }
                Ok::<_, Error>(Some(reader))
            })
            .await?;
        }
        Ok((self.chain.base(), stamp))
    }

    /// Reads the first segment that was not read yet, if it is complete.
    async fn read_next_segment(&mut self) -> Result<Option<(PathBuf, Stamp)>, Error> {
        let (chain, number, previous) = (
            self.chain.clone(),
            self.intact.len() as u64,
            self.end.clone(),
        );
        let read = blocking(move || {
            let (last, path) = (chain.last_number()?, chain.segment(number));
            if number >= last && !path.exists() {
                return Ok(None);
            }
            let stamp = stamp(&path)?;
            let end = chain
                .open_segment(number, last, previous.as_ref())?
                .read_to_end()?;
            Ok::<_, Error>(Some(((path, stamp), end)))
        });
        Ok(read.await?.map(|(segment, end)| {
            self.end = end;
            segment
        }))
    }
}

fn stamp(path: &Path) -> Result<Stamp, Error> {
    match path
        .metadata()
        .and_then(|it| Ok((it.len(), it.modified()?)))
    {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            Err(Error::Missing(path.to_owned()))
        }
        stamp => stamp.map_err(Error::at(path)),
    }
}
