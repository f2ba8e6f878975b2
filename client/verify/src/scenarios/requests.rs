//! A task's requests for ranges, conditions, snapshots and sessions. They take and return names in
//! place of keys.

use std::{sync::Arc, time::Duration};

use futures_util::StreamExt as _;

use super::requester::{Reply, Requester};
use crate::{Error, Page, Results, Snapshot, Store, Transaction, Write};

/// Events with changes that one request collects. No trial has so many writes.
const EVENTS_MAX: usize = 100;

impl Requester<'_> {
    pub(super) async fn read_range(&mut self, prefix: &str) -> Reply<Page> {
        let (root, range) = (self.key(""), self.key(prefix));
        let request = async move |store: Arc<dyn Store>| {
            let mut page = store.read_range(&range).await?;
            page.strip_prefix(&root);
            Ok(page)
        };
        let call = ("read", format!("{prefix}*"));
        self.send(call, false, request, Page::describe).await
    }

    pub(super) async fn transact(&mut self, transaction: Transaction) -> Reply<Results> {
        let call = ("commit", transaction.describe());
        let is_write = !transaction.mutations.is_empty();
        let root = self.key("");
        let request = async move |store: Arc<dyn Store>| {
            let mut results = store.transact(&transaction.below(&root)).await?;
            for page in &mut results.pages {
                page.strip_prefix(&root);
            }
            Ok(results)
        };
        self.send(call, is_write, request, Results::describe).await
    }

    pub(super) async fn open_snapshot(&mut self, prefix: &str, ttl: Duration) -> Reply<Snapshot> {
        let range = self.key(prefix);
        let request = async move |store: Arc<dyn Store>| store.open_snapshot(&range, ttl).await;
        let call = ("open", format!("a snapshot of {prefix}*"));
        self.send(call, false, request, |opened| opened.id.clone())
            .await
    }

    /// Returns `None` if the store no longer has the snapshot.
    pub(super) async fn read_snapshot(
        &mut self,
        id: &str,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Reply<Option<Page>> {
        let start = after.map_or_else(String::new, |after| format!(" after {after}"));
        let call = ("read", format!("{limit} keys of the snapshot{start}"));
        let (root, range) = (self.key(""), self.key(prefix));
        let after = after.map(|after| self.key(after));
        let request = async move |store: Arc<dyn Store>| {
            let read = store.read_snapshot(id, &range, after.as_deref(), limit);
            let mut page = read.await?;
            if let Some(page) = &mut page {
                page.strip_prefix(&root);
            }
            Ok(page)
        };
        let show = |page: &Option<Page>| page.as_ref().map_or("gone".to_owned(), Page::describe);
        self.send(call, false, request, show).await
    }

    pub(super) async fn close_snapshot(&mut self, id: &str) -> Reply<()> {
        let request = async move |store: Arc<dyn Store>| store.close_snapshot(id).await;
        let call = ("close", format!("snapshot {id}"));
        self.send(call, false, request, show_ok).await
    }

    pub(super) async fn open_session(&mut self, ttl: Duration) -> Reply<String> {
        let request = async move |store: Arc<dyn Store>| store.open_session(ttl).await;
        let call = ("open", format!("a session for {ttl:?}"));
        self.send(call, true, request, String::clone).await
    }

    pub(super) async fn renew_session(&mut self, id: &str) -> Reply<()> {
        let request = async move |store: Arc<dyn Store>| store.renew_session(id).await;
        let call = ("renew", format!("session {id}"));
        self.send(call, true, request, show_ok).await
    }

    pub(super) async fn close_session(&mut self, id: &str) -> Reply<()> {
        let request = async move |store: Arc<dyn Store>| store.close_session(id).await;
        let call = ("close", format!("session {id}"));
        self.send(call, true, request, show_ok).await
    }

    /// Returns the fencing token.
    pub(super) async fn acquire(&mut self, session: &str, name: &str, value: &str) -> Reply<u128> {
        let key = self.key(name);
        let request = async move |store: Arc<dyn Store>| store.acquire(session, &key, value).await;
        let call = ("acquire", format!("{name}={value} in session {session}"));
        self.send(call, true, request, |token| format!("token {token}"))
            .await
    }

    /// Returns the cursor of a watch that begins now.
    pub(super) async fn cursor(&mut self, prefix: &str) -> Reply<String> {
        let range = self.key(prefix);
        let request =
            async move |store: Arc<dyn Store>| Ok(store.watch(&range, None).await?.cursor);
        let call = ("watch", format!("{prefix}*"));
        self.send(call, false, request, |_| "begun".to_owned())
            .await
    }

    /// Returns the events that follow `cursor`, up to the first for which `is_last` holds. Each has
    /// its changes sorted by name.
    pub(super) async fn events(
        &mut self,
        prefix: &str,
        cursor: &str,
        is_last: impl Fn(&[Write]) -> bool,
    ) -> Reply<Vec<Vec<Write>>> {
        let (root, range) = (self.key(""), self.key(prefix));
        let request = async move |store: Arc<dyn Store>| {
            let mut stream = store.watch(&range, Some(cursor)).await?.events;
            let mut events = Vec::<Vec<Write>>::new();
            while events.len() < EVENTS_MAX && !events.last().is_some_and(|last| is_last(last)) {
                let ended = || Error::Failed("the watch has ended".to_owned());
                let mut changes = stream.next().await.ok_or_else(ended)??.changes;
                for Write { key, .. } in &mut changes {
                    *key = key.strip_prefix(&root).unwrap_or(key).to_owned();
                }
                changes.sort_by(|one, two| one.key.cmp(&two.key));
                events.extend((!changes.is_empty()).then_some(changes));
            }
            Ok(events)
        };
        let call = ("watch", format!("{prefix}* from its cursor"));
        self.send(call, false, request, |events| show_events(events))
            .await
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the signature of `show`")]
fn show_ok((): &()) -> String {
    "ok".to_owned()
}

fn show_events(events: &[Vec<Write>]) -> String {
    let events = events.iter().map(|changes| {
        let changes = changes
            .iter()
            .map(|Write { key, value }| format!("{key}={}", value.as_deref().unwrap_or("nil")));
        format!("[{}]", changes.collect::<Vec<_>>().join(" "))
    });
    events.collect::<Vec<_>>().join(" ")
}
