//! The settings of a client.

use std::{
    hash::{BuildHasher, RandomState},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64},
    },
    time::Duration,
};

use crate::{
    Client, Endpoint, Error, InvalidEndpoint, RetryPolicy, Transport,
    attempt::Standstill,
    balancer::Balancer,
    clock::Clock,
    database::Database,
    guards::Guards,
    hedge_budget::HedgeBudget,
    keeper::InFlight,
    leader_cache::LeaderCache,
    lock_queues::LockQueues,
    pending_acks::PendingAcks,
    sender::Sender,
    slash_guard::SlashGuard,
    token::{Token, TokenSource},
    transaction_ids::TransactionIds,
    transport::{DynTransport, HttpOptions, HttpTransport},
    write_age::UnsettledWrites,
};

/// The endpoint of a client that is given none.
const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:8080";

/// Upper bound of every timeout, so that deadlines never overflow.
const TIMEOUT_MAX: Duration = Duration::from_hours(24);

/// Builds a [`Client`]. [`Client::builder`] returns one with the default settings.
///
/// ```
/// use std::time::Duration;
/// use trandb_client::{Client, RetryPolicy};
///
/// let client = Client::builder()
///     .endpoint("http://10.0.0.1:8080")
///     .endpoint("http://10.0.0.2:8080")
///     .timeout(Duration::from_secs(3))
///     .retries(RetryPolicy::default().max_retries(2))
///     .build()?;
/// # Ok::<(), trandb_client::Error>(())
/// ```
#[must_use = "a builder makes nothing until `build`"]
pub struct ClientBuilder {
    endpoints: Vec<Result<Endpoint, InvalidEndpoint>>,
    transport: Option<Box<dyn DynTransport>>,
    http: HttpOptions,
    timeout: Duration,
    try_timeout: Option<Duration>,
    retry: RetryPolicy,
    jitter_seed: Option<u64>,
    routing: Routing,
    spread_requests: bool,
    token: Option<TokenSource>,
    database: Option<String>,
}

/// The leaders that get requests directly.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Routing {
    Off,
    /// The leaders among the endpoints.
    Listed,
    /// All leaders, at the addresses that they advertise.
    Advertised,
}

impl Client {
    /// Creates a client of the server at `endpoint`, such as `http://host:port`. It connects with
    /// its first request.
    ///
    /// # Errors
    ///
    /// Fails if `endpoint` is invalid.
    pub fn connect(endpoint: impl AsRef<str>) -> Result<Self, Error> {
        Self::builder().endpoint(endpoint).build()
    }

    /// Returns a builder with the default settings.
    pub fn builder() -> ClientBuilder {
        ClientBuilder {
            endpoints: Vec::new(),
            transport: None,
            http: HttpOptions {
                connect_timeout: Duration::from_secs(2),
                #[cfg(feature = "tls")]
                tls: crate::transport::TlsOptions::default(),
            },
            timeout: Duration::from_secs(10),
            try_timeout: None,
            retry: RetryPolicy::default(),
            jitter_seed: None,
            routing: Routing::Listed,
            spread_requests: false,
            token: None,
            database: None,
        }
    }
}

impl ClientBuilder {
    /// Adds a server, as `http://host:port`. The default is `http://127.0.0.1:8080`.
    ///
    /// A request goes to the endpoint that leads the shard of its key, once the client has found that endpoint in the
    /// background. Other requests stay with one endpoint while it responds, and then fail over to the next in order. A
    /// read or a write with an id that has no response after a second is also sent to the next endpoint.
    ///
    /// The path of a gateway ends with a slash: `http://gateway/db/`.
    pub fn endpoint(mut self, url: impl AsRef<str>) -> Self {
        self.endpoints.push(url.as_ref().parse());
        self
    }

    /// Names the database by its id, as in `GET /cluster`. `any` allows every database, which suits a cache.
    ///
    /// By default the client stays with the first database that answers. A server of another database refuses each
    /// request before anything is written, and the client goes on at its other endpoints. If all refuse, the call fails
    /// with [`is_wrong_database`](Error::is_wrong_database). A server that has lost its data is another database.
    pub fn database(mut self, id: impl AsRef<str>) -> Self {
        self.database = Some(id.as_ref().to_owned());
        self
    }

    /// Sends `token` with every request, for servers with `--tokens`. White space around it is ignored.
    pub fn token(mut self, token: impl AsRef<str>) -> Self {
        self.token = Some(TokenSource::Text(token.as_ref().to_owned()));
        self
    }

    /// Like [`token`](Self::token), with the token in a file. The later of the two settings counts.
    ///
    /// The client reads the file again when a server refuses the token. If the file has a new token, the client repeats
    /// the request with it. A pipe is read only once.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.token = Some(TokenSource::File(path.into()));
        self
    }

    /// Trusts the certificate authorities in `pem` instead of the system's. A server may also present one of these
    /// certificates itself, such as a self-signed one. Needs the cargo feature `tls`.
    #[cfg(feature = "tls")]
    pub fn ca_certificates(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.http.tls.authorities = Some(pem.into());
        self
    }

    /// Presents a certificate to servers with `--tls-client-ca`. The chain and its key are in PEM. Needs the
    /// cargo feature `tls`.
    #[cfg(feature = "tls")]
    pub fn client_certificate(mut self, chain: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        self.http.tls.identity = Some([chain.as_ref(), key.as_ref()].join(&b'\n'));
        self
    }

    /// Returns the settings of TLS, for the requests of `trandb` that bypass this library. The type follows rustls,
    /// so this is no part of the stable interface.
    #[cfg(feature = "tls")]
    #[doc(hidden)]
    pub fn tls_config(&self, uses_tls: bool) -> Result<rustls::ClientConfig, Error> {
        self.http.tls.config(uses_tls)
    }

    /// Sends requests through `transport` instead of the network.
    /// [`connect_timeout`](Self::connect_timeout) does not apply to it, and the client does not probe it for a proxy
    /// that decodes slashes in keys. The client does not see its progress, so [`try_timeout`](Self::try_timeout) limits
    /// a whole attempt.
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.transport = Some(Box::new(transport));
        self
    }

    /// Limits the time of a whole call, including all attempts and the delays between them. The
    /// default is 10 s, the maximum a day. A write with an id ends 280 s after its first unanswered copy at the latest.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout.min(TIMEOUT_MAX);
        self
    }

    /// Limits the time for which an attempt may stand still, without a byte sent or received. The request is then
    /// retried on another endpoint. The default is 4 s. A slow transfer goes on until the call's
    /// [`timeout`](Self::timeout). A write without an id may use the whole time of its call, because it cannot be
    /// retried after a timeout.
    ///
    /// An attempt leaves time for the endpoints that its call has yet to try. By default, the first attempt then stands
    /// still for at most 40 % of `timeout`. A later attempt stands still for at most half of the remaining time.
    pub fn try_timeout(mut self, timeout: Duration) -> Self {
        self.try_timeout = Some(timeout.min(TIMEOUT_MAX));
        self
    }

    /// Limits the time to establish a connection, including the DNS lookup and the handshake of TLS. The default is
    /// 2 s. The client shortens it if the call's remaining time would not suffice for all untried endpoints, but not
    /// below 0.5 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.http.connect_timeout = timeout.min(TIMEOUT_MAX);
        self
    }

    /// Sets which requests are retried, and when.
    pub fn retries(mut self, policy: RetryPolicy) -> Self {
        self.retry = policy;
        self
    }

    /// Gives the calls to the endpoints in turn, whichever of them leads. An endpoint that has failed is left out, and
    /// one call tries it again every ten seconds.
    pub fn spread_requests(mut self) -> Self {
        self.spread_requests = true;
        self
    }

    /// Also sends requests to leaders that are not among the endpoints. The client must be able to reach the nodes at
    /// the addresses in `/cluster` (`--advertise`). It falls back to the endpoints while a leader is unknown or fails.
    pub fn prefer_leaders(mut self) -> Self {
        self.routing = Routing::Advertised;
        self
    }

    /// Keeps all requests at one endpoint while it responds, whichever node leads. This suits a client that mostly
    /// reads, and whose first endpoint is much nearer than the leaders.
    pub fn ignore_leaders(mut self) -> Self {
        self.routing = Routing::Off;
        self
    }

    /// Seeds the jitter of delays and the ids of transactions, for reproducible simulations and
    /// tests. Both are random by default. Two clients must not share a seed: their retries would
    /// coincide, and each would take the other's transactions for its own.
    ///
    /// A seeded client reads only tokio's clock, so it does not notice a suspend of the machine.
    pub fn jitter_seed(mut self, seed: u64) -> Self {
        self.jitter_seed = Some(seed);
        self
    }

    /// Builds the client. It connects with its first request.
    ///
    /// # Errors
    ///
    /// Fails if an endpoint, the database, the token, its file or a certificate is invalid, or if a timeout is zero.
    pub fn build(mut self) -> Result<Client, Error> {
        if self.timeout.is_zero()
            || self.try_timeout == Some(Duration::ZERO)
            || self.http.connect_timeout.is_zero()
        {
            return Err(Error::configuration("a timeout must not be zero", None));
        }
        if self.endpoints.is_empty() {
            self.endpoints.push(DEFAULT_ENDPOINT.parse());
        }
        let endpoints: Result<Vec<_>, InvalidEndpoint> = self.endpoints.into_iter().collect();
        let endpoints = endpoints
            .map_err(|error| Error::configuration("an endpoint is invalid", Some(error.into())))?;
        let token = self.token.map(Token::load).transpose()?;
        let database = Database::new(self.database.as_deref())?;
        let uses_tls = endpoints.iter().any(Endpoint::is_https);
        let finds_leaders = match self.routing {
            Routing::Off => false,
            Routing::Listed => endpoints.len() > 1 && !self.spread_requests,
            Routing::Advertised => true,
        };
        let leaders = finds_leaders
            .then(|| LeaderCache::new(endpoints.len(), self.routing == Routing::Advertised));
        let endpoints: Vec<_> = endpoints.into_iter().map(Arc::new).collect();
        let (transport, network): (Box<dyn DynTransport>, _) =
            if let Some(transport) = self.transport {
                (transport, None)
            } else {
                let network = HttpTransport::new(&self.http, uses_tls)?;
                (Box::new(network.clone()), Some(network))
            };
        let sender = Arc::new(Sender {
            transport,
            slash_guard: network.is_some().then(SlashGuard::default),
            network,
            token,
            stale_endpoints: Balancer::new(endpoints.clone(), self.spread_requests),
            endpoints: Balancer::new(endpoints, self.spread_requests),
            hedges: HedgeBudget::new(),
            leaders,
            timeout: self.timeout,
            standstill: Standstill::new(self.try_timeout, self.timeout),
            retry: self.retry,
            jitter_seed: AtomicU64::new(self.jitter_seed.unwrap_or_else(random_seed)),
            transaction_ids: TransactionIds::new(self.jitter_seed),
            pending_acks: PendingAcks::default(),
            unsettled: UnsettledWrites::default(),
            lock_queues: LockQueues::default(),
            guards: Guards::default(),
            cleanups: InFlight::default(),
            has_warned_of_dropped_writes: AtomicBool::new(false),
            clock: self.jitter_seed.map_or(Clock::Real, |_| Clock::Simulated),
        });
        Ok(Client {
            sender,
            database,
            accepts_partial: false,
            is_guarded: true,
            inherited_locks: Arc::default(),
            is_allowed_in_function: false,
        })
    }
}

/// Random, because the standard library seeds hash maps from the operating system.
fn random_seed() -> u64 {
    RandomState::new().hash_one(0_u64)
}

impl std::fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientBuilder")
            .field("endpoints", &self.endpoints)
            .field("timeout", &self.timeout)
            .field("retry", &self.retry)
            .finish_non_exhaustive()
    }
}
