//! The times that an archive can restore, in the order of the log.
//!
//! A *run* is the part of a chain between two steps of the database's clock. A *period* joins the runs between which
//! nothing is missing, and within it each time names one moment. After a step backwards two periods have the same
//! times.
//!
//! A step forwards is usually a stop of the cluster, and its times then name the state during that stop. They name
//! nothing if the clock was only wrong. That shows in a step backwards over the same times, or in times of the future.

use std::ops::Range;

use trandb_backup::changes::Position;

use super::{
    chain::{Chain, ListedChain},
    segment::Segment,
};
use crate::{
    error::Error,
    time::{STEP_MS_MIN, Time},
};

/// A time span in which an archive can restore every moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Period {
    /// The first moment.
    pub first: Time,
    /// The last moment.
    pub last: Time,
    /// The break between the previous period and this period; `None` for the first period.
    pub after: Option<Break>,
}

impl Period {
    pub(super) fn has(&self, time: Time) -> bool {
        (self.first..=self.last).contains(&time)
    }
}

/// The reason why one period ends and another one begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Break {
    /// Changes are missing.
    Gap,
    /// The database's clock was set. No change is missing.
    ClockStep,
}

/// The part of a chain between two steps.
#[derive(Debug, Clone, Copy)]
pub(super) struct Run {
    /// The index of the chain.
    pub(super) chain: usize,
    /// The number of steps before the run in its chain.
    pub(super) steps: usize,
    pub(super) first: Time,
    pub(super) last: Time,
    /// The offsets of the clock at the beginning and at the end.
    offsets: (Option<i64>, Option<i64>),
}

/// How a run follows the one before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Link {
    /// A new chain repeats the last moments of the old one.
    Overlap,
    Forwards,
    Backwards,
    Gap,
}

/// The periods of an archive.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    runs: Vec<Run>,
    /// Each period with its runs.
    periods: Vec<(Period, Range<usize>)>,
    /// The first defect of each chain that has one, with the index of that chain.
    pub(super) defects: Vec<(usize, Error)>,
}

impl Timeline {
    /// Reads the beginning of each segment, and the end of each chain. `is_thorough` reads all changes instead. A chain
    /// counts up to its first defect. Blocks for the disk.
    pub(super) fn read(chains: &[ListedChain], now: Time, is_thorough: bool) -> Self {
        let (mut timeline, mut links) = (Self::default(), Vec::new());
        let mut is_connected = false;
        for (index, listed) in chains.iter().enumerate() {
            is_connected &= index > 0 && listed.manifest.follows(&chains[index - 1].manifest);
            let mut runs = Vec::new();
            let mut defect = read_runs(&listed.chain, index, is_thorough, &mut runs).err();
            if defect.is_some() && !is_thorough {
                // The start of a damaged segment no longer tells where the one before it ends.
                runs.clear();
                defect = read_runs(&listed.chain, index, true, &mut runs).err();
            }
            // A follower may have deleted the chain meanwhile.
            let defect = defect.filter(|_| listed.chain.is_published());
            for run in runs {
                let previous = timeline.runs.last().filter(|_| is_connected);
                links.push(previous.map_or(Link::Gap, |previous| link(previous, &run)));
                timeline.runs.push(run);
                is_connected = true;
            }
            is_connected &=
                defect.is_none() && timeline.runs.last().is_some_and(|run| run.chain == index);
            timeline
                .defects
                .extend(defect.map(|defect| (index, defect)));
        }
        timeline.join(&links, now);
        timeline
    }

    /// Joins the runs into periods.
    fn join(&mut self, links: &[Link], now: Time) {
        let pairs = self.runs.windows(2).zip(links.iter().skip(1));
        let repeated: Vec<_> = pairs
            .filter(|(_, link)| **link != Link::Overlap)
            .map(|(pair, _)| (pair[1].first, pair[0].last))
            .filter(|(from, to)| from < to)
            .collect();
        let was_a_stop = |from: Time, to: Time| {
            let is_repeated = repeated
                .iter()
                .any(|(first, last)| *first < to && from < *last);
            to.0 - from.0 < STEP_MS_MIN || !is_repeated && !to.is_ahead_of(now)
        };
        for (index, (run, link)) in self.runs.iter().zip(links).enumerate() {
            let joins = |period: &Period| match link {
                Link::Overlap => true,
                Link::Forwards => was_a_stop(period.last.min(run.first), run.first),
                Link::Backwards | Link::Gap => false,
            };
            match self.periods.last_mut() {
                Some((period, runs)) if joins(period) => {
                    (period.last, runs.end) = (period.last.max(run.last), index + 1);
                }
                previous => {
                    let cause = if *link == Link::Gap {
                        Break::Gap
                    } else {
                        Break::ClockStep
                    };
                    let period = Period {
                        first: run.first,
                        last: run.last,
                        after: previous.map(|_| cause),
                    };
                    self.periods.push((period, index..index + 1));
                }
            }
        }
    }

    pub(super) fn periods(&self) -> Vec<Period> {
        self.periods.iter().map(|(period, _)| *period).collect()
    }

    /// The runs that have the time `at` of the period `period`. Those of newer chains come first.
    pub(super) fn runs_at(&self, period: usize, at: Time) -> Vec<Run> {
        let runs = self.runs[self.periods[period].1.clone()].iter().rev();
        let begun = runs.copied().filter(|run| run.first <= at);
        let holding: Vec<_> = begun.clone().filter(|run| at <= run.last).collect();
        // Otherwise the time lies in a stop.
        let before_the_stop = || begun.max_by_key(|run| (run.last, run.chain, run.steps));
        if holding.is_empty() {
            before_the_stop().into_iter().collect()
        } else {
            holding
        }
    }

    /// Whether the last period is the newest chain alone, and a gap lies before it.
    pub(super) fn ends_after_a_gap(&self) -> bool {
        let newest = self.runs.last().map(|run| run.chain);
        self.periods.iter().any(|(period, runs)| {
            period.after == Some(Break::Gap) && Some(self.runs[runs.start].chain) == newest
        })
    }
}

/// The link between two runs that no gap of the follower separates.
fn link(previous: &Run, run: &Run) -> Link {
    let offsets = previous.offsets.1.zip(run.offsets.0);
    let has_stepped =
        run.steps > 0 || offsets.is_some_and(|(old, new)| old.abs_diff(new) >= STEP_MS_MIN);
    match (has_stepped, run.first < previous.last) {
        (true, true) => Link::Backwards,
        (true, false) => Link::Forwards,
        (false, _) if run.first <= previous.last => Link::Overlap,
        // The old chain has lost its last segments.
        (false, _) => Link::Gap,
    }
}

/// Adds the runs of `chain` to `runs`, as far as it is intact.
fn read_runs(
    chain: &Chain,
    index: usize,
    is_thorough: bool,
    runs: &mut Vec<Run>,
) -> Result<(), Error> {
    let mut base = chain.open_base()?;
    if is_thorough {
        base.verify()?;
    }
    let run_from = |time, offset, steps| Run {
        chain: index,
        steps,
        first: time,
        last: time,
        offsets: (offset, offset),
    };
    runs.push(run_from(chain.begin, None, 0));
    let extend = |runs: &mut Vec<Run>, end: &Position| {
        if let Some(run) = runs.last_mut() {
            run.last = Time(end.time);
            run.offsets = (run.offsets.0.or(end.offset()), end.offset());
        }
    };
    let (last, mut end) = (chain.last_number()?, None);
    for number in 1..=last {
        let mut segment = if is_thorough {
            chain.open_segment(number, last, end.as_ref())?
        } else {
            Segment::open(chain.segment(number), number == last)?
        };
        let Some(start) = segment.start().cloned() else {
            break;
        };
        extend(runs, &start.previous);
        if let Some(after) = &start.after_step {
            runs.push(run_from(Time(after.time), after.offset(), runs.len()));
        }
        end = Some(start.position().clone());
        // The start of the next segment tells where this one ends. The last one may lack its start.
        let is_followed = number + 1 < last;
        while (is_thorough || !is_followed)
            && let Some(batch) = segment.next_batch()?
        {
            extend(runs, &batch.end);
            end = Some(batch.end);
        }
    }
    Ok(())
}
