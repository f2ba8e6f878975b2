//! Carries out the faults of a wave.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures_util::future::{join, join_all};
use tokio::time::{sleep, timeout};

use crate::{
    ballast,
    deployment::{Deployment, Stage},
    oracles::health,
    retry::retry,
    schedule::{Cut, Fault, HostId, TimedFault, Wave},
    tally::Tally,
};

/// The longest time in which ballast is written. Other faults may keep the deployment from taking it.
const BALLAST_TIME_MAX: Duration = Duration::from_secs(15);

/// Runs all faults of a wave to their ends, and waits until the deployment is whole.
pub(crate) async fn wave(
    deployment: &Deployment<'_>,
    wave: &Wave,
    tally: &Tally,
) -> anyhow::Result<()> {
    let faults = wave.0.iter().enumerate().map(async |(number, timed)| {
        let TimedFault { start, fault, .. } = timed;
        sleep(*start).await;
        deployment.note(format_args!("BEGIN {fault}"));
        tally.count_fault(fault.kind());
        let injector = Injector {
            deployment,
            tally,
            number,
            duration: timed.duration,
        };
        let result = injector.inject(fault).await;
        deployment.note(format_args!("END {fault}"));
        result.with_context(|| fault.to_string())
    });
    all(faults).await?;
    health::await_whole(deployment).await
}

/// Runs all actions to their ends, even if one fails: a cancelled one could leave a container behind.
pub(crate) async fn all(
    actions: impl Iterator<Item = impl Future<Output = anyhow::Result<()>>>,
) -> anyhow::Result<()> {
    join_all(actions).await.into_iter().collect()
}

struct Injector<'a> {
    deployment: &'a Deployment<'a>,
    tally: &'a Tally,
    /// The fault's position in its wave.
    number: usize,
    duration: Duration,
}

impl Injector<'_> {
    async fn inject(&self, fault: &Fault) -> anyhow::Result<()> {
        let deployment = self.deployment;
        match *fault {
            Fault::Crash(ref hosts) => {
                all(hosts.iter().map(|&host| deployment.kill(host))).await?;
                self.start_later(hosts).await
            }
            Fault::Stop(host) => {
                deployment.stop(host).await?;
                self.start_later(&[host]).await
            }
            Fault::Pause(host) => {
                let pause = async { sleep(self.duration).await };
                deployment.pause(host, pause).await
            }
            Fault::Partition {
                ref from,
                ref to,
                cut,
            } => self.partition(from, to, cut).await,
            Fault::FullVolume(host) => {
                deployment.host(host).fill_volume().await?;
                self.hold_ballast().await;
                deployment.host(host).free_volume()?;
                ballast::delete(deployment).await
            }
            Fault::FullMemory => {
                self.hold_ballast().await;
                ballast::delete(deployment).await
            }
            Fault::LoseVolume(host) => {
                deployment.kill(host).await?;
                deployment.host(host).erase_volume()?;
                self.start_later(&[host]).await
            }
            Fault::Move(ref hosts) => {
                all(hosts.iter().map(|&host| deployment.stop(host))).await?;
                all(hosts.iter().map(|&host| deployment.move_host(host))).await?;
                self.start_later(hosts).await
            }
            Fault::Grow(host) => self.grow(host).await,
            Fault::Shrink(host) => deployment.remove_member(host).await,
            Fault::Replace { dead, new } => {
                deployment.kill(dead).await?;
                sleep(self.duration).await;
                let (grown, removed) = join(self.grow(new), deployment.remove_member(dead)).await;
                grown.and(removed)
            }
            Fault::Return(ref hosts) => self.start_later(hosts).await,
            Fault::Upgrade(ref hosts) => self.upgrade(hosts).await,
        }
    }

    async fn start_later(&self, hosts: &[HostId]) -> anyhow::Result<()> {
        sleep(self.duration).await;
        all(hosts.iter().map(|&host| self.deployment.start(host))).await
    }

    async fn grow(&self, host: HostId) -> anyhow::Result<()> {
        self.deployment.admit(host)?;
        self.deployment.start(host).await
    }

    async fn hold_ballast(&self) {
        let _ = timeout(
            BALLAST_TIME_MAX,
            ballast::write(self.deployment, self.tally),
        )
        .await;
        sleep(self.duration).await;
    }

    async fn partition(&self, from: &[HostId], to: &[HostId], cut: Cut) -> anyhow::Result<()> {
        let deployment = self.deployment;
        let table = format!("fault{}", self.number);
        // Each receiver, with the senders whose packets it drops.
        let mut filters: Vec<_> = to.iter().map(|&receiver| (receiver, from)).collect();
        if cut == Cut::Both {
            filters.extend(from.iter().map(|&receiver| (receiver, to)));
        }
        for &(receiver, senders) in &filters {
            let filter = deployment.network.filter(&table, senders, cut);
            deployment.host(receiver).nft(&filter).await?;
        }
        sleep(self.duration).await;
        for &(receiver, _) in &filters {
            let delete = format!("delete table ip {table}");
            deployment.host(receiver).nft(&delete).await?;
        }
        Ok(())
    }

    /// Follows the steps of the changelog.
    async fn upgrade(&self, hosts: &[HostId]) -> anyhow::Result<()> {
        if self.deployment.settings.is_cluster() {
            self.restart_in_turn(hosts, Stage::Mixed).await?;
        }
        self.restart_in_turn(hosts, Stage::Current).await?;
        health::await_newest_protocol(self.deployment).await
    }

    async fn restart_in_turn(&self, hosts: &[HostId], stage: Stage) -> anyhow::Result<()> {
        let deployment = self.deployment;
        for &host in hosts {
            deployment.stop(host).await?;
            deployment.upgrade(host, stage);
            self.start_later(&[host]).await?;
            retry(&format!("the node on {host} is ready"), async || {
                ensure!(deployment.client(host).is_ready().await?, "it is not");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }
}
