//! The settings of a deployment, which hold for all its nodes and the whole run.

use std::fmt;

use fastrand::Rng;

/// The `--memory-limit` that ballast fills within seconds.
const SMALL_MEMORY: &str = "16MiB";

/// The flags that a seed draws.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// The nodes at the start. One is a single server, which belongs to no cluster.
    pub(crate) founders: usize,
    pub(crate) replicas: usize,
    pub(crate) storage: Storage,
    /// TLS for clients and between nodes, and tokens. Otherwise the nodes share a peer secret.
    pub(crate) is_secure: bool,
    pub(crate) has_small_memory: bool,
    shards: usize,
    has_read_lease: bool,
    dead_after_seconds: u32,
}

/// The place of a node's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Storage {
    /// No data directory.
    Memory,
    /// `--fsync always`.
    Synced,
    /// `--fsync` with this policy, under which a crash loses the latest writes.
    Lazy(&'static str),
}

impl Settings {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let founders = [1, 3, 3, 3, 3, 4, 5, 5][rng.usize(..8)];
        let storage = match rng.u8(..8) {
            0 if founders > 1 => Storage::Memory,
            1 => Storage::Lazy("never"),
            2 | 3 => Storage::Lazy("everysec"),
            _ => Storage::Synced,
        };
        Self {
            founders,
            replicas: if rng.bool() {
                founders
            } else {
                founders.min(3)
            },
            storage,
            is_secure: rng.bool(),
            has_small_memory: rng.bool(),
            shards: [1, 2, 4, 4, 6][rng.usize(..5)],
            has_read_lease: founders > 1 && rng.u8(..3) == 0,
            dead_after_seconds: if rng.bool() { 5 } else { 30 },
        }
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.founders > 1
    }

    pub(crate) fn has_peer_secret(&self) -> bool {
        self.is_cluster() && !self.is_secure
    }

    pub(crate) fn has_disk(&self) -> bool {
        self.storage != Storage::Memory
    }

    /// Returns the flags that all nodes share, except those of TLS and tokens.
    pub(crate) fn flags(&self) -> Vec<String> {
        let mut flags = vec![format!("--shards={}", self.shards)];
        if self.has_disk() {
            flags.push(format!("--data-dir={}", crate::docker::VOLUME));
        }
        if let Storage::Lazy(policy) = self.storage {
            flags.push(format!("--fsync={policy}"));
        }
        if self.has_small_memory {
            flags.push(format!("--memory-limit={SMALL_MEMORY}"));
        }
        if self.is_cluster() {
            flags.push(format!("--replicas={}", self.replicas));
            flags.push(format!("--dead-after={}s", self.dead_after_seconds));
        }
        if self.has_read_lease {
            flags.push("--read-lease".to_owned());
        }
        flags
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.founders {
            1 => f.write_str("a single server")?,
            nodes => write!(f, "{nodes} nodes")?,
        }
        if self.is_secure {
            f.write_str(" with TLS and tokens")?;
        }
        write!(f, ", {}", self.flags().join(" "))
    }
}
