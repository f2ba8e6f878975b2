//! A service in this process, with the access control of some flags.

use std::{num::NonZeroU16, sync::Arc, time::Duration};

use bytes::Bytes;
use clap::Parser as _;
use http_body_util::{BodyExt as _, Full, combinators::UnsyncBoxBody};
use serde_json::Value;
use tokio::time::timeout;
use trandb_common::wire::Limits;
use trandb_config::CommandLine;
use trandb_database::{Database, transactions::TransactionContext};
use trandb_http::RequestBody;
use trandb_local::{LocalShards, MemoryBudget};
use trandb_security::AccessControl;
use trandb_server::{
    App,
    http::{Layers, ServerShards, Settings},
    testing::{FaultRates, Testing},
};

use super::secrets::{Secrets, token};

pub(super) const SECOND: Duration = Duration::from_secs(1);

/// Loads the files that these flags name, as a server does.
pub(crate) fn access_control(secrets: &Secrets, flags: &str) -> AccessControl {
    let line = ["server".to_owned()]
        .into_iter()
        .chain(secrets.flags(flags));
    let line = CommandLine::try_parse_from(line).expect("legal");
    line.config.start_access_control().expect("valid files")
}

pub(crate) async fn metrics(access: &AccessControl) -> String {
    Service::new(access).send("", "GET /metrics", "").await.1
}

pub(super) struct Service(pub(super) App<ServerShards>);

impl Service {
    pub(super) fn new(access: &AccessControl) -> Self {
        let shards = LocalShards::new(NonZeroU16::MIN, 1, Arc::new(MemoryBudget::new(1 << 30)));
        Self::over(shards, access)
    }

    pub(super) fn over(shards: LocalShards, access: &AccessControl) -> Self {
        let settings = Settings {
            limits: Limits::new(1 << 30, 1 << 24, 16),
            body_timeout: 10 * SECOND,
        };
        let layers = Layers {
            access: access.clone(),
            testing: Some(Arc::new(Testing::new(FaultRates::default()))),
            ..Layers::default()
        };
        let database = Database::new(ServerShards::Plain(shards), TransactionContext::new(1, 0));
        Self(App::with_layers(database, settings, layers))
    }

    /// Sends `METHOD TARGET header=value…` with the token `name`, unless that is empty.
    pub(super) async fn open(
        &self,
        name: &str,
        line: &str,
        body: &str,
    ) -> (u16, UnsyncBoxBody<Bytes, String>) {
        let line = format!("{line} content-length={}", body.len());
        self.upload(name, &line, Full::new(Bytes::from(body.to_owned())))
            .await
    }

    pub(super) async fn upload(
        &self,
        name: &str,
        line: &str,
        body: impl RequestBody,
    ) -> (u16, UnsyncBoxBody<Bytes, String>) {
        let mut words = line.split(' ');
        let [method, target] = [(); 2].map(|()| words.next().expect("a word"));
        let mut request = http::Request::builder().method(method).uri(target);
        for (name, value) in words.filter_map(|header| header.split_once('=')) {
            request = request.header(name, value);
        }
        if !name.is_empty() {
            request = request.header("authorization", format!("Bearer {}", token(name)));
        }
        let request = request.body(body);
        let (head, body) = self.0.handle(request.expect("legal")).await.into_parts();
        let body = body.map_err(|error| format!("{error:?}"));
        (head.status.into(), body.boxed_unsync())
    }

    pub(super) async fn send(&self, name: &str, line: &str, body: &str) -> (u16, String) {
        let (status, body) = self.open(name, line, body).await;
        (status, rest_of(body).await)
    }

    /// Returns a field of the response to a POST.
    pub(super) async fn created(&self, name: &str, target: &str, field: &str) -> String {
        let (_, body) = self.send(name, &format!("POST {target}"), "").await;
        let created: Value = serde_json::from_str(&body).expect("JSON");
        created[field].as_str().expect(&body).to_owned()
    }

    pub(super) async fn status(&self, name: &str, line: &str) -> u16 {
        self.send(name, line, "").await.0
    }
}

pub(super) async fn rest_of(body: UnsyncBoxBody<Bytes, String>) -> String {
    let body = timeout(60 * SECOND, body.collect()).await.expect("an end");
    String::from_utf8_lossy(&body.expect("whole").to_bytes()).into()
}

pub(super) fn with_tokens(tokens: &Value, flags: &str) -> (Secrets, AccessControl) {
    let secrets = Secrets::new();
    secrets.set_tokens(tokens);
    let access = access_control(&secrets, format!("--tokens @tokens {flags}").trim_end());
    (secrets, access)
}
