//! The client and the global options, shared by all commands.

use std::{cell::OnceCell, slice, time::Duration};

use tokio::time::timeout;
use trandb_client::{Client, Endpoint, RetryPolicy};

use crate::{
    failure::Failure,
    options::{credentials::Credentials, global::Global, inherited_locks},
};

/// The longest time for which a finished command waits for the background work of its client.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) global: Global,
    /// The loaded credentials of `global`.
    pub(crate) credentials: Credentials,
    /// Whether results and errors are printed as JSON.
    pub(crate) json: bool,
}

impl Context {
    /// Creates the context without connecting. Must be called within the runtime.
    pub(crate) fn new(global: &Global) -> Result<Self, Failure> {
        Self::with_try_timeout(global, global.try_timeout())
    }

    fn with_try_timeout(global: &Global, try_timeout: Option<Duration>) -> Result<Self, Failure> {
        let credentials = global.credentials.load()?;
        let (endpoints, retries) = (&global.endpoint, global.retries);
        let client = build_client(global, &credentials, endpoints, retries, try_timeout)?;
        Ok(Self {
            client,
            global: global.clone(),
            credentials,
            json: global.json,
        })
    }

    /// Returns a client that tries each of the `endpoints` only once, for a request that is not worth a wait.
    pub(crate) fn client_without_retries(&self, endpoints: &[Endpoint]) -> Result<Client, Failure> {
        let try_timeout = self.global.try_timeout();
        build_client(&self.global, &self.credentials, endpoints, 0, try_timeout)
    }

    /// Returns a client of one endpoint, without retries.
    pub(crate) fn client_of(&self, endpoint: &Endpoint) -> Result<Client, Failure> {
        self.client_without_retries(slice::from_ref(endpoint))
    }
}

/// Returns a client of the `endpoints` with the time limit, the database and the guard of `global`.
pub(crate) fn build_client(
    global: &Global,
    credentials: &Credentials,
    endpoints: &[Endpoint],
    retries: u32,
    try_timeout: Option<Duration>,
) -> Result<Client, Failure> {
    let retries = RetryPolicy::default().max_retries(retries);
    let mut builder = Client::builder().timeout(global.timeout).retries(retries);
    if let Some(try_timeout) = try_timeout {
        builder = builder.try_timeout(try_timeout);
    }
    if let Some(database) = &global.database {
        builder = builder.database(database);
    }
    for endpoint in endpoints {
        builder = builder.endpoint(endpoint.to_string());
    }
    let client = credentials.apply(builder).build()?;
    if global.unguarded {
        return Ok(client);
    }
    inherited_locks::guard(client, endpoints)
}

/// A context that is created on first use, since some commands create the files that the credentials name.
pub(crate) struct LazyContext<'a> {
    pub(crate) global: &'a Global,
    context: OnceCell<Context>,
}

impl<'a> LazyContext<'a> {
    pub(crate) fn new(global: &'a Global) -> Self {
        let context = OnceCell::new();
        Self { global, context }
    }

    pub(crate) fn get(&self) -> Result<&Context, Failure> {
        self.get_with(self.global.try_timeout())
    }

    /// Like [`get`](Self::get), for a command that must renew a lock in time, however long `--timeout` is. It must be
    /// the first use.
    pub(crate) fn get_for_holder(&self) -> Result<&Context, Failure> {
        self.get_with(None)
    }

    fn get_with(&self, try_timeout: Option<Duration>) -> Result<&Context, Failure> {
        if let Some(context) = self.context.get() {
            return Ok(context);
        }
        let context = Context::with_try_timeout(self.global, try_timeout)?;
        Ok(self.context.get_or_init(|| context))
    }

    /// Closes the snapshots of the command's listings, and acknowledges its writes. If that fails, both expire.
    pub(crate) async fn close(self) {
        if let Some(Context { client, .. }) = self.context.into_inner() {
            let _ = timeout(FLUSH_TIMEOUT, client.flush()).await;
        }
    }
}
