#![doc = include_str!("../README.md")]

use std::{borrow::Cow, path::PathBuf};

/// The release of testcontainers that this module is for.
pub use testcontainers;
use testcontainers::{
    ContainerAsync, ContainerRequest, CopyDataSource, CopyTargetOptions, CopyToContainer, Image,
    ImageExt as _, TestcontainersError,
    bollard::models::PortBinding,
    core::{ContainerPort, WaitFor},
};
use trandb_client::Client;

/// The port of clients within the container.
pub const PORT: ContainerPort = ContainerPort::Tcp(8080);

/// The path of the file to load within the container.
const LOAD_PATH: &str = "/load.jsonl";

const LOOPBACK: &str = "127.0.0.1";

/// A server with `--testing`, ready to be started. It asks for no credentials, so its port is published only on
/// 127.0.0.1. `ImageExt::with_host_config_modifier` replaces that restriction.
///
/// Further settings are `TRANDB_*` variables (`ImageExt::with_env_var`). The start waits for the server's log line
/// `ready`, so `TRANDB_LOG` must keep the level `info`. If the server exits instead, the error holds its log.
#[derive(Debug, Clone, Default)]
#[must_use = "nothing runs until it is started"]
pub struct TranDb {
    faults: Option<String>,
    load: Option<CopyToContainer>,
    is_on_all_interfaces: bool,
}

impl TranDb {
    /// Lets requests fail at these rates, such as `unknown=1%,conflict=5%,seed=7`.
    pub fn with_faults(mut self, rates: impl Into<String>) -> Self {
        self.faults = Some(rates.into());
        self
    }

    /// Starts with the keys of a file in the format of `trandb export`.
    pub fn with_file(self, path: impl Into<PathBuf>) -> Self {
        self.with_source(CopyDataSource::File(path.into()))
    }

    /// Starts with these records, such as `{"key":"user/1","text":"Ada"}`.
    pub fn with_records(self, records: impl Into<Vec<u8>>) -> Self {
        self.with_source(CopyDataSource::Data(records.into()))
    }

    fn with_source(mut self, source: CopyDataSource) -> Self {
        // The server runs as another user than the file's owner.
        let target = CopyTargetOptions::new(LOAD_PATH).with_mode(0o644);
        self.load = Some(CopyToContainer::new(source, target));
        self
    }

    /// Publishes the port on all addresses of Docker's host, instead of 127.0.0.1. Anybody who reaches that host can
    /// then use the server.
    ///
    /// A test needs this if Docker runs on another host, or the test itself in a container. If the host's name has a
    /// dot, also put it into the variable `TRANDB_ALLOWED_HOSTS`.
    pub fn on_all_interfaces(mut self) -> Self {
        self.is_on_all_interfaces = true;
        self
    }
}

impl From<TranDb> for ContainerRequest<TranDbImage> {
    fn from(settings: TranDb) -> Self {
        if settings.is_on_all_interfaces {
            return TranDbImage(settings).into();
        }
        TranDbImage(settings).with_host_config_modifier(|config| {
            config.publish_all_ports = Some(false);
            // `with_mapped_port` may have chosen the host's port.
            let ports = config.port_bindings.get_or_insert_default();
            let any_port = Some(vec![PortBinding::default()]);
            ports.entry(PORT.to_string()).or_insert(any_port);
            for binding in ports.values_mut().flatten().flatten() {
                binding.host_ip = Some(LOOPBACK.to_owned());
            }
        })
    }
}

/// The image that a [`TranDb`] starts. It is a type of its own, because an `Image` cannot restrict its ports.
#[derive(Debug, Clone)]
pub struct TranDbImage(TranDb);

impl Image for TranDbImage {
    fn name(&self) -> &'static str {
        "trandb"
    }

    fn tag(&self) -> &'static str {
        "latest"
    }

    fn ready_conditions(&self) -> Vec<WaitFor> {
        vec![WaitFor::message_on_stderr(r#""message":"ready""#)]
    }

    fn env_vars(
        &self,
    ) -> impl IntoIterator<Item = (impl Into<Cow<'_, str>>, impl Into<Cow<'_, str>>)> {
        let variables = [
            ("TRANDB_TESTING", Some("true")),
            ("TRANDB_LOG_FORMAT", Some("json")),
            ("TRANDB_TESTING_FAULTS", self.0.faults.as_deref()),
            ("TRANDB_LOAD", self.0.load.as_ref().map(|_| LOAD_PATH)),
        ];
        let variables = variables.into_iter();
        variables.filter_map(|(name, value)| Some((name, value?)))
    }

    fn copy_to_sources(&self) -> impl IntoIterator<Item = &CopyToContainer> {
        &self.0.load
    }

    fn expose_ports(&self) -> &[ContainerPort] {
        &[PORT]
    }
}

/// The ways to reach the server of a running container.
pub trait TranDbContainer {
    /// Returns the server's URL, such as `http://127.0.0.1:32768`.
    fn url(&self) -> impl Future<Output = Result<String, TestcontainersError>> + Send;

    /// Returns a new client with the default settings.
    fn client(&self) -> impl Future<Output = Result<Client, TestcontainersError>> + Send;
}

impl TranDbContainer for ContainerAsync<TranDbImage> {
    async fn url(&self) -> Result<String, TestcontainersError> {
        let mut host = self.get_host().await?.to_string();
        if !self.image().0.is_on_all_interfaces {
            if !["localhost", LOOPBACK].contains(&host.as_str()) {
                return Err(TestcontainersError::other(format!(
                    "Docker's ports are at {host}, but the server's is only on loopback: \
                     start it with `TranDb::on_all_interfaces`"
                )));
            }
            LOOPBACK.clone_into(&mut host);
        }
        let port = self.get_host_port_ipv4(PORT).await?;
        Ok(format!("http://{host}:{port}"))
    }

    async fn client(&self) -> Result<Client, TestcontainersError> {
        Client::connect(self.url().await?).map_err(TestcontainersError::other)
    }
}
