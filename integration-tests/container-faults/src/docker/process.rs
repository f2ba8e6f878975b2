//! A process on a host: a server, or a command that runs for long.

use anyhow::Context as _;
use testcontainers::{
    ContainerAsync, GenericImage, ImageExt as _, core::Healthcheck, runners::AsyncRunner as _,
};

use super::{Host, IMAGE, Output, TEST_TAG};
use crate::retry::retry;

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

    /// Starts the image's `trandb` command as process 1. It has the volume of `host` and the network of this machine,
    /// so it reaches the nodes as the clients do.
    pub(crate) async fn start_command(host: &Host, arguments: Vec<String>) -> anyhow::Result<Self> {
        let host = host.id().to_owned();
        let request = GenericImage::new(IMAGE, TEST_TAG)
            .with_entrypoint("/trandb")
            .with_cmd(arguments)
            .with_health_check(Healthcheck::none())
            .with_host_config_modifier(move |config| {
                config.network_mode = Some("host".to_owned());
                config.volumes_from = Some(vec![host.clone()]);
                config.publish_all_ports = Some(false);
            });
        Ok(Self(request.start().await?))
    }

    /// Waits for the end of the process, and removes it.
    pub(crate) async fn output(self) -> anyhow::Result<Output> {
        let exit_code = async || self.exit_code().await?.context("it still runs");
        let output = Output {
            code: retry("the command ends", exit_code).await?,
            stdout: String::from_utf8_lossy(&self.0.stdout_to_vec().await?).into_owned(),
            stderr: self.log().await?,
        };
        self.remove().await.map(|()| output)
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
