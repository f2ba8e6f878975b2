//! `--backup-follow`: the follower of `trandb backup --follow`, as a client within the server.
//!
//! The nodes of a cluster may share the directory. One of them follows, and the others wait for its lock. A node gives
//! the lock up when it fails, so that another one can take over.

use std::{
    convert::Infallible,
    path::Path,
    pin::Pin,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    task::{Context, Poll},
    time::Duration,
};

use anyhow::Context as _;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use tokio::{sync::watch, time::timeout};
use tracing::{error, info, warn};
use trandb_archive::{Archive, Error, Follower, Place, Progress, Time};
use trandb_client::{Client, TowerTransport};
use trandb_database::Shards;
use trandb_http::{ResponseBody, rejection::Rejection};
use trandb_security::Principal;

use super::{App, OwnRequest};

/// The time between two attempts to follow. It doubles with each failure in a row.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// The time between two looks at whether the node is ready, and has claimed the directory.
const START_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl<S: Shards> App<S> {
    /// Returns the task that keeps each moment of the last `keep` in `directory`. It follows while `has_claim` says that
    /// the directory belongs to this database. When `is_stopped` is set it completes its files, and ends. Blocks for the
    /// disk.
    pub fn follow(
        &self,
        (directory, keep): (&Path, Duration),
        has_data_directory: bool,
        has_claim: watch::Receiver<bool>,
        is_stopped: watch::Receiver<bool>,
    ) -> anyhow::Result<impl Future<Output = ()> + Send + use<S>> {
        let archive = Archive::create(directory).context("cannot write to --backup-dir")?;
        let transport = TowerTransport::new(OwnRoutes(self.clone()));
        let place = if has_data_directory {
            Place::ServerOnDisk
        } else {
            Place::ServerInMemory
        };
        let follower = Follower::new(
            Client::builder().transport(transport).build()?,
            place,
            archive,
            keep,
        );
        let _ = self.inner.followed_until.set(AtomicU64::new(0));
        let app = self.clone();
        Ok(async move { app.run_follower(&follower, has_claim, is_stopped).await })
    }

    async fn run_follower(
        &self,
        follower: &Follower,
        has_claim: watch::Receiver<bool>,
        mut is_stopped: watch::Receiver<bool>,
    ) {
        let followed_until = self.inner.followed_until.get_or_init(AtomicU64::default);
        let has_saved = AtomicBool::new(false);
        let report = |progress: Progress<'_>| match progress {
            Progress::Saved(Time(time)) => {
                followed_until.store(time, Ordering::Relaxed);
                has_saved.store(true, Ordering::Relaxed);
            }
            Progress::Damaged(_) => {
                followed_until.store(0, Ordering::Relaxed);
                error!("{progress}");
            }
            Progress::Began(_) | Progress::Resumed(_) | Progress::Pruned(_) => info!("{progress}"),
            Progress::Gap(_)
            | Progress::NoNewBase(_)
            | Progress::AwaitsRestore
            | Progress::Kept(_) => warn!("{progress}"),
        };
        let mut delay = RETRY_DELAY;
        loop {
            let may_follow =
                self.database().cluster_report().report.status.ready && *has_claim.borrow();
            let result = if may_follow {
                Some(follower.run(&report, stopped(&mut is_stopped)).await)
            } else {
                None
            };
            delay = match result {
                Some(Ok(())) => return,
                None => START_POLL_INTERVAL,
                Some(Err(Error::InUse(_))) => RETRY_DELAY,
                Some(Err(_)) if self.inner.refuses_data() => return,
                Some(Err(error)) => {
                    let error = format!("{:#}", anyhow::Error::from(error));
                    error!(error, "changes are not saved to --backup-dir");
                    if has_saved.swap(false, Ordering::Relaxed) {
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
}

async fn stopped(is_stopped: &mut watch::Receiver<bool>) {
    let _ = is_stopped.wait_for(|is_stopped| *is_stopped).await;
}

/// The router without tokens, faults and the metrics of requests.
struct OwnRoutes<S>(App<S>);

impl<S> Clone for OwnRoutes<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: Shards> tower_service::Service<Request<Full<Bytes>>> for OwnRoutes<S> {
    type Response = Response<ResponseBody>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Full<Bytes>>) -> Self::Future {
        let (mut head, body) = request.into_parts();
        head.extensions.insert(OwnRequest);
        let handler = self
            .0
            .route(head, axum::body::Body::new(body), Principal::Unrestricted);
        Box::pin(async move { Ok(handler.await.unwrap_or_else(Rejection::into_response)) })
    }
}
