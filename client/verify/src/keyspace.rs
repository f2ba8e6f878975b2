//! The keys of a run: their names, the checks before the first write, and their removal.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::{Error, Node, Workload, WorkloadKind, Write};

/// Keys that one listing returns.
const LISTED_MAX: usize = 1000;

/// Deletes in one commit. etcd permits 128.
const DELETES_MAX: usize = 100;

/// Listings that the removal works through: more than a run has keys for.
const PAGES_MAX: usize = 40;

/// Attempts of each step of the preparation and of the removal.
const ATTEMPTS_MAX: usize = 20;

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Hexadecimal digits in the id of a run.
const ID_DIGITS: usize = 8;

/// The reason why a run did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SetupError {
    /// The options are impossible.
    #[error("{0}")]
    Options(&'static str),
    /// A request that the run needs failed at every node.
    #[error("cannot {action} at {node}: {error}")]
    Request {
        /// The purpose of the request.
        action: String,
        /// The node that was asked last.
        node: String,
        /// Its error.
        error: Error,
    },
    /// The prefix holds a key that no run has written.
    #[error("the prefix {prefix:?} holds other keys, such as {key:?}")]
    ForeignKey {
        /// The prefix.
        prefix: String,
        /// One of the keys.
        key: String,
    },
    /// The nodes seem to belong to different databases.
    #[error("{reader} does not show a key that was written through {writer}")]
    SeparateNodes {
        /// The node that took the write.
        writer: String,
        /// The node that lacks it.
        reader: String,
    },
}

impl SetupError {
    pub(crate) fn request(action: String, node: &Node, error: Error) -> Self {
        let node = node.name.clone();
        Self::Request {
            action,
            node,
            error,
        }
    }
}

/// The keys below `PREFIX/run-ID/`.
#[derive(Debug, Clone)]
pub(crate) struct Keyspace {
    /// The user's prefix, which runs may share.
    shared: String,
    pub(crate) prefix: String,
}

impl Keyspace {
    pub(crate) fn new(prefix: &str, id: u32) -> Self {
        Self {
            shared: prefix.to_owned(),
            prefix: format!("{prefix}run-{id:0ID_DIGITS$x}/"),
        }
    }

    pub(crate) fn of_workload(&self, kind: impl Into<WorkloadKind>) -> String {
        format!("{}{}/", self.prefix, kind.into())
    }

    pub(crate) fn of_round(&self, workload: Workload, round: u64) -> String {
        format!("{}{round}/", self.of_workload(workload))
    }

    /// Splits a key of `workload` into its round and its name.
    pub(crate) fn parse<'k>(&self, workload: Workload, key: &'k str) -> Option<(u64, &'k str)> {
        let (round, name) = key
            .strip_prefix(&self.of_workload(workload))?
            .split_once('/')?;
        Some((round.parse().ok()?, name))
    }

    /// Checks that the shared prefix holds only keys of runs. Returns a node that responded, and
    /// the prefix of another run, if there is one.
    pub(crate) async fn inspect<'n>(
        &self,
        nodes: &'n [Node],
    ) -> Result<(&'n Node, Option<String>), SetupError> {
        let mut failure = SetupError::Options("a run needs at least one node");
        for node in nodes {
            match node.list(&self.shared, LISTED_MAX).await {
                Ok(keys) => return Ok((node, self.other_run(&keys)?)),
                Err(error) => {
                    failure = SetupError::request(format!("list {:?}", self.shared), node, error);
                }
            }
        }
        Err(failure)
    }

    fn other_run(&self, keys: &[String]) -> Result<Option<String>, SetupError> {
        let mut other = None;
        for key in keys {
            let rest = key
                .strip_prefix(&self.shared)
                .and_then(|key| key.strip_prefix("run-"));
            let id = rest.and_then(|rest| rest.split_once('/')).map(|(id, _)| id);
            let is_id = |id: &&str| id.len() == ID_DIGITS && u32::from_str_radix(id, 16).is_ok();
            let id = id.filter(is_id).ok_or_else(|| SetupError::ForeignKey {
                prefix: self.shared.clone(),
                key: key.clone(),
            })?;
            other = Some(format!("{}run-{id}/", self.shared));
        }
        Ok(other)
    }

    /// Checks that a write through `writer` reaches all nodes that respond. Unrelated servers would
    /// otherwise look like one store with anomalies.
    pub(crate) async fn probe(&self, writer: &Node, nodes: &[Node]) -> Result<(), SetupError> {
        let key = format!("{}probe", self.prefix);
        let write = [Write::put(key.clone(), 0)];
        let mut attempts = 1;
        while let Err(error) = writer.commit(&[], &write).await {
            if attempts == 3 || matches!(error, Error::Refused(_)) {
                return Err(SetupError::request(format!("write {key:?}"), writer, error));
            }
            attempts += 1;
            sleep(RETRY_DELAY).await;
        }
        let checks = nodes.iter().map(async |reader| {
            for _ in 0..ATTEMPTS_MAX {
                if reader.get(key.clone()).await != Ok(None) {
                    return Ok(());
                }
                sleep(RETRY_DELAY).await;
            }
            Err(SetupError::SeparateNodes {
                writer: writer.name.clone(),
                reader: reader.name.clone(),
            })
        });
        join_all(checks).await.into_iter().collect()
    }

    /// Deletes all keys of the run. Returns whether a listing has confirmed that none is left.
    pub(crate) async fn remove(&self, nodes: &[Node]) -> bool {
        let mut pages = 0;
        for node in nodes.iter().cycle().take(ATTEMPTS_MAX.max(2 * nodes.len())) {
            while let Ok(keys) = self.remove_page(node).await {
                pages += 1;
                if keys == 0 || pages == PAGES_MAX {
                    return keys == 0;
                }
            }
            sleep(RETRY_DELAY).await;
        }
        false
    }

    async fn remove_page(&self, node: &Node) -> Result<usize, Error> {
        let mut keys = node.list(&self.prefix, LISTED_MAX).await?;
        // A defective listing must not make the run delete other keys.
        keys.retain(|key| key.starts_with(&self.prefix));
        delete(node, &keys).await?;
        Ok(keys.len())
    }
}

pub(crate) async fn delete(node: &Node, keys: &[String]) -> Result<(), Error> {
    for keys in keys.chunks(DELETES_MAX) {
        let deletes: Vec<_> = keys.iter().cloned().map(Write::delete).collect();
        node.commit(&[], &deletes).await?;
    }
    Ok(())
}
