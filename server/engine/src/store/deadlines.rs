//! The deadlines of a shard's expiring entries, indexed by slot.
//!
//! A tree of minima above the array finds the due entries without a scan. With its wide nodes an entry
//! costs 8.3 bytes, and an ordered set would cost more than twice as much.
//!
//! The leftovers of a split never expire, so each search would pass those that are due. Their deadlines are *shelved*:
//! they leave the tree, and can still be read. That changes no result, so each replica shelves at its own pace.

use std::{iter, ops::Range};

use crate::LogTime;

/// The children of a node.
const FAN_OUT: usize = 32;

/// The levels of the tree. The top one has a node for each 32,768 deadlines, and is scanned.
const LEVELS: usize = 4;

/// The placeholder for an absent deadline: in the tree if the deadline is shelved, and on the shelf if it is not.
const NEVER: LogTime = LogTime(u64::MAX);

/// An array of deadlines.
#[derive(Debug, Clone, Default)]
pub(crate) struct Deadlines {
    /// Level 0 has the deadlines. A node of a higher level has the minimum of its children.
    levels: [Vec<LogTime>; LEVELS],
    /// The shelved deadlines by their index. It ends with the last of them.
    shelf: Vec<LogTime>,
    /// The least index that the current pass of [`shelve`](Self::shelve) has examined.
    examined_from: Option<usize>,
}

impl Deadlines {
    pub(crate) fn len(&self) -> usize {
        self.levels[0].len()
    }

    pub(crate) fn get(&self, index: usize) -> Option<LogTime> {
        let deadline = *self.levels[0].get(index)?;
        Some(
            self.shelf
                .get(index)
                .map_or(deadline, |shelved| deadline.min(*shelved)),
        )
    }

    pub(crate) fn set(&mut self, index: usize, deadline: LogTime) {
        self.take_from_shelf(index);
        self.levels[0][index] = deadline;
        self.update_ancestors(index);
    }

    pub(crate) fn push(&mut self, deadline: LogTime) {
        self.levels[0].push(deadline);
        self.update_ancestors(self.len() - 1);
    }

    /// Replaces the deadline at `index` by the last one.
    pub(crate) fn swap_remove(&mut self, index: usize) {
        if self.shelf.len() == self.len() {
            self.shelf.swap_remove(index);
            self.trim_shelf();
        } else {
            self.take_from_shelf(index);
        }
        let deadlines = &mut self.levels[0];
        deadlines.swap_remove(index);
        if deadlines.len() < deadlines.capacity() / 4 {
            deadlines.shrink_to(2 * deadlines.len());
        }
        self.update_ancestors(self.len());
        self.update_ancestors(index);
    }

    /// Begins a new pass of [`shelve`](Self::shelve).
    pub(crate) fn restart_shelving(&mut self) {
        self.examined_from = None;
    }

    /// Examines the next `count` indexes, and shelves the selected ones. The pass goes downwards, like the deadlines that
    /// a removal moves, so it misses none.
    pub(crate) fn shelve(&mut self, count: usize, is_selected: impl Fn(usize) -> bool) {
        let end = self.len().min(self.examined_from.unwrap_or(usize::MAX));
        let start = end.saturating_sub(count);
        for index in (start..end).rev() {
            if self.levels[0][index] != NEVER && is_selected(index) {
                self.shelf.resize(self.shelf.len().max(index + 1), NEVER);
                self.shelf[index] = std::mem::replace(&mut self.levels[0][index], NEVER);
            }
            if index == start || index.is_multiple_of(FAN_OUT) {
                self.update_ancestors(index);
            }
        }
        self.examined_from = Some(start);
    }

    fn take_from_shelf(&mut self, index: usize) {
        if let Some(shelved) = self.shelf.get_mut(index) {
            *shelved = NEVER;
            self.trim_shelf();
        }
    }

    fn trim_shelf(&mut self) {
        match self.shelf.iter().rposition(|shelved| *shelved != NEVER) {
            Some(last) => self.shelf.truncate(last + 1),
            None => self.shelf = Vec::new(),
        }
    }

    /// The indexes of the deadlines up to `now` that are not shelved, from the last to the first.
    pub(crate) fn due(&self, now: LogTime) -> impl Iterator<Item = usize> {
        let top = LEVELS - 1;
        let mut path = vec![(top, 0..self.levels[top].len())];
        iter::from_fn(move || {
            loop {
                let (level, nodes) = path.last_mut()?;
                let level = *level;
                match nodes.rfind(|&node| self.levels[level][node] <= now) {
                    Some(index) if level == 0 => return Some(index),
                    Some(node) => path.push((level - 1, self.children(level, node))),
                    None => drop(path.pop()),
                }
            }
        })
    }

    fn children(&self, level: usize, node: usize) -> Range<usize> {
        node * FAN_OUT..self.levels[level - 1].len().min((node + 1) * FAN_OUT)
    }

    fn update_ancestors(&mut self, mut node: usize) {
        for level in 1..LEVELS {
            node /= FAN_OUT;
            let below = &self.levels[level - 1];
            let least = self.children(level, node).map(|child| below[child]).min();
            let nodes = below.len().div_ceil(FAN_OUT);
            self.levels[level].resize(nodes, LogTime::default());
            if let Some(least) = least {
                self.levels[level][node] = least;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shelved_deadlines_stay_readable_and_are_never_due() {
        let (mut tree, mut array) = (Deadlines::default(), (0..600).collect::<Vec<_>>());
        for deadline in &array {
            tree.push(LogTime(*deadline));
        }
        for step in 0..600 {
            tree.shelve(7, |index| array[index] % 2 == 1);
            let index = step * 7_919 % array.len();
            tree.swap_remove(index);
            array.swap_remove(index);
            if step % 5 == 0 {
                tree.set(index / 2, LogTime(1_000));
                array[index / 2] = 1_000;
            }
            assert!(
                (0..array.len()).all(|index| tree.get(index) == Some(LogTime(array[index]))),
                "step {step}"
            );
            let even = (0..array.len())
                .rev()
                .filter(|index| array[*index] % 2 == 0);
            assert!(
                step < 600 / 7 || tree.due(LogTime(1_000)).eq(even),
                "step {step}"
            );
        }
        assert_eq!(tree.shelf.capacity(), 0);
    }

    #[test]
    fn due_equals_a_scan() {
        let (mut tree, mut array) = (Deadlines::default(), Vec::new());
        let scrambled = |step: usize| step.wrapping_mul(2_654_435_761) % 1_000_003;
        // Beyond one node of the top level, and back to nothing.
        for step in 0..120_000 {
            let deadline = LogTime(scrambled(step) as u64);
            let index = scrambled(step + 1) % array.len().max(1);
            match step / 40_000 {
                0 => {
                    tree.push(deadline);
                    array.push(deadline);
                }
                1 => {
                    tree.set(index, deadline);
                    array[index] = deadline;
                }
                _ => {
                    tree.swap_remove(index);
                    array.swap_remove(index);
                }
            }
            if step % 499 == 0 || array.len() < 40 {
                let now = LogTime(deadline.0 / 100);
                let scan = (0..array.len()).rev().filter(|&index| array[index] <= now);
                assert!(tree.due(now).eq(scan), "step {step}");
            }
        }
        assert!(tree.levels.iter().all(Vec::is_empty));
    }
}
