//! The administration of a cluster.

use futures_util::future::BoxFuture;
pub use trandb_cluster::node::AdminError;
use trandb_cluster::protocol::ProtocolVersion;
use trandb_common::wire::cluster::{ClusterOverview, RecoveredGroup};
use trandb_engine::ShardId;

use crate::sync::Instant;

/// Changes to a cluster and its state, through any of its nodes.
///
/// After an error nothing has changed, except possibly after [`AdminError::Unknown`].
pub trait ClusterAdmin: Send + Sync {
    /// Removes the member `name` from the cluster. Returns when the removal is decided; it is
    /// carried out later.
    fn remove_member<'a>(
        &'a self,
        name: &'a str,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), AdminError>>;

    /// Transfers the leadership of `shard`, or of the metadata group, to the member `name`.
    fn transfer_leadership<'a>(
        &'a self,
        shard: Option<ShardId>,
        name: &'a str,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), AdminError>>;

    /// Recovers the groups that have lost their majorities from the remaining replicas. Data that
    /// only the members `dead` held is lost. A shard without any replica starts empty only if it is in
    /// `may_start_empty`.
    fn recover<'a>(
        &'a self,
        dead: &'a [String],
        may_start_empty: &'a [ShardId],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<RecoveredGroup>, AdminError>>;

    /// Returns the cluster's version of the protocol, or `None` until this node has joined.
    fn protocol(&self) -> Option<ProtocolVersion>;

    /// Returns this node's view of the cluster.
    fn report(&self) -> ClusterOverview;

    /// Returns whether this node was removed or replaced. It must then serve no clients.
    fn is_evicted(&self) -> bool;
}
