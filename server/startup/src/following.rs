//! `--backup-follow`: the follower of `trandb backup --follow`, as a client within the server.
//!
//! The nodes of a cluster may share the directory. One of them follows, and the others wait for its lock. A node gives
//! the lock up when it fails, so that another one can take over.

use std::{
    path::Path,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use anyhow::Context as _;
use tokio::{sync::watch, task::JoinSet, time::timeout};
use tracing::{error, info, warn};
use trandb_archive::{Archive, Error, Follower, Place, Progress, Time};
use trandb_client::Client;

/// The time between two attempts to follow. It doubles with each failure in a row.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// The interval between checks that the node is ready and owns the directory.
const START_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The longest wait for the follower to complete its files.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The server that is followed.
pub trait Followed: Send + Sync + 'static {
    /// Returns a client of the server's own routes.
    fn client(&self) -> anyhow::Result<Client>;

    /// Whether the server can serve all shards.
    fn is_ready(&self) -> bool;

    /// Whether the server is shutting down.
    fn is_leaving(&self) -> bool;

    /// Publishes the time up to which the archive can be restored, in milliseconds since 1970, or 0.
    fn set_restorable_until(&self, time: u64);
}

/// A running follower.
#[derive(Debug)]
pub struct Following {
    task: JoinSet<()>,
    is_stopped: watch::Sender<bool>,
}

impl Following {
    /// Starts to keep each moment of the last `keep` in `directory`. It follows only while `is_owner` says that the
    /// directory belongs to this database. Blocks for the disk.
    pub fn start(
        server: Box<dyn Followed>,
        (directory, keep): (&Path, Duration),
        has_data_directory: bool,
        is_owner: watch::Receiver<bool>,
    ) -> anyhow::Result<Self> {
        let archive = Archive::create(directory).context("cannot write to --backup-dir")?;
        let place = if has_data_directory {
            Place::ServerOnDisk
        } else {
            Place::ServerInMemory
        };
        let follower = Follower::new(server.client()?, place, archive, keep);
        server.set_restorable_until(0);
        let (mut task, (is_stopped, stop)) = (JoinSet::new(), watch::channel(false));
        task.spawn(async move { run(&*server, &follower, is_owner, stop).await });
        Ok(Self { task, is_stopped })
    }

    /// Lets the follower complete its files.
    pub async fn stop(mut self) {
        self.is_stopped.send_replace(true);
        if timeout(STOP_TIMEOUT, self.task.join_next()).await.is_err() {
            warn!("the continuous backup has not completed its last file in --backup-dir");
        }
    }
}

async fn run(
    server: &dyn Followed,
    follower: &Follower,
    is_owner: watch::Receiver<bool>,
    mut is_stopped: watch::Receiver<bool>,
) {
    let has_saved = AtomicBool::new(false);
    let report = |progress: Progress<'_>| match progress {
        Progress::Saved(Time(time)) => {
            server.set_restorable_until(time);
            has_saved.store(true, Relaxed);
        }
        Progress::Damaged(_) => {
            server.set_restorable_until(0);
            error!("{progress}");
        }
        Progress::Began(_) | Progress::Resumed(_) | Progress::Pruned(_) => info!("{progress}"),
        Progress::Gap(_) | Progress::NoNewBase(_) | Progress::AwaitsRestore | Progress::Kept(_) => {
            warn!("{progress}");
        }
    };
    let mut delay = RETRY_DELAY;
    loop {
        let may_follow = server.is_ready() && *is_owner.borrow();
        let result = if may_follow {
            Some(follower.run(&report, stopped(&mut is_stopped)).await)
        } else {
            None
        };
        delay = match result {
            Some(Ok(())) => return,
            None => START_POLL_INTERVAL,
            Some(Err(Error::InUse(_))) => RETRY_DELAY,
            Some(Err(_)) if server.is_leaving() => return,
            Some(Err(error)) => {
                let error = format!("{:#}", anyhow::Error::from(error));
                error!(error, "changes are not saved to --backup-dir");
                if has_saved.swap(false, Relaxed) {
                    RETRY_DELAY
                } else {
                    (2 * delay).clamp(RETRY_DELAY, RETRY_DELAY_MAX)
                }
            }
        };
        if timeout(delay, stopped(&mut is_stopped)).await.is_ok() {
            return;
        }
    }
}

async fn stopped(is_stopped: &mut watch::Receiver<bool>) {
    let _ = is_stopped.wait_for(|is_stopped| *is_stopped).await;
}
