//! A simulated process with a whole node. Its clients stay with the node when it is isolated.

use std::{
    num::{NonZeroU8, NonZeroU16},
    sync::Arc,
    time::Duration,
};

use tokio::time::{Instant, sleep};
use trandb_cluster::{
    bootstrap::{ClusterConfig, JOIN_ONLY},
    cluster_map::NodeInfo,
    group::Settings,
    node::{AdminError, Config, ExitReason, LoadError, Node, RecoveryMode, StoredNode},
    protocol::SUPPORTED,
};
use trandb_common::{Key, Partitioning};
use trandb_engine::{LogTime, ReadReply, route};
use trandb_simulation::{
    SimulatedListener, SimulatedNetwork, host_name, load_node, now, peer_address, random_source,
    spawn, with_seed,
};
use trandb_storage::disk::{Disk as _, SimulatedDisk};

use super::{
    bandwidth::Throttled,
    ledger_client::{self, CLIENT_TIMEOUT},
    plan::Plan,
    world::{Shared, World},
};

pub(crate) async fn run(host: usize, plan: Arc<Plan>, world: Shared) -> turmoil::Result {
    let begins = Duration::from_millis(plan.start_ms(host));
    sleep(begins.saturating_sub(now())).await;
    let process = {
        let mut world = world.lock();
        world.processes_started += 1;
        world.processes_started
    };
    let seed = plan.seed ^ (process << 32);
    with_seed(seed, run_process(host, process, plan, world)).await
}

fn config(host: usize, process: u64, plan: &Plan, world: &World) -> Config {
    let rng = fastrand::Rng::with_seed(plan.seed ^ (process << 20));
    // A node that bootstrapped alone must not do so again after a restart.
    let is_founder = host <= plan.founders || host > plan.hosts;
    let founds = if plan.changes.is_empty() {
        is_founder && (plan.founders > 1 || process == 1)
    } else {
        // After a restart all other initial members may have been removed.
        process <= plan.founders as u64
    };
    Config {
        info: NodeInfo {
            name: host_name(
                world
                    .guests
                    .get(&host)
                    .copied()
                    .unwrap_or_else(|| plan.name_host(host)),
            ),
            peer_addr: peer_address(host),
            client_addr: String::new(),
            zone: String::new(),
        },
        seeds: (1..=if founds { plan.founders } else { plan.hosts })
            .map(peer_address)
            .collect(),
        bootstrap_expect: if founds { plan.founders } else { JOIN_ONLY },
        cluster: ClusterConfig {
            shards: NonZeroU16::new(plan.shards).expect("some"),
            partitioning: Partitioning::NONE,
            replicas: NonZeroU8::new(plan.replicas).expect("some"),
            version_epoch: 1,
            outcome_bytes: 1_000_000,
            protocol: SUPPORTED.newest,
        },
        memory_limit: u64::MAX,
        dead_after: Duration::from_millis(plan.dead_after_ms),
        recovery: RecoveryMode::Manual,
        settings: settings(plan),
        random: random_source(rng),
        wall_clock: Arc::new(LogTime::default),
    }
}

fn settings(plan: &Plan) -> Settings {
    let mut settings = Settings {
        read_lease: plan.read_lease,
        log_compact_at_bytes: plan.log_compact_at_bytes,
        log_retain_bytes: plan.log_compact_at_bytes / 4,
        // Small enough for several chunks.
        snapshot_chunk_bytes: 500,
        ..Settings::default()
    };
    if let Some(bytes) = plan.log_pinned_bytes_max {
        settings.log_pinned_bytes_max = bytes;
        settings.log_bytes_max = 2 * bytes;
    }
    if let Some(timeout_ms) = plan.election_timeout_ms {
        settings.election_min = Duration::from_millis(timeout_ms);
        settings.election_max = Duration::from_millis(timeout_ms + 1);
    }
    settings
}

/// Loads the disk of a host, as a power cut has left it. Returns the number of its first process, too.
async fn load_disk(
    host: usize,
    process: u64,
    plan: &Plan,
    world: &Shared,
) -> Result<(u64, Option<StoredNode>), LoadError> {
    let Some(disks) = &plan.disks else {
        return Ok((process, None));
    };
    let seed = plan.seed ^ (process << 24);
    loop {
        let new = (process, SimulatedDisk::new(seed));
        let (first, disk) = world.lock().disks.entry(host).or_insert(new).clone();
        disk.crash();
        let cut_at = disks
            .cut_at_operation
            .filter(|(at, _)| *at == host && first == process);
        if let Some((_, operation)) = cut_at {
            disk.crash_at(operation);
        }
        if disks.rot && plan.seed.is_multiple_of(2) {
            remove_end_of_log(&disk);
        } else if disks.rot {
            flip_bit_of_snapshot(&disk, &mut fastrand::Rng::with_seed(seed));
        }
        let config = config(host, process, plan, &world.lock());
        match load_node(
            std::sync::Arc::new(disk.clone()),
            disks.fsync,
            &config,
            seed,
        ) {
            Err(LoadError::Disk(error)) if disks.rot && error.is_damage() => {
                let mut world = world.lock();
                world.counts.damaged += 1;
                world.disks.remove(&host);
            }
            // The run is about to end this process.
            Err(_) if cut_at.is_some() => std::future::pending().await,
            loaded => return Ok((first, Some(loaded?))),
        }
    }
}

/// Removes the current segment and the empty one after it, as an interrupted copy does.
fn remove_end_of_log(disk: &SimulatedDisk) {
    for name in disk.list("log").unwrap_or_default().iter().rev().take(2) {
        disk.remove(&format!("log/{name}")).expect("listed");
    }
}

fn flip_bit_of_snapshot(disk: &SimulatedDisk, rng: &mut fastrand::Rng) {
    let Some(name) = rng.choice(disk.list("snapshots").unwrap_or_default()) else {
        return;
    };
    let name = format!("snapshots/{name}");
    let size = disk
        .open(&name)
        .and_then(|file| file.size())
        .expect("listed");
    if let Some(offset) = rng.choice(0..usize::try_from(size).expect("small")) {
        disk.flip_bit(&name, offset, rng.usize(..8));
    }
}

async fn run_process(host: usize, process: u64, plan: Arc<Plan>, world: Shared) -> turmoil::Result {
    let limit = plan
        .bandwidth_limit
        .filter(|limit| host >= limit.first_host);
    let listener = Throttled::new(SimulatedListener::bind().await?, limit);
    let (first_process, stored) = load_disk(host, process, &plan, &world).await?;
    let mut config = config(host, process, &plan, &world.lock());
    if let Some(addresses) = world.lock().successors.remove(&host) {
        config.join_successor(&addresses);
    }
    let node = Node::start_from(stored, config, SimulatedNetwork, listener)?;
    {
        let mut world = world.lock();
        world.nodes.insert(host, (first_process, node.clone()));
        world.admin.open(host, &node, Partitioning::NONE);
    }
    for number in 0..plan.clients {
        let rng = fastrand::Rng::with_seed(plan.seed ^ (process << 16) ^ number);
        let (node, plan, world) = (node.clone(), Arc::clone(&plan), world.clone());
        spawn(ledger_client::run(host, node, rng, plan, world));
    }
    if let Some((at, stopping)) = plan.stops
        && stopping == host
        && process == host as u64
    {
        sleep(Duration::from_millis(at)).await;
        let before = Instant::now();
        node.stop(before + Duration::from_secs(5)).await;
        let mut world = world.lock();
        let took = before.elapsed();
        world
            .trace
            .add(format_args!("{host} has stopped after {took:?}"));
        world.nodes.remove(&host);
        return Ok(());
    }
    for (at_ms, removed, back_ms) in &plan.removals {
        // Another member removes the node.
        if 1 + removed % plan.hosts == host {
            let (at, name) = (Duration::from_millis(*at_ms), host_name(*removed));
            let (node, world) = (node.clone(), world.clone());
            // A second request could hit the new node of that name.
            let tries = if back_ms.is_some() { 1 } else { 3 };
            spawn(async move {
                let passed = now();
                sleep(at.saturating_sub(passed)).await;
                // The request may fail, for example without a leader. An unknown outcome is repeated.
                for _ in 0..tries {
                    let deadline = Instant::now() + CLIENT_TIMEOUT;
                    let result = node.remove_member(&name, deadline).await;
                    let trace = &mut world.lock().trace;
                    trace.add(format_args!("{host} removes {name}: {result:?}"));
                    if !matches!(result, Err(AdminError::Unknown)) {
                        break;
                    }
                }
            });
        }
    }
    if !plan.quorum_losses.is_empty() {
        spawn(recover_when_survivor(host, node.clone(), world.clone()));
    }
    exit_when_told(host, &node, &plan, &world).await
}

/// Ends the process when its node must exit, and schedules the next start of the host.
async fn exit_when_told(host: usize, node: &Node, plan: &Plan, world: &Shared) -> turmoil::Result {
    let rejoins = match node.exit_reason().await {
        ExitReason::Superseded(_) | ExitReason::NameInUse => std::future::pending().await,
        ExitReason::Removed => false,
        ExitReason::Rejoin => true,
        reason => return Err(format!("the node must exit: {reason:?}").into()),
    };
    node.stop(Instant::now() + Duration::from_secs(1)).await;
    let mut world = world.lock();
    world.nodes.remove(&host);
    if rejoins {
        world.trace.add(format_args!("{host} yields"));
        world.counts.yielded += 1;
        // The next process on this disk is another node.
        world.processes_started += 1;
        let next = world.processes_started;
        if let Some((first_process, _)) = world.disks.get_mut(&host) {
            *first_process = next;
        } else {
            let addresses = node.successor().ok_or("the node knows no successor")?;
            world.successors.insert(host, addresses.to_owned());
        }
        world.restarts.push((host, 0));
        return Ok(());
    }
    world.trace.add(format_args!("{host} was removed"));
    world.counts.removed += 1;
    world.disks.remove(&host);
    let mut removals = plan.removals.iter();
    let back_ms = removals.find_map(|(_, removed, back_ms)| back_ms.filter(|_| *removed == host));
    world
        .restarts
        .extend(back_ms.map(|back_ms| (host, back_ms)));
    Ok(())
}

/// Recovers the cluster whenever this node is its only survivor.
async fn recover_when_survivor(host: usize, node: Node, world: Shared) {
    loop {
        sleep(Duration::from_millis(500)).await;
        let is_left = |left: &mut usize| *left == host;
        let goes_on = world.lock().survivor.take_if(is_left);
        if goes_on.is_some() {
            let recovered = recover_and_verify(&node, &world).await;
            // A panic in a simulated process would end the whole simulation.
            if let Err(violation) = recovered {
                world.lock().violation = Some(violation);
            }
        }
    }
}

async fn recover_and_verify(node: &Node, world: &Shared) -> Result<(), String> {
    let me = node.status().map(|status| status.me.node);
    let others = node.status().map_or_else(Vec::new, |status| status.members);
    let others = others.into_iter().filter(|member| Some(member.node) != me);
    let mut dead: Vec<String> = others.map(|member| member.info.name).collect();
    // By id, since a new member may have the name of a removed node.
    if let Some(map) = node.map() {
        let departing = map.departing().keys().filter(|node| Some(**node) != me);
        dead.extend(departing.map(ToString::to_string));
    }
    // The server gives a recovery as long.
    let recovered = node.recover(&dead, &[], Instant::now() + Duration::from_secs(20));
    let recovered = recovered.await.map_err(|error| error.to_string())?;
    let router = node.joined().await.ok_or("the node has stopped")?;
    let counters = world.lock().ledger.acknowledged();
    for key in counters.into_keys() {
        let key = Key::new(&key).expect("legal");
        let shard = route(&key, router.layout());
        let read = router
            .read(shard, &key, Instant::now() + CLIENT_TIMEOUT)
            .await;
        let Ok(ReadReply::Done(found)) = read else {
            return Err(format!("{key} is not served: {read:?}"));
        };
        let begun = recovered.iter().find(|one| one.shard == Some(shard));
        let epoch = begun.map(|begun| begun.epoch.0);
        let versions = found.map(|found| found.version.epoch);
        if versions.is_some() && versions != epoch {
            return Err(format!(
                "{key} has a version of an earlier epoch: {versions:?}"
            ));
        }
    }
    let mut world = world.lock();
    world.trace.add(format_args!("{recovered:?}"));
    world.counts.recovered += recovered.len();
    world.clients_paused = false;
    Ok(())
}
