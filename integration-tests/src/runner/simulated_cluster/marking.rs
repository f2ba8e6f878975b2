//! Writes the [marks](super::marks), and checks where they are.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::sync::oneshot;
use trandb_cluster::node::{StoredReplica, read_replicas};
use trandb_model::api::{Call, Query, Request, Transaction, Write};
use trandb_simulation::{Driver as _, journal_options};
use trandb_storage::{DataDir, Fsync, disk::SimulatedDisk};

use super::{
    machine::checkpoints,
    marks::{Exchange, Mark},
    process::endpoint,
    simulation::Simulation,
    state::QueuedRequest,
};
use crate::faults::network::Upload;

/// The number of marks that are written at once, so that most shards get one.
const BATCH: usize = 4;

/// The time after which a node counts as not serving.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

impl Simulation<'_> {
    /// Sends some marks to these hosts in turn, and does not wait.
    pub(super) fn write_marks(&mut self, hosts: &[usize]) {
        for host in hosts.iter().cycle().take(BATCH) {
            let key = format!("ledger-mark-{}", self.operator.marks.next());
            let mut transaction = Transaction::default();
            let put = Write::Put(key.clone(), "set".into(), None, None);
            transaction.writes.push(put);
            let is_apart = self.cluster.lock().is_apart(*host);
            let mark = Mark {
                key,
                is_apart,
                write: self.send(*host, Call::Write(transaction)),
            };
            self.operator.marks.0.push(mark);
        }
    }

    /// Waits for the responses to the marks from `first` on.
    pub(super) fn await_marks(&mut self, first: usize) -> Result<(), String> {
        let deadline = self.now() + RESPONSE_TIMEOUT;
        while self.now() < deadline
            && (self.operator.marks.0[first..].iter_mut()).any(|mark| mark.write.is_pending())
        {
            self.advance()?;
        }
        Ok(())
    }

    /// Whether any of these hosts serves a write or a read.
    pub(super) fn serves_anything(&mut self, hosts: &[usize]) -> Result<bool, String> {
        let first = self.operator.marks.next();
        self.write_marks(hosts);
        let reads = self.read_marks(hosts, first)?;
        self.await_marks(first)?;
        let mut marks = self.operator.marks.0[first..].iter_mut();
        Ok(!reads.is_empty() || marks.any(|mark| mark.write.finds_key().is_some()))
    }

    /// Checks that these hosts acknowledge their next writes.
    pub(super) fn check_writable(&mut self, hosts: &[usize]) -> Result<(), String> {
        let first = self.operator.marks.next();
        self.write_marks(hosts);
        self.await_marks(first)?;
        for Mark { key, write, .. } in &mut self.operator.marks.0[first..] {
            if write.finds_key().is_none() {
                let reply = &write.reply;
                return Err(format!(
                    "a healthy majority takes no write: {key}: {reply:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks the marks from `first` on, which were sent after two sides had parted. A node that serves must have those
    /// that its side has acknowledged, and none of the other side.
    pub(super) fn check_sides(&mut self, hosts: &[usize], first: usize) -> Result<(), String> {
        let marks = self.operator.marks.0.iter_mut();
        let acknowledged: Vec<_> = marks.map(|it| it.write.finds_key().is_some()).collect();
        for (host, number, is_found) in self.read_marks(hosts, first)? {
            let Mark { key, is_apart, .. } = &self.operator.marks.0[number];
            let is_own = *is_apart == self.cluster.lock().is_apart(host);
            if is_found && !is_own {
                return Err(format!(
                    "a node serves a write of the other side: {key} at host {host}"
                ));
            }
            if !is_found && is_own && acknowledged[number] {
                return Err(format!(
                    "a side has lost its own write: {key} at host {host}"
                ));
            }
        }
        Ok(())
    }

    /// Checks at the end of a run that the cluster has no mark of another side, and that each acknowledged mark is on
    /// some disk. Lazy syncs may lose marks.
    pub(super) fn check_marks(&mut self) -> Result<(), String> {
        for (host, number, is_found) in self.read_marks(&self.running_hosts()[..1], 0)? {
            let Mark { key, is_apart, .. } = &self.operator.marks.0[number];
            if is_found && *is_apart {
                return Err(format!(
                    "a node serves a write of the other side: {key} at host {host}"
                ));
            }
        }
        if self.is_lazy() {
            return Ok(());
        }
        let mut stored = BTreeSet::new();
        for (host, machine) in &self.cluster.lock().machines {
            let present = machine.disk.as_ref().map(|used| &used.disk);
            for disk in machine.retired.iter().chain(present) {
                for directory in checkpoints(disk).chain([disk.duplicate()]) {
                    let keys = stored_keys(directory).map_err(|error| {
                        format!("a directory cannot be exported: host {host}: {error}")
                    })?;
                    stored.extend(keys);
                }
            }
        }
        for mark in &mut self.operator.marks.0 {
            if mark.write.finds_key().is_some() && !stored.contains(&mark.key) {
                return Err(format!("an acknowledged write is on no disk: {}", mark.key));
            }
        }
        Ok(())
    }

    /// Reads the marks from `first` on at each host. Returns the host and the mark of each read that was served, and
    /// whether the mark was found.
    fn read_marks(
        &mut self,
        hosts: &[usize],
        first: usize,
    ) -> Result<Vec<(usize, usize, bool)>, String> {
        let mut reads = Vec::new();
        for (number, mark) in self.operator.marks.0.iter().enumerate().skip(first) {
            let read = || Call::Read(Query::Get(mark.key.clone(), None), None);
            reads.extend(hosts.iter().map(|it| (*it, number, self.send(*it, read()))));
        }
        let deadline = self.now() + RESPONSE_TIMEOUT;
        while self.now() < deadline && reads.iter_mut().any(|(.., read)| read.is_pending()) {
            self.advance()?;
        }
        let served = reads.into_iter();
        Ok(served
            .filter_map(|(host, number, mut read)| Some((host, number, read.finds_key()?)))
            .collect())
    }

    /// Sends a request to the process of a host, past the load balancer.
    fn send(&self, host: usize, call: Call) -> Exchange {
        let (sender, response) = oneshot::channel();
        let request = Request { call, token: None };
        if let Some(process) = self.cluster.lock().side_of(host).get(&host) {
            // A process that stops drops the request.
            let _ = process.requests.send(QueuedRequest {
                endpoint: endpoint(host).parse().expect("a legal endpoint"),
                request: request.to_http(),
                upload: Upload::Whole,
                response: sender,
                chunks: None,
            });
        }
        Exchange {
            call: request.call,
            response: Some(response),
            reply: None,
        }
    }
}

/// The keys that an export of a directory has.
fn stored_keys(disk: SimulatedDisk) -> Result<Vec<String>, Box<dyn std::error::Error>> {
    disk.restart_process();
    let directory = DataDir::on_disk(Arc::new(disk))?;
    let replicas = read_replicas(&directory, journal_options(Fsync::Always))?;
    let rows = replicas.iter().flat_map(StoredReplica::rows);
    Ok(rows.map(|row| row.key.to_string()).collect())
}
