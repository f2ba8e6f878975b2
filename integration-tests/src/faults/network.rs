//! Simulated network between a client and the server, implemented as a transport of the client
//! library.
//!
//! Each step of a schedule has a [`Delivery`] with delays and at most one [`NetworkFault`].
//! Automatic retries have the same delays, but no fault. An acknowledgement in a request of its own is dropped, since it
//! belongs to no step.
//!
//! A duplicated request without a transaction id counts as a second operation. It is recorded as an
//! operation of its own process, from its delivery to its response, since it can take effect at a
//! different time than the original.

use std::{
    fmt,
    future::pending,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use fastrand::Rng;
use http::{Request, Response};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use trandb_client::{BodyStream, Endpoint, Transport, TransportError};
use trandb_common::{ErrorCode, PROBLEM_CONTENT_TYPE, Problem};

use crate::{
    counts::Tally,
    recorder::{Caller, Completion, Invocation, PendingOperation, Recorder, http_inspection},
    trace::Trace,
    workloads::{Call, Delivery, NetworkFault},
};

/// Time limit for requests that no client awaits. Every request completes within it.
const DETACHED_TIMEOUT: Duration = Duration::from_secs(70);

/// Generator for a kind of network fault.
#[derive(Debug)]
pub struct NetworkFaultKind {
    /// Name in reports.
    pub name: &'static str,
    /// Whether the fault can affect this call.
    pub applies_to: fn(&Call) -> bool,
    /// Draws a fault of this kind.
    pub draw: fn(&mut Rng) -> NetworkFault,
}

/// All kinds of network faults.
pub const KINDS: &[NetworkFaultKind] = &[
    NetworkFaultKind {
        name: "connection refused",
        applies_to: |_| true,
        draw: |_| NetworkFault::ConnectionRefused,
    },
    NetworkFaultKind {
        name: "request lost",
        applies_to: |_| true,
        draw: |rng| NetworkFault::RequestLost { silent: rng.bool() },
    },
    NetworkFaultKind {
        name: "response lost",
        applies_to: |_| true,
        draw: |rng| NetworkFault::ResponseLost { silent: rng.bool() },
    },
    NetworkFaultKind {
        name: "late request",
        applies_to: Call::is_write,
        draw: |rng| NetworkFault::LateRequest {
            after_ms: rng.u32(..200),
        },
    },
    NetworkFaultKind {
        name: "duplicate request",
        applies_to: Call::is_write,
        draw: |rng| NetworkFault::DuplicateRequest {
            after_ms: rng.u32(..200),
        },
    },
    NetworkFaultKind {
        name: "slow body",
        applies_to: Call::has_body,
        draw: |rng| NetworkFault::SlowBody {
            pieces: rng.u8(2..=6),
            pause_ms: rng.u32(..20),
        },
    },
    NetworkFaultKind {
        name: "truncated body",
        applies_to: Call::has_body,
        draw: |rng| NetworkFault::TruncatedBody {
            percent: rng.u8(..100),
        },
    },
    NetworkFaultKind {
        name: "cancelled call",
        applies_to: |_| true,
        draw: |rng| NetworkFault::CancelledCall {
            after_ms: rng.u32(..30),
        },
    },
];

/// How a request body is transmitted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Upload {
    /// All at once.
    #[default]
    Whole,
    /// In pieces.
    Pieces {
        /// Number of pieces.
        pieces: u8,
        /// Pause between pieces, in milliseconds.
        pause_ms: u32,
    },
    /// Broken off.
    Truncated {
        /// Percentage that arrives.
        percent: u8,
    },
    /// As the bytes that this sender would write to a connection. The other uploads call a simulated service directly.
    Bytes(Sender),
}

/// A program whose requests have a form of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sender {
    /// The Rust client. It sends transactions in CBOR.
    Rust,
    /// The Python client. The names of its headers begin with a capital.
    Python,
    /// The JavaScript client. It asks for a persistent connection.
    JavaScript,
    /// A proxy that sends bodies in chunks, and gives each request an id. No such request takes the fast path.
    Proxy,
}

impl Sender {
    /// All senders.
    pub const ALL: [Self; 4] = [Self::Rust, Self::Python, Self::JavaScript, Self::Proxy];
}

/// The server's side of the network.
pub trait Backend: Send + Sync + 'static {
    /// Executes a request.
    fn deliver(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
        upload: Upload,
    ) -> impl Future<Output = Result<Response<Bytes>, TransportError>> + Send;

    /// Executes a request whose response is a stream.
    fn open(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> impl Future<Output = Result<Response<BodyStream>, TransportError>> + Send;
}

impl<D: Backend> Backend for Arc<D> {
    async fn open(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<BodyStream>, TransportError> {
        D::open(self, endpoint, request).await
    }

    async fn deliver(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
        upload: Upload,
    ) -> Result<Response<Bytes>, TransportError> {
        D::deliver(self, endpoint, request, upload).await
    }
}

/// Simulated network of a run. Clones share the same state.
#[derive(Debug)]
pub struct Network<D> {
    shared: Arc<NetworkState<D>>,
}

#[derive(Debug)]
struct NetworkState<D> {
    backend: D,
    recorder: Recorder,
    tally: Tally,
    trace: Trace,
    detached: Mutex<JoinSet<()>>,
}

impl<D> Clone for Network<D> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
        }
    }
}

impl<D: Backend> Network<D> {
    /// Creates a network in front of a backend.
    pub fn new(backend: D, recorder: Recorder, tally: Tally, trace: Trace) -> Self {
        Self {
            shared: Arc::new(NetworkState {
                backend,
                recorder,
                tally,
                trace,
                detached: Mutex::default(),
            }),
        }
    }

    /// Creates the transport of a client.
    pub fn client_transport(&self, caller: Caller) -> ClientTransport<D> {
        ClientTransport {
            network: self.clone(),
            caller,
            next_request: Arc::default(),
        }
    }

    /// Waits for requests that no client awaits. Propagates their panics.
    pub async fn wait_for_detached(&self) {
        loop {
            let mut detached = std::mem::take(&mut *self.detached());
            if detached.is_empty() {
                return;
            }
            while let Some(ended) = detached.join_next().await {
                if let Err(error) = ended {
                    std::panic::resume_unwind(error.into_panic());
                }
            }
        }
    }

    fn detached(&self) -> std::sync::MutexGuard<'_, JoinSet<()>> {
        let detached = self.shared.detached.lock();
        detached.unwrap_or_else(PoisonError::into_inner)
    }
}

/// A client's transport through the simulated network.
#[derive(Debug)]
pub struct ClientTransport<D> {
    network: Network<D>,
    caller: Caller,
    next_request: Arc<Mutex<NextRequest>>,
}

/// Call, delivery and fault of the next request.
#[derive(Debug, Clone, Default)]
struct NextRequest {
    delivery: Delivery,
    call: Option<(PendingOperation, Invocation)>,
    /// Whether the fault waits for the request that commits.
    fault_at_commit: bool,
}

impl<D> Clone for ClientTransport<D> {
    fn clone(&self) -> Self {
        Self {
            network: self.network.clone(),
            caller: self.caller,
            next_request: Arc::clone(&self.next_request),
        }
    }
}

impl<D: Backend> ClientTransport<D> {
    /// Sets the call and delivery of the next request.
    pub fn prepare_request(
        &self,
        call: PendingOperation,
        invocation: Invocation,
        delivery: Delivery,
    ) {
        *self.next_request() = NextRequest {
            delivery,
            call: Some((call, invocation)),
            fault_at_commit: false,
        };
    }

    /// Like [`prepare_request`](Self::prepare_request), for an interactive transaction: the fault
    /// hits its commit.
    pub fn prepare_commit(
        &self,
        call: PendingOperation,
        invocation: Invocation,
        delivery: Delivery,
    ) {
        self.prepare_request(call, invocation, delivery);
        self.next_request().fault_at_commit = true;
    }

    fn next_request(&self) -> std::sync::MutexGuard<'_, NextRequest> {
        self.next_request
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Retries have the same delays, but no fault.
    fn take_next_request(&self, commits: bool) -> NextRequest {
        let mut next = self.next_request();
        let mut taken = next.clone();
        if next.fault_at_commit && !commits {
            taken.delivery.fault = None;
        } else {
            next.delivery.fault = None;
        }
        taken
    }

    async fn deliver(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
        upload: Upload,
    ) -> Result<Response<Bytes>, TransportError> {
        let shared = &self.network.shared;
        let path = request.uri().clone();
        let trace = |what: fmt::Arguments<'_>| shared.trace.log(self.caller, what);
        trace(format_args!("  arrives: {} {path}", request.method()));
        let id = http_inspection::identified_request(&request).map(|sent| sent.id);
        let id = id.or_else(|| http_inspection::aborted_transaction(&request));
        let response = shared.backend.deliver(endpoint, request, upload).await;
        match &response {
            Ok(response) => {
                trace(format_args!("  answered: {} {path}", response.status()));
                if let Some((id, outcome)) = id.zip(http_inspection::reported_outcome(response)) {
                    shared.recorder.report_outcome(id, self.caller, outcome);
                }
            }
            Err(error) => trace(format_args!("  not answered: {error}")),
        }
        response
    }

    /// Delivers a request after its call has returned.
    fn deliver_detached(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
        after_ms: u32,
        invocation: Option<Invocation>,
    ) {
        let (endpoint, recorder) = (endpoint.clone(), self.network.shared.recorder.clone());
        let mut transport = self.clone();
        transport.caller = Caller::Network;
        let request_task = async move {
            sleep(milliseconds(after_ms)).await;
            let recorded = invocation.map(|invocation| {
                let process = recorder.new_process();
                recorder.invoke(process, Caller::Network, invocation)
            });
            let delivering = transport.deliver(&endpoint, request, Upload::Whole);
            let response = timeout(DETACHED_TIMEOUT, delivering).await;
            let response =
                response.unwrap_or_else(|_| Err(TransportError::maybe_sent("no answer")));
            if let Some(call) = recorded {
                recorder.complete(call, Completion::from_detached_response(response));
            }
        };
        self.network.detached().spawn(request_task);
    }
}

impl<D: Backend> Transport for ClientTransport<D> {
    async fn send(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, TransportError> {
        if http_inspection::is_acknowledgement(&request) {
            // The client ignores this response, and sends no second copy.
            let problem = Problem::new(ErrorCode::Conflict, "the acknowledgement is dropped");
            let head = Response::builder()
                .status(problem.status)
                .header("content-type", PROBLEM_CONTENT_TYPE);
            let body = serde_json::to_vec(&problem).expect("JSON");
            return Ok(head.body(body.into()).expect("a response"));
        }
        let shared = &self.network.shared;
        if request.uri() == "/cluster" {
            // The client library fetches the cluster's status on its own.
            return self.deliver(endpoint, request, Upload::Whole).await;
        }
        let sent = http_inspection::identified_request(&request);
        let NextRequest { delivery, call, .. } = self.take_next_request(sent.is_some());
        if let (Some(sent), Some((call, _))) = (&sent, &call) {
            shared.recorder.request_sent(*call, sent);
            if delivery
                .fault
                .as_ref()
                .is_some_and(NetworkFault::may_outlive_call)
            {
                shared.recorder.expect_duplicates(*call);
            }
        }
        // A transaction id makes all copies one operation.
        let invocation = call
            .filter(|_| sent.is_none())
            .map(|(_, invocation)| invocation);
        if let Some(fault) = &delivery.fault {
            shared.tally.count(fault.name());
        }
        if delivery.fault == Some(NetworkFault::ConnectionRefused) {
            return Err(TransportError::not_sent("refused by the simulated network"));
        }
        sleep(milliseconds(delivery.request_ms)).await;
        let mut upload = Upload::Whole;
        match delivery.fault {
            Some(NetworkFault::RequestLost { silent }) => return connection_lost(silent).await,
            Some(NetworkFault::LateRequest { after_ms }) => {
                // The call stays open in the history, which covers the time when the request takes
                // effect.
                self.deliver_detached(endpoint, request, after_ms, None);
                return connection_lost(false).await;
            }
            Some(NetworkFault::DuplicateRequest { after_ms }) => {
                self.deliver_detached(endpoint, request.clone(), after_ms, invocation);
            }
            Some(NetworkFault::SlowBody { pieces, pause_ms }) => {
                upload = Upload::Pieces { pieces, pause_ms };
            }
            Some(NetworkFault::TruncatedBody { percent }) => upload = Upload::Truncated { percent },
            _ => {}
        }
        let response = self.deliver(endpoint, request, upload).await;
        sleep(milliseconds(delivery.response_ms)).await;
        match delivery.fault {
            Some(NetworkFault::ResponseLost { silent }) => connection_lost(silent).await,
            // The response is lost with the connection.
            Some(NetworkFault::TruncatedBody { .. }) => connection_lost(false).await,
            _ => response,
        }
    }
}

async fn connection_lost(silent: bool) -> Result<Response<Bytes>, TransportError> {
    if silent {
        pending::<()>().await;
    }
    let reason = "the simulated network broke the connection";
    Err(TransportError::maybe_sent(reason))
}

fn milliseconds(number: u32) -> Duration {
    Duration::from_millis(u64::from(number))
}
