//! A server in the process of a test.

use std::{
    collections::BTreeMap,
    future::pending,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::{Arc, mpsc},
    thread,
};

use anyhow::Context as _;
use clap::{CommandFactory as _, FromArgMatches as _};
use tokio::{net::TcpListener, runtime, sync::oneshot};
use trandb_client::{Client, ClientBuilder, TowerTransport};
use trandb_common::wire::Limits;
use trandb_config::{CommandLine, Config, MemoryLimit};
use trandb_database::{
    Database,
    clock::{new_epoch, wall_clock},
    transactions::TransactionContext,
};
use trandb_http::{Phase, connection};
use trandb_local::{LocalShards, MemoryBudget};

use super::{Fault, FaultRates, Testing};
use crate::{
    App,
    load::load,
    routes::{Layers, ServerShards, Settings},
};

/// The real server with `--testing`, in this process and with data of its own. It ends when it is dropped.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), trandb_client::Error> {
/// let server = trandb_server::TestServer::start();
/// let client = server.client();
/// client.put("user/1", "Ada").await?;
///
/// server.inject("outcome=unknown,committed=yes");
/// let error = client.put("user/1", "Byron").without_id().await.unwrap_err();
/// assert_eq!(error.outcome(), trandb_client::Outcome::Unknown);
/// assert_eq!(client.get("user/1").await?.unwrap().value, "Byron");
/// # Ok(())
/// # }
/// ```
///
/// `docs/building/test-double.md` describes the faults.
#[derive(Debug)]
pub struct TestServer {
    app: App<ServerShards>,
    testing: Arc<Testing>,
    address: Option<SocketAddr>,
    /// The server ends when this is dropped.
    running: Option<oneshot::Sender<()>>,
    thread: Option<thread::JoinHandle<()>>,
}

/// The settings of a [`TestServer`]. Variables of the environment do not apply.
#[derive(Debug, Clone, Default)]
#[must_use = "nothing runs until it is started"]
pub struct TestServerBuilder {
    faults: Option<String>,
    load: Option<PathBuf>,
    memory_limit: Option<u64>,
}

impl TestServer {
    /// Starts an empty server on a free port of 127.0.0.1. It has a thread of its own, so the test needs no
    /// runtime, and may block.
    ///
    /// # Panics
    ///
    /// Panics if the system has no port or thread left.
    #[track_caller]
    pub fn start() -> Self {
        Self::builder().start().expect("a test server")
    }

    /// Starts an empty server without a port or thread, on the caller's runtime. Only its own
    /// [clients](Self::client) reach it. If the runtime's time is paused, timeouts and expiries take no time.
    pub async fn start_without_port() -> Self {
        let started = Self::builder().start_without_port().await;
        started.expect("a test server")
    }

    /// Returns the default settings.
    pub fn builder() -> TestServerBuilder {
        TestServerBuilder::default()
    }

    /// Returns the address, such as `127.0.0.1:41234`.
    ///
    /// # Panics
    ///
    /// Panics if the server has no port.
    #[track_caller]
    pub fn address(&self) -> SocketAddr {
        self.address
            .expect("a server without a port has no address: use `client`, or `TestServer::start`")
    }

    /// Returns the [address](Self::address) as a URL, such as `http://127.0.0.1:41234`.
    #[track_caller]
    pub fn url(&self) -> String {
        format!("http://{}", self.address())
    }

    /// Returns a new client with the default settings.
    pub fn client(&self) -> Client {
        self.client_builder().build().expect("valid settings")
    }

    /// Returns the builder of a client of this server.
    pub fn client_builder(&self) -> ClientBuilder {
        match self.address {
            Some(_) => Client::builder().endpoint(self.url()),
            None => Client::builder().transport(TowerTransport::new(self.app.clone())),
        }
    }

    /// Gives `fault` to the next request for keys that can have it, as if that carried it in `Trandb-Test`.
    /// The faults of several calls occur in their order.
    ///
    /// # Panics
    ///
    /// Panics if the text is no [`Fault`].
    #[track_caller]
    pub fn inject(&self, fault: &str) {
        match fault.parse::<Fault>() {
            Ok(fault) => self.testing.state().scheduled.push_back(fault),
            Err(error) => panic!("{error}"),
        }
    }

    /// Replaces the rates of faults, which have the notation of `--testing-faults`. `none` ends them.
    ///
    /// # Panics
    ///
    /// Panics if the text is no [`FaultRates`].
    #[track_caller]
    pub fn set_faults(&self, rates: &str) {
        let rates: FaultRates = match rates.parse() {
            Ok(rates) => rates,
            Err(error) => panic!("{error}"),
        };
        let mut state = self.testing.state();
        (state.random, state.rates) = (rates.random(), rates);
    }

    /// Returns the number of faults since the start or the last reset, by their names in the rates.
    pub fn injected(&self) -> BTreeMap<&'static str, u64> {
        self.testing.state().injected.clone()
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        // Clients without a port hold the service itself.
        self.app.enter(Phase::Draining);
        self.running = None;
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has been printed.
            let _ = thread.join();
        }
    }
}

impl TestServerBuilder {
    /// Lets requests fail at these rates, like `--testing-faults`.
    pub fn faults(mut self, rates: impl Into<String>) -> Self {
        self.faults = Some(rates.into());
        self
    }

    /// Starts with the keys of an export file, like `--load`.
    pub fn load(mut self, path: impl Into<PathBuf>) -> Self {
        self.load = Some(path.into());
        self
    }

    /// Sets the memory for keys and values in bytes, at least 5 MiB. Writes beyond it fail with 507.
    pub fn memory_limit(mut self, bytes: u64) -> Self {
        self.memory_limit = Some(bytes);
        self
    }

    /// Starts the server like [`TestServer::start`].
    ///
    /// # Errors
    ///
    /// Fails if a setting is invalid, or if the file cannot be loaded.
    pub fn start(self) -> anyhow::Result<TestServer> {
        let (sender, started) = mpsc::channel();
        let serve = move || {
            let runtime = runtime::Builder::new_current_thread().enable_all().build();
            let served = runtime
                .context("the runtime could not be started")
                .and_then(|runtime| runtime.block_on(self.serve(&sender)));
            if let Err(error) = served {
                let _ = sender.send(Err(error));
            }
        };
        let thread = thread::Builder::new().name("trandb".into()).spawn(serve)?;
        let mut server = started.recv().context("the server's thread has ended")??;
        server.thread = Some(thread);
        Ok(server)
    }

    /// Hands the server to `sender`, and serves until it is dropped.
    async fn serve(self, sender: &mpsc::Sender<anyhow::Result<TestServer>>) -> anyhow::Result<()> {
        let config = self.config()?;
        let (mut server, dropped) = self.create(&config).await?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        server.address = Some(listener.local_addr()?);
        let settings = connection::Settings {
            // Faults may be turned on at any time.
            fast_path: false,
            ..(&config).into()
        };
        let app = server.app.clone();
        tokio::spawn(connection::serve(
            listener,
            app.clone(),
            settings,
            pending(),
        ));
        let _ = sender.send(Ok(server));
        maintain(app, dropped).await;
        Ok(())
    }

    /// Starts the server like [`TestServer::start_without_port`].
    ///
    /// # Errors
    ///
    /// Fails like [`start`](Self::start).
    pub async fn start_without_port(self) -> anyhow::Result<TestServer> {
        let (server, dropped) = self.create(&self.config()?).await?;
        tokio::spawn(maintain(server.app.clone(), dropped));
        Ok(server)
    }

    fn config(&self) -> anyhow::Result<Config> {
        let command = CommandLine::command().mut_args(|argument| argument.env(None::<&str>));
        let defaults = command.try_get_matches_from(["trandb-server"])?;
        let mut config = Config::from_arg_matches(&defaults)?;
        if let Some(bytes) = self.memory_limit {
            config.memory_limit = MemoryLimit::Bytes(bytes);
        }
        Ok(config)
    }

    /// Returns the server, and a receiver that completes when the server is dropped.
    async fn create(&self, config: &Config) -> anyhow::Result<(TestServer, oneshot::Receiver<()>)> {
        let rates = self.faults.as_deref().unwrap_or("none").parse()?;
        let testing = Arc::new(Testing::new(rates));
        let limits = config.byte_limits()?;
        let memory = Arc::new(MemoryBudget::new(limits.memory_limit));
        let database = Database::new(
            ServerShards::Plain(LocalShards::new(config.shards(), new_epoch(), memory)),
            TransactionContext::new(new_epoch(), wall_clock()),
        );
        if let Some(path) = &self.load {
            load(path, &database, Some(&testing)).await?;
        }
        let settings = Settings {
            limits: Limits::new(
                limits.memory_limit,
                limits.in_flight_limit,
                config.connections_max as usize,
            ),
            body_timeout: config.body_timeout,
        };
        let layers = Layers {
            testing: Some(Arc::clone(&testing)),
            ..Layers::default()
        };
        let (running, dropped) = oneshot::channel();
        let server = TestServer {
            app: App::with_layers(database, settings, layers),
            testing,
            address: None,
            running: Some(running),
            thread: None,
        };
        Ok((server, dropped))
    }
}

async fn maintain(app: App<ServerShards>, dropped: oneshot::Receiver<()>) {
    tokio::select! {
        biased;
        _ = dropped => {}
        () = app.database().run_maintenance() => {}
    }
}
