//! `--backup-follow`: the follower of `trandb backup --follow`, as a client within the server.
//!
//! The nodes of a cluster may share the directory. One of them follows, and the others wait for its lock. A node gives
//! the lock up when it fails, so that another one can take over.

use std::{
    convert::Infallible,
    path::Path,
    pin::Pin,
    sync::atomic::{AtomicU64, Ordering},
    task::{Context, Poll},
    time::Duration,
};

use anyhow::Context as _;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use tokio::time::sleep;
use tracing::{error, info, warn};
use trandb_archive::{Archive, Error, Follower, Progress, Time};
use trandb_client::{Client, TowerTransport};
use trandb_database::Shards;
use trandb_http::{ResponseBody, rejection::Rejection};
use trandb_security::Principal;

use super::{App, OwnRequest};

/// The time between two attempts to follow. It doubles with each failure in a row.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

impl<S: Shards> App<S> {
    /// Returns the task that keeps each moment of the last `keep` in `directory`. Blocks for the disk.
    pub fn follow(
        &self,
        directory: &Path,
        keep: Duration,
    ) -> anyhow::Result<impl Future<Output = ()> + Send + use<S>> {
        let archive = Archive::create(directory).context("cannot write to --backup-dir")?;
        let transport = TowerTransport::new(OwnRoutes(self.clone()));
        let follower = Follower::new(
            Client::builder().transport(transport).build()?,
            archive,
            keep,
        );
        let _ = self.inner.followed_until.set(AtomicU64::new(0));
        let app = self.clone();
        Ok(async move { app.run_follower(&follower).await })
    }

    async fn run_follower(&self, follower: &Follower) {
        let followed_until = self.inner.followed_until.get_or_init(AtomicU64::default);
        let report = |progress: Progress<'_>| match progress {
            Progress::Saved(Time(time)) => followed_until.store(time, Ordering::Relaxed),
            Progress::Began(_) | Progress::Resumed(_) | Progress::Pruned(_) => info!("{progress}"),
            Progress::Gap(_) | Progress::NoNewBase(_) => warn!("{progress}"),
        };
        let mut delay = RETRY_DELAY;
        loop {
            let before = followed_until.load(Ordering::Relaxed);
            let is_ready = self.database().cluster_report().report.status.ready;
            let failure = if is_ready {
                Some(follower.run(&report).await)
            } else {
                None
            };
            match failure {
                None | Some(Error::InUse(_)) => delay = RETRY_DELAY,
                Some(_) if self.inner.refuses_data() => return,
                Some(error) => {
                    let error = format!("{:#}", anyhow::Error::from(error));
                    error!(error, "changes are not saved to --backup-dir");
                    let has_saved = followed_until.load(Ordering::Relaxed) > before;
                    delay = if has_saved {
                        RETRY_DELAY
                    } else {
                        RETRY_DELAY_MAX.min(2 * delay)
                    };
                }
            }
            sleep(delay).await;
        }
    }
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
