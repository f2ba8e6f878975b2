//! The source of a generator's decisions.

use fastrand::Rng;

/// The decisions of a run: those of a seed, or those of a fuzzer.
#[derive(Debug)]
pub enum Choices {
    /// Endless random decisions.
    Random(Rng),
    /// Each decision takes one or a few bytes. After the last byte each decision is the first of its options.
    Bytes(std::vec::IntoIter<u8>),
}

impl Choices {
    /// A number from 0 to below `count`.
    pub fn below(&mut self, count: usize) -> usize {
        match self {
            Self::Random(rng) => rng.usize(..count),
            Self::Bytes(bytes) => {
                let digits = (count - 1).checked_ilog(256).map_or(0, |log| log + 1) as usize;
                bytes
                    .take(digits)
                    .fold(0, |number, byte| number << 8 | usize::from(byte))
                    % count
            }
        }
    }

    /// `true` in one of `count` cases.
    pub fn one_in(&mut self, count: usize) -> bool {
        self.below(count) + 1 == count
    }

    /// One of the options, of which there is at least one.
    pub fn pick<'a, T>(&mut self, options: &'a [T]) -> &'a T {
        &options[self.below(options.len())]
    }

    /// One of the options, mostly one of the last two.
    pub(super) fn pick_recent<'a, T>(&mut self, options: &'a [T]) -> Option<&'a T> {
        let first = if self.one_in(4) {
            0
        } else {
            options.len().saturating_sub(2)
        };
        (!options.is_empty()).then(|| self.pick(&options[first..]))
    }

    pub(super) fn is_exhausted(&self) -> bool {
        matches!(self, Self::Bytes(bytes) if bytes.len() == 0)
    }
}
