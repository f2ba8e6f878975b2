//! The style of a program: the few kinds of calls and the habits that it prefers.
//!
//! A race needs two or three particular calls at the same moment. An even mix of all calls seldom has them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Choices;

/// A choice that a program makes far more often than other programs do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Habit {
    /// Writes delete their keys, so that ranges are often empty.
    Deletes,
    /// Keys live for one second, and so expire during the next round.
    ShortLives,
    /// Writes change only a time to live.
    Retimes,
    /// Requests are repeated under their ids.
    Repeats,
    /// Reads name several keys.
    WideReads,
    /// Clients do not wait for their reads, so reads go on while a fault blocks the writes.
    DetachedReads,
    /// Transactions have checks. Without this habit most of them commit.
    Checks,
    /// Ranges and pages cover all keys.
    WholeRanges,
    /// A transaction does the same to many keys. Beside a put, a read would notice any delete or new time to live.
    UniformWrites,
    /// Watches begin.
    NewWatches,
    /// Values have any size up to that of a large value.
    MediumValues,
}

impl Habit {
    const ALL: [Self; 11] = [
        Self::UniformWrites,
        Self::Checks,
        Self::WholeRanges,
        Self::Deletes,
        Self::ShortLives,
        Self::Retimes,
        Self::Repeats,
        Self::WideReads,
        Self::DetachedReads,
        Self::NewWatches,
        Self::MediumValues,
    ];
}

/// The preferences of a program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Style {
    /// Its habits.
    pub habits: BTreeSet<Habit>,
    /// One bit for each kind of call, which is set if the program prefers that kind.
    pub favourites: u32,
}

impl Style {
    /// Draws a third of the habits, and a quarter of the kinds of calls.
    pub fn draw(choices: &mut Choices) -> Self {
        let habits = Habit::ALL.into_iter().filter(|_| choices.one_in(3));
        Self {
            habits: habits.collect(),
            favourites: (0..u32::BITS)
                .map(|kind| u32::from(choices.one_in(4)) << kind)
                .sum(),
        }
    }

    /// The weight that it adds to a kind of call.
    pub(super) fn bonus(&self, kind: usize) -> usize {
        if self.favourites >> kind & 1 == 1 {
            25
        } else {
            0
        }
    }
}
