//! The bounds of the queues and buffers of a process, as shares of its ceiling.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{Ceiling, MIB};

/// A bound in bytes: this many 64ths of the ceiling, but at most this many MiB.
#[derive(Debug, Clone, Copy)]
pub struct Share(u64, u64);

impl Share {
    /// The [bookings](super::Booking) of small requests.
    pub const SMALL_REQUESTS: Self = Self(1, 1024);
    /// The locks of the deletions of ranges that this process coordinates.
    pub const DELETIONS: Self = Self(1, 16);
    /// The reports that operators have yet to read.
    pub const REPORTS: Self = Self(1, 16);
    /// The records that are acknowledged, but not yet written to the disk.
    pub const DISK_BACKLOG: Self = Self(1, 16);
    /// The changes that full watches have read ahead.
    pub const READ_AHEAD: Self = Self(2, 32);
    /// The large replies to peers that are not yet sent.
    pub const REPLIES: Self = Self(4, 40);
    /// The messages that wait at one connection between nodes, beside one of the largest size.
    pub const PEER_QUEUE: Self = Self(4, 44);
    /// The least budget for open snapshots. With 40 MiB, the greatest number of them fits into 16 shards.
    pub const SNAPSHOTS: Self = Self(8, 40);
    /// All Raft logs.
    pub const LOGS: Self = Self(4, u64::MAX / MIB);
    /// All Raft logs, while they keep entries for lagging replicas.
    pub const PINNED_LOGS: Self = Self(24, u64::MAX / MIB);
}

impl Ceiling {
    /// The size of `share`, in bytes.
    pub fn share(&self, share: Share) -> u64 {
        (self.bytes / 64 * share.0).min(share.1 * MIB)
    }

    /// Creates a pool of the size of `share`.
    pub fn pool(&self, share: Share) -> Pool {
        let bytes = u32::try_from(self.share(share)).unwrap_or(u32::MAX);
        Pool(Arc::new(Semaphore::new(bytes as usize)), bytes)
    }
}

/// The bytes of a share, of which each user takes a part. A part that exceeds the pool takes all of it, and so runs
/// alone. Clones use the same bytes.
#[derive(Debug, Clone)]
pub struct Pool(Arc<Semaphore>, u32);

impl Pool {
    /// Waits until `bytes` are free. Users are served in the order of their calls.
    pub async fn take(&self, bytes: u64) -> OwnedSemaphorePermit {
        let part = Arc::clone(&self.0).acquire_many_owned(self.part(bytes));
        part.await.expect("a pool is never closed")
    }

    /// Takes `bytes` if they are free.
    pub fn try_take(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        let part = Arc::clone(&self.0).try_acquire_many_owned(self.part(bytes));
        part.ok()
    }

    fn part(&self, bytes: u64) -> u32 {
        u32::try_from(bytes).unwrap_or(u32::MAX).min(self.1)
    }
}

/// Bytes that keep their room until they are dropped. It is an owner for `Bytes::from_owner`.
#[derive(Debug)]
pub struct Counted<B, R>(pub B, pub R);

impl<B: AsRef<[u8]>, R> AsRef<[u8]> for Counted<B, R> {
    fn as_ref(&self) -> &[u8] {
        self.0.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The shares that no pressure shrinks, and that no booking in the room covers.
    const FIRM: [Share; 4] = [
        Share::SMALL_REQUESTS,
        Share::DELETIONS,
        Share::REPORTS,
        Share::DISK_BACKLOG,
    ];

    /// The other shares of a node with two peers. It has two connections with each peer.
    const YIELDING: [Share; 9] = [
        Share::READ_AHEAD,
        Share::REPLIES,
        Share::PEER_QUEUE,
        Share::PEER_QUEUE,
        Share::PEER_QUEUE,
        Share::PEER_QUEUE,
        Share::SNAPSHOTS,
        Share::LOGS,
        Share::PINNED_LOGS,
    ];

    fn sum(ceiling: &Ceiling, shares: &[Share]) -> u64 {
        shares.iter().map(|share| ceiling.share(*share)).sum()
    }

    #[test]
    fn all_shares_fit_below_the_ceiling_and_the_firm_ones_into_the_margin() {
        for mebibytes in (128..4096).step_by(16).chain([1 << 20]) {
            let ceiling = Ceiling::within(mebibytes * MIB);
            let firm = sum(&ceiling, &FIRM);
            assert!(firm <= ceiling.margin, "{mebibytes} MiB");
            assert!(
                firm + sum(&ceiling, &YIELDING) <= ceiling.bytes,
                "{mebibytes} MiB"
            );
        }
    }

    #[test]
    fn part_beyond_the_size_of_a_pool_runs_alone() {
        let pool = Ceiling::at(64 * MIB).pool(Share::REPORTS);
        let first = pool.try_take(1);
        assert!(first.is_some() && pool.try_take(2 * MIB).is_none());
        drop(first);
        let alone = pool.try_take(2 * MIB);
        assert!(alone.is_some() && pool.try_take(1).is_none());
    }
}
