//! Any shards behind one type.
//!
//! The database and the server's routes are generic over [`Shards`], so each implementation compiles all of them again.
//! In a box, implementations share one copy of that code.

use std::{fmt, num::NonZeroU16, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, Either};
use tokio::time::Sleep;
use trandb_common::Key;
use trandb_engine::{Command, Layout, LogTime, Query, QueryReply, ReadReply, Reply, ShardId};
use trandb_storage::JournalStats;

use super::{ShardError, ShardStats, Shards};
use crate::{ceiling::Ceiling, cluster_admin::ClusterAdmin, memory::MemoryReport, sync::Instant};

/// Shards of the type `S`, or of any other type in a box. Clones are the same shards.
#[derive(Debug, Clone)]
pub enum MaybeBoxed<S> {
    /// The shards themselves.
    Plain(S),
    /// Other shards. Each operation that can wait costs an allocation.
    Boxed(BoxedShards),
}

impl<S> MaybeBoxed<S> {
    /// Boxes `shards`.
    pub fn boxed(shards: impl Shards) -> Self {
        Self::Boxed(BoxedShards(Arc::new(shards)))
    }
}

/// Shards of any type.
#[derive(Clone)]
pub struct BoxedShards(Arc<dyn DynShards>);

impl fmt::Debug for BoxedShards {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BoxedShards")
    }
}

/// Defines `DynShards` with these methods of [`Shards`], and passes each call on. Of the methods
/// that return a future, an `eager` one begins when it is called, as a subscription must. A `lazy` one borrows its
/// arguments, and begins at the first poll.
macro_rules! forward {
    (
        plain { $(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)* }
        eager { $(fn $eager:ident($($input:ident: $input_type:ty),*) -> $value:ty;)* }
        lazy { $(fn $lazy:ident($($parameter:ident: $($kind:ident)? $(&$referent:ident)?),*) -> $output:ty;)* }
    ) => {
        /// [`Shards`] as a trait object.
        trait DynShards: Send + Sync {
            $(fn $name(&self, $($argument: $type),*) -> $result;)*
            $(fn $eager(&self, $($input: $input_type),*) -> BoxFuture<'_, $value>;)*
            $(fn $lazy<'a>(&'a self, $($parameter: $($kind)? $(&'a $referent)?),*) -> BoxFuture<'a, $output>;)*
        }

        impl<S: Shards> DynShards for S {
            $(fn $name(&self, $($argument: $type),*) -> $result {
                Shards::$name(self, $($argument),*)
            })*
            $(fn $eager(&self, $($input: $input_type),*) -> BoxFuture<'_, $value> {
                Box::pin(Shards::$eager(self, $($input),*))
            })*
            $(fn $lazy<'a>(&'a self, $($parameter: $($kind)? $(&'a $referent)?),*) -> BoxFuture<'a, $output> {
                Box::pin(Shards::$lazy(self, $($parameter),*))
            })*
        }

        impl<S: Shards> Shards for MaybeBoxed<S> {
            $(#[inline] fn $name(&self, $($argument: $type),*) -> $result {
                match self {
                    Self::Plain(shards) => Shards::$name(shards, $($argument),*),
                    Self::Boxed(shards) => DynShards::$name(&*shards.0, $($argument),*),
                }
            })*
            $(fn $eager(&self, $($input: $input_type),*) -> impl Future<Output = $value> + Send {
                match self {
                    Self::Plain(shards) => Either::Left(Shards::$eager(shards, $($input),*)),
                    Self::Boxed(shards) => Either::Right(DynShards::$eager(&*shards.0, $($input),*)),
                }
            })*
            $(async fn $lazy(&self, $($parameter: $($kind)? $(&$referent)?),*) -> $output {
                match self {
                    Self::Plain(shards) => Shards::$lazy(shards, $($parameter),*).await,
                    Self::Boxed(shards) => DynShards::$lazy(&*shards.0, $($parameter),*).await,
                }
            })*
        }
    };
}

forward! {
    plain {
        fn has_try_ops() -> bool;
        fn is_replicated() -> bool;
        fn count() -> NonZeroU16;
        fn layout() -> Layout;
        fn try_read(shard: ShardId, key: &Key) -> Option<ReadReply>;
        fn try_execute(shard: ShardId, command: &Command) -> Option<Result<Reply, ShardError>>;
        fn try_execute_unsynced(shard: ShardId, command: &Command) -> Option<Reply>;
        fn peek(shard: ShardId, query: &Query) -> Option<QueryReply>;
        fn is_responsible_for(shard: ShardId) -> bool;
        fn sleep_between_rounds(interval: Duration) -> Sleep;
        fn value_bytes(shard: ShardId, key: &Key) -> Option<u64>;
        fn memory() -> MemoryReport;
        fn ceiling() -> Arc<Ceiling>;
        fn log_stats() -> Option<JournalStats>;
        fn cluster_admin() -> Option<&dyn ClusterAdmin>;
    }
    eager {
        fn changes_logged(shard: ShardId) -> ();
        fn stats(shard: ShardId, overdue: LogTime, deadline: Instant) -> Option<ShardStats>;
        fn wait_durable() -> Result<(), ShardError>;
        fn lock_released(shard: ShardId) -> ();
    }
    lazy {
        fn read(shard: ShardId, key: &Key, deadline: Instant) -> Result<ReadReply, ShardError>;
        fn execute(shard: ShardId, command: &Command, deadline: Instant) -> Result<Reply, ShardError>;
        fn execute_gated(shard: ShardId, command: &Command, wait: Duration, deadline: Instant) -> Result<Option<Reply>, ShardError>;
        fn query(shard: ShardId, query: &Query, deadline: Instant) -> Result<QueryReply, ShardError>;
    }
}
