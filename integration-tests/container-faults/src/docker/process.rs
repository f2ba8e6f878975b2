//! A server's process on a host.

use anyhow::Context as _;
use testcontainers::{
    ContainerAsync, GenericImage, ImageExt as _, core::Healthcheck, runners::AsyncRunner as _,
};

use super::{Host, IMAGE};

/// The time between SIGTERM and SIGKILL. It is only reached if a server hangs.
const STOP_SECONDS: i32 = 90;

/// A container that uses the network and the volume of its host. It is removed on drop.
pub(crate) struct Process(ContainerAsync<GenericImage>);

impl Process {
    pub(crate) async fn start(host: &Host, tag: &str, flags: Vec<String>) -> anyhow::Result<Self> {
        let host = host.id().to_owned();
        let request = GenericImage::new(IMAGE, tag)
            .with_cmd(flags)
            .with_health_check(Healthcheck::none())
            .with_host_config_modifier(move |config| {
                config.network_mode = Some(format!("container:{host}"));
                config.volumes_from = Some(vec![host.clone()]);
                config.publish_all_ports = Some(false);
            });
        Ok(Self(request.start().await?))
    }

    pub(crate) fn id(&self) -> &str {
        self.0.id()
    }

    /// Returns `None` while the process runs.
    pub(crate) async fn exit_code(&self) -> anyhow::Result<Option<i64>> {
        Ok(self.0.exit_code().await?)
    }

    /// Sends SIGTERM, and returns the exit code.
    pub(crate) async fn stop(&self) -> anyhow::Result<i64> {
        self.0.stop_with_timeout(Some(STOP_SECONDS)).await?;
        self.exit_code().await?.context("it runs after its stop")
    }

    pub(crate) async fn pause(&self) -> anyhow::Result<()> {
        Ok(self.0.pause().await?)
    }

    pub(crate) async fn resume(&self) -> anyhow::Result<()> {
        Ok(self.0.unpause().await?)
    }

    pub(crate) async fn log(&self) -> anyhow::Result<String> {
        Ok(String::from_utf8_lossy(&self.0.stderr_to_vec().await?).into_owned())
    }

    pub(crate) async fn remove(self) -> anyhow::Result<()> {
        Ok(self.0.rm().await?)
    }
}
