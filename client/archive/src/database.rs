//! The identity of a database, by which an archive and a mirror recognize it and notice its losses.

use std::fmt;

use serde::{Deserialize, Serialize};
use trandb_backup::count_recoveries;
use trandb_client::{Client, cluster::ClusterOverview};

/// The first version of a cluster's protocol that can hold keys beyond their time to live.
const HOLDS_SINCE_PROTOCOL: u16 = 12;

/// A database at one time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Database {
    /// `None` for a single server of a release without ids, and in files and states of such a release.
    pub(crate) id: Option<String>,
    /// The number of times that a shard was recovered. Each recovery may have lost writes.
    pub(crate) recoveries: u64,
    /// The epoch of a cluster's members group. Its recovery may undo splits, and with them some of the `recoveries`.
    /// `None` in the files and states of earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    members_epoch: Option<u64>,
    /// The [runs](ClusterOverview::runs) of a single server with a data directory, the present one first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) runs: Vec<String>,
    /// Whether it accepts [held](trandb_common::Ttl::held) times to live.
    #[serde(skip)]
    pub(crate) can_hold: bool,
    /// A cluster has no `runs`, so its [`Fate`] does not show a start from older copies of its disks.
    #[serde(skip)]
    pub(crate) is_cluster: bool,
}

/// The place in which a follower finds its database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Place {
    /// The follower is a command with these endpoints.
    Endpoints(Vec<String>),
    /// The follower is part of a server with a data directory.
    ServerOnDisk,
    /// The follower is part of a server without a data directory.
    ServerInMemory,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Endpoints(endpoints) => write!(f, "at {}", endpoints.join(",")),
            Self::ServerOnDisk | Self::ServerInMemory => f.write_str("with --backup-follow"),
        }
    }
}

/// The fate of a database's data between two observations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It is the same database, and it has lost nothing.
    Kept,
    /// It is the same single server, but the earlier process has not stopped cleanly on this data. The server may be
    /// back at an earlier moment.
    Crashed,
    /// It is the same database, and a shard was recovered.
    Recovered,
    /// It is another database, or it has lost all its data.
    Replaced,
    /// One of the two observations has no database id.
    Unknown,
}

impl Database {
    /// Asks the database.
    pub(crate) async fn of(client: &Client) -> Result<Self, trandb_client::Error> {
        let overview = client.cluster_overview().await?;
        let status = &overview.report.status;
        if status.clustered && status.cluster.is_none() {
            // The node has not found its cluster. This request waits for that, or fails.
            client.list("").consistent(false).limit(1).await?;
            return Ok(Self::from(&client.cluster_overview().await?));
        }
        Ok(Self::from(&overview))
    }

    /// Returns a copy with only the present run, which is enough for a later comparison.
    pub(crate) fn without_earlier_runs(&self) -> Self {
        let runs = self.runs.iter().take(1).cloned().collect();
        Self {
            runs,
            ..self.clone()
        }
    }

    /// Compares the database with an `earlier` observation of it. A node whose view is out of date shows fewer
    /// recoveries.
    pub(crate) fn fate_since(&self, earlier: &Self) -> Fate {
        match (&self.id, &earlier.id) {
            (Some(id), Some(earlier_id)) if id != earlier_id => Fate::Replaced,
            (Some(_), Some(_)) if self.is_recovered_since(earlier) => Fate::Recovered,
            (Some(_), Some(_))
                if earlier
                    .runs
                    .first()
                    .is_some_and(|run| !self.runs.contains(run)) =>
            {
                Fate::Crashed
            }
            (Some(_), Some(_)) => Fate::Kept,
            _ => Fate::Unknown,
        }
    }

    /// Whether the database has certainly lost nothing since an `earlier` observation.
    ///
    /// Only the run of that observation is known, and any later run may have lost writes. A recovered cluster may have gone
    /// back to its dead nodes, and their recovery may have repeated its epochs.
    pub(crate) fn has_kept_all_since(&self, earlier: &Self) -> bool {
        let may_have_dead_nodes =
            (earlier.members_epoch).map_or(earlier.recoveries > 0, |epoch| epoch > 1);
        self.fate_since(earlier) == Fate::Kept
            && self.runs.first() == earlier.runs.first()
            && self.recoveries == earlier.recoveries
            && !may_have_dead_nodes
    }

    fn is_recovered_since(&self, earlier: &Self) -> bool {
        match (self.members_epoch, earlier.members_epoch) {
            (Some(now), Some(then)) if now != then => now > then,
            _ => self.recoveries > earlier.recoveries,
        }
    }

    /// Like [`fate_since`](Self::fate_since), for the observation stored in a mirror's state.
    ///
    /// The state of an earlier release does not tell whether a recovery came before its copy, so every recovery counts.
    pub(crate) fn fate_since_copy(&self, copied: &Self) -> Fate {
        match self.fate_since(copied) {
            Fate::Unknown if self.recoveries > 0 => Fate::Recovered,
            fate => fate,
        }
    }
}

impl From<&ClusterOverview> for Database {
    fn from(overview: &ClusterOverview) -> Self {
        let (status, protocol) = (&overview.report.status, overview.report.protocol_version);
        let shards = status.groups.iter().filter(|group| group.shard.is_some());
        let members = status.groups.iter().find(|group| group.shard.is_none());
        Self {
            id: overview
                .database
                .clone()
                .or_else(|| status.database_of_cluster()),
            recoveries: count_recoveries(shards.map(|shard| shard.epoch)),
            members_epoch: members.map(|group| group.epoch),
            runs: overview.runs.clone(),
            is_cluster: status.clustered,
            can_hold: overview.database.is_some()
                && protocol.is_none_or(|version| version >= HOLDS_SINCE_PROTOCOL),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(members_epoch: u64, shard_epochs: &[u64]) -> Database {
        Database {
            id: Some("1".to_owned()),
            recoveries: count_recoveries(shard_epochs.iter().copied()),
            members_epoch: Some(members_epoch),
            ..Database::default()
        }
    }

    #[test]
    fn every_recovery_and_no_split_counts_as_a_loss() {
        let story = [
            (cluster(2, &[2]), Fate::Recovered),
            (cluster(2, &[2, 500_001]), Fate::Kept),
            (cluster(2, &[2, 1_000_001]), Fate::Kept),
            (cluster(2, &[2, 1_000_002]), Fate::Recovered),
            // The survivor has missed the split.
            (cluster(3, &[3]), Fate::Recovered),
        ];
        let mut earlier = cluster(1, &[1]);
        for (later, fate) in story {
            assert_eq!(later.fate_since(&earlier), fate, "{later:?}");
            assert_eq!(earlier.fate_since(&later), Fate::Kept, "{later:?}");
            earlier = later;
        }
    }

    /// Dead nodes may return with the epochs of any earlier moment, and may be recovered into those of their survivor.
    #[test]
    fn nothing_is_certain_after_a_recovery_that_dead_nodes_can_undo() {
        let states = [(1, 1), (1, 2), (2, 2), (3, 2)];
        for earlier in states {
            for later in states {
                let [before, after] = [earlier, later].map(|(map, shard)| cluster(map, &[shard]));
                let is_certain = later == earlier && earlier.0 == 1;
                assert_eq!(
                    after.has_kept_all_since(&before),
                    is_certain,
                    "{before:?} {after:?}"
                );
            }
        }
    }
}
