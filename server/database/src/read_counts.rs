//! The number of reads of each shard.

use std::{
    num::NonZeroU16,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use thread_local::ThreadLocal;
use trandb_engine::ShardId;

/// One counter per thread and shard, so that cores do not contend for them.
#[derive(Debug)]
pub(crate) struct ReadCounts {
    shards: NonZeroU16,
    threads: ThreadLocal<Box<[AtomicU64]>>,
}

impl ReadCounts {
    pub(crate) fn new(shards: NonZeroU16) -> Self {
        Self {
            shards,
            threads: ThreadLocal::new(),
        }
    }

    /// Counts a read.
    #[inline]
    pub(crate) fn record(&self, shard: ShardId) {
        let zeros = || (0..self.shards.get()).map(|_| AtomicU64::new(0)).collect();
        let count = &self.threads.get_or(zeros)[usize::from(shard.0)];
        // Only this thread writes the counter, so it needs no locked instruction.
        count.store(count.load(Relaxed) + 1, Relaxed);
    }

    /// Returns the reads of all threads, including those that have ended.
    pub(crate) fn total(&self, shard: ShardId) -> u64 {
        let threads = self.threads.iter();
        threads
            .map(|counts| counts[usize::from(shard.0)].load(Relaxed))
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_of_all_threads_add_up() {
        let counts = ReadCounts::new(NonZeroU16::new(2).expect("not 0"));
        counts.record(ShardId(1));
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| (0..1000).for_each(|_| counts.record(ShardId(1))));
            }
        });
        assert_eq!([0, 1].map(|shard| counts.total(ShardId(shard))), [0, 4001]);
    }
}
