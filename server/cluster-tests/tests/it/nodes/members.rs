//! Members that fall silent, stop, join and are removed.

use std::{num::NonZeroU8, time::Duration};

use tokio::time::{Instant, sleep};
use trandb_common::wire::cluster::MemberState;
use trandb_database::protocol::CLUSTER_EPOCHS;
use trandb_storage::Fsync;

use super::cluster::{
    Cluster, DEAD_AFTER_SECONDS, SHARD, after, large_text, name, throughout, value, within,
};
use trandb_cluster::{
    cluster_map::{ClusterMap, MapCommand},
    group::StateMachine as _,
    ids::NodeId,
    node::{AdminError, ExitReason},
};

#[tokio::test(start_paused = true)]
async fn silent_node_keeps_its_shards_until_it_is_dead() {
    let cluster = Cluster::new(4).with_shards(2, 3).run().await;
    let seen = || {
        let member = cluster.member(0, 3);
        (member.state, member.holds > 0)
    };
    cluster.network.isolate(&[3]);

    within(5, "it is silent", || seen() == (MemberState::Silent, true)).await;
    let kept = || seen() == (MemberState::Silent, true);
    throughout(DEAD_AFTER_SECONDS - 3, "it keeps its shards", kept).await;
    within(8, "it loses them", || seen() == (MemberState::Dead, false)).await;

    cluster.network.heal();
    within(10, "it has its share", || seen() == (MemberState::Up, true)).await;
    assert_eq!(cluster.exit_reason(3), None);
}

#[tokio::test(start_paused = true)]
async fn name_is_free_only_once_its_node_no_longer_responds() {
    // The first node leads the members group, and so judges its own name.
    for owner in [0, 2] {
        let mut cluster = Cluster::new(3).run().await;
        let (node, new) = (cluster.member(1, owner).node, cluster.add());
        cluster.machines[new].config.info.name = name(owner);
        cluster.start(new);
        assert_eq!(cluster.await_exit(new).await, ExitReason::NameInUse);
        throughout(5, "the owner stays", || cluster.is_ready(owner)).await;

        cluster.crash(&[owner, new]);
        cluster.start(new);
        within(20, "the new node is ready", || cluster.is_ready(new)).await;
        assert_ne!(cluster.member(1, owner).node, node);
    }
}

/// The leader of the members group writes its leave to the map itself. Other nodes ask it to.
#[tokio::test(start_paused = true)]
async fn stopped_node_hands_over_and_keeps_its_shards() {
    for stopped in [0, 1] {
        let cluster = Cluster::new(4).with_shards(2, 3).on_disks(Fsync::Always);
        let mut cluster = cluster.run().await;
        let before = cluster.member(2, stopped);
        assert!(before.leads > 0 && before.holds > 0, "{before:?}");

        cluster.stop(stopped).await;
        // Shorter than an election timeout.
        sleep(Duration::from_millis(150)).await;
        let mut groups = cluster.status(2).groups;
        groups.retain(|group| group.role.is_some());
        for group in groups {
            let has_other_leader = group.leader.is_some_and(|it| it.0 != before.node);
            assert!(has_other_leader, "{group:?}");
        }
        throughout(DEAD_AFTER_SECONDS + 4, "it has left", || {
            let member = cluster.member(2, stopped);
            (member.state, member.holds) == (MemberState::Left, before.holds)
        })
        .await;

        cluster.start(stopped);
        within(10, "it is back", || cluster.member(2, stopped) == before).await;
    }
}

/// Crashes machines, or cuts them off, which closes no connection.
fn lose(cluster: &mut Cluster, machines: &[usize], is_silent: bool) {
    if is_silent {
        cluster.network.isolate(machines);
    } else {
        cluster.crash(machines);
    }
}

/// The stopping node may win the election, lose it, or have no vote.
#[tokio::test(start_paused = true)]
async fn node_leaves_just_after_the_loss_of_the_members_leader() {
    for is_silent in [false, true] {
        for (nodes, stopped, witness) in [(3, 1, 2), (3, 2, 1), (4, 3, 1)] {
            let mut cluster = Cluster::new(nodes).run().await;
            lose(&mut cluster, &[0], is_silent);
            cluster.stop(stopped).await;
            let what = format!("node {stopped} of {nodes} has left, silent leader: {is_silent}");
            let has_left = || cluster.member(witness, stopped).state == MemberState::Left;
            within(2, &what, has_left).await;
        }
    }
}

/// A silent leader costs a second for the request. Silent nodes cost another second when the connections close.
#[tokio::test(start_paused = true)]
async fn stop_without_a_majority_waits_for_no_election() {
    for (stopped, lost, is_silent, limit_ms) in [
        (2, [0, 1], false, 1_000),
        (2, [0, 1], true, 2_400),
        (0, [1, 2], true, 1_400),
    ] {
        let mut cluster = Cluster::new(3).run().await;
        lose(&mut cluster, &lost, is_silent);
        sleep(Duration::from_millis(1_500)).await;
        let start = Instant::now();
        cluster.stop(stopped).await;
        let took_ms = start.elapsed().as_millis();
        assert!(took_ms <= limit_ms, "{took_ms} ms, silent: {is_silent}");
    }
}

#[tokio::test(start_paused = true)]
async fn late_leave_and_late_return_change_nothing() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    let (node, info) = (NodeId(3), cluster.machines[2].config.info.clone());
    let assert_ignores = |cluster: &Cluster, late: MapCommand| {
        let mut map = cluster.node(0).map().expect("a member");
        let before = map.clone();
        let _ = map.apply(&late);
        assert_eq!(map, before, "{late:?}");
    };
    let is = |cluster: &Cluster, state| cluster.member(0, 2).state == state;
    for process in 1..=2 {
        cluster.stop(2).await;
        within(2, "it has left", || is(&cluster, MemberState::Left)).await;
        assert_ignores(
            &cluster,
            MapCommand::Announce(node, process, Some(info.clone())),
        );
        cluster.start(2);
        within(10, "it is back", || is(&cluster, MemberState::Up)).await;
        assert_ignores(&cluster, MapCommand::Announce(node, process, None));
    }
}

/// A leave names no process at that version.
#[tokio::test(start_paused = true)]
async fn running_node_is_up_whenever_its_leave_arrives() {
    let cluster = Cluster::new(4).with_shards(2, 3).on_disks(Fsync::Always);
    let cluster = cluster.with(|config| config.cluster.protocol = CLUSTER_EPOCHS);
    let mut cluster = cluster.run().await;
    for (at, delay_ms) in [(0, 0), (1, 700), (3, 5_000)] {
        let before = cluster.member(2, at);
        cluster.stop(at).await;
        cluster.start(at);
        within(10, "it is back", || cluster.member(2, at) == before).await;
        sleep(Duration::from_millis(delay_ms)).await;

        let version = cluster.status(2).map_version;
        cluster.node(at).announce_leave().await;
        within(10, "it has left, and is back again", || {
            cluster.status(2).map_version > version + 1 && cluster.member(2, at) == before
        })
        .await;
        cluster.settle().await;
    }
}

#[tokio::test(start_paused = true)]
async fn new_node_is_ready_once_it_holds_its_share() {
    let mut cluster = Cluster::new(3).with_shards(4, 3).run().await;
    let new = cluster.add();
    cluster.start(new);
    within(5, "the node is ready", || cluster.is_ready(new)).await;

    let status = cluster.status(new);
    let shards = status.groups[1..].iter().filter(|it| it.role.is_some());
    let votes = shards.filter(|it| it.voters.iter().all(|voters| voters.contains(&NodeId(4))));
    assert_eq!(votes.filter(|it| it.voters.len() == 1).count(), 3);
}

#[tokio::test(start_paused = true)]
async fn transferred_leadership_returns_after_some_seconds() {
    let cluster = Cluster::new(3).run().await;
    let leads = |at| cluster.router(at).is_leader_of(SHARD);
    let transfer = |to| {
        cluster
            .node(0)
            .transfer_leadership(Some(SHARD), to, after(3))
    };

    // n3 may just have handed over to n2, and would do so again at once.
    sleep(Duration::from_secs(1)).await;
    assert_eq!(transfer("n3").await, Ok(()));
    throughout(2, "n3 leads", || leads(2)).await;
    within(3, "n2 leads again", || leads(1)).await;

    cluster.network.isolate(&[2]);
    assert_eq!(transfer("n9").await, Err(AdminError::UnknownMember));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(transfer("n3").await, Err(AdminError::CannotLead));
    cluster.write(0, "k", "v").await;
}

/// Without n3, the two remaining voters have no live majority.
#[tokio::test(start_paused = true)]
async fn removed_node_stays_while_its_vote_is_needed() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    cluster.crash(&[1]);
    cluster.remove(0, 2).await;

    within(3, "n3 knows it", || cluster.node(2).is_evicted()).await;
    throughout(5, "n3 stays, and is not ready", || {
        cluster.exit_reason(2).is_none() && !cluster.is_ready(2)
    })
    .await;
    cluster.write(0, "k", "with the vote of n3").await;
    assert_eq!(cluster.problems(0), [""; 0]);

    cluster.crash(&[2]);
    let is_named = || cluster.problems(0) == ["n3 removed_voter_down"];
    within(5, "the problem is named", is_named).await;
    throughout(3, "the problem lasts", is_named).await;

    cluster.start_all();
    within(15, "n3 ends", || cluster.exit_reason(2).is_some()).await;
    assert_eq!(cluster.exit_reason(2), Some(ExitReason::Removed));
    cluster.crash(&[2]);
    let found = cluster.read(1, "k").await;
    assert_eq!(found.value, value("with the vote of n3"));
    within(5, "n3 is forgotten", || {
        cluster.status(0).departing.is_empty()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn removed_node_learns_from_a_seed_when_all_its_members_are_gone() {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    // Founders would wait for this seed.
    cluster.stop(2).await;
    let cluster = cluster.with(|config| config.seeds.push("n4:8081".to_owned()));
    let mut cluster = cluster.run().await;
    cluster.network.isolate(&[2]);
    sleep(Duration::from_secs(4)).await;
    let seed = cluster.add();
    cluster.join(seed).await;
    cluster.remove(0, 2).await;
    for at in [0, 1] {
        within(20, "the seed is ready", || cluster.is_ready(seed)).await;
        cluster.remove(seed, at).await;
        within(30, "a member ends", || cluster.exit_reason(at).is_some()).await;
        cluster.crash(&[at]);
    }

    cluster.network.heal();
    within(20, "n3 ends", || cluster.exit_reason(2).is_some()).await;
}

#[tokio::test(start_paused = true)]
async fn removed_node_ends_only_after_its_shard_has_moved() {
    let cluster = Cluster::new(4).with(|config| config.dead_after = Duration::from_mins(1));
    let mut cluster = cluster.with_shards(1, 1).run().await;
    let holder = (0..4).find(|at| cluster.router(*at).is_leader_of(SHARD));
    let holder = holder.expect("a leader");
    let other = (holder + 1) % 4;
    cluster.write(other, "k", "kept").await;

    // The next holder cannot receive the shard yet, while the members group goes on.
    let mut map = cluster.node(other).map().expect("a member");
    let node = cluster.status(holder).me.node;
    let _ = map.apply(&MapCommand::Remove { node });
    let next = map.placement(SHARD).expect("a shard").leader;
    let next = (0..4).find(|at| cluster.status(*at).me.node == next);
    cluster.network.isolate(&[next.expect("a member")]);
    cluster.remove(holder, holder).await;
    throughout(9, "the holder stays", || {
        cluster.exit_reason(holder).is_none()
    })
    .await;

    cluster.network.heal();
    within(20, "it ends", || cluster.exit_reason(holder).is_some()).await;
    cluster.crash(&[holder]);
    assert_eq!(cluster.read(other, "k").await.value, value("kept"));
}

fn votes(cluster: &Cluster) -> Vec<usize> {
    (0..5).map(|of| cluster.member(0, of).holds).collect()
}

#[tokio::test(start_paused = true)]
async fn replicas_change_up_and_down_and_survive_a_power_cut() {
    let cluster = Cluster::new(5).with_shards(5, 3).on_disks(Fsync::Always);
    let mut cluster = cluster.run().await;
    cluster.write(0, "k", "kept").await;
    for (at, replicas) in [(1, 5), (2, 1), (3, 2)] {
        let count = replicas.try_into().expect("not 0");
        assert_eq!(cluster.node(at).set_replicas(count, after(5)).await, Ok(()));
        cluster.crash(&[0, 1, 2, 3, 4]);
        cluster = cluster.run().await;
        let expected = [usize::from(replicas); 5];
        within(10, "all hold their share", || votes(&cluster) == expected).await;
        assert_eq!(cluster.status(4).report().replicas, Some(replicas));
        let map = cluster.node(4).map().expect("a member");
        assert_eq!(ClusterMap::decode(&map.encode()), Ok(map));
        assert_eq!(cluster.read(at, "k").await.value, value("kept"));
    }
}

/// The holder is far away, and each value of a copy takes a round trip.
#[tokio::test(start_paused = true)]
async fn slow_learner_lets_the_next_one_join_and_both_keep_their_memory() {
    let cluster = Cluster::new(3).with_shards(1, 1).with_short_logs();
    let cluster = cluster.with(|config| config.settings.snapshot_chunk_bytes = 1);
    let mut cluster = cluster.on_disks(Fsync::Always).run().await;
    let (holders, others): (Vec<_>, Vec<_>) =
        (0..3).partition(|at| cluster.router(*at).is_leader_of(SHARD));
    let holder = holders[0];
    cluster.crash(&[holder]);
    cluster.network.move_away(holder);
    cluster.start(holder);
    within(30, "the holder is back", || cluster.is_ready(holder)).await;
    for number in 0..70 {
        cluster
            .write(holder, &number.to_string(), &large_text())
            .await;
    }

    let three = NonZeroU8::new(3).expect("not 0");
    let set = cluster.node(others[0]).set_replicas(three, after(5));
    assert_eq!(set.await, Ok(()));
    let has_room = |at: &usize| cluster.node(*at).claimed_memory() > 2_000_000;
    let both = || others.iter().all(has_room);
    within(8, "both reserve the shard's size", both).await;
    throughout(10, "both keep it", both).await;
    let is_learner = |at: &usize| cluster.member(holder, *at).holds == 0;
    assert!(others.iter().all(is_learner), "the copies were too fast");
}

/// Whichever replica the map keeps, the others stay until it responds.
#[tokio::test(start_paused = true)]
async fn fewer_replicas_never_leave_a_shard_to_a_silent_node() {
    let mut cluster = Cluster::new(3).with_shards(3, 3).run().await;
    let cut_off = (0..3).find(|at| cluster.router(*at).is_leader_of(SHARD));
    let cut_off = cut_off.expect("a leader");
    let other = (cut_off + 1) % 3;
    cluster.write(other, "k", "kept").await;
    cluster.crash(&[cut_off]);
    let one = cluster.node(other).set_replicas(NonZeroU8::MIN, after(5));
    assert_eq!(one.await, Ok(()));
    sleep(Duration::from_secs(DEAD_AFTER_SECONDS + 6)).await;
    for group in &cluster.status(other).groups[1..] {
        assert!(group.available && group.voters[0].len() == 1, "{group:?}");
    }
    assert_eq!(cluster.read(other, "k").await.value, value("kept"));
}
