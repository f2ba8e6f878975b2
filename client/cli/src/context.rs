//! The client and the output format, shared by all commands.

use trandb_client::{Client, RetryPolicy};

use crate::{credentials::Credentials, failure::Failure, global::Global};

pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) credentials: Credentials,
    /// Whether results and errors are printed as JSON.
    pub(crate) json: bool,
}

impl Context {
    /// Creates the context without connecting. Must be called within the runtime.
    pub(crate) fn new(global: &Global) -> Result<Self, Failure> {
        let retries = RetryPolicy::default().max_retries(global.retries);
        let mut builder = Client::builder().timeout(global.timeout).retries(retries);
        for endpoint in &global.endpoint {
            builder = builder.endpoint(endpoint.to_string());
        }
        let credentials = global.credentials.load()?;
        Ok(Self {
            client: credentials.apply(builder).build()?,
            credentials,
            json: global.json,
        })
    }
}
