//! Nodes that start from their disks at other addresses.

use fastrand::Rng;
use trandb_storage::Fsync;

use super::Run;

impl Run<'_> {
    /// Some nodes or all of them move to other ports. They return one by one, and the last may be late.
    pub(super) fn move_nodes(&mut self, hosts: &[usize], rng: &mut Rng) -> Result<(), String> {
        let count = *rng.choice(&[1, 2, hosts.len()]).expect("not empty");
        self.relocate(&hosts[..count.min(hosts.len())], rng)?;
        self.until_addresses_are_listed()
    }

    /// A node is removed while it is down. Then all nodes move, and it starts again too.
    pub(super) fn move_with_removed_node(
        &mut self,
        hosts: &[usize],
        rng: &mut Rng,
    ) -> Result<(), String> {
        if hosts.len() > 2 {
            self.end_process(hosts[0]);
            self.remove(hosts[0])?;
            self.settle()?;
            // After a crash of lazy disks, shards would wait for the departing node or for an operator.
            if self.disks.fsync != Fsync::Always {
                self.until_no_node_departs()?;
            }
            self.world.lock().counts.returned += 1;
        }
        self.relocate(hosts, rng)?;
        self.until_addresses_are_listed()?;
        self.until_removed_nodes_have_ended()
    }

    /// Two nodes exchange their hosts, and later again: other changes find a node by its host.
    pub(super) fn swap_nodes(&mut self, hosts: &[usize], rng: &mut Rng) -> Result<(), String> {
        let [a, b, ..] = *hosts else {
            return Ok(());
        };
        for names in [vec![(a, b), (b, a)], Vec::new()] {
            self.shut_down(&[a, b])?;
            {
                let mut world = self.world.lock();
                world.guests = names.into_iter().collect();
                let disks = [a, b].map(|host| world.disks.remove(&host).expect("a disk"));
                world.disks.extend([b, a].into_iter().zip(disks));
            }
            self.start_one_by_one(&[a, b], rng)?;
            self.until_addresses_are_listed()?;
        }
        Ok(())
    }

    fn relocate(&mut self, hosts: &[usize], rng: &mut Rng) -> Result<(), String> {
        self.shut_down(hosts)?;
        for host in hosts {
            *self.world.lock().moves.entry(*host).or_default() += 1;
        }
        self.start_one_by_one(hosts, rng)
    }

    /// Ends the processes of `hosts` once lazy disks have synced all writes.
    fn shut_down(&mut self, hosts: &[usize]) -> Result<(), String> {
        self.world.lock().clients_paused = true;
        self.pause(super::disasters::QUIET_MS)?;
        for host in hosts {
            self.end_process(*host);
        }
        self.world.lock().clients_paused = false;
        Ok(())
    }

    fn start_one_by_one(&mut self, hosts: &[usize], rng: &mut Rng) -> Result<(), String> {
        for host in hosts {
            self.pause(*rng.choice(&[0, 0, 300, 4_000]).expect("not empty"))?;
            self.hosts.start(*host);
        }
        self.pause(100)
    }

    fn until_no_node_departs(&mut self) -> Result<(), String> {
        self.until(|run| {
            let world = run.world.lock();
            let mut maps = world.members().filter_map(|(_, node)| node.map());
            let has_departing = maps.any(|map| !map.departing().is_empty());
            has_departing.then(|| "a removed node is still departing".to_owned())
        })
    }

    /// Waits until the cluster is whole, and every map has the current address of every member.
    fn until_addresses_are_listed(&mut self) -> Result<(), String> {
        self.settle()?;
        self.until(|run| {
            let world = run.world.lock();
            let maps: Vec<_> = world.members().filter_map(|(_, node)| node.map()).collect();
            world.members().find_map(|(host, node)| {
                let (id, addr) = (node.status()?.me.node, world.peer_address(host));
                let mut listed = maps.iter().map(|map| map.info(id));
                let is_listed = listed.all(|info| info.is_some_and(|info| info.peer_addr == addr));
                (!is_listed).then(|| format!("a map lacks the address of host {host}"))
            })
        })
    }
}
