//! Loads: programs that repeat a few kinds of calls on many keys, in sizes that matter to a server's memory.
//!
//! No judge follows their replies. The memory suite checks that the server survives them.

use bytes::Bytes;

use super::{Choices, Chore, Feature, Generator, Load, Program, Style, calls::draw_kind};
use crate::api::{Call, Key, Page, Range, Read, Transaction, Ttl, Update, Write};

const CHORES: [Chore; 10] = {
    use Chore::{Append, Clear, Delete, Put, Renew, Scan};
    [
        Put, Put, Put, Renew, Renew, Renew, Append, Delete, Clear, Scan,
    ]
};

/// The ranges of a chore, and the keys of each. The last ones are the limits.
const RANGES: [usize; 3] = [1, 4, 16];
const RANGE_KEYS: [usize; 4] = [60, 600, 2_500, 10_000];

/// With its checks and reads, a transaction of the greatest width has just the most operations that are legal.
const WIDTHS: [usize; 6] = [1, 1, 1, 10, 100, 680];

/// The values of one call, in bytes. Most are just below the sizes from which a server may treat a request as large.
const CALL_BYTES: [usize; 8] = [
    100,
    4_000,
    60_000,
    400_000,
    400_000,
    500_000,
    1_200_000,
    4 << 20,
];
const CLIENTS: [usize; 6] = [8, 16, 100, 100, 300, 300];

/// The values of the largest transaction, and those of all clients together, in bytes.
const TRANSACTION_BYTES_MAX: usize = 15 << 20;
const ALL_BYTES_MAX: usize = 256 << 20;

/// The keys of one read, in bytes. They must fit into a URL.
const READ_KEY_BYTES_MAX: usize = 48 << 10;

impl Program {
    /// Draws a load on some of the `stored` keys. Most loads add no data.
    pub fn draw_load(choices: &mut Choices, stored: Load) -> Self {
        let chore = (!choices.one_in(3)).then(|| *choices.pick(&CHORES));
        let (mut keys, mut value_bytes, mut width) =
            (stored.keys, stored.value_bytes, *choices.pick(&WIDTHS));
        if matches!(chore, Some(Chore::Renew | Chore::Delete)) {
            (value_bytes, width) = (
                0,
                *choices.pick(&WIDTHS[3..]).max(choices.pick(&WIDTHS[3..])),
            );
        } else if !choices.one_in(3) {
            value_bytes = choices.pick(&CALL_BYTES) / width;
            keys = keys.min(width * choices.pick(&[2, 10, 10, 1_000]));
        }
        let entry_bytes = stored.key_bytes + value_bytes;
        let width = width.min(keys).min(TRANSACTION_BYTES_MAX / entry_bytes);
        let is_on = |feature: &Feature| match feature {
            Feature::Expiry => true,
            // These would refuse most calls, or be slow. A backup runs beside the load instead.
            Feature::Rights | Feature::Claims | Feature::Mistakes | Feature::Backups => false,
            _ => choices.one_in(2),
        };
        let features = Feature::ALL.into_iter().filter(is_on).collect();
        let mut style = Style::draw(choices);
        style.favourites =
            (0..=choices.below(3)).fold(0, |all, _| all | 1 << draw_kind(choices, &features));
        Self {
            features,
            clients: (*choices.pick(&CLIENTS)).min(ALL_BYTES_MAX / (width * entry_bytes)),
            style: Some(style),
            partitions: Vec::new(),
            load: Some(Load {
                keys,
                value_bytes,
                width,
                chore,
                ..stored
            }),
            ..Self::draw(choices)
        }
    }
}

impl Load {
    /// The key with this number.
    pub fn key(&self, number: usize) -> Key {
        let key = format!("{}{number:08}", self.prefix);
        format!("{key:k<0$}", self.key_bytes)
    }

    /// The value of each key.
    pub fn value(&self) -> Bytes {
        static LETTERS: std::sync::LazyLock<Vec<u8>> =
            std::sync::LazyLock::new(|| vec![b'v'; 4 << 20]);
        Bytes::from_static(&LETTERS[..self.value_bytes])
    }
}

impl Generator {
    /// The next call of the load's chore, if the program has one.
    pub(super) fn chore(&mut self) -> Option<Call> {
        let load = self.program.load.as_ref()?;
        let (chore, value) = (load.chore?, load.value());
        if matches!(chore, Chore::Clear | Chore::Scan) {
            return self.chore_on_ranges(chore).map(Call::Commit);
        }
        let ttl = Ttl {
            seconds: 900,
            is_held: false,
        };
        let write = |key| match chore {
            Chore::Put => Write::Put(key, value.clone(), None, None),
            Chore::Renew => Write::SetTtl(key, Some(ttl)),
            Chore::Append => Write::Update(key, Update::Append(value.clone()), None, None),
            Chore::Delete | Chore::Clear | Chore::Scan => Write::Delete(key),
        };
        let transaction = Transaction {
            writes: self.keys_of_load(10)?.into_iter().map(write).collect(),
            id: self.id(),
            ..Transaction::default()
        };
        Some(match transaction.writes.len() {
            1 => Call::Write(transaction),
            _ => Call::Commit(transaction),
        })
    }

    /// A transaction on adjacent ranges of the load.
    fn chore_on_ranges(&mut self, chore: Chore) -> Option<Transaction> {
        let load = self.program.load.clone()?;
        let (count, keys) = (*self.choices.pick(&RANGES), *self.choices.pick(&RANGE_KEYS));
        let first = self
            .choices
            .below(load.keys.saturating_sub(count * keys) + 1);
        let ranges = (0..count).map(|index| Range {
            start: Some(load.key(first + index * keys)),
            end: Some(load.key(first + (index + 1) * keys)),
            ..Range::prefix(&load.prefix)
        });
        let mut transaction = Transaction {
            id: self.id(),
            ..Transaction::default()
        };
        if chore == Chore::Clear {
            transaction.writes.extend(ranges.map(Write::DeleteRange));
        } else {
            let (limit, is_reverse) = (self.choices.one_in(2).then_some(keys), false);
            let read = |range| {
                Read::Page(Page {
                    range,
                    limit,
                    is_reverse,
                })
            };
            transaction.reads.extend(ranges.map(read));
            transaction.writes.push(Write::Delete(load.key(load.keys)));
        }
        Some(transaction)
    }

    /// Up to `most` keys for one read.
    pub(super) fn keys_of_read(&mut self, most: usize) -> Vec<Key> {
        let mut keys = self.distinct_keys(most);
        keys.truncate(READ_KEY_BYTES_MAX / (keys[0].len() + 16));
        keys
    }

    /// Consecutive keys of the load, if the program is one: `tenths` of its width, and at least one.
    pub(super) fn keys_of_load(&mut self, tenths: usize) -> Option<Vec<Key>> {
        let load = self.program.load.as_ref()?;
        let (first, count) = (self.choices.below(load.keys), load.width * tenths / 10);
        let numbers = first..first + count.max(1);
        Some(numbers.map(|number| load.key(number % load.keys)).collect())
    }

    /// A range of the load, if the program is one. It has up to ten times the keys of a transaction.
    pub(super) fn range_of_load(&mut self, prefix: &str) -> Option<Range> {
        let load = self.program.load.as_ref()?;
        let first = self.choices.below(load.keys);
        Some(Range {
            start: Some(load.key(first)),
            end: Some(load.key(first + 1 + self.choices.below(10 * load.width))),
            ..Range::prefix(prefix)
        })
    }
}
