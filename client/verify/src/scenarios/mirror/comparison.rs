//! Compares the followers' copies with the store.
//!
//! A copy may lag by any time, and a delayed write or an expiry may change a key at any time. So a
//! difference is an anomaly only if it stays the same, outside of the fault, while the follower
//! receives several markers that were written a second apart.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
    time::Duration,
};

use tokio::{sync::mpsc, time::sleep};

use super::{Generation, MARKER, follower::Mirror};
use crate::{
    Anomaly, Entry, Write,
    history::{Actor, Operation, Record},
    lock,
    scenarios::{
        Checked,
        requester::{READ_KEYS_MAX, Requester, narrow},
    },
};

/// The markers that must overtake a change before it counts as lost.
const MARKERS: u32 = 8;

/// The first pause between two reads of keys that differ. It doubles up to [`MARKER_INTERVAL`].
const FIRST_PAUSE: Duration = Duration::from_millis(125);

const MARKER_INTERVAL: Duration = Duration::from_secs(1);

/// A key in the store and in one copy.
#[derive(PartialEq, Eq)]
struct Difference {
    stored: Option<Entry>,
    mirrored: Option<String>,
    /// The copy's [`Mirror::starts`].
    starts: u64,
}

/// A difference that has not changed so far.
struct Suspicion {
    difference: Difference,
    /// The markers that the follower has received since.
    markers: u32,
    /// The latest marker that was sent before the next one that counts.
    sent: u64,
}

/// The keys that have yet to be equal, by name and follower.
type Pending = BTreeMap<(String, usize), Option<Suspicion>>;

pub(super) struct Comparison<'a> {
    requester: Requester<'a>,
    mirrors: &'a [Mutex<Mirror>],
    /// The latest marker that was sent.
    marker: u64,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(requester: Requester<'a>, mirrors: &'a [Mutex<Mirror>]) -> Self {
        Self {
            requester,
            mirrors,
            marker: 0,
        }
    }

    pub(super) async fn run(mut self, mut finished: mpsc::Receiver<Generation>) -> Checked {
        while let Some(generation) = finished.recv().await {
            self.compare(&generation).await?;
            self.requester.discard(&generation.lasting_names()).await;
        }
        Ok(())
    }

    /// Waits until each key up to this generation was equal in the store and in each copy.
    async fn compare(&mut self, generation: &Generation) -> Checked {
        let mut pending = Pending::new();
        for name in self.names(generation).await {
            pending.extend((0..self.mirrors.len()).map(|number| ((name.clone(), number), None)));
        }
        let mut pause = FIRST_PAUSE;
        loop {
            let mut names: Vec<_> = pending.keys().map(|(name, _)| name.clone()).collect();
            names.dedup();
            for names in names.chunks(READ_KEYS_MAX) {
                let (read, entries) = self.requester.read_surely(names).await;
                for (name, stored) in names.iter().zip(&entries) {
                    if let Some(follower) = self.judge(&mut pending, name, stored.as_ref()) {
                        let read = narrow(&read, name, stored.as_ref());
                        return Err(self.anomaly(generation, name, follower, &read));
                    }
                }
            }
            for mirror in self.mirrors {
                lock(mirror).is_suspect = !pending.is_empty();
            }
            if pending.is_empty() {
                return Ok(());
            }
            if pause == MARKER_INTERVAL {
                self.marker += 1;
                let marker = Write::put(MARKER.to_owned(), self.marker);
                self.requester.commit(None, &[marker]).await;
            }
            sleep(pause).await;
            pause = MARKER_INTERVAL.min(2 * pause);
        }
    }

    /// Returns the keys up to this generation that were written, are stored, or are in a copy.
    async fn names(&mut self, generation: &Generation) -> BTreeSet<String> {
        let mut names: BTreeSet<_> = generation.writes.keys().cloned().collect();
        loop {
            if let Ok(listed) = self.requester.list("").await.result {
                names.extend(listed);
                break;
            }
            self.requester.back_off().await;
        }
        for mirror in self.mirrors {
            names.extend(lock(mirror).values.iter().flat_map(BTreeMap::keys).cloned());
        }
        names.retain(|name| {
            let number = name
                .split_once('/')
                .map(|(number, _)| number.parse::<u64>());
            matches!(number, Some(Ok(number)) if number <= generation.number)
        });
        names
    }

    /// Updates the pending comparisons of a key. Returns a follower whose copy has diverged.
    fn judge(&self, pending: &mut Pending, name: &str, stored: Option<&Entry>) -> Option<usize> {
        for (follower, mirror) in self.mirrors.iter().enumerate() {
            let (mirror, id) = (lock(mirror), (name.to_owned(), follower));
            let (Some(values), Some(slot)) = (&mirror.values, pending.get_mut(&id)) else {
                continue;
            };
            if values.get(name) == stored.map(|entry| &entry.value) {
                pending.remove(&id);
                if stored.is_some() {
                    self.requester.mark_exercised();
                }
                continue;
            }
            let difference = Difference {
                stored: stored.cloned(),
                mirrored: values.get(name).cloned(),
                starts: mirror.starts,
            };
            let is_calm = !self.requester.context.is_disturbed();
            let known = slot
                .take()
                .filter(|known| is_calm && known.difference == difference);
            let suspicion = slot.insert(known.unwrap_or(Suspicion {
                difference,
                markers: 0,
                sent: self.marker,
            }));
            if mirror.marker > suspicion.sent {
                suspicion.markers += 1;
                suspicion.sent = self.marker;
            }
            if suspicion.markers >= MARKERS {
                return Some(follower);
            }
        }
        None
    }

    fn anomaly(
        &self,
        generation: &Generation,
        name: &str,
        follower: usize,
        read: &Record,
    ) -> Box<Anomaly> {
        let mirror = lock(&self.mirrors[follower]);
        let value = mirror.values.as_ref().and_then(|values| values.get(name));
        let clock = &self.requester.context.clock;
        let copy = Record {
            actor: Actor::Watcher {
                number: follower,
                key: 0,
            },
            node: None,
            call: clock.now(),
            ret: clock.now(),
            operation: Operation {
                function: "mirror",
                key: None,
                argument: name.into(),
                is_write: false,
                result: Ok(value.map_or("nil", String::as_str).into()),
            },
        };
        let sentence = format!(
            "the mirror of watcher {follower} still differs in {name}, although it has received {MARKERS} later writes"
        );
        let write = generation.writes.get(name);
        let steps: Vec<_> = write.into_iter().chain([read, &copy]).collect();
        self.requester.anomaly("diverged-mirror", sentence, &steps)
    }
}
