//! Followers, restores and mirrors against a model.
//!
//! A seed draws a story on the paused clock: writes, kills at any request, steps of the clock, lost and foreign files,
//! and databases that lose data. The model knows every state that the source has had. After each event:
//!
//! - every moment of the archive and of the mirror is such a state, with its times to live;
//! - each saved moment within the time to keep can be restored, and so can the last one before each loss of data;
//! - single backups beside the chains are listed, chosen and kept by the same rules;
//! - a restore that succeeds has exactly the moment that it began with;
//! - no mirror has changed keys that may exist nowhere else, unless the operator has confirmed that;
//! - the end of a mirror leaves ordinary keys, and a record that keeps its command out of the prefix.
//!
//! A seed repeats its story, but not the timing of the threads that write files.

mod chains;
mod commands;
mod earlier_release;
mod expiry;
mod fixtures;
mod followed;
mod incomplete_sources;
mod loading;
mod long_lists;
mod mirrored;
mod moved;
mod promotions;
mod restoring;
mod singles;
mod site;
mod source;
pub(super) mod standby;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use fastrand::Rng;
use tokio::{runtime, time::sleep};
use trandb_archive::Time;
use trandb_integration_tests::seed::{Seed, Seeds};

use self::{
    followed::{Followed, KEEP},
    mirrored::Mirrored,
    moved::Moved,
    singles::Singles,
    site::{Loss, Site, TrueClock},
    source::Source,
};

const SEEDS: u64 = 12;
const EVENTS_PER_STORY: usize = 14;
const HOUR_MS: i64 = 3_600_000;

/// The names of the things that have happened in any story.
#[derive(Clone, Default)]
struct Seen(Arc<Mutex<BTreeSet<String>>>);

impl Seen {
    fn add(&self, name: &str) {
        self.0.lock().expect("not poisoned").insert(name.to_owned());
    }
}

#[derive(Debug, Clone, Copy)]
enum Event {
    /// Writes go on for longer than the time to keep.
    TimePasses,
    /// Follower and mirror die several times while writes go on.
    Kills,
    /// The clock steps by so many milliseconds. Follower and mirror may be away meanwhile.
    ClockStep(i64),
    /// The clock is wrong by so many milliseconds for two seconds.
    ClockExcursion(i64),
    SourceLoses(Loss),
    TargetLoses(Loss),
    /// A moment is restored into another database.
    Restore,
    /// A moment stays open for longer than the time to keep.
    SlowReader,
    LostFile,
    ForeignFile,
    ForeignFollower,
    StartOver {
        confirms: bool,
    },
    Promotion,
    /// An operator ends the claim of the mirror, and a client writes to it.
    ClaimEnds,
    Comparison,
}

impl Event {
    fn draw(rng: &mut Rng) -> Self {
        let loss = rng
            .choice([Loss::Changes, Loss::Writes, Loss::Shard, Loss::All])
            .expect("a loss");
        let step = rng
            .choice([-HOUR_MS, -7_000, 9_000, 400 * 24 * HOUR_MS])
            .expect("a step");
        match rng.u8(..22) {
            0 | 1 => Self::TimePasses,
            2 | 3 => Self::Kills,
            4 | 5 => Self::ClockStep(step),
            6 | 7 => Self::ClockExcursion(step),
            8..=10 => Self::SourceLoses(loss),
            // A crash takes a target back together with its state.
            11 if loss == Loss::Writes => Self::TargetLoses(Loss::Changes),
            11 => Self::TargetLoses(loss),
            12 | 13 => Self::Restore,
            14 => Self::SlowReader,
            15 => Self::LostFile,
            16 if rng.bool() => Self::ForeignFile,
            16 => Self::ForeignFollower,
            17..=19 => Self::StartOver {
                confirms: rng.u8(..4) > 0,
            },
            20 => Self::Promotion,
            _ if rng.bool() => Self::ClaimEnds,
            _ => Self::Comparison,
        }
    }
}

struct World {
    rng: Rng,
    clock: TrueClock,
    source: Source,
    followed: Followed,
    singles: Singles,
    mirrored: Mirrored,
    moved: Moved,
    seen: Seen,
}

impl World {
    async fn tell_story(seed: Seed, seen: &Seen) {
        let (clock, mut story) = (TrueClock::start(), seed.rng("story"));
        let mut moves = seed.rng("moves");
        let (followed, mut files) = (Followed::new(clock, seen), seed.rng("files"));
        let mut world = Self {
            rng: seed.rng("details"),
            clock,
            source: Source::start(clock),
            singles: Singles::new(&followed, seen),
            followed,
            mirrored: Mirrored::new(clock, seen),
            moved: Moved::new(clock, seen),
            seen: seen.clone(),
        };
        // Some stories begin within a rolling upgrade.
        world.source.site.set_upgraded(story.bool());
        world.write_and_check().await;
        world.source.site.set_upgraded(true);
        world.write_and_check().await;
        for _ in 0..EVENTS_PER_STORY {
            // Otherwise the mirror would stand still for most of the story.
            let event = if world.mirrored.stands_still() && story.u8(..3) == 0 {
                Event::StartOver { confirms: true }
            } else {
                Event::draw(&mut story)
            };
            Box::pin(world.draw_single_backup(&mut files)).await;
            println!("{seed}: {event:?}");
            Box::pin(world.undergo(event)).await;
            world.write_and_check().await;
            if moves.u8(..4) == 0 {
                Box::pin(world.moved.move_prefix(&world.source, &mut moves)).await;
            }
        }
    }

    async fn write_and_check(&mut self) {
        self.source.write(&mut self.rng).await;
        self.mirrored.check(&self.source).await;
        self.followed.mark(&self.source).await;
        self.followed.check(&self.source);
        self.followed.check_last_moment(&self.source);
    }

    async fn draw_single_backup(&mut self, rng: &mut Rng) {
        // The file may be newer than the last moment.
        let is_alone = rng.u8(..4) == 0;
        if is_alone {
            self.followed.kill().await;
            self.source.write(rng).await;
            sleep(Duration::from_secs(1)).await;
        }
        let (source, followed, now) = (&self.source, &self.followed, self.clock.now());
        match rng.u8(..6) {
            0 | 1 => self.singles.save(source, followed, rng),
            2..=4 => {
                self.singles
                    .save_regularly(source, &followed.archive(), now)
                    .await;
            }
            _ => Singles::check_unreadable(source, followed, rng),
        }
        self.singles.check(source, followed, rng);
        if is_alone {
            self.followed.mark(&self.source).await;
        }
    }

    /// Lets `time` pass, with a write in every few seconds.
    async fn work_for(&mut self, time: Duration) {
        for _ in 0..6 {
            self.source.write(&mut self.rng).await;
            self.followed.ensure_running(&self.source.site);
            sleep(time / 6).await;
        }
    }

    async fn undergo(&mut self, event: Event) {
        match event {
            Event::TimePasses => self.work_for(KEEP + Duration::from_secs(8)).await,
            Event::Kills => self.kill_repeatedly().await,
            Event::ClockStep(step) => {
                if self.rng.bool() {
                    tokio::join!(self.followed.kill(), self.mirrored.kill());
                    self.source.write(&mut self.rng).await;
                }
                self.source.site.step_clock(step);
            }
            Event::ClockExcursion(step) => self.mislead_clock(step).await,
            Event::SourceLoses(loss) => Box::pin(self.lose_source(loss)).await,
            Event::TargetLoses(loss) => self.mirrored.lose(loss, &mut self.rng).await,
            Event::Restore => {
                let mark = *self.followed.marks.last().expect("a mark");
                let moment = self.followed.moment_of(mark).expect("a recent mark");
                let meanwhile = async |world: &mut Self| world.work_for(KEEP / 4).await;
                let target = Site::start("spare", self.clock);
                assert!(
                    Box::pin(self.restore_with_interruptions(&target, moment, meanwhile)).await
                );
            }
            Event::SlowReader => {
                let mark = *self.followed.marks.last().expect("a mark");
                let _reader = self.followed.moment_of(mark).expect("a recent mark");
                self.work_for(KEEP + KEEP / 2).await;
                assert!(
                    self.followed.moment_of(mark).is_some(),
                    "a chain was deleted under its reader"
                );
            }
            Event::LostFile => {
                self.followed.lose_file(&mut self.rng);
                // The audit comes once a second.
                sleep(Duration::from_secs(2)).await;
            }
            Event::ForeignFile => self.followed.add_foreign_file(&mut self.rng),
            // A lost file may be the only one that names the owner.
            Event::ForeignFollower if self.followed.has_lost_files() => {}
            Event::ForeignFollower => self.followed.follow_another_database().await,
            Event::StartOver { confirms } => {
                self.mirrored.start_over(&self.source, confirms).await;
                if self.rng.bool() {
                    self.mirrored.check(&self.source).await;
                    self.mirrored.drop_flags().await;
                }
            }
            Event::Promotion => self.mirrored.promote(&mut self.rng).await,
            Event::ClaimEnds => self.mirrored.end_claim(&mut self.rng).await,
            Event::Comparison => self.mirrored.compare(&mut self.source, &mut self.rng).await,
        }
    }

    async fn kill_repeatedly(&mut self) {
        for _ in 0..8 {
            self.followed.fuse.arm(self.rng.u64(1..24));
            self.mirrored.fuse.arm(self.rng.u64(1..40));
            self.followed.ensure_running(&self.source.site);
            self.mirrored.ensure_running(&self.source.site);
            self.source.write(&mut self.rng).await;
            sleep(Duration::from_millis(self.rng.u64(..3_000))).await;
            if self.rng.u8(..4) == 0 {
                self.followed.kill().await;
            }
            self.mirrored.check_moment(&self.source).await;
        }
    }

    /// A time that the wrong clock has skipped must not yield the state before the writes of that time.
    async fn mislead_clock(&mut self, step: i64) {
        self.source.write(&mut self.rng).await;
        let stale = self.source.last_serial();
        sleep(Duration::from_secs(1)).await;
        self.source.site.step_clock(step);
        sleep(Duration::from_secs(1)).await;
        self.source.write(&mut self.rng).await;
        sleep(Duration::from_secs(1)).await;
        self.source.site.step_clock(-step);
        let skipped = Time(self.source.site.wall_clock() - 700);
        sleep(Duration::from_secs(2)).await;
        assert!(
            !self.followed.serials_at(skipped).contains(&Some(stale)),
            "a wrong clock hides a write"
        );
    }

    async fn lose_source(&mut self, loss: Loss) {
        if self.rng.bool() {
            tokio::join!(self.followed.kill(), self.mirrored.kill());
        }
        let mark = *self.followed.marks.last().expect("a mark");
        let had_gap = std::mem::replace(&mut self.mirrored.has_gap, true);
        if loss != Loss::Changes {
            self.followed.before_loss(&self.source);
            self.singles.note_loss();
            // A crash loses only writes since the last start. A mirror that stands at an earlier gap has none of them.
            if !(loss == Loss::Writes && had_gap) {
                self.mirrored.become_last_copy().await;
            }
        }
        self.source.lose(loss, &mut self.rng).await;
        if loss != Loss::All {
            return;
        }
        // The database stays empty or half restored for longer than the time to keep. It gets no chain meanwhile.
        let stay_down = async |world: &mut Self| {
            world.followed.ensure_running(&world.source.site);
            world.mirrored.ensure_running(&world.source.site);
            sleep(Duration::from_secs(1)).await;
            let (chains, site) = (world.followed.chains(), world.source.site.clone());
            let keys = source::keys_of(&site.client(), 0).await;
            let is_unfinished = keys.is_empty() || keys.contains_key(trandb_backup::RESTORE_KEY);
            sleep(KEEP + Duration::from_secs(2)).await;
            assert!(
                !is_unfinished
                    || world
                        .followed
                        .chains()
                        .iter()
                        .all(|chain| chains.contains(chain)),
                "an empty or half restored database has got a chain"
            );
        };
        stay_down(self).await;
        if self.rng.u8(..4) > 0 {
            let (site, moment) = (
                self.source.site.clone(),
                self.followed.moment_of(mark).expect("the last copy"),
            );
            assert!(Box::pin(self.restore_with_interruptions(&site, moment, stay_down)).await);
            self.source.read_back().await;
        }
    }
}

/// Tells the number of a story that fails.
struct Report(Seed, usize);

impl Drop for Report {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!(
                "found after {} seeds: repeat it with TRANDB_SEED={}",
                self.1, self.0
            );
        }
    }
}

#[test]
#[ignore = "slow: just check"]
fn random_stories() {
    let (seeds, seen) = (Seeds::from_env(SEEDS), Seen::default());
    for (index, seed) in seeds.iter().enumerate() {
        let runtime = runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        let _report = Report(seed, index + 1);
        runtime
            .expect("a runtime")
            .block_on(World::tell_story(seed, &seen));
    }
    let seen = seen.0.lock().expect("not poisoned");
    for name in [
        "Resumed",
        "Gap",
        "Pruned",
        "Kept",
        "AwaitsRestore",
        "Ambiguous",
        "chosen moment",
        "newest single backup",
        "single backup of a time",
        "pruned regular backup",
        "kept regular backup",
        "resumed restore",
        "resume of another moment",
        "restore that differs",
        "gap of a mirror",
        "last copy in a mirror",
        "confirmed start over",
        "promotion",
        "abandoned copy",
        "end of a full mirror",
        "several moved prefixes",
    ] {
        assert!(
            seeds.count < SEEDS || seen.contains(name),
            "no {name} among {seen:?}"
        );
    }
}
