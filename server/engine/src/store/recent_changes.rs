//! The keys that a shard has changed last. They tell a reader that a range has stood still, without a log entry.
//!
//! They are no part of a shard's state: no command depends on them, and a copied replica lacks them.

/// The memory for the changes of one shard, in bytes. When it is full, the older half is dropped.
const BYTES_MAX: usize = 8 * 1024;

/// The size of a key's length and its counter, which follow the key.
const TRAILER_BYTES: usize = 2 + 8;

/// The latest changed keys, each with the shard's counter at its change.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecentChanges {
    /// The changes, oldest first. The first one may be cut.
    bytes: Vec<u8>,
    /// An upper bound of the counters of the changes that are missing.
    missing: u64,
}

impl RecentChanges {
    /// Begins without the changes up to `counter`.
    pub(crate) fn after(counter: u64) -> Self {
        Self {
            bytes: Vec::new(),
            missing: counter,
        }
    }

    /// Records a change. `counter` must never fall.
    pub(crate) fn record(&mut self, key: &[u8], counter: u64) {
        if self.bytes.len() + key.len() + TRAILER_BYTES > self.bytes.capacity() {
            self.make_room(counter);
        }
        let mut trailer = [0; TRAILER_BYTES];
        trailer[..2].copy_from_slice(&key.len().to_le_bytes()[..2]);
        trailer[2..].copy_from_slice(&counter.to_le_bytes());
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(&trailer);
    }

    #[cold]
    fn make_room(&mut self, counter: u64) {
        if self.bytes.capacity() < BYTES_MAX {
            return self.bytes.reserve_exact(BYTES_MAX - self.bytes.len());
        }
        self.bytes.drain(..BYTES_MAX / 2);
        self.missing = counter;
    }

    /// Whether no selected key has changed with a counter above `since`. `true` is certain.
    pub(crate) fn spare(&self, since: u64, is_selected: impl Fn(&[u8]) -> bool) -> bool {
        let mut rest = &self.bytes[..];
        while let Some((before, [low, high, counter @ ..])) =
            rest.split_last_chunk::<TRAILER_BYTES>()
        {
            if u64::from_le_bytes(*counter) <= since {
                return true;
            }
            let length = usize::from(u16::from_le_bytes([*low, *high]));
            match before
                .len()
                .checked_sub(length)
                .map(|start| before.split_at(start))
            {
                Some((earlier, key)) if !is_selected(key) => rest = earlier,
                _ => return false,
            }
        }
        self.missing <= since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_key_is_never_spared_and_a_quiet_one_is_while_the_changes_fit() {
        let mut rng = fastrand::Rng::with_seed(1);
        let (mut recent, mut counter, mut all) = (RecentChanges::after(5), 5, Vec::new());
        for _ in 0..5_000 {
            counter += rng.u64(..2);
            let length_max = if rng.u8(..20) == 0 { 1_024 } else { 20 };
            let key = vec![rng.u8(..100); rng.usize(1..=length_max)];
            recent.record(&key, counter);
            all.push((counter, key));
            let (since, selected) = (counter.saturating_sub(rng.u64(..100)), rng.u8(..100));
            let later = || all.iter().filter(|(counter, _)| *counter > since);
            let is_quiet = since >= 5 && later().all(|(_, key)| key[0] != selected);
            let bytes: usize = later().map(|(_, key)| key.len() + TRAILER_BYTES).sum();
            if !is_quiet || bytes < BYTES_MAX / 4 {
                assert_eq!(recent.spare(since, |key| key[0] == selected), is_quiet);
            }
        }
    }
}
