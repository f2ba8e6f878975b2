//! A machine: a network namespace, a volume, and the `trandb` command.

use std::{
    collections::HashMap,
    fs,
    io::{self, Read as _},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use testcontainers::{
    ContainerAsync, GenericImage, ImageExt as _,
    bollard::{
        Docker,
        models::{
            HostConfig, Mount, MountType, MountVolumeOptions, MountVolumeOptionsDriverConfig,
            PortBinding,
        },
    },
    core::{ExecCommand, Healthcheck},
    runners::AsyncRunner as _,
};
use tokio::{task::spawn_blocking, time::timeout};
use trandb_processes::free_port;

use super::{CLIENT_PORT, IMAGE, SECRETS, TEST_TAG, VOLUME};
use crate::retry::retry;

/// The image has no idle program, so the container of a host runs a spare server. Backups are restored into it.
pub(crate) const SPARE_ENDPOINT: &str = "http://127.0.0.1:9000";

const VOLUME_BYTES: u64 = 256 << 20;

/// The file that takes the free space of a full volume.
const FILLER: &str = ".filler";

/// Only reached if a command hangs.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(3);

/// The idle container of a host.
pub(crate) struct Host {
    container: ContainerAsync<GenericImage>,
    pid: i64,
    /// The port on the loopback interface that leads to the node's port for clients.
    pub(crate) port: u16,
}

/// The result of a command.
pub(crate) struct Output {
    pub(crate) code: i64,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Output {
    /// Returns the standard output of a command that has succeeded.
    pub(crate) fn success(self) -> anyhow::Result<String> {
        let Self { code, .. } = self;
        ensure!(
            code == 0,
            "exit code {code}: {}{}",
            self.stdout,
            self.stderr
        );
        Ok(self.stdout)
    }
}

impl Host {
    /// `secrets` is a folder of this machine.
    pub(crate) async fn start(docker: &Docker, secrets: Option<&Path>) -> anyhow::Result<Self> {
        let port = free_port();
        let listen = SPARE_ENDPOINT.replace("http://", "--listen=");
        let bind = secrets.map(|folder| vec![format!("{}:{SECRETS}:ro", folder.display())]);
        let request = GenericImage::new(IMAGE, TEST_TAG)
            .with_cmd([&listen, "--threads=1", "--in-memory"])
            .with_health_check(Healthcheck::none())
            .with_host_config_modifier(move |config| {
                config.binds.clone_from(&bind);
                add_port_and_volume(config, port);
            });
        let container = request.start().await?;
        let state = docker.inspect_container(container.id(), None).await?.state;
        let pid = state.and_then(|state| state.pid);
        Ok(Self {
            container,
            pid: pid.context("the container of a host has no process")?,
            port,
        })
    }

    pub(crate) fn id(&self) -> &str {
        self.container.id()
    }

    /// Runs the image's `trandb` command.
    pub(crate) async fn trandb(&self, arguments: &[&str]) -> anyhow::Result<Output> {
        let command = ExecCommand::new([&["/trandb"], arguments].concat());
        let run = async {
            let mut process = self.container.exec(command).await?;
            let stdout = process.stdout_to_vec().await?;
            let stderr = process.stderr_to_vec().await?;
            let exit_code = async || process.exit_code().await?.context("it still runs");
            Ok(Output {
                code: retry("the command ends", exit_code).await?,
                stdout: String::from_utf8_lossy(&stdout).into_owned(),
                stderr: String::from_utf8_lossy(&stderr).into_owned(),
            })
        };
        let output = timeout(COMMAND_TIMEOUT, run).await;
        output.with_context(|| format!("trandb {} hangs", arguments.join(" ")))?
    }

    /// Runs a command of nftables in the host's network namespace.
    pub(crate) async fn nft(&self, command: &str) -> anyhow::Result<()> {
        let mut nft = Command::new("nsenter");
        nft.args(["--net", "--target", &self.pid.to_string(), "nft", command]);
        let output = spawn_blocking(move || nft.output()).await??;
        let message = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "nft {command}: {message}");
        Ok(())
    }

    /// Takes all space that is free on the volume now.
    pub(crate) async fn fill_volume(&self) -> anyhow::Result<()> {
        let mut options = fs::File::options();
        let filler = options.create(true).append(true);
        let mut filler = io::BufWriter::with_capacity(1 << 20, filler.open(self.path(FILLER))?);
        let mut zeros = io::repeat(0).take(VOLUME_BYTES);
        match spawn_blocking(move || io::copy(&mut zeros, &mut filler)).await? {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
            other => anyhow::bail!("the volume does not become full: {other:?}"),
        }
    }

    pub(crate) fn free_volume(&self) -> anyhow::Result<()> {
        Ok(fs::remove_file(self.path(FILLER))?)
    }

    pub(crate) fn erase_volume(&self) -> anyhow::Result<()> {
        for entry in fs::read_dir(self.path(""))? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Returns the path of a file of the volume. `Host` exists only while its process does, so the id is its own.
    fn path(&self, name: &str) -> PathBuf {
        format!("/proc/{}/root{VOLUME}/{name}", self.pid).into()
    }
}

fn add_port_and_volume(config: &mut HostConfig, port: u16) {
    let binding = PortBinding {
        host_ip: Some("127.0.0.1".to_owned()),
        host_port: Some(port.to_string()),
    };
    config.publish_all_ports = Some(false);
    config.port_bindings = Some(HashMap::from([(
        format!("{CLIENT_PORT}/tcp"),
        Some(vec![binding]),
    )]));
    // In memory, since only there a volume has a size on every system.
    let limits = format!("size={VOLUME_BYTES},uid=65532,gid=65532,mode=700");
    let options = [("type", "tmpfs"), ("device", "tmpfs"), ("o", &limits)];
    let options = options.map(|(name, value)| (name.to_owned(), value.to_owned()));
    config.mounts = Some(vec![Mount {
        typ: Some(MountType::VOLUME),
        target: Some(VOLUME.to_owned()),
        volume_options: Some(MountVolumeOptions {
            driver_config: Some(MountVolumeOptionsDriverConfig {
                name: Some("local".to_owned()),
                options: Some(options.into()),
            }),
            ..MountVolumeOptions::default()
        }),
        ..Mount::default()
    }]);
}
