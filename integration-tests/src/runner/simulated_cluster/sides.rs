//! Two sides of one database. The clients stay with the side that the operator keeps, and the other side gets only
//! [marks](super::marks). Each operation ends with one side.
//!
//! Lazy syncs could lose the marks, so deployments with them have no second side.

use std::collections::BTreeSet;

use trandb_cluster::{
    group::Role,
    ids::NodeId,
    node::{Node, ProblemKind},
};
use trandb_simulation::{Driver as _, Fault, host_name};

use super::{
    operator_state::WHOLE_WITHIN,
    recovery::{AFTERMATH_MS, is_member, reports},
    simulation::Simulation,
};

impl Simulation<'_> {
    /// Cuts off a minority of the members, recovers it, and repairs the network. The other nodes run all the time.
    pub(super) fn divide(
        &mut self,
        chosen: [usize; 2],
        recovers_both: bool,
    ) -> Result<bool, String> {
        if self.is_lazy() {
            return Ok(false);
        }
        self.settle()?;
        let running = self.running_hosts();
        let ours = self.minority_of(running.iter().filter(|it| chosen.contains(it)));
        let mut theirs: Vec<_> = running
            .iter()
            .copied()
            .filter(|it| !ours.contains(it))
            .collect();
        if ours.is_empty() {
            return Ok(false);
        }
        self.begin_loss();
        self.operator.is_dividing = true;
        if recovers_both {
            let minority = self.minority_of(theirs.iter());
            for host in theirs.extract_if(.., |it| !minority.is_empty() && !minority.contains(it)) {
                self.kill(host);
            }
        }
        for &b in &theirs {
            self.set_apart(b, true);
            for &a in &ours {
                self.hosts.inject(Fault::Partition { a, b }, &[]);
            }
        }
        let first_mark = self.operator.marks.next();
        self.pause(AFTERMATH_MS)?;
        self.forgive_what_the_survivors_lack();
        self.repeat_recovery(ours[0])?;
        self.end_loss();
        let are_siblings = recovers_both && !self.repeat_recovery(theirs[0])?.is_empty();
        self.mark_both_sides(&ours, &theirs, first_mark)?;
        self.protect(&ours, Some("a survivor"));
        self.operator.is_dividing = false;
        self.hosts.heal_all();
        if are_siblings {
            self.count("both sides recovered");
            self.part_siblings(&ours, &theirs, first_mark)?;
        } else {
            // These may be acknowledged at the last moment.
            self.write_marks(&theirs);
            self.await_return(&theirs)?;
            self.count("running old nodes yielded");
            self.check_sides(&self.running_hosts(), first_mark)?;
        }
        self.protect(&ours, None);
        Ok(true)
    }

    /// Starts at most `count` old nodes of one cluster while the survivors are down, and then the survivors.
    pub(super) fn start_old_first(
        &mut self,
        host: usize,
        count: usize,
        recovers: bool,
    ) -> Result<bool, String> {
        if self.is_lazy() {
            return Ok(false);
        }
        if self.old_hosts(host).is_empty() {
            self.recover(host, host, None)?;
        }
        // A removed node may still be needed as a voter, and may exit at any time.
        if self.cluster.lock().nodes().any(|(_, it)| it.is_evicted()) {
            return Ok(false);
        }
        let mut old = self.old_hosts(host);
        old.truncate(count);
        // A node that has yet to join could join either side.
        let (survivors, joining): (Vec<_>, Vec<_>) =
            (self.running_hosts().into_iter()).partition(|it| self.can_survive(*it));
        let Some(successor) = self
            .newest_map()
            .filter(|_| !old.is_empty() && !survivors.is_empty())
        else {
            return Ok(false);
        };
        for host in self.running_hosts() {
            self.kill(host);
        }
        self.hosts.heal_all();
        for host in &old {
            self.set_apart(*host, true);
            self.hosts.start(*host);
        }
        let first_mark = self.operator.marks.next();
        self.pause(AFTERMATH_MS)?;
        old.retain(|host| self.cluster.lock().apart.contains_key(host));
        let was_majority = self.is_other_side_a_majority();
        let serves = self.serves_anything(&old)?;
        let is_majority = was_majority || self.is_other_side_a_majority();
        if serves && !is_majority {
            return Err(format!(
                "a minority of old nodes serves clients: hosts {old:?}"
            ));
        }
        let is_member = |host: &&usize| self.cluster.lock().any_node(**host).is_some_and(is_member);
        let asked = old.iter().find(is_member).filter(|_| recovers);
        if let Some(&asked) = asked
            && !self.repeat_recovery(asked)?.is_empty()
        {
            self.count("old node recovered");
            self.start_survivors(&survivors);
            self.part_siblings(&survivors, &old, first_mark)?;
        } else if is_majority {
            let would_rejoin = |host: &usize| {
                let member = successor.members().get(&host_name(*host));
                member.is_some_and(|it| successor.is_old(it.node))
            };
            let must_exit = serves && old.iter().any(would_rejoin);
            self.start_beside_old_cluster(survivors[0], must_exit)?;
            old.retain(|host| !self.cluster.lock().machine(*host).has_exited);
            for host in &old {
                self.kill(*host);
                self.set_apart(*host, false);
            }
            self.start_survivors(&survivors);
            self.start_machines(&old)?;
        } else {
            self.count("old minority started first");
            self.start_survivors(&survivors);
            self.await_return(&old)?;
        }
        self.await_return(&survivors)?;
        self.check_sides(&self.running_hosts(), first_mark)?;
        self.protect(&survivors, None);
        self.start_machines(&joining).map(|()| true)
    }

    /// Starts a survivor beside a majority of old nodes, and ends it again.
    fn start_beside_old_cluster(&mut self, survivor: usize, must_exit: bool) -> Result<(), String> {
        let leads = |node: &Node| {
            node.status()
                .is_some_and(|it| it.groups[0].role == Some(Role::Leader))
        };
        let has_leader = self.other_side().iter().any(leads);
        if !must_exit || !has_leader {
            return Ok(());
        }
        self.cluster.lock().machine(survivor).may_meet_ancestor = true;
        self.hosts.start(survivor);
        self.advance()?;
        self.run_until(
            self.now() + WHOLE_WITHIN,
            "a survivor runs beside the old cluster",
            |run| {
                run.running_hosts()
                    .contains(&survivor)
                    .then(|| host_name(survivor))
            },
        )?;
        self.cluster.lock().machine(survivor).may_meet_ancestor = false;
        self.count("survivor met the old cluster");
        Ok(())
    }

    /// Lets none of these hosts exit. A removal that was under way is the only good reason.
    fn protect_side(&self, hosts: &[usize], role: &'static str) {
        self.protect(hosts, self.operator.removal_at.is_none().then_some(role));
    }

    fn start_survivors(&mut self, survivors: &[usize]) {
        self.protect_side(survivors, "a survivor");
        for host in survivors {
            self.hosts.start(*host);
        }
    }

    /// Lets two successors of one cluster meet, and then gives up the other side.
    fn part_siblings(
        &mut self,
        ours: &[usize],
        theirs: &[usize],
        first_mark: usize,
    ) -> Result<(), String> {
        self.protect_side(theirs, "a sibling");
        self.advance()?;
        self.run_until(
            self.now() + WHOLE_WITHIN,
            "a side does not report its sibling",
            |run| {
                let cluster = run.cluster.lock();
                let knows = |host: &usize| {
                    let node = cluster.any_node(*host);
                    node.is_some_and(|it| {
                        reports(it, |kind| matches!(kind, ProblemKind::OtherCluster(_)))
                    })
                };
                // A side calls no old node, so it finds the other side only at its seeds.
                let is_seed = |host: &usize| {
                    *host <= run.context.plan.initial_hosts && cluster.machines[host].moves == 0
                };
                let unaware = [(ours, theirs), (theirs, ours)]
                    .into_iter()
                    .find(|(side, other)| other.iter().any(is_seed) && !side.iter().any(knows));
                unaware.map(|(hosts, _)| format!("hosts {hosts:?}"))
            },
        )?;
        self.mark_both_sides(ours, theirs, first_mark)?;
        self.protect(theirs, None);
        self.give_up(theirs)
    }

    /// Writes marks on both sides, and checks all marks from `first` on at every node.
    fn mark_both_sides(
        &mut self,
        ours: &[usize],
        theirs: &[usize],
        first: usize,
    ) -> Result<(), String> {
        self.write_marks(ours);
        self.write_marks(theirs);
        self.await_marks(first)?;
        self.check_sides(&[ours, theirs].concat(), first)
    }

    /// Moves a host and its process to the other side, or back.
    fn set_apart(&self, host: usize, is_apart: bool) {
        let mut cluster = self.cluster.lock();
        let process = cluster.side_of(host).remove(&host);
        cluster.machine(host).is_apart = is_apart;
        cluster.side_of(host).extend(process.map(|it| (host, it)));
    }

    /// The first of these running hosts that together are no majority of the members group.
    fn minority_of<'a>(&self, hosts: impl Iterator<Item = &'a usize>) -> Vec<usize> {
        let mut minority: Vec<_> = hosts.copied().collect();
        let cluster = self.cluster.lock();
        while is_majority(minority.iter().filter_map(|host| cluster.node(*host))) {
            minority.pop();
        }
        minority
    }

    fn other_side(&self) -> Vec<Node> {
        let cluster = self.cluster.lock();
        cluster
            .apart
            .values()
            .filter_map(|it| it.node.clone())
            .collect()
    }

    fn is_other_side_a_majority(&self) -> bool {
        is_majority(self.other_side().iter())
    }

    /// The hosts from `first` on that are down, and whose old nodes belong to the same cluster.
    fn old_hosts(&self, first: usize) -> Vec<usize> {
        let hosts = (first..=self.context.plan.hosts).chain(1..first);
        let is_down = |host: &usize| {
            let mut cluster = self.cluster.lock();
            !cluster.processes.contains_key(host) && !cluster.machine(*host).has_exited
        };
        let old: Vec<_> = (hosts.filter(is_down))
            .filter_map(|host| Some((host, self.old_cluster(host)?)))
            .collect();
        let together = old.iter().filter(|(_, cluster)| *cluster == old[0].1);
        together.map(|(host, _)| *host).collect()
    }
}

/// Whether these nodes are a majority of the members group, as any of them knows it.
fn is_majority<'a>(nodes: impl Iterator<Item = &'a Node>) -> bool {
    let statuses: Vec<_> = nodes.filter_map(Node::status).collect();
    let present: BTreeSet<NodeId> = statuses.iter().map(|it| it.me.node).collect();
    statuses.iter().any(|status| {
        let sets = &status.groups[0].voters;
        !sets.is_empty()
            && (sets.iter()).all(|set| 2 * set.intersection(&present).count() > set.len())
    })
}
