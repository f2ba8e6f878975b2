//! An archive: a directory of chains. All functions block for the disk.

use std::{
    fs::{File, TryLockError},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use crate::{
    chain::Chain,
    error::Error,
    files::{create_directory, names_in, open_private},
    moment::Moment,
    time::Time,
};

/// The file that a follower locks.
const LOCK_NAME: &str = ".trandb-follow.lock";

/// A directory with backups and the changes after them. Other files may lie in it.
#[derive(Debug, Clone)]
pub struct Archive {
    pub(crate) path: PathBuf,
    /// The right to write. Work that outlives a dropped follower keeps a clone.
    _lock: Option<Arc<File>>,
}

/// A time of which an archive has every moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Period {
    /// The first moment.
    pub first: Time,
    /// The last moment.
    pub last: Time,
}

impl Archive {
    /// Names an archive for reading.
    pub fn new(path: &Path) -> Self {
        let path = path.to_owned();
        Self { path, _lock: None }
    }

    /// Creates the directory if it is missing, and checks that it is writable.
    pub fn create(path: &Path) -> Result<Self, Error> {
        create_directory(path)?;
        open_private(&path.join(LOCK_NAME))?;
        Ok(Self::new(path))
    }

    /// Takes the right to write, which lasts until the result and its clones are dropped.
    pub(crate) fn lock(&self) -> Result<Self, Error> {
        create_directory(&self.path)?;
        let file = open_private(&self.path.join(LOCK_NAME))?;
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => Err(Error::InUse(self.path.clone())),
            // Other errors come from a file system without locks.
            _ => Ok(Self {
                path: self.path.clone(),
                _lock: Some(Arc::new(file)),
            }),
        }
    }

    /// The chains with or without a complete base, oldest first.
    fn all_chains(&self) -> Result<Vec<Chain>, Error> {
        let names = names_in(&self.path)?;
        let mut times: Vec<_> = names
            .iter()
            .filter_map(|name| Time::from_file_name(name))
            .collect();
        times.sort_unstable();
        Ok(times
            .into_iter()
            .map(|time| Chain::new(&self.path, time))
            .collect())
    }

    /// The chains with a complete base, oldest first.
    pub(crate) fn chains(&self) -> Result<Vec<Chain>, Error> {
        let mut chains = self.all_chains()?;
        chains.retain(|chain| chain.base().exists());
        Ok(chains)
    }

    fn some_chains(&self) -> Result<Vec<Chain>, Error> {
        Some(self.chains()?)
            .filter(|chains| !chains.is_empty())
            .ok_or_else(|| Error::Empty(self.path.clone()))
    }

    /// Deletes the chains without a base, and those that have ended more than `keep` before `now`. The newest chain
    /// always stays. Returns the beginnings of the chains that were too old.
    pub(crate) fn prune(&self, now: Time, keep: Duration) -> Result<Vec<Time>, Error> {
        let newest = self.chains()?.pop();
        let mut pruned = Vec::new();
        for chain in self.all_chains()? {
            if !chain.base().exists() {
                chain.remove()?;
            } else if Some(&chain) != newest.as_ref() && now.since(last_moment(&chain)) > keep {
                chain.remove()?;
                pruned.push(chain.begin);
            }
        }
        Ok(pruned)
    }

    /// Reads all files, and returns the periods without a gap.
    pub fn verify(&self) -> Result<Vec<Period>, Error> {
        let mut periods = Vec::<Period>::new();
        for chain in self.some_chains()? {
            let mut moment = Moment::read(&chain, None)?;
            let (first, last) = (chain.begin, moment.time());
            moment.try_for_each(|block| block.map(drop))?;
            match periods.last_mut() {
                Some(period) if first <= period.last => period.last = period.last.max(last),
                _ => periods.push(Period { first, last }),
            }
        }
        Ok(periods)
    }

    /// If a gap lies right before the newest chain, returns the last moment before it and the first one after it.
    pub fn last_gap(&self) -> Result<Option<(Time, Time)>, Error> {
        let chains = self.chains()?;
        let ends = chains
            .last_chunk()
            .map(|[older, newest]| (last_moment(older), newest.begin));
        Ok(ends.filter(|(before, after)| before < after))
    }

    /// Returns the keys at the time `at`, or at the last moment.
    pub fn moment(&self, at: Option<Time>) -> Result<Moment, Error> {
        let chains = self.some_chains()?;
        let begun = chains.partition_point(|chain| at.is_none_or(|at| chain.begin <= at));
        let mut before = None;
        // A new chain may lag behind the one that it replaces.
        for chain in chains[..begun].iter().rev().take(2) {
            let moment = Moment::read(chain, at)?;
            if at.is_none_or(|at| moment.time() == at) {
                return Ok(moment);
            }
            before = before.max(Some(moment.time()));
        }
        Err(Error::NotCovered {
            at: at.unwrap_or_default(),
            before,
            after: chains.get(begun).map(|chain| chain.begin),
        })
    }
}

/// A chain whose end is damaged counts as if it ended at its beginning.
fn last_moment(chain: &Chain) -> Time {
    let end = chain.end().ok().flatten();
    end.map_or(chain.begin, |end| Time(end.time))
}
