//! The options that choose between an ordinary read, a snapshot and a stale read, and the output of ages.
//!
//! Tests: `tests/it/stale.rs`.

use std::time::Duration;

use clap::{ArgAction, Args};
use serde::Serialize;
use trandb_client::{
    Error, Key, KeyPage, List, RangePage, Snapshot, SnapshotId, Stale, StaleList, StaleReader,
};

use crate::{
    context::Context,
    failure::Failure,
    io::{print::as_json, progress},
    options::times::duration,
};

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Moment {
    /// Read from the snapshot with this id, which `trandb snapshot open` prints
    #[arg(long, value_name = "ID", conflicts_with_all = ["stale", "max_age"])]
    snapshot: Option<SnapshotId>,

    /// Read the node's own replica, which works without a majority but may miss the latest writes
    ///
    /// The age of the data is printed on standard error. In JSON output, each line has the age as `age_ms`. Keys of
    /// different shards may be of different moments.
    #[arg(long)]
    stale: bool,

    /// Make a stale read, but accept no data older than this, such as 500ms or 30s
    ///
    /// The exit code is 5 if no node can answer with data that is recent enough.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    max_age: Option<Duration>,
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Consistency {
    /// Read all keys at one moment. With `false`, the result may mix moments, and the read opens no snapshot
    #[arg(
        long,
        value_name = "BOOL",
        action = ArgAction::Set,
        num_args = 0..=1,
        require_equals = true,
        default_value = "true",
        default_missing_value = "true",
        conflicts_with_all = ["snapshot", "stale", "max_age"]
    )]
    consistent: bool,
}

impl Moment {
    pub(crate) fn snapshot(self, context: &Context) -> Option<Snapshot> {
        Some(context.client.snapshot_by_id(self.snapshot?))
    }

    pub(crate) fn stale(self, context: &Context) -> Option<StaleReader> {
        match self.max_age {
            Some(age) => Some(context.client.stale().max_age(age)),
            None => self.stale.then(|| context.client.stale()),
        }
    }

    pub(crate) fn list(self, context: &Context, prefix: &str, consistency: Consistency) -> Listing {
        match (self.stale(context), self.snapshot(context)) {
            (Some(reader), _) => Listing::Stale(reader.list(prefix)),
            (None, Some(snapshot)) => Listing::Ordinary(snapshot.list(prefix)),
            (None, None) => Listing::Ordinary(
                context
                    .client
                    .list(prefix)
                    .consistent(consistency.consistent),
            ),
        }
    }
}

/// A request for a listing, which may be stale.
pub(crate) enum Listing {
    Ordinary(List),
    Stale(StaleList),
}

impl Listing {
    pub(crate) fn start(self, key: &Key) -> Self {
        match self {
            Self::Ordinary(list) => Self::Ordinary(list.start(key)),
            Self::Stale(list) => Self::Stale(list.start(key)),
        }
    }

    pub(crate) fn end(self, key: &Key) -> Self {
        match self {
            Self::Ordinary(list) => Self::Ordinary(list.end(key)),
            Self::Stale(list) => Self::Stale(list.end(key)),
        }
    }

    pub(crate) fn after(self, key: Key) -> Self {
        match self {
            Self::Ordinary(list) => Self::Ordinary(list.after(key)),
            Self::Stale(list) => Self::Stale(list.after(key)),
        }
    }

    pub(crate) fn limit(self, keys: usize) -> Self {
        match self {
            Self::Ordinary(list) => Self::Ordinary(list.limit(keys)),
            Self::Stale(list) => Self::Stale(list.limit(keys)),
        }
    }

    pub(crate) fn reverse(self) -> Self {
        match self {
            Self::Ordinary(list) => Self::Ordinary(list.reverse()),
            Self::Stale(list) => Self::Stale(list.reverse()),
        }
    }

    /// Makes all pages show one moment, unless they are stale.
    pub(crate) fn hold(self) -> Self {
        match self {
            Self::Ordinary(list) => Self::Ordinary(list.hold()),
            Self::Stale(_) => self,
        }
    }

    pub(crate) async fn page(&self, ages: &mut Ages) -> Result<KeyPage, Error> {
        match self {
            Self::Ordinary(list) => list.page().await,
            Self::Stale(list) => Ok(ages.record(list.page().await?)),
        }
    }

    pub(crate) async fn folder_page(
        &self,
        delimiters: &[&str],
        ages: &mut Ages,
    ) -> Result<KeyPage, Error> {
        match self {
            Self::Ordinary(list) => list.folder_page(delimiters).await,
            Self::Stale(list) => Ok(ages.record(list.folder_page(delimiters).await?)),
        }
    }

    pub(crate) async fn values(&self, ages: &mut Ages) -> Result<RangePage, Error> {
        match self {
            Self::Ordinary(list) => list.values().await,
            Self::Stale(list) => Ok(ages.record(list.values().await?)),
        }
    }
}

#[derive(Clone, Copy, Serialize)]
struct Age {
    /// `None` if the age is unknown.
    age_ms: Option<u128>,
}

/// The ages of a command's stale reads. Without a stale read, nothing is added to the output.
#[derive(Default)]
pub(crate) struct Ages {
    latest: Option<Age>,
    largest: Option<Age>,
    is_in_output: bool,
}

impl Ages {
    /// Records the age of a read, and returns its result.
    pub(crate) fn record<T>(&mut self, read: Stale<T>) -> T {
        let age = Age {
            age_ms: read.age.map(|age| age.as_millis()),
        };
        let candidates = self.largest.into_iter().chain([age]);
        self.largest = candidates.max_by_key(|age| age.age_ms.unwrap_or(u128::MAX));
        self.latest = Some(age);
        read.value
    }

    /// Formats an object as a line of JSON, with the age of the latest read.
    pub(crate) fn json_line(&mut self, fields: &impl Serialize) -> Result<Vec<u8>, Failure> {
        #[derive(Serialize)]
        struct Line<T> {
            #[serde(flatten)]
            fields: T,
            #[serde(flatten)]
            age: Option<Age>,
        }
        self.is_in_output = true;
        as_json(&Line {
            fields,
            age: self.latest,
        })
    }

    /// Prints the largest age on standard error, unless lines of JSON have shown the ages.
    pub(crate) fn report(&self, context: &Context) -> Result<(), Failure> {
        if let Some(age) = self.largest.filter(|_| !self.is_in_output) {
            progress::say(&match age.age_ms {
                _ if context.json => as_json(&age)?,
                Some(age) => format!("stale read: the age is {age} ms\n").into_bytes(),
                None => b"stale read: the age is unknown\n".to_vec(),
            });
        }
        Ok(())
    }
}
