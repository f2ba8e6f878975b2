//! The deadlines of a shard's expiring entries, indexed by slot.
//!
//! A tree of minima above the array finds the due entries without a scan. With its wide nodes an entry
//! costs 8.3 bytes, and an ordered set would cost more than twice as much.

use std::{iter, ops::Range};

use crate::LogTime;

/// The children of a node.
const FAN_OUT: usize = 32;

/// The levels of the tree. The top one has a node for each 32,768 deadlines, and is scanned.
const LEVELS: usize = 4;

/// An array of deadlines.
#[derive(Debug, Clone, Default)]
pub(crate) struct Deadlines {
    /// Level 0 has the deadlines. A node of a higher level has the minimum of its children.
    levels: [Vec<LogTime>; LEVELS],
}

impl Deadlines {
    pub(crate) fn len(&self) -> usize {
        self.levels[0].len()
    }

    pub(crate) fn get(&self, index: usize) -> Option<LogTime> {
        self.levels[0].get(index).copied()
    }

    pub(crate) fn set(&mut self, index: usize, deadline: LogTime) {
        self.levels[0][index] = deadline;
        self.update_ancestors(index);
    }

    pub(crate) fn push(&mut self, deadline: LogTime) {
        self.levels[0].push(deadline);
        self.update_ancestors(self.len() - 1);
    }

    /// Replaces the deadline at `index` by the last one.
    pub(crate) fn swap_remove(&mut self, index: usize) {
        let deadlines = &mut self.levels[0];
        deadlines.swap_remove(index);
        if deadlines.len() < deadlines.capacity() / 4 {
            deadlines.shrink_to(2 * deadlines.len());
        }
        self.update_ancestors(self.len());
        self.update_ancestors(index);
    }

    /// The indexes of the deadlines up to `now`, from the last to the first.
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
