//! Iterates over a range without the [leftovers](Shard::has_leftovers) of a split.
//!
//! Scattered leftovers alternate with the keys that have stayed. A moved partition leaves one long run of them, which
//! the iterator passes with a single search.

use std::cmp::Ordering;

use trandb_common::Partitioning;

use super::Shard;
use crate::{AttemptId, Share, store::entry::Entry};

/// The number of leftovers in a row that cost about as much as a search.
const STEPS_BEFORE_SEARCH: usize = 32;

impl Shard {
    /// The entries of a range that `reader` [may see](Self::visible_to).
    pub(super) fn visible_range(
        &self,
        reader: Option<AttemptId>,
        locate: impl Fn(&[u8]) -> Ordering + Copy,
    ) -> impl DoubleEndedIterator<Item = Entry<'_>> {
        ShareEntries::new(
            self.visible_share(reader),
            &self.partitioning,
            move |rest| {
                self.entries
                    .range(move |key| locate(key).then_with(|| rest.locate(key)))
            },
        )
    }
}

/// The part of a range that lies between the two ends of an iterator.
#[derive(Clone, Copy, Default)]
struct Rest<'a> {
    front: End<'a>,
    back: End<'a>,
}

/// The last key and the last partition that one end has passed.
#[derive(Clone, Copy, Default)]
struct End<'a> {
    key: Option<&'a [u8]>,
    partition: Option<&'a [u8]>,
}

impl End<'_> {
    /// Passed keys lie on the `outer` side of this end.
    fn has_passed(self, key: &[u8], outer: Ordering) -> bool {
        self.key
            .is_some_and(|last| key.cmp(last) != outer.reverse())
            || self.partition.is_some_and(|prefix| key.starts_with(prefix))
    }
}

impl Rest<'_> {
    fn locate(self, key: &[u8]) -> Ordering {
        if self.front.has_passed(key, Ordering::Less) {
            Ordering::Less
        } else if self.back.has_passed(key, Ordering::Greater) {
            Ordering::Greater
        } else {
            Ordering::Equal
        }
    }
}

/// The entries of a range that belong to `share`, or all without one.
struct ShareEntries<'a, I, F> {
    share: Option<Share>,
    partitioning: &'a Partitioning,
    rest: Rest<'a>,
    entries: I,
    /// Returns all entries of the rest.
    search: F,
}

impl<'a, I: DoubleEndedIterator<Item = Entry<'a>>, F: Fn(Rest<'a>) -> I> ShareEntries<'a, I, F> {
    fn new(share: Option<Share>, partitioning: &'a Partitioning, search: F) -> Self {
        let rest = Rest::default();
        Self {
            share,
            partitioning,
            rest,
            entries: search(rest),
            search,
        }
    }

    fn step(&mut self, reverse: bool) -> Option<Entry<'a>> {
        let mut leftovers = 0;
        loop {
            let (entry, end) = if reverse {
                (self.entries.next_back()?, &mut self.rest.back)
            } else {
                (self.entries.next()?, &mut self.rest.front)
            };
            end.key = Some(entry.key);
            if self
                .share
                .is_none_or(|share| share.contains(entry.key, self.partitioning))
            {
                return Some(entry);
            }
            leftovers += 1;
            if leftovers % STEPS_BEFORE_SEARCH == 0
                && let Ok(key) = str::from_utf8(entry.key)
                && let Some(partition) = self.partitioning.partition_of(key)
            {
                end.partition = Some(partition.as_bytes());
                self.entries = (self.search)(self.rest);
            }
        }
    }
}

impl<'a, I: DoubleEndedIterator<Item = Entry<'a>>, F: Fn(Rest<'a>) -> I> Iterator
    for ShareEntries<'a, I, F>
{
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        self.step(false)
    }
}

impl<'a, I: DoubleEndedIterator<Item = Entry<'a>>, F: Fn(Rest<'a>) -> I> DoubleEndedIterator
    for ShareEntries<'a, I, F>
{
    fn next_back(&mut self) -> Option<Entry<'a>> {
        self.step(true)
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, num::NonZeroU16};

    use trandb_common::{Key, Value};

    use super::*;
    use crate::{Command, Condition, Layout};

    /// Reads 16 partitions of `size` keys from both ends, and returns the number of leftovers that were visited.
    fn visited_leftovers(size: usize) -> usize {
        let partitioning = Partitioning::new(["*/"]).expect("legal");
        let share = Layout::from(NonZeroU16::MIN).next_split().parent;
        let mut shard = Shard::new(1);
        let names = (0..16 * size).map(|number| format!("{}/{number}", number % 16));
        for name in names.chain((0..16).map(|number| number.to_string())) {
            let _ = shard.apply(&Command::Put {
                key: Key::new(&name).expect("legal"),
                value: Value::default(),
                condition: Condition::default(),
            });
        }
        let has_stayed = |entry: &Entry<'_>| share.contains(entry.key, &partitioning);
        let visited = Cell::new(0);
        let count =
            |entry: &Entry<'_>| visited.set(visited.get() + usize::from(!has_stayed(entry)));
        let mut found = ShareEntries::new(Some(share), &partitioning, |rest| {
            shard
                .entries
                .range(move |key| rest.locate(key))
                .inspect(count)
        });
        let mut expected = shard.entries.range(|_| Ordering::Equal).filter(has_stayed);
        for _ in 0..16 * size {
            assert_eq!(
                found.next().map(Entry::to_key),
                expected.next().map(Entry::to_key)
            );
            assert_eq!(
                found.next_back().map(Entry::to_key),
                expected.next_back().map(Entry::to_key)
            );
        }
        visited.get()
    }

    #[test]
    fn moved_partitions_are_passed_whatever_their_size() {
        let [small, large] = [100, 1000].map(visited_leftovers);
        assert!(small > 0 && large < 2 * small, "{small}, {large}");
    }
}
