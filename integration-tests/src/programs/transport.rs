//! A transport that loses requests and responses, and cuts streams at any byte.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use fastrand::Rng;
use futures_util::{StreamExt as _, stream};
use http::{Request, Response};
use tokio::time::Instant;
use trandb_client::{BodyStream, Endpoint, Transport, TransportError};
use trandb_model::coverage;

use crate::{
    counts::Tally,
    faults::network::{Backend, Upload},
};

/// The time for which a transport cuts streams. A watch resumes only between transactions, so under frequent cuts a
/// transaction of many events may never arrive.
const CUTS_FOR: Duration = Duration::from_mins(10);

pub(super) struct LossyTransport<D> {
    backend: Arc<D>,
    rng: Mutex<Rng>,
    loss_percent: u8,
    cuts_until: Instant,
    tally: Tally,
}

impl<D> LossyTransport<D> {
    pub(super) fn new(backend: Arc<D>, rng: Rng, loss_percent: u8, tally: Tally) -> Self {
        Self {
            backend,
            rng: Mutex::new(rng),
            loss_percent,
            cuts_until: Instant::now() + CUTS_FOR,
            tally,
        }
    }

    pub(super) fn fork_rng(&self) -> Rng {
        self.rng
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .fork()
    }

    fn pass(&self) -> Result<(), TransportError> {
        (self.fork_rng().u8(..100) >= self.loss_percent)
            .then_some(())
            .ok_or_else(lost)
    }
}

fn lost() -> TransportError {
    TransportError::maybe_sent("lost by the simulated network")
}

/// A browser resumes a watch with its first URL, which may ask for the present keys, and names the id in a header.
fn resume_like_a_browser(mut request: Request<Bytes>) -> Request<Bytes> {
    let target = request.uri().to_string();
    if let Some((first, id)) = target.split_once("&after=")
        && !target.contains("full=true")
    {
        *request.uri_mut() = format!("{first}&initial=true").parse().expect("a URI");
        request
            .headers_mut()
            .insert("last-event-id", id.parse().expect("an id"));
    }
    request
}

impl<D: Backend> Transport for LossyTransport<D> {
    async fn send(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, TransportError> {
        self.pass()?;
        self.tally.cover(coverage::of_request(&request));
        let response = self.backend.deliver(endpoint, request, Upload::Whole).await;
        self.pass().and(response)
    }

    async fn open(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<BodyStream>, TransportError> {
        self.pass()?;
        let (mut rng, loss_percent, tally) =
            (self.fork_rng(), self.loss_percent, self.tally.clone());
        let request = if rng.clone().bool() {
            resume_like_a_browser(request)
        } else {
            request
        };
        self.tally.cover(coverage::of_request(&request));
        let cuts_until = self.cuts_until;
        let cut = move |chunk: Result<Bytes, TransportError>| {
            stream::iter(match chunk {
                Ok(bytes) if rng.u8(..100) < loss_percent && Instant::now() < cuts_until => {
                    tally.count("watch cut");
                    vec![Ok(bytes.slice(..rng.usize(..=bytes.len()))), Err(lost())]
                }
                chunk => vec![chunk],
            })
        };
        Ok(self
            .backend
            .open(endpoint, request)
            .await?
            .map(|body| body.flat_map(cut).boxed()))
    }
}
