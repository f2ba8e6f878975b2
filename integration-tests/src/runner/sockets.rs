//! Runs over real sockets, with several threads in real time.
//!
//! These runs do not repeat; only the history is checked. [`shorten_times`] adapts a scenario: the
//! HTTP client always sends bodies at once, and delays take real time.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use tokio::{net::TcpListener, sync::oneshot};
use trandb_client::{BodyStream, Endpoint, HttpTransport, Transport as _, TransportError};
use trandb_server::{connection, http::ServerShards};

use super::{Run, instrumentation::Instrumentation, run::ServiceUnderTest};
use crate::{
    TEST_TIMEOUT,
    faults::network::{Backend, Upload},
    scenario::Scenario,
    workloads::NetworkFault,
};

/// Worker threads of the service and its clients.
const THREADS: usize = 4;

/// Longest timeout of a call, in milliseconds.
const TIMEOUT_MS_MAX: u64 = 400;

/// Runs a scenario over sockets.
pub fn run_over_sockets(scenario: &Scenario) -> Run {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(THREADS)
        .enable_all()
        .build()
        .expect("the system has threads");
    runtime.block_on(async {
        let instrumentation = Instrumentation::start();
        let service = ServiceUnderTest::new(scenario, &instrumentation, &ServerShards::boxed);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let (stop, stopped) = oneshot::channel::<()>();
        let serving = connection::serve(
            listener,
            service.server.process.app.clone(),
            connection_settings(),
            async {
                let _ = stopped.await;
            },
        );
        let serving = tokio::spawn(serving);
        let http = HttpTransport::with_connect_timeout(Duration::from_secs(2));
        let backend = HttpBackend(http.expect("an HTTP client"));
        // A cancelled request may still be running. All have finished when the service stops.
        let stop_service = async || {
            let _ = stop.send(());
            let cut_off = serving.await.expect("the service does not panic");
            assert_eq!(cut_off, 0, "connections were closed by force");
        };
        let endpoint = format!("http://{address}");
        let end = service.run(&endpoint, backend, stop_service).await;
        Run::new(scenario, &instrumentation, end)
    })
}

fn connection_settings() -> connection::Settings {
    connection::Settings {
        connections_max: 1_000,
        allowed_hosts: Vec::new(),
        header_timeout: TEST_TIMEOUT,
        write_timeout: TEST_TIMEOUT,
        drain_delay: Duration::ZERO,
        drain_timeout: TEST_TIMEOUT,
        fast_path: true,
    }
}

/// Shortens delays, and removes faults that need the simulated network.
#[must_use]
pub fn shorten_times(mut scenario: Scenario) -> Scenario {
    for client in &mut scenario.schedule.clients {
        client.timeout_ms = client.timeout_ms.min(TIMEOUT_MS_MAX);
        for step in &mut client.steps {
            step.think_ms = step.think_ms.min(2);
            let delivery = &mut step.delivery;
            delivery.request_ms = delivery.request_ms.min(2);
            delivery.response_ms = delivery.response_ms.min(2);
            delivery.fault = match delivery.fault.take() {
                Some(NetworkFault::SlowBody { .. } | NetworkFault::TruncatedBody { .. }) => None,
                Some(NetworkFault::LateRequest { after_ms }) => Some(NetworkFault::LateRequest {
                    after_ms: after_ms.min(20),
                }),
                Some(NetworkFault::DuplicateRequest { after_ms }) => {
                    Some(NetworkFault::DuplicateRequest {
                        after_ms: after_ms.min(20),
                    })
                }
                other => other,
            };
        }
    }
    for lock in &mut scenario.lock_contention {
        lock.at_ms = lock.at_ms.min(50);
        lock.duration_ms = lock.duration_ms.min(100);
    }
    scenario.shard_faults.pause_ms_max = scenario.shard_faults.pause_ms_max.min(2);
    // Locks of a crashed coordinator would block for seconds.
    scenario.shard_faults.coordinator_crash_percent = 0;
    scenario
}

/// Backend with the client library's own HTTP transport.
#[derive(Debug)]
pub(super) struct HttpBackend(pub(super) HttpTransport);

impl Backend for HttpBackend {
    async fn open(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<BodyStream>, TransportError> {
        self.0.open(endpoint, request).await
    }

    async fn deliver(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
        _: Upload,
    ) -> Result<Response<Bytes>, TransportError> {
        self.0.send(endpoint, request).await
    }
}
