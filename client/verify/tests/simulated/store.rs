//! A store in memory, with random latencies and a defect on request.

mod features;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use async_trait::async_trait;
use fastrand::Rng;
use futures_util::{StreamExt as _, stream};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use trandb_verify::{
    Check, Entry, Error, Node, Page, Results, Snapshot, Store, Transaction, Watch, WatchEvent,
    WorkloadKind, Write,
};

use self::features::Features;

pub(crate) const TIMEOUT: Duration = Duration::from_millis(200);

/// The longest delay of a write whose outcome was unknown.
const LATE_EFFECT_MAX: Duration = Duration::from_secs(40);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Behavior {
    Correct,
    /// Correct, but requests fail, hang, or take effect long after their error, and watches break.
    Unreliable,
    /// Correct, but no watch can resume.
    ExpiringCursors,
    Down,
    /// Never responds.
    Paused,
    /// Takes only the write that precedes the load.
    Full,
    /// Refuses all writes below the run's prefix that contain this text.
    Refusing(&'static str),
    /// Takes only writes of many keys, such as the last one for the watches.
    RefusingSmallWrites,
    StaleReads,
    IgnoredChecks,
    /// Checks only the keys that it writes, as snapshot isolation does.
    WriteSkew,
    AppliedFailures,
    RepeatedWrites,
    GarbledValues,
    SkippedEvents,
    RepeatedEvents,
    SplitEvents,
    SilentWatches,
    /// A resumed watch skips a commit.
    LossyResumption,
    SkippedDeleteEvents,
    SkippedExpiryEvents,
    /// Keys live for four fifths of their time.
    EarlyExpiry,
    NoExpiry,
    /// A put keeps the deadline of the value that it replaces.
    KeptDeadlines,
    /// Some reads find expired keys.
    ReturningKeys,
    /// Checks that a lock is free some time before it takes it.
    RacingAcquisitions,
    RefusedRenewals,
    UncheckedDeletes,
    /// Acknowledges the delete of a single register, and keeps its value.
    IgnoredRegisterDeletes,
    /// Some listings miss a key.
    ShortListings,
    /// Some listings have deleted keys.
    StaleListings,
    ShortCounts,
    /// Some deletions by prefix miss a key.
    ShortDeletions,
    /// Forgets the ids of additions after 20 s.
    ForgottenIds,
    /// Adds again under a known id, and returns the first sum.
    HiddenRepetitions,
    /// Adds under an id, and reports a failure.
    DeniedAdditions,
    /// Applies puts, and reports a failure.
    DeniedPuts,
    /// Correct, but predates snapshots and sessions.
    OldVersion,
    /// Correct, but loses some snapshots and omits the results of repeated transactions.
    SmallBudgets,
    /// The check of a range covers only the keys that were read.
    Phantoms,
    /// Some reads of ranges miss a key.
    ShortRanges,
    /// Tests counts and bounds some time before the commit.
    RacingConditions,
    /// An upper bound excludes itself.
    ExclusiveBounds,
    /// Some transfers fail without a cause.
    FalseConflicts,
    /// Some transactions lose their last mutation.
    HalfTransactions,
    /// A snapshot shows the present.
    LiveSnapshots,
    /// A snapshot is cut at its first read.
    LateSnapshots,
    /// A snapshot lacks the latest commits of its keys.
    StaleSnapshots,
    /// The watch of a snapshot begins so many commits after it.
    ShiftedCursors(isize),
    /// The end of a session deletes its keys in two commits, without a pause.
    SplitEnds,
    /// The end of a session misses a key.
    ShortEnds,
    /// A close returns before it has deleted the keys.
    LazyCloses,
    /// A transaction takes an ended session for alive.
    ZombieSessions,
    ConstantTokens,
    /// A repeated transaction has no results, and does not say so.
    SilentOmissions,
    /// Tests the conditions of a repeated transaction again.
    RetestedConditions,
}

pub(crate) struct State {
    pub(crate) behavior: Behavior,
    pub(crate) entries: BTreeMap<String, Entry>,
    pub(crate) peak_keys: usize,
    /// The previous entry of each key.
    pub(crate) stale: BTreeMap<String, Entry>,
    deadlines: BTreeMap<String, Instant>,
    pub(crate) expired: BTreeMap<String, Entry>,
    /// The time and the sum of each addition, by its id.
    ids: BTreeMap<u64, (Instant, i64)>,
    pub(crate) log: Vec<Vec<Write>>,
    appended: Arc<Notify>,
    rng: Rng,
    features: Features,
}

#[derive(Clone)]
pub(crate) struct Memory(Arc<Mutex<State>>);

impl Memory {
    pub(crate) fn new(behavior: Behavior, seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            behavior,
            entries: BTreeMap::new(),
            peak_keys: 0,
            stale: BTreeMap::new(),
            deadlines: BTreeMap::new(),
            expired: BTreeMap::new(),
            ids: BTreeMap::new(),
            log: Vec::new(),
            appended: Arc::default(),
            rng: Rng::with_seed(seed),
            features: Features::default(),
        })))
    }

    pub(crate) fn nodes(&self) -> Vec<Node> {
        ["a", "b", "c"]
            .map(|name| Node::new(name, self.clone(), TIMEOUT))
            .into()
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic")
    }

    pub(crate) fn insert(&self, key: &str) {
        let write = Write {
            key: key.to_owned(),
            value: Some("theirs".to_owned()),
        };
        self.state().apply(&[], &[write]).expect("no checks");
    }

    /// Has `behavior` for `time`, and is correct afterwards.
    pub(crate) async fn behave(&self, behavior: Behavior, time: Duration) {
        self.state().behavior = behavior;
        sleep(time).await;
        self.state().behavior = Behavior::Correct;
    }

    /// Is down for `time`, which its keys do not age by.
    pub(crate) async fn outage(&self, time: Duration) {
        for deadline in self.state().deadlines.values_mut() {
            *deadline += time;
        }
        self.behave(Behavior::Down, time).await;
    }

    /// Lets the store's time jump ahead.
    pub(crate) fn jump(&self, time: Duration) {
        for deadline in self.state().deadlines.values_mut() {
            *deadline -= time;
        }
    }

    /// Sends a write of `keys` to the state, with the faults of its way.
    async fn write<T>(
        &self,
        keys: &[&str],
        apply: impl FnOnce(&mut State) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.travel().await?;
        let is_refused = match self.state().behavior {
            Behavior::Full => true,
            Behavior::Refusing(text) => keys[0].contains(text),
            Behavior::RefusingSmallWrites => keys.len() < 8,
            _ => false,
        };
        if is_refused && !keys[0].ends_with("probe") {
            return Err(Error::Refused("the memory is full".to_owned()));
        }
        if self.sometimes(Behavior::Unreliable) {
            let store = self.clone();
            // Delays of all magnitudes.
            let delay = LATE_EFFECT_MAX / (1 << self.state().rng.u32(..10));
            tokio::spawn(async move {
                sleep(delay).await;
                store.state().expire();
                apply(&mut store.state()).ok();
            });
            return std::future::pending().await;
        }
        let result = apply(&mut self.state())?;
        if self.sometimes(Behavior::AppliedFailures) {
            return Err(Error::Failed("nothing was written".to_owned()));
        }
        self.travel().await.map(|()| result)
    }

    /// Sends a request that changes no key to the state, with the faults of its way.
    async fn query<T>(&self, answer: impl FnOnce(&mut State) -> T) -> Result<T, Error> {
        self.travel().await?;
        let answer = answer(&mut self.state());
        self.travel().await.map(|()| answer)
    }

    /// Returns `true` for one call in twenty, if the store has this behavior.
    fn sometimes(&self, behavior: Behavior) -> bool {
        let mut state = self.state();
        state.behavior == behavior && state.rng.u8(..20) == 0
    }

    async fn travel(&self) -> Result<(), Error> {
        let latency = Duration::from_millis(self.state().rng.u64(..3));
        sleep(latency).await;
        if self.state().behavior == Behavior::Paused {
            return std::future::pending().await;
        }
        self.state().expire();
        let is_down = self.state().behavior == Behavior::Down;
        if is_down || self.sometimes(Behavior::Unreliable) {
            return Err(Error::Unknown("the connection broke".to_owned()));
        }
        Ok(())
    }

    /// Waits for the event at `position`.
    async fn event(&self, position: usize) -> Result<Vec<Write>, Error> {
        loop {
            let appended = Arc::clone(&self.state().appended);
            let is_silent = matches!(
                self.state().behavior,
                Behavior::SilentWatches | Behavior::Down
            );
            let changes = self
                .state()
                .log
                .get(position)
                .filter(|_| !is_silent)
                .cloned();
            match changes {
                Some(_) if self.state().breaks_watch() => {
                    return Err(Error::Failed("the watch broke".to_owned()));
                }
                Some(changes) => return Ok(changes),
                None => drop(timeout(Duration::from_secs(1), appended.notified()).await),
            }
        }
    }

    /// Returns the events that a watcher gets for one commit.
    fn deliver(&self, mut changes: Vec<Write>) -> Vec<Vec<Write>> {
        if self.state().behavior == Behavior::SkippedDeleteEvents {
            changes.retain(|change| change.value.is_some());
        }
        if self.sometimes(Behavior::SkippedEvents) {
            Vec::new()
        } else if self.sometimes(Behavior::RepeatedEvents) {
            vec![changes.clone(), changes]
        } else if self.sometimes(Behavior::SplitEvents) {
            changes.into_iter().map(|change| vec![change]).collect()
        } else {
            vec![changes]
        }
    }
}

impl State {
    fn apply(&mut self, checks: &[Check], writes: &[Write]) -> Result<(), Error> {
        for Check { key, version } in checks {
            let is_skipped = match self.behavior {
                Behavior::IgnoredChecks => true,
                Behavior::UncheckedDeletes => writes[0].value.is_none(),
                Behavior::WriteSkew => writes.iter().all(|write| write.key != *key),
                _ => false,
            };
            if !is_skipped && self.entries.get(key).map(|entry| &entry.version) != version.as_ref()
            {
                return Err(Error::Conflict);
            }
        }
        if self.behavior == Behavior::IgnoredRegisterDeletes
            && matches!(writes, [Write { key, value: None }] if key.contains("/registers/"))
        {
            return Ok(());
        }
        let version = self.log.len().to_string();
        for Write { key, value } in writes.iter().cloned() {
            self.deadlines.remove(&key);
            let previous = match value {
                Some(value) => self.entries.insert(
                    key.clone(),
                    Entry {
                        value,
                        version: version.clone(),
                    },
                ),
                None => self.entries.remove(&key),
            };
            self.stale.extend(previous.map(|entry| (key, entry)));
        }
        self.log.push(writes.to_vec());
        self.appended.notify_waiters();
        self.peak_keys = self.peak_keys.max(self.entries.len());
        let is_put = |write: &Write| write.value.is_some() && !write.key.ends_with("probe");
        if self.behavior == Behavior::DeniedPuts && writes.iter().any(is_put) {
            return Err(Error::Failed("nothing was written".to_owned()));
        }
        Ok(())
    }

    fn expire(&mut self) {
        self.end_sessions();
        let now = Instant::now();
        let due = self
            .deadlines
            .extract_if(.., |_, deadline| *deadline <= now);
        for (key, _) in due.collect::<Vec<_>>() {
            let entry = self.entries.remove(&key);
            self.expired.extend(entry.map(|entry| (key.clone(), entry)));
            if self.behavior != Behavior::SkippedExpiryEvents {
                self.log.push(vec![Write { key, value: None }]);
                self.appended.notify_waiters();
            }
        }
    }

    fn put_expiring(
        &mut self,
        checks: &[Check],
        write: Write,
        ttl: Duration,
    ) -> Result<String, Error> {
        let is_renewal = checks.iter().any(|check| check.version.is_some());
        if is_renewal && self.behavior == Behavior::RefusedRenewals {
            return Err(Error::Conflict);
        }
        let key = write.key.clone();
        let deadline = match (self.behavior, self.deadlines.get(&key)) {
            (Behavior::EarlyExpiry, _) => Instant::now() + ttl * 4 / 5,
            (Behavior::NoExpiry, _) => Instant::now() + Duration::from_hours(1),
            (Behavior::KeptDeadlines, Some(&deadline)) => deadline,
            _ => Instant::now() + ttl,
        };
        self.apply(checks, &[write])?;
        let version = self.entries[&key].version.clone();
        self.deadlines.insert(key, deadline);
        Ok(version)
    }

    fn add_once(&mut self, id: u64, key: String, amount: i64) -> Result<i64, Error> {
        let is_forgetful = self.behavior == Behavior::ForgottenIds;
        let known = self.ids.get(&id).copied();
        let known = known.filter(|(time, _)| !is_forgetful || time.elapsed().as_secs() < 20);
        if let Some((_, sum)) = known.filter(|_| self.behavior != Behavior::HiddenRepetitions) {
            return Ok(sum);
        }
        let current = self
            .entries
            .get(&key)
            .map(|entry| entry.value.parse::<i64>());
        let sum = amount + current.map_or(0, |current| current.expect("an integer"));
        let value = Some(sum.to_string());
        self.apply(&[], &[Write { key, value }])?;
        if self.behavior == Behavior::DeniedAdditions {
            return Err(Error::Failed("nothing was added".to_owned()));
        }
        let first = known.unwrap_or((Instant::now(), sum));
        self.ids.insert(id, first);
        Ok(first.1)
    }

    fn keys(&self, prefix: &str) -> Vec<String> {
        let keys = self.entries.range(prefix.to_owned()..).map(|(key, _)| key);
        keys.take_while(|key| key.starts_with(prefix))
            .cloned()
            .collect()
    }

    fn breaks_watch(&mut self) -> bool {
        matches!(
            self.behavior,
            Behavior::Unreliable | Behavior::ExpiringCursors
        ) && self.rng.u16(..500) == 0
    }
}

#[async_trait]
impl Store for Memory {
    async fn read(&self, keys: &[String]) -> Result<Vec<Option<Entry>>, Error> {
        self.travel().await?;
        let (is_stale, is_garbled) = (
            self.sometimes(Behavior::StaleReads),
            self.sometimes(Behavior::GarbledValues),
        );
        let has_expired_keys = self.sometimes(Behavior::ReturningKeys);
        let mut found: Vec<_> = {
            let state = self.state();
            let entries = if is_stale {
                &state.stale
            } else {
                &state.entries
            };
            let expired = |key| state.expired.get(key).filter(|_| has_expired_keys);
            keys.iter()
                .map(|key| entries.get(key).or(expired(key)).cloned())
                .collect()
        };
        for entry in found.iter_mut().flatten().filter(|_| is_garbled) {
            entry.value.push('?');
        }
        self.travel().await.map(|()| found)
    }

    async fn commit(&self, checks: &[Check], writes: &[Write]) -> Result<(), Error> {
        let keys: Vec<_> = writes.iter().map(|write| write.key.as_str()).collect();
        let (checks, writes) = (checks.to_vec(), writes.to_vec());
        self.write(&keys, move |state| state.apply(&checks, &writes))
            .await
    }

    async fn add(&self, key: &str, amount: i64) -> Result<(), Error> {
        let entry = self.read(&[key.to_owned()]).await?.remove(0);
        let current = entry
            .as_ref()
            .map_or(Ok(0), |entry| entry.value.parse::<i64>());
        let current = current.map_err(|error| Error::Failed(error.to_string()))?;
        let times = if self.sometimes(Behavior::RepeatedWrites) {
            2
        } else {
            1
        };
        let check = Check {
            key: key.to_owned(),
            version: entry.map(|entry| entry.version),
        };
        let write = Write {
            key: key.to_owned(),
            value: Some((current + times * amount).to_string()),
        };
        self.commit(&[check], &[write]).await
    }

    async fn list(&self, prefix: &str, limit: usize) -> Result<Vec<String>, Error> {
        self.travel().await?;
        let mut keys = self.state().keys(prefix);
        if self.sometimes(Behavior::ShortListings) {
            keys.pop();
        } else if self.sometimes(Behavior::StaleListings) {
            let state = self.state();
            keys.extend(
                state
                    .stale
                    .keys()
                    .filter(|key| key.starts_with(prefix))
                    .cloned(),
            );
        }
        keys.truncate(limit);
        Ok(keys)
    }

    async fn count(&self, prefix: &str) -> Result<u64, Error> {
        self.travel().await?;
        let count = self.state().keys(prefix).len() as u64;
        Ok(count.saturating_sub(self.sometimes(Behavior::ShortCounts).into()))
    }

    async fn delete_prefix(&self, prefix: &str) -> Result<(), Error> {
        let (selection, missed) = (prefix.to_owned(), self.sometimes(Behavior::ShortDeletions));
        let delete = move |state: &mut State| {
            let keys = state.keys(&selection).into_iter().skip(missed.into());
            let deletes: Vec<_> = keys.map(|key| Write { key, value: None }).collect();
            state.apply(&[], &deletes)
        };
        self.write(&[prefix], delete).await
    }

    fn can_expire(&self) -> bool {
        true
    }

    async fn put_expiring(
        &self,
        check: Option<&Check>,
        key: &str,
        value: &str,
        ttl: Duration,
    ) -> Result<String, Error> {
        let mut checks = Vec::from_iter(check.cloned());
        let is_racing = self.state().behavior == Behavior::RacingAcquisitions;
        if is_racing && !self.state().entries.contains_key(key) {
            checks.retain(|check| check.version.is_some());
        }
        let write = Write {
            key: key.to_owned(),
            value: Some(value.to_owned()),
        };
        self.write(&[key], move |state| state.put_expiring(&checks, write, ttl))
            .await
    }

    fn can_add_once(&self) -> bool {
        true
    }

    async fn add_once(&self, id: u64, key: &str, amount: i64) -> Result<i64, Error> {
        let counter = key.to_owned();
        self.write(&[key], move |state| state.add_once(id, counter, amount))
            .await
    }

    fn can_watch(&self) -> bool {
        true
    }

    async fn watch(&self, prefix: &str, after: Option<&str>) -> Result<Watch, Error> {
        self.travel().await?;
        if after.is_some() && self.state().behavior == Behavior::ExpiringCursors {
            return Err(Error::Refused("the cursor has expired".to_owned()));
        }
        let end = self.state().log.len();
        let start = after.map_or(end, |cursor| cursor.parse().expect("a position"));
        let is_lossy = after.is_some() && self.state().behavior == Behavior::LossyResumption;
        let (store, prefix) = (self.clone(), prefix.to_owned());
        let commits = stream::iter(start + usize::from(is_lossy)..).then(move |position| {
            let (store, prefix) = (store.clone(), prefix.clone());
            async move {
                let mut changes = match store.event(position).await {
                    Ok(changes) => changes,
                    Err(error) => return vec![Err(error)],
                };
                changes.retain(|change| change.key.starts_with(&prefix));
                let cursor = (position + 1).to_string();
                let events = store.deliver(changes).into_iter();
                events
                    .map(|changes| {
                        Ok(WatchEvent {
                            changes,
                            cursor: cursor.clone(),
                        })
                    })
                    .collect()
            }
        });
        Ok(Watch {
            cursor: start.to_string(),
            events: commits.flat_map(stream::iter).boxed(),
        })
    }

    fn can_transact(&self) -> bool {
        true
    }

    async fn read_range(&self, prefix: &str) -> Result<Page, Error> {
        let is_short = self.sometimes(Behavior::ShortRanges);
        let mut page = self.query(|state| state.page(prefix)).await?;
        page.entries
            .drain(..page.entries.len().min(is_short.into()));
        Ok(page)
    }

    async fn transact(&self, transaction: &Transaction) -> Result<Results, Error> {
        let transaction = self.state().test_early(transaction.clone())?;
        // It names the keys, for a store that refuses some.
        let text = format!("{:?}", transaction.mutations);
        self.write(&[&text], move |state| state.transact(&transaction))
            .await
    }

    fn can_snapshot(&self) -> bool {
        true
    }

    async fn open_snapshot(&self, prefix: &str, _: Duration) -> Result<Snapshot, Error> {
        self.query(|state| state.open_snapshot(prefix)).await
    }

    async fn read_snapshot(
        &self,
        id: &str,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Option<Page>, Error> {
        let is_lost = self.sometimes(Behavior::SmallBudgets);
        let read = self.query(|state| state.read_snapshot(id, prefix, after, limit));
        Ok(read.await?.filter(|_| !is_lost))
    }

    async fn close_snapshot(&self, id: &str) -> Result<(), Error> {
        self.query(|state| state.close_snapshot(id)).await
    }

    fn can_open_sessions(&self) -> bool {
        true
    }

    async fn open_session(&self, ttl: Duration) -> Result<String, Error> {
        self.write(&["session"], move |state| Ok(state.open_session(ttl)))
            .await
    }

    async fn renew_session(&self, id: &str) -> Result<(), Error> {
        let id = id.to_owned();
        self.write(&["session"], move |state| state.renew_session(&id))
            .await
    }

    async fn close_session(&self, id: &str) -> Result<(), Error> {
        let id = id.to_owned();
        let close = move |state: &mut State| {
            state.close_session(&id);
            Ok(())
        };
        self.write(&["session"], close).await
    }

    async fn acquire(&self, session: &str, key: &str, value: &str) -> Result<u128, Error> {
        let [session, name, value] = [session, key, value].map(str::to_owned);
        self.write(&[key], move |state| state.acquire(&session, name, value))
            .await
    }

    async fn is_too_old_for(&self, kind: WorkloadKind, _: &str) -> Result<bool, Error> {
        let is_recent = matches!(kind, WorkloadKind::Snapshots | WorkloadKind::Sessions);
        if !is_recent {
            return Ok(false);
        }
        self.query(|state| state.behavior == Behavior::OldVersion)
            .await
    }
}
