//! Quartiles, goals and verdicts.

use serde::Serialize;

/// Maximum distance of the quartiles, as a share of the median. With a larger one, the median does not
/// decide a verdict.
pub const SPREAD_MAX: f64 = 0.10;

/// The median and quartiles of a set of measurements.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Quartiles {
    /// The 25th percentile.
    pub lower: f64,
    /// The 50th percentile.
    pub median: f64,
    /// The 75th percentile.
    pub upper: f64,
}

impl Quartiles {
    /// Computes the quartiles with linear interpolation. Returns `None` without samples.
    pub fn from_samples(samples: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut sorted: Vec<f64> = samples.into_iter().collect();
        sorted.sort_by(f64::total_cmp);
        let at = |quarter: usize| {
            let position = (sorted.len() - 1) * quarter;
            let below = sorted[position / 4];
            let above = sorted[(position / 4 + 1).min(sorted.len() - 1)];
            below + (above - below) * (position % 4) as f64 / 4.0
        };
        (!sorted.is_empty()).then(|| Self {
            lower: at(1),
            median: at(2),
            upper: at(3),
        })
    }

    /// Creates the quartiles of a single value.
    pub fn exact(value: f64) -> Self {
        Self {
            lower: value,
            median: value,
            upper: value,
        }
    }

    /// Returns the distance of the quartiles as a share of the median.
    pub fn spread(&self) -> f64 {
        (self.upper - self.lower) / self.median
    }
}

/// The required range of a measurement.
///
/// Most goals are floors that detect a regression. A floor lies below the figure in
/// `docs/reference/performance.md`, since ratios differ between machines.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    /// A lower bound.
    AtLeast(f64),
    /// An upper bound.
    AtMost(f64),
    /// No requirement.
    None,
}

/// The result of comparing a measurement with its goal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The goal is reached.
    Pass,
    /// The goal is missed.
    Fail,
    /// The goal lies between wide quartiles, or the load generator was the bottleneck.
    Inconclusive,
    /// The measurement has no goal.
    Information,
}

impl Goal {
    /// Compares the quartiles with the goal. If the goal lies between them, the median decides, unless the spread
    /// exceeds [`SPREAD_MAX`].
    pub fn evaluate(self, figure: &Quartiles) -> Verdict {
        let quartiles_agree = self.is_met_by(figure.lower) == self.is_met_by(figure.upper);
        if self == Self::None {
            Verdict::Information
        } else if !quartiles_agree && figure.spread() > SPREAD_MAX {
            Verdict::Inconclusive
        } else if self.is_met_by(figure.median) {
            Verdict::Pass
        } else {
            Verdict::Fail
        }
    }

    /// Returns whether even the better quartile misses the goal.
    pub fn is_clearly_missed(self, figure: &Quartiles) -> bool {
        !self.is_met_by(figure.lower) && !self.is_met_by(figure.upper)
    }

    fn is_met_by(self, value: f64) -> bool {
        match self {
            Self::None => true,
            Self::AtLeast(goal) => value >= goal,
            Self::AtMost(goal) => value <= goal,
        }
    }
}

impl std::fmt::Display for Goal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::AtLeast(goal) => write!(f, "≥ {goal}"),
            Self::AtMost(goal) => write!(f, "≤ {goal}"),
            Self::None => Ok(()),
        }
    }
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Pass => "pass",
            Self::Fail => "FAIL",
            Self::Inconclusive => "inconclusive",
            Self::Information => "",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quartiles_are_interpolated() {
        let quartiles = |samples: &[f64]| Quartiles::from_samples(samples.iter().copied());
        assert_eq!(quartiles(&[]), None);
        assert_eq!(quartiles(&[3.0]), Some(Quartiles::exact(3.0)));
        let five = Quartiles {
            lower: 2.0,
            median: 3.0,
            upper: 4.0,
        };
        assert_eq!(quartiles(&[5.0, 1.0, 4.0, 2.0, 3.0]), Some(five));
        let four = Quartiles {
            lower: 1.75,
            median: 2.5,
            upper: 3.25,
        };
        assert_eq!(quartiles(&[4.0, 3.0, 2.0, 1.0]), Some(four));
    }

    #[test]
    fn wide_spread_excuses_only_a_goal_between_the_quartiles() {
        let figure = |lower, median, upper| Quartiles {
            lower,
            median,
            upper,
        };
        let goal = Goal::AtLeast(1.0);
        assert_eq!(goal.evaluate(&figure(0.98, 1.00, 1.03)), Verdict::Pass);
        assert_eq!(goal.evaluate(&figure(0.97, 0.99, 1.02)), Verdict::Fail);
        let limit = Goal::AtMost(1.0);
        for (wide, verdicts) in [
            (figure(1.1, 2.0, 3.0), [Verdict::Pass, Verdict::Fail]),
            (figure(0.2, 0.5, 0.9), [Verdict::Fail, Verdict::Pass]),
            (figure(0.5, 0.9, 1.1), [Verdict::Inconclusive; 2]),
        ] {
            assert_eq!([goal.evaluate(&wide), limit.evaluate(&wide)], verdicts);
        }
        assert_eq!(limit.evaluate(&Quartiles::exact(1.0)), Verdict::Pass);
        assert_eq!(limit.evaluate(&Quartiles::exact(1.1)), Verdict::Fail);
        assert_eq!(
            Goal::None.evaluate(&figure(0.1, 1.0, 9.0)),
            Verdict::Information
        );
        let nothing = figure(f64::NAN, f64::NAN, f64::NAN);
        assert_eq!(goal.evaluate(&nothing), Verdict::Fail);
    }
}
