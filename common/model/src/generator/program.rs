//! The features and the size of a run.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use super::{Choices, KEYS, Style};

/// The patterns of partitions. They overlap, and a prefix of a run may span their partitions, equal one, or lie in one.
const PATTERNS: [&str; 8] = [
    "w/*/", "w/*/", "*/*/", "w/a", "w/a/", "w/n/", "w/*/1", "w/*0",
];

/// A part of the API that a run turns on or off. Plain reads, writes and transactions are always on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Feature {
    /// `add`, `max` and `append`.
    Updates,
    /// Times to live.
    Expiry,
    /// Times to live that stop at one second.
    Holds,
    /// Checks of values, and the transfer that is built on them.
    Conditions,
    /// Ranges in transactions, and pages with values.
    Ranges,
    /// Listings, counts, and deletions by prefix.
    Listings,
    /// Snapshots.
    Snapshots,
    /// Sessions.
    Sessions,
    /// Ids: repeats, aborts, questions for outcomes, and acknowledgements.
    Ids,
    /// Watches that begin during the run.
    Watches,
    /// Full watches.
    FullWatches,
    /// Tokens with different rights.
    Rights,
    /// The requests of operators and monitors.
    Operators,
    /// Backups. They use a thread, so only a simulated cluster can repeat them.
    Backups,
    /// Illegal requests.
    Mistakes,
    /// Values that are too large for watches and for retained results.
    LargeValues,
    /// More keys than fit into a page or a batch.
    ManyKeys,
    /// Claims. [`Program::draw`] leaves them to its caller, because they refuse many writes of all other features.
    Claims,
}

impl Feature {
    /// All features.
    pub const ALL: [Self; 18] = [
        Self::Updates,
        Self::Expiry,
        Self::Holds,
        Self::Conditions,
        Self::Ranges,
        Self::Listings,
        Self::Snapshots,
        Self::Sessions,
        Self::Ids,
        Self::Watches,
        Self::FullWatches,
        Self::Rights,
        Self::Operators,
        Self::Backups,
        Self::Mistakes,
        Self::LargeValues,
        Self::ManyKeys,
        Self::Claims,
    ];
}

/// The features and the size of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// The features that are on.
    pub features: BTreeSet<Feature>,
    /// The number of clients.
    pub clients: usize,
    /// The number of calls of all clients.
    pub calls: usize,
    /// The number of keys. Few keys mean more contention.
    pub keys: usize,
    /// The longest pause of a client, in milliseconds.
    pub pause_ms_max: usize,
    /// The bytes of a fuzzer, which decide the calls in place of the seed.
    pub decisions: Option<Vec<u8>>,
    /// The patterns of the database's partitions. They must change no reply.
    #[serde(default)]
    pub partitions: Vec<String>,
    /// The calls that it prefers. The clients of a program with a style call in [rounds](super::Move::AwaitRound).
    #[serde(default)]
    pub style: Option<Style>,
    /// The keys and sizes of a load, which replace the few small keys of other programs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<Load>,
}

/// The keys of a load, and the sizes of its calls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// The beginning of each key. A number of eight digits follows it, and then the letter `k` up to the key's size.
    pub prefix: String,
    /// The number of keys.
    pub keys: usize,
    /// The size of each key.
    pub key_bytes: usize,
    /// The size of each value.
    pub value_bytes: usize,
    /// The most keys that one call writes.
    pub width: usize,
    /// The write that all calls repeat. Without one, the load has the calls of any program.
    pub chore: Option<Chore>,
}

/// A kind of write that a job repeats on many keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Chore {
    /// It puts values.
    Put,
    /// It renews times to live.
    Renew,
    /// It appends to values.
    Append,
    /// It deletes keys.
    Delete,
    /// It deletes ranges.
    Clear,
    /// It reads ranges, in a transaction that writes.
    Scan,
}

impl Program {
    /// Draws a program. Features that were always on together would hide the failures that only some of them cause.
    pub fn draw(choices: &mut Choices) -> Self {
        let share = *choices.pick(&[2, 3, 3, 4]);
        let is_on = |feature: &Feature| match feature {
            Feature::LargeValues | Feature::ManyKeys => choices.one_in(5),
            Feature::Claims => false,
            _ => choices.below(5) < share,
        };
        Self {
            features: Feature::ALL.into_iter().filter(is_on).collect(),
            clients: *choices.pick(&[1, 3, 4, 4, 6]),
            calls: 120,
            keys: *choices.pick(&[3, 5, 8, KEYS.len()]),
            pause_ms_max: 3_000,
            decisions: None,
            style: None,
            load: None,
            partitions: if choices.one_in(3) {
                Self::draw_partitions(choices)
            } else {
                Vec::new()
            },
        }
    }

    /// Draws one to three patterns.
    pub fn draw_partitions(choices: &mut Choices) -> Vec<String> {
        (0..=choices.below(3))
            .map(|_| (*choices.pick(&PATTERNS)).to_owned())
            .collect()
    }

    /// Whether a feature is on.
    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            features,
            clients,
            calls,
            keys,
            partitions,
            ..
        } = self;
        write!(
            f,
            "{calls} calls of {clients} client(s) on {keys} keys, with {features:?} and the partitions {partitions:?}"
        )?;
        self.style.iter().try_for_each(|it| write!(f, ", {it:?}"))
    }
}
