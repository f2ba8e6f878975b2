//! A restore that is killed and resumed, while its target and its archive change.

use std::{sync::Arc, time::Duration};

use fastrand::Rng;
use tokio::time::sleep;
use trandb_archive::{
    Choice, Error, Moment, MomentPlace, Origin, RestoreError, RestoreRecord, Time, restore,
};
use trandb_backup::{Block, RESTORE_KEY};

use super::{
    Seen, World,
    followed::{Followed, read},
    site::{Fuse, Loss, Site, TrueClock},
    source::{Keys, Source, assert_same, keys_of, values},
};

/// A moment in small blocks, so that a restore has many steps.
struct SmallBlocks {
    moment: Moment,
    size: usize,
    rest: Block,
    is_pipe: bool,
}

impl Origin for SmallBlocks {
    type Error = Error;

    fn next_block(&mut self) -> Result<Option<Block>, Error> {
        if self.rest.is_empty() {
            self.rest = self.moment.next().transpose()?.unwrap_or_default();
        }
        let block: Block = self.rest.drain(..self.size.min(self.rest.len())).collect();
        Ok(Some(block).filter(|block| !block.is_empty()))
    }

    fn can_rewind(&self) -> bool {
        !self.is_pipe
    }

    fn rewind(&mut self) -> Result<(), Error> {
        self.moment.rewind()
    }

    fn time(&self) -> Time {
        self.moment.time()
    }

    fn place(&self) -> Option<MomentPlace> {
        Some(self.moment.place())
    }
}

/// Returns `None` if the restore was killed, which happens at the step `dies_at` unless that is 0.
async fn attempt(
    target: &Site,
    moment: Moment,
    resumes: bool,
    dies_at: u64,
    rng: &mut Rng,
) -> Option<Result<(), Error>> {
    let (fuse, size) = (Arc::<Fuse>::default(), rng.usize(1..4));
    let (client, rest) = (target.client_with(&fuse), Block::new());
    fuse.arm(dies_at);
    fuse.guard(restore(
        &client,
        &mut SmallBlocks {
            moment,
            size,
            rest,
            is_pipe: rng.u8(..3) == 0,
        },
        resumes,
    ))
    .await
}

impl World {
    /// Restores `moment` into the empty `target`, with interruptions. `meanwhile` runs after each of them. Returns
    /// whether the restore is complete, which it need not be if its moment has expired.
    pub(super) async fn restore_with_interruptions(
        &mut self,
        target: &Site,
        mut moment: Moment,
        meanwhile: impl AsyncFn(&mut Self),
    ) -> bool {
        let (place, client) = (moment.place(), target.client());
        for round in 0.. {
            let expected = read(&mut moment, self.clock.now());
            let dies_at = if round < 3 { self.rng.u64(1..40) } else { 0 };
            if let Some(result) = attempt(target, moment, round > 0, dies_at, &mut self.rng).await {
                result.expect("restored");
                assert_same(&keys_of(&client, self.clock.now()).await, &expected);
                self.seen.add(if round > 0 {
                    "resumed restore"
                } else {
                    "restore"
                });
                break;
            }
            meanwhile(self).await;
            Box::pin(self.resume_wrongly(target, place, &expected)).await;
            match self.followed.archive().find(Choice::Again(place)) {
                Ok(again)
                    if again.place() == place || values(&expected) == self.values_at(place) =>
                {
                    moment = again;
                }
                _ => return false,
            }
        }
        true
    }

    fn values_at(&self, place: MomentPlace) -> Vec<(&str, &str, bool)> {
        let serials = self.followed.serials_at(place.time());
        serials
            .first()
            .copied()
            .flatten()
            .map(|serial| values(&self.source.states[serial]))
            .unwrap_or_default()
    }

    /// Resumes with another moment, or after a client's write. Neither may succeed.
    async fn resume_wrongly(&mut self, target: &Site, place: MomentPlace, expected: &Keys) {
        let (client, archive) = (target.client(), self.followed.archive());
        let Some(record) = RestoreRecord::read(&client).await.expect("read") else {
            return;
        };
        assert_eq!(record.moment().map(|it| it.time()), Some(place.time()));
        let before = keys_of(&client, 0).await;
        if let Some(other) = archive
            .moment(None)
            .ok()
            .filter(|other| other.time() != place.time())
        {
            let refused = attempt(target, other, true, 0, &mut self.rng).await;
            assert!(
                matches!(
                    refused,
                    Some(Err(Error::Restore(RestoreError::OtherOrigin(_))))
                ),
                "{refused:?}"
            );
            assert_eq!(values(&keys_of(&client, 0).await), values(&before));
            self.seen.add("resume of another moment");
        }
        if let Ok(mut again) = archive.find(Choice::Again(place))
            && values(&read(&mut again, 0)) == values(expected)
            && self.rng.u8(..3) == 0
        {
            client.put("intruder", "v").await.expect("written");
            let failed = attempt(target, again, true, 0, &mut self.rng).await;
            assert!(
                matches!(
                    failed,
                    Some(Err(Error::Restore(RestoreError::Differs { .. })))
                ),
                "{failed:?}"
            );
            client.delete("intruder").await.expect("deleted");
            self.seen.add("restore that differs");
        }
    }
}

/// A part of the keys without the record would be backed up, and displace the whole backups.
#[tokio::test(start_paused = true)]
async fn target_that_loses_its_data_at_any_commit_has_no_unmarked_part() {
    let (clock, mut rng) = (TrueClock::start(), Rng::with_seed(1));
    let (mut source, mut followed) = (Source::start(clock), Followed::new(clock, &Seen::default()));
    for _ in 0..8 {
        source.write(&mut rng).await;
    }
    followed.ensure_running(&source.site);
    sleep(Duration::from_secs(2)).await;
    followed.kill().await;
    let moment = || followed.archive().moment(None).expect("a moment");
    let (whole, mut failures) = (values(source.present()), 0);
    for second in 0..8 {
        let target = Site::start("target", clock);
        target.delay("/transactions", Duration::from_secs(1));
        let (first, ()) = tokio::join!(attempt(&target, moment(), false, 0, &mut rng), async {
            sleep(Duration::from_millis(1_000 * second + 500)).await;
            target.restart(Loss::All, async |_| {}).await;
        });
        failures += usize::from(first.expect("no kill").is_err());
        let keys = keys_of(&target.client(), 0).await;
        assert!(
            keys.is_empty() || keys.contains_key(RESTORE_KEY) || values(&keys) == whole,
            "a loss after {second} s leaves {keys:?}"
        );
        let resumed = attempt(&target, moment(), true, 0, &mut rng).await;
        resumed.expect("no kill").expect("restored");
        assert_eq!(values(&keys_of(&target.client(), 0).await), whole);
    }
    assert!(failures > 0, "no loss has interrupted a restore");
}
