//! The time until the next regular backup.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use super::directory::latest_backup;

/// Counts down from the latest backup of a directory, whichever process has written it.
///
/// The age of that backup comes from the wall clock, so that restarts neither add nor skip backups. The
/// monotonic clock bounds the wait, so that a wall clock that is set back delays no backup.
pub(super) struct Countdown {
    every: Duration,
    /// The backups, the time and the result of the last update.
    last: Option<(Vec<SystemTime>, Instant, Duration)>,
}

impl Countdown {
    pub(super) fn new(every: Duration) -> Self {
        Self { every, last: None }
    }

    /// Returns the time until a backup is due, given the sorted times of the directory's `backups`.
    pub(super) fn update(&mut self, backups: Vec<SystemTime>, now: SystemTime) -> Duration {
        let mut left = latest_backup(&backups, now).map_or(Duration::ZERO, |latest| {
            let age = now.duration_since(latest).unwrap_or_default();
            self.every.saturating_sub(age)
        });
        if let Some((known, updated_at, was_left)) = &self.last
            && backups.iter().all(|time| known.binary_search(time).is_ok())
        {
            left = left.min(was_left.saturating_sub(updated_at.elapsed()));
        }
        self.last = Some((backups, Instant::now(), left));
        left
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use tokio::time::advance;

    use super::*;

    /// Updates a countdown. All times are minutes.
    fn left(countdown: &mut Countdown, backups: &[u64], now: u64) -> u64 {
        let at = |minutes: &u64| UNIX_EPOCH + Duration::from_mins(*minutes);
        let left = countdown.update(backups.iter().map(at).collect(), at(&now));
        left.as_secs() / 60
    }

    fn hourly() -> Countdown {
        Countdown::new(Duration::from_hours(1))
    }

    #[tokio::test(start_paused = true)]
    async fn start_counts_from_the_latest_backup_of_the_past() {
        assert_eq!(left(&mut hourly(), &[], 500), 0);
        assert_eq!(left(&mut hourly(), &[400], 500), 0);
        assert_eq!(left(&mut hourly(), &[400, 480], 500), 40);
        assert_eq!(left(&mut hourly(), &[400, 9_000], 500), 0);
        assert_eq!(left(&mut hourly(), &[480, 9_000], 500), 40);
        assert_eq!(left(&mut hourly(), &[501], 500), 60, "a peer's clock");
    }

    #[tokio::test(start_paused = true)]
    async fn clock_that_is_set_back_delays_no_backup() {
        let (mut countdown, backups) = (hourly(), [360, 420, 480]);
        assert_eq!(left(&mut countdown, &backups, 500), 40);
        advance(Duration::from_mins(30)).await;
        assert_eq!(left(&mut countdown, &backups, 361), 10);
        advance(Duration::from_mins(10)).await;
        assert_eq!(left(&mut countdown, &backups, 371), 0);
        assert_eq!(left(&mut countdown, &[360, 371, 420, 480], 371), 60);
    }

    #[tokio::test(start_paused = true)]
    async fn later_clock_and_removed_backups_make_one_due() {
        for (backups, now) in [(&[480][..], 900), (&[], 500)] {
            let mut countdown = hourly();
            assert_eq!(left(&mut countdown, &[480], 500), 40);
            assert_eq!(left(&mut countdown, backups, now), 0);
        }
    }
}
