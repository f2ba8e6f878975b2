//! The memory that all Raft logs of a node share.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use super::{Ceiling, Share};

/// The share of one Raft log in the memory of its node. All logs together get [one share](Share::LOGS).
#[derive(Debug)]
pub struct LogShare {
    ceiling: Arc<Ceiling>,
    bytes: AtomicU64,
}

impl LogShare {
    /// Adds a log. The shares of the other logs shrink until this share is dropped.
    pub fn new(ceiling: Arc<Ceiling>) -> Self {
        ceiling.logs.fetch_add(1, Ordering::Relaxed);
        let bytes = AtomicU64::new(0);
        Self { ceiling, bytes }
    }

    /// The ceiling of the node.
    pub fn ceiling(&self) -> &Arc<Ceiling> {
        &self.ceiling
    }

    /// Records the size of the log.
    pub fn record(&self, bytes: usize) {
        let before = self.bytes.swap(bytes as u64, Ordering::Relaxed);
        let growth = (bytes as u64).wrapping_sub(before);
        self.ceiling.log_bytes.fetch_add(growth, Ordering::Relaxed);
    }

    fn equal_share(&self) -> u64 {
        self.ceiling.share(Share::LOGS) / self.ceiling.logs.load(Ordering::Relaxed)
    }

    /// The size at which the log drops entries that no responsive replica needs, in bytes.
    pub fn usual_bytes(&self) -> usize {
        let bytes = self.ceiling.pressure().shrink(self.equal_share());
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// The size up to which the log keeps entries for lagging replicas, in bytes.
    pub fn pinned_bytes_max(&self) -> usize {
        let own = self.bytes.load(Ordering::Relaxed);
        let others = self.ceiling.log_bytes().saturating_sub(own);
        let all = self.ceiling.share(Share::PINNED_LOGS);
        let bytes = self.ceiling.pressure().shrink(all).saturating_sub(others);
        usize::try_from(bytes.max(self.equal_share())).unwrap_or(usize::MAX)
    }

    /// Whether the log holds far more than a compaction would leave. Its majority then lags behind the leader.
    pub fn is_exhausted(&self) -> bool {
        let unpinned = self.ceiling.share(Share::LOGS);
        self.bytes.load(Ordering::Relaxed).saturating_sub(unpinned) > self.pinned_bytes_max() as u64
    }
}

impl Drop for LogShare {
    fn drop(&mut self) {
        self.record(0);
        self.ceiling.logs.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ceiling::{MIB, Pressure};

    #[test]
    fn logs_share_one_amount() {
        let ceiling = Arc::new(Ceiling::at(512 * MIB));
        let mut logs = (0..16)
            .map(|_| LogShare::new(Arc::clone(&ceiling)))
            .collect::<Vec<_>>();
        for log in &logs {
            log.record(1_000);
        }
        assert_eq!(
            (logs[0].usual_bytes(), ceiling.log_bytes()),
            (2 << 20, 16_000)
        );
        logs.truncate(2);
        assert_eq!(
            (logs[0].usual_bytes(), ceiling.log_bytes()),
            (16 << 20, 2_000)
        );
        ceiling.record(ceiling.threshold(Pressure::Shedding));
        assert_eq!(logs[0].usual_bytes(), 2 << 20);
        logs[1].record(10 << 20);
        assert_eq!(logs[0].pinned_bytes_max(), 16 << 20);
        logs[1].record(1 << 20);
        assert_eq!(logs[0].pinned_bytes_max(), 23 << 20);
        for (bytes, is_exhausted) in [(55 << 20, false), (56 << 20, true)] {
            logs[0].record(bytes);
            assert_eq!(logs[0].is_exhausted(), is_exhausted);
        }
    }
}
