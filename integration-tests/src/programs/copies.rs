//! A continuous backup and a mirror beside a program. Both are killed and started again, and end at a random moment.

use std::{
    future::pending,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use fastrand::Rng;
use futures_util::future::{join, select};
use tokio::{sync::watch, time::sleep};
use trandb_archive::{Archive, Choice, Follower, Mirror, Place, Progress, Time, promote, restore};
use trandb_client::Client;
use trandb_database::clock::wall_clock;
use trandb_model::{
    api::{Call, PREFIX, Page, Query, Range, Reply, Request},
    judge::Copied,
};

use super::{timeline::Timeline, transport::LossyTransport};
use crate::{
    counts::Tally,
    faults::network::{Backend, Upload},
    runner::service::{InProcessBackend, empty_server},
};

/// The tallies of the copies that were judged.
pub const RESTORED: &str = "a restored backup";
/// See [`RESTORED`].
pub const PROMOTED: &str = "a promoted mirror";

const TARGET: &str = "http://target";

/// The longest life of a follower or a mirror, in milliseconds.
const LIFE_MS_MAX: u64 = 8_000;

/// The most by which a copy lags behind a server without faults, once it has its first moment.
const LAG_MAX: Duration = Duration::from_secs(2);

const RESTART_PAUSE: Duration = Duration::from_millis(200);

/// The copies of one run.
pub(super) struct Copies<'a> {
    pub(super) source: Client,
    pub(super) timeline: &'a Timeline,
    pub(super) tally: &'a Tally,
    /// Whether the run has no faults, so that the copies must keep up.
    pub(super) is_calm: bool,
    /// Becomes `true` when the copies must end.
    pub(super) ends: watch::Receiver<bool>,
}

impl Copies<'_> {
    /// Returns the copies that have got to a whole state.
    pub(super) async fn make(&self, mut rng: Rng) -> Result<Vec<Copied>, String> {
        let (restored, promoted) = join(
            Box::pin(self.back_up(rng.fork())),
            Box::pin(self.mirror(rng)),
        )
        .await;
        Ok(restored?.into_iter().chain(promoted?).collect())
    }

    async fn back_up(&self, mut rng: Rng) -> Result<Option<Copied>, String> {
        // A follower syncs many times.
        let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
        let folder = folder.expect("a folder");
        // The steps of a simulated clock must not put a moment into the reader's future.
        let archive = || Archive::new(folder.path()).seen_at(Time(2 * wall_clock()));
        let saved_at = Mutex::new(None);
        let saved_at = || saved_at.lock().unwrap_or_else(PoisonError::into_inner);
        let report = |progress: Progress<'_>| {
            if matches!(progress, Progress::Saved(_)) {
                *saved_at() = Some(self.timeline.now().time);
            }
        };
        let follow = async || {
            let place = Place::Endpoints(vec!["http://source".to_owned()]);
            let follower = Follower::new(
                self.source.clone(),
                place,
                archive(),
                Duration::from_hours(24),
            );
            // The next process goes on after any error.
            let _ = follower.run(&report, pending()).await;
        };
        self.supervise(follow, &mut rng).await;
        let Some(saved_at) = *saved_at() else {
            return Ok(None);
        };
        let target = Target::new(&mut rng);
        let restored =
            async { restore(&target.client, &mut archive().find(Choice::Last)?, false).await };
        restored
            .await
            .map_err(|error| format!("a saved moment cannot be restored: {error}"))?;
        self.read(RESTORED, &target, saved_at).await.map(Some)
    }

    async fn mirror(&self, mut rng: Rng) -> Result<Option<Copied>, String> {
        let target = Target::new(&mut rng);
        let mirror = async || {
            let mirror = Mirror::new(
                self.source.clone(),
                target.client.clone(),
                PREFIX.to_owned(),
                None,
            );
            // A mirror that refuses to go on must still hold a whole state.
            let _ = mirror.run(&|_| {}, pending()).await;
        };
        self.supervise(mirror, &mut rng).await;
        if promote(&target.client, false).await.is_err() {
            return Ok(None);
        }
        self.read(PROMOTED, &target, Duration::ZERO).await.map(Some)
    }

    /// Runs one to four processes of a tool, one after another.
    async fn supervise(&self, tool: impl AsyncFn(), rng: &mut Rng) {
        let processes = async {
            for _ in 0..rng.u8(1..=4) {
                let life = Duration::from_millis(rng.u64(..LIFE_MS_MAX));
                let _ = tokio::time::timeout(life, tool()).await;
                sleep(RESTART_PAUSE).await;
            }
        };
        let mut ends = self.ends.clone();
        let end = async { drop(ends.wait_for(|ends| *ends).await) };
        select(Box::pin(end), Box::pin(processes)).await;
    }

    async fn read(
        &self,
        name: &'static str,
        target: &Target,
        current_at: Duration,
    ) -> Result<Copied, String> {
        let page = Page {
            range: Range::prefix(PREFIX),
            limit: Some(10_000),
            is_reverse: false,
        };
        let mut copy = Copied {
            name,
            complete_until: current_at.saturating_sub(LAG_MAX) * u32::from(self.is_calm),
            rows: Vec::new(),
        };
        let mut next = Some(page);
        while let Some(mut page) = next.take() {
            let request = Request {
                call: Call::Read(Query::Page(page.clone()), None),
                token: None,
            };
            let endpoint = TARGET.parse().expect("a legal endpoint");
            let response = target
                .server
                .deliver(&endpoint, request.to_http(), Upload::Whole)
                .await;
            match response.map_or(Reply::Lost, |response| request.call.decode(&response)) {
                Reply::Rows(found) => {
                    copy.rows.extend(found.rows);
                    page.range.after = found.next;
                    next = page.range.after.is_some().then_some(page);
                }
                other => return Err(format!("{name} cannot be read: {other:?}")),
            }
        }
        self.tally.count(name);
        Ok(copy)
    }
}

/// An empty single server.
struct Target {
    server: Arc<InProcessBackend>,
    client: Client,
}

impl Target {
    fn new(rng: &mut Rng) -> Self {
        let server = Arc::new(empty_server(rng.u16(1..=2), rng.u64(1..1 << 62)));
        let transport = LossyTransport::new(Arc::clone(&server), rng.fork(), 0, Tally::default());
        let builder = Client::builder().endpoint(TARGET).jitter_seed(rng.u64(..));
        let client = builder
            .transport(transport)
            .build()
            .expect("legal settings");
        Self { server, client }
    }
}
