//! One in-process server behind the two endpoints `a` and `b`, which fail on request.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures_util::StreamExt as _;
use http::{Request, Response};
use tokio::{sync::watch, time::sleep};
use trandb_client::{BodyStream, Client, Endpoint, TowerTransport, Transport, TransportError};
use trandb_integration_tests::in_process::InProcessServer;

pub(crate) const A: &str = "http://a";
pub(crate) const B: &str = "http://b";

/// A server that runs its maintenance, and the ways to it.
#[derive(Clone)]
pub(crate) struct Network {
    server: InProcessServer,
    /// The endpoints that are down.
    down: watch::Sender<Vec<&'static str>>,
    /// The method and path of each request.
    sent: Arc<Mutex<Vec<String>>>,
    latency: Option<Duration>,
}

impl Network {
    pub(crate) fn start(flags: &[&str]) -> Self {
        let server = InProcessServer::new(flags);
        let app = server.app.clone();
        tokio::spawn(async move { app.database().run_maintenance().await });
        Self {
            server,
            down: watch::Sender::default(),
            sent: Arc::default(),
            latency: None,
        }
    }

    /// Delays each request, so that the requests of rivals interleave.
    pub(crate) fn with_latency(mut self) -> Self {
        self.latency = Some(Duration::from_millis(1));
        self
    }

    /// Like [`client`](Self::client), with the same jitter in each run. Each client needs its own `number`.
    pub(crate) fn seeded_client(&self, number: u64) -> Client {
        let both = Client::builder().endpoint(A).endpoint(B);
        both.transport(self.clone())
            .jitter_seed(number << 32)
            .build()
            .expect("legal settings")
    }

    /// Returns a client that begins at `a`.
    pub(crate) fn client(&self) -> Client {
        let both = Client::builder().endpoint(A).endpoint(B);
        both.transport(self.clone())
            .build()
            .expect("legal settings")
    }

    /// Returns a client that no failure affects, and whose requests are not recorded.
    pub(crate) fn direct_client(&self) -> Client {
        let transport = TowerTransport::new(self.server.app.clone());
        Client::builder()
            .transport(transport)
            .build()
            .expect("legal settings")
    }

    /// Lets exactly these endpoints refuse connections, and ends their streams.
    pub(crate) fn set_down(&self, endpoints: &[&'static str]) {
        self.down.send_replace(endpoints.to_vec());
    }

    /// Returns the number of requests that begin with `start`, such as `GET /watch`.
    pub(crate) fn count(&self, start: &str) -> usize {
        let sent = self.sent.lock().expect("not poisoned");
        sent.iter().filter(|line| line.starts_with(start)).count()
    }

    fn admit(&self, endpoint: &Endpoint, request: &Request<Bytes>) -> Result<(), TransportError> {
        if is_among(endpoint, &self.down.borrow()) {
            return Err(TransportError::not_sent("the endpoint is down"));
        }
        let line = format!("{} {}", request.method(), request.uri());
        self.sent.lock().expect("not poisoned").push(line);
        Ok(())
    }
}

fn is_among(endpoint: &Endpoint, names: &[&str]) -> bool {
    names
        .iter()
        .any(|name| endpoint.to_string().starts_with(name))
}

impl Transport for Network {
    async fn send(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, TransportError> {
        self.admit(endpoint, &request)?;
        if let Some(latency) = self.latency {
            sleep(latency).await;
        }
        TowerTransport::new(self.server.app.clone())
            .send(endpoint, request)
            .await
    }

    async fn open(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<BodyStream>, TransportError> {
        self.admit(endpoint, &request)?;
        let response = TowerTransport::new(self.server.app.clone())
            .open(endpoint, request)
            .await?;
        let (mut down, endpoint) = (self.down.subscribe(), endpoint.clone());
        let is_down = async move { drop(down.wait_for(|names| is_among(&endpoint, names)).await) };
        Ok(response.map(|body| body.take_until(is_down).boxed()))
    }
}
