//! The client: reads and cluster administration. Writes are in `write`, listings in `list`.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Method, Request, Response};
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use trandb_common::{
    Partitioning, path,
    wire::{
        cluster::{ClusterOverview, ClusterStatus, RecoveredGroup, RecoveryPlan},
        slow::SlowRequests,
    },
};

use crate::{
    Entry, Error, InvalidKey, Key, Limits, RetryPolicy, Stat, Ttl,
    call::Call,
    database::Database,
    effect::Effect,
    guards::InheritedLock,
    request::{Unhedged, admin_request, parse_key, read_request},
    response::{self, AttemptError},
    sender::Sender,
};

/// A client of one TranDB database, over one or several endpoints.
///
/// Clones are cheap and share connections. A process needs only one. A client
/// [stays with the first database](crate::ClientBuilder::database) that answers it.
#[derive(Clone)]
pub struct Client {
    pub(crate) sender: Arc<Sender>,
    pub(crate) database: Database,
    /// See [`accepting_partial`](Self::accepting_partial).
    pub(crate) accepts_partial: bool,
    /// See [`unguarded`](Self::unguarded).
    pub(crate) is_guarded: bool,
    pub(crate) inherited_locks: Arc<Vec<InheritedLock>>,
    /// See [`allowed_in_function`](Self::allowed_in_function).
    pub(crate) is_allowed_in_function: bool,
}

impl Client {
    /// Returns the value of `key` and its version, or `None` if it has no value.
    ///
    /// ```
    /// # use trandb_client::Client;
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/memory.rs"));
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let client = Client::builder().transport(memory::Memory::default()).build()?;
    /// assert!(client.get("user/1").await?.is_none());
    /// client.put("user/1", "Ada").await?;
    /// assert_eq!(client.get("user/1").await?.expect("a value").value, "Ada");
    /// # Ok(())
    /// # }
    /// ```
    pub async fn get(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<Option<Entry>, Error> {
        Ok(self.get_with_ttl(key).await?.map(|(entry, _)| entry))
    }

    /// Like [`get`](Self::get), without the version.
    pub async fn get_value(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<Option<Bytes>, Error> {
        Ok(self.get(key).await?.map(|entry| entry.value))
    }

    /// Like [`get`](Self::get), with the time until the key expires, if it does.
    pub async fn get_with_ttl(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<Option<(Entry, Option<Ttl>)>, Error> {
        self.refuse_in_function()?;
        let (key, read) = (parse_key(key)?, response::parse_get_with_ttl);
        match self.read(key.as_str(), &path::of_key(&key), read).await {
            // A page is JSON, in which a cut shows.
            Err(error) if error.may_be_cut() => {
                let list = self.list(key.as_str()).limit(1);
                Ok(response::first_entry(Box::pin(list.values()).await?, &key))
            }
            found => found,
        }
    }

    /// Returns the version and size of `key`'s value without its bytes, or `None` if it has no
    /// value.
    pub async fn stat(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<Option<Stat>, Error> {
        self.refuse_in_function()?;
        let key = parse_key(key)?;
        let request = read_request(Method::HEAD, &path::of_key(&key))?;
        self.send(Some(&key), Effect::Read, request, response::parse_head)
            .await
    }

    /// Returns the limits of the server. Each call sends a request.
    pub async fn limits(&self) -> Result<Limits, Error> {
        self.read_json("/limits").await
    }

    /// Returns the server's view of its cluster: the members and the server's own replicas.
    ///
    /// The view may be slightly out of date.
    pub async fn cluster(&self) -> Result<ClusterStatus, Error> {
        Ok(self.cluster_overview().await?.report.status)
    }

    /// Like [`cluster`](Self::cluster), with the problems of all nodes and the removed nodes that may still vote or
    /// hold data.
    pub async fn cluster_overview(&self) -> Result<ClusterOverview, Error> {
        self.read_json("/cluster").await
    }

    /// Like [`cluster_overview`](Self::cluster_overview). The server first calls all members, for up to 300 ms, so a
    /// member whose process has just ended is already silent.
    pub async fn probe_cluster(&self) -> Result<ClusterOverview, Error> {
        self.read_json("/cluster?probe=true").await
    }

    /// Returns the latest slow requests of the server that responds.
    pub async fn slow_requests(&self) -> Result<SlowRequests, Error> {
        self.read_json("/slow").await
    }

    /// Removes a member from the cluster by name. Its replicas move to other members, then its
    /// process exits.
    ///
    /// Returns when the removal is decided; [`cluster`](Self::cluster) shows its progress.
    /// Repeating the call is harmless: the second one fails with an unknown member.
    pub async fn remove_member(&self, name: &str) -> Result<(), Error> {
        let name = path::encode(name);
        let path = format!("/cluster/remove?member={name}");
        self.send_admin(&path).await
    }

    /// Transfers the leadership of `shard` to a member, or that of the members group if `shard` is
    /// `None`. The cluster balances its leaders again some seconds later.
    pub async fn transfer(&self, shard: Option<u16>, to: &str) -> Result<(), Error> {
        let to = path::encode(to);
        let shard = shard.map_or_else(String::new, |shard| format!("&shard={shard}"));
        let path = format!("/cluster/transfer?to={to}{shard}");
        self.send_admin(&path).await
    }

    /// Sets the number of replicas of each shard, from 1 to 9.
    ///
    /// Returns when the change is decided; [`cluster`](Self::cluster) shows its progress.
    pub async fn set_replicas(&self, count: u8) -> Result<(), Error> {
        let path = format!("/cluster/replicas?count={count}");
        self.send_admin(&path).await
    }

    /// Sets the preferred zone for leaders. `None` removes the preference.
    ///
    /// Returns when the change is decided; [`cluster`](Self::cluster) shows how the leaders move.
    pub async fn set_leader_zone(&self, zone: Option<&str>) -> Result<(), Error> {
        let zone = path::encode(zone.unwrap_or_default());
        let path = format!("/cluster/leader-zone?zone={zone}");
        self.send_admin(&path).await
    }

    /// Doubles the shards until there are `count`.
    ///
    /// Returns when the change is decided. [`cluster_overview`](Self::cluster_overview) shows its progress.
    pub async fn reshard(&self, count: u16) -> Result<(), Error> {
        let path = format!("/cluster/reshard?count={count}");
        self.send_admin(&path).await
    }

    /// Like [`reshard`](Self::reshard), and keeps each partition of `partitioning` in one shard. Only the first doubling
    /// of a single shard can choose the patterns. A later one may repeat them.
    pub async fn reshard_with(&self, count: u16, partitioning: &Partitioning) -> Result<(), Error> {
        if partitioning.is_empty() {
            return self.reshard(count).await;
        }
        let patterns = partitioning.to_string();
        let patterns = path::encode(&patterns);
        let path = format!("/cluster/reshard?count={count}&partitions={patterns}");
        self.send_admin(&path).await
    }

    /// Recovers every group that has lost its majority from its remaining replicas, without the
    /// members named in `dead`. Returns the recovered groups, which may be none.
    ///
    /// **Data that only the dead members held is lost**, and they can only return empty. A member that still runs may
    /// go on serving its clients, and those writes would be lost too.
    ///
    /// If a shard has no replica left, the call fails with `cluster_conflict`: see
    /// [`recover_allowing_empty`](Self::recover_allowing_empty).
    pub async fn recover(&self, dead: &[impl AsRef<str>]) -> Result<Vec<RecoveredGroup>, Error> {
        self.recover_allowing_empty(dead, &[]).await
    }

    /// Like [`recover`](Self::recover). Each of `shards` **starts empty** if no replica of it is left.
    pub async fn recover_allowing_empty(
        &self,
        dead: &[impl AsRef<str>],
        shards: &[u16],
    ) -> Result<Vec<RecoveredGroup>, Error> {
        let effect = Effect::IdempotentWrite;
        let request = admin_request(&recovery_target(dead, shards))?;
        // Sent once: the response to a second request would not show what the first one did.
        self.call(effect, &request)
            .once(RECOVER_TIMEOUT_MIN)
            .send(response::parse_json)
            .await
            .map_err(Error::of_cluster_change)
    }

    /// Returns what [`recover_allowing_empty`](Self::recover_allowing_empty) would do, or its refusal. Changes nothing.
    /// A server of an earlier release refuses with `method_not_allowed`.
    pub async fn plan_recovery(
        &self,
        dead: &[impl AsRef<str>],
        shards: &[u16],
    ) -> Result<RecoveryPlan, Error> {
        let request = read_request(Method::GET, &recovery_target(dead, shards))?;
        self.call(Effect::Read, &request)
            .once(RECOVER_TIMEOUT_MIN)
            .send(response::parse_json)
            .await
    }

    async fn send_admin(&self, path_and_query: &str) -> Result<(), Error> {
        // Idempotent: repeating the request has no further effect.
        let effect = Effect::IdempotentWrite;
        let mut request = admin_request(path_and_query)?;
        request.extensions_mut().insert(Unhedged);
        self.send(None, effect, request, response::parse_admin)
            .await
            .map_err(Error::of_cluster_change)
    }

    /// Returns whether the current endpoint is ready to serve. If it does not respond, the first of the other endpoints
    /// that responds takes its place. No endpoint is tried twice.
    pub async fn is_ready(&self) -> Result<bool, Error> {
        let request = read_request(Method::GET, "/readyz")?;
        let mut call = self.call(Effect::Read, &request);
        call.retry = RetryPolicy::none();
        call.send(response::parse_ready).await
    }

    /// Makes this clone accept any database, unless the [builder](crate::ClientBuilder::database) has named one.
    /// It serves programs that notice a replaced database themselves.
    #[doc(hidden)]
    #[must_use]
    pub fn across_databases(mut self) -> Self {
        if let Database::Learned(_) = self.database {
            self.database = Database::Any;
        }
        self
    }

    /// Returns the id of the client's database, and asks for it if necessary. A proxy may hide the id.
    #[doc(hidden)]
    pub async fn database_id(&self) -> Result<Option<String>, Error> {
        let mut client = self.clone();
        if let Database::Any = client.database {
            client.database = Database::new(None)?;
        }
        if client.database.must_ask() {
            client.limits().await?;
        }
        Ok(client.database.id())
    }

    /// Finishes the background work: the releases of dropped locks, sessions and listings, and the
    /// [acknowledgements](Self::acknowledge_outcomes). Call it before a program ends. Unfinished work is harmless, since
    /// all of these expire.
    pub async fn flush(&self) -> Result<(), Error> {
        let _ = timeout(self.sender.timeout, self.sender.cleanups.wait_for_all()).await;
        self.acknowledge_outcomes().await
    }

    /// Prepares the call that sends `request`.
    pub(crate) fn call<'a>(&'a self, effect: Effect, request: &'a Request<Bytes>) -> Call<'a> {
        let mut call = Call::new(&self.sender, &self.database, effect, request);
        call.accepts_partial = self.accepts_partial;
        call
    }

    /// Sends `request`. `key` is the key it concerns, if there is exactly one.
    pub(crate) async fn send<A>(
        &self,
        key: Option<&Key>,
        effect: Effect,
        request: Request<Bytes>,
        read: impl Fn(&Response<Bytes>) -> Result<A, AttemptError>,
    ) -> Result<A, Error> {
        let key = key.map(Key::as_str);
        self.call(effect, &request).for_key(key).send(read).await
    }

    /// Sends `GET target`, which concerns one key or the keys with a prefix. If one shard has all keys of a prefix, it
    /// is the shard of the prefix. With an empty text, the request goes to the current endpoint.
    pub(crate) async fn read<A>(
        &self,
        key_or_prefix: &str,
        target: &str,
        parse: impl Fn(&Response<Bytes>) -> Result<A, AttemptError>,
    ) -> Result<A, Error> {
        let (key, request) = (
            Key::new(key_or_prefix).ok(),
            read_request(Method::GET, target)?,
        );
        self.send(key.as_ref(), Effect::Read, request, parse).await
    }

    /// Sends `GET target`, which concerns no key and returns JSON.
    pub(crate) async fn read_json<A: DeserializeOwned>(&self, target: &str) -> Result<A, Error> {
        self.read("", target, response::parse_json).await
    }
}

/// Recovery waits for unresponsive nodes and for elections. The server gives up after 20 s.
const RECOVER_TIMEOUT_MIN: Duration = Duration::from_secs(30);

fn recovery_target(dead: &[impl AsRef<str>], shards: &[u16]) -> String {
    let dead = dead
        .iter()
        .map(|name| format!("dead={}", path::encode(name.as_ref())));
    let empty = shards.iter().map(|shard| format!("allow_empty={shard}"));
    format!(
        "/cluster/recover?{}",
        dead.chain(empty).collect::<Vec<_>>().join("&")
    )
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("endpoints", &self.sender.endpoints)
            .finish_non_exhaustive()
    }
}
