//! Requests for the metrics and diagnostics of one server.

use http::Method;
use trandb_common::wire::diagnostics::Diagnostics;

use crate::{Client, Error, effect::Effect, request::read_request, response};

impl Client {
    /// Returns the metrics of the responding server in the Prometheus text format.
    pub async fn metrics(&self) -> Result<String, Error> {
        let request = read_request(Method::GET, "/metrics")?;
        self.send(None, Effect::Read, request, response::parse_text)
            .await
    }

    /// Returns the clock, settings and recent log lines of the responding server.
    pub async fn diagnostics(&self) -> Result<Diagnostics, Error> {
        let request = read_request(Method::GET, "/diagnostics")?;
        self.send(None, Effect::Read, request, response::parse_json)
            .await
    }
}
