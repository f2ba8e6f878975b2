//! The follower: writes a base and all changes after it, and begins a new chain from time to time.
//!
//! The changes are recorded while the base is still being read, since servers retain only their latest ones. The old
//! chain goes on until the new base is complete, so the two overlap.

use std::{convert::Infallible, fmt, time::Duration};

use tokio::{sync::Notify, time::sleep};
use trandb_backup::Encoder;
use trandb_client::Client;

use crate::{
    archive::Archive,
    chain::Chain,
    error::Error,
    files::{GrowingFile, blocking, create_directory},
    recorder::Recorder,
    segment_writer::SegmentWriter,
    source::{self, Base, Changes},
    time::Time,
};

/// The number of chains within the time that is kept. More chains shorten a restore, and take more space.
const CHAINS_PER_KEEP: u32 = 4;

/// The time until a new base is tried again, while the old chain goes on.
const BASE_RETRY_DELAY: Duration = Duration::from_mins(1);

/// The time between two looks at an empty database.
const EMPTY_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps every moment of a database in an archive.
#[derive(Debug)]
pub struct Follower {
    client: Client,
    archive: Archive,
    keep: Duration,
}

/// An event of a [`Follower`]. It is displayed as a sentence for its operator.
#[derive(Debug, Clone, Copy)]
pub enum Progress<'a> {
    /// A base is complete.
    Began(Time),
    /// The newest chain is continued.
    Resumed(Time),
    /// All changes up to this time are on the disk.
    Saved(Time),
    /// The changes after this time are lost.
    Gap(Time),
    /// The chain that began at this time is deleted.
    Pruned(Time),
    /// A new base has failed. The old chain goes on.
    NoNewBase(&'a Error),
}

impl fmt::Display for Progress<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Began(time) => write!(f, "saved all keys as of {time}; their changes follow"),
            Self::Resumed(time) => write!(f, "continuing with the changes after {time}"),
            Self::Saved(time) => write!(f, "saved all changes up to {time}"),
            Self::Gap(time) => write!(
                f,
                "GAP: the database no longer has the changes after {time}. No moment between then and the next \
                 full backup can be restored. That begins now, or with the first key"
            ),
            Self::Pruned(time) => write!(f, "deleted the backup of {time} and its changes"),
            Self::NoNewBase(error) => write!(
                f,
                "no new full backup, so changes go on after the old one: {error}"
            ),
        }
    }
}

type Report<'a> = &'a (dyn Fn(Progress<'_>) + Sync);

impl Follower {
    /// Creates a follower that keeps each moment for at least `keep`.
    pub fn new(client: Client, archive: Archive, keep: Duration) -> Self {
        Self {
            client,
            archive,
            keep,
        }
    }

    /// Follows until a failure. A new call continues where the last one has ended, also in another process.
    pub async fn run(&self, report: Report<'_>) -> Error {
        let archive = self.archive.clone();
        let locked = match blocking(move || archive.lock()).await {
            Ok(archive) => Self::new(self.client.clone(), archive, self.keep),
            Err(error) => return error,
        };
        let Err(error) = Box::pin(locked.follow(report)).await;
        error
    }

    async fn follow(&self, report: Report<'_>) -> Result<Infallible, Error> {
        let mut current = self.resume(report).await?;
        loop {
            let mut recorder = if let Some(recorder) = current {
                recorder
            } else {
                self.wait_for_keys().await?;
                self.begin_chain().await?.publish(report).await?
            };
            self.prune(recorder.time(), report).await?;
            let replaced = Box::pin(self.record_until_replaced(&mut recorder, report));
            current = match replaced.await {
                Ok(successor) => Some(successor),
                Err(error) if error.is_gap() => {
                    report(Progress::Gap(recorder.time()));
                    None
                }
                Err(error) => return Err(error),
            };
            recorder.write(SegmentWriter::seal).await?;
        }
    }

    /// Continues the newest chain, if there is one and the database still has its next changes.
    async fn resume(&self, report: Report<'_>) -> Result<Option<Recorder>, Error> {
        let archive = self.archive.clone();
        let newest = blocking(move || {
            let mut newest = None;
            for chain in archive.chains()? {
                newest = Some((chain.seal()?, chain));
            }
            let end = newest.as_ref().map(|(_, chain)| chain.end()).transpose()?;
            Ok::<_, Error>(newest.zip(end.flatten()))
        });
        let Some(((number, chain), end)) = newest.await? else {
            return Ok(None);
        };
        let time = Time(end.time);
        match Changes::resume(&self.client, "", end).await {
            Ok(changes) => {
                report(Progress::Resumed(time));
                Ok(Some(Recorder::new(&self.archive, chain, number, changes)))
            }
            Err(error) if error.is_gap() => {
                report(Progress::Gap(time));
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Waits while the database is empty and the archive is not. A server that has lost its data must not displace the
    /// chains that hold it.
    async fn wait_for_keys(&self) -> Result<(), Error> {
        let archive = self.archive.clone();
        let has_chains = !blocking(move || archive.chains()).await?.is_empty();
        while has_chains && self.client.list("").limit(1).await?.keys.is_empty() {
            sleep(EMPTY_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Writes a new base, and the changes that come meanwhile.
    async fn begin_chain(&self) -> Result<NewChain, Error> {
        let (mut base, mut changes) = source::open(&self.client, "").await?;
        let begun = async {
            let chain = self.create_chain(&mut changes).await?;
            let mut recorder = Recorder::new(&self.archive, chain.clone(), 1, changes);
            // A base is published after the position of its changes.
            recorder.write(|writer| writer.append(Vec::new())).await?;
            let is_written = Notify::new();
            let written = async {
                let file = write_base(&mut base, &chain).await?;
                is_written.notify_one();
                Ok(file)
            };
            let recorded = recorder.record(is_written.notified(), &|_| {});
            let (base, ()) = tokio::try_join!(written, recorded)?;
            Ok(NewChain { recorder, base })
        };
        let begun = begun.await;
        base.close().await;
        begun
    }

    /// Creates the directory of a chain. It begins after all others, even if the clock was set back.
    async fn create_chain(&self, changes: &mut Changes) -> Result<Chain, Error> {
        let (archive, now) = (self.archive.clone(), Time(changes.position.time));
        let chain = blocking(move || {
            archive.prune(now, Duration::MAX)?;
            let newest = archive.chains()?.pop();
            let begin = newest.map_or(now, |chain| now.max(Time(chain.begin.0 + 1)));
            let chain = Chain::new(&archive.path, begin);
            create_directory(&chain.path).map(|()| chain)
        });
        let chain = chain.await?;
        changes.position.time = chain.begin.0;
        Ok(chain)
    }

    /// Records into a chain until its successor has a base.
    async fn record_until_replaced(
        &self,
        recorder: &mut Recorder,
        report: Report<'_>,
    ) -> Result<Recorder, Error> {
        let age = recorder.time().since(recorder.begin);
        let mut delay = (self.keep / CHAINS_PER_KEEP).saturating_sub(age);
        let successor = async {
            loop {
                sleep(delay).await;
                match self.begin_chain().await {
                    Ok(successor) => return successor,
                    Err(error) => report(Progress::NoNewBase(&error)),
                }
                delay = BASE_RETRY_DELAY;
            }
        };
        let is_replaced = Notify::new();
        let successor = async {
            let successor = successor.await;
            is_replaced.notify_one();
            Ok(successor)
        };
        let on_saved = |time| report(Progress::Saved(time));
        let recorded = recorder.record(is_replaced.notified(), &on_saved);
        let (successor, ()) = tokio::try_join!(successor, recorded)?;
        // The old chain must reach the beginning of the new one.
        while recorder.time() <= successor.recorder.begin {
            let batch = recorder.changes.next().await?;
            recorder.write(|writer| writer.append(vec![batch])).await?;
        }
        successor.publish(report).await
    }

    async fn prune(&self, now: Time, report: Report<'_>) -> Result<(), Error> {
        let (archive, keep) = (self.archive.clone(), self.keep);
        for begin in blocking(move || archive.prune(now, keep)).await? {
            report(Progress::Pruned(begin));
        }
        Ok(())
    }
}

/// A chain whose base is written, and lacks only its last bytes and its name.
struct NewChain {
    recorder: Recorder,
    base: (GrowingFile, Vec<u8>),
}

impl NewChain {
    async fn publish(self, report: Report<'_>) -> Result<Recorder, Error> {
        let (mut recorder, (file, last)) = (self.recorder, self.base);
        recorder.write(move |_| file.publish(&last)).await?;
        report(Progress::Began(recorder.begin));
        Ok(recorder)
    }
}

/// Writes all keys of `base`. Returns the unpublished file with its last bytes.
async fn write_base(base: &mut Base, chain: &Chain) -> Result<(GrowingFile, Vec<u8>), Error> {
    let (path, (mut encoder, header)) = (chain.base(), Encoder::begin(chain.begin.0));
    let mut file = blocking(move || {
        let mut file = GrowingFile::open(path, 0)?;
        file.append(&header).map(|()| file)
    })
    .await?;
    while let Some(blocks) = base.next_blocks().await? {
        (file, encoder) = blocking(move || {
            for block in blocks {
                file.append(&encoder.block(block))?;
            }
            Ok::<_, Error>((file, encoder))
        })
        .await?;
    }
    // The changes are still recorded during this long sync.
    blocking(move || file.sync().map(|()| (file, encoder.end()))).await
}
