//! The rates of faults for a whole server, and their notation in `--testing-faults`.

use std::{fmt, str::FromStr, time::Duration};

use fastrand::Rng;

use super::fault::{Committed, Failure, Fault, InvalidFault, items, parse_delay, set_once};

/// The rate of a fault that always occurs. Rates count in millionths.
const ALWAYS: u32 = 1_000_000;
const ONE_PERCENT: u32 = ALWAYS / 100;

const DELAY_DEFAULT: Duration = Duration::from_millis(300);

/// The shares of requests that get each fault, such as `unknown=1%,conflict=5%,delay=10%:50ms,seed=7`. The
/// default is `none`.
///
/// The same seed and the same requests in the same order get the same faults.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FaultRates {
    /// In the order of [`Failure::all`]. A request gets at most one of them.
    failures: [u32; 5],
    /// Independent of the failures.
    delay_rate: u32,
    delay: Duration,
    seed: u64,
}

impl FaultRates {
    /// Whether no request gets a fault.
    pub fn is_empty(&self) -> bool {
        self.delay_rate == 0 && self.failures == [0; 5]
    }

    /// Returns the source of randomness before its first draw.
    pub fn random(&self) -> Rng {
        Rng::with_seed(self.seed)
    }

    /// Draws the fault of one request.
    pub fn draw(&self, random: &mut Rng) -> Fault {
        let is_delayed = random.u32(..ALWAYS) < self.delay_rate;
        let committed = match random.u8(..4) {
            0 => Committed::No,
            1 => Committed::Later,
            _ => Committed::Yes,
        };
        let (point, mut end) = (random.u32(..ALWAYS), 0);
        let mut failures = Failure::all(committed).into_iter().zip(self.failures);
        let failure = failures.find_map(|(failure, rate)| {
            end += rate;
            (point < end).then_some(failure)
        });
        Fault {
            delay: if is_delayed {
                self.delay
            } else {
                Duration::ZERO
            },
            failure,
        }
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the range is checked"
)]
fn parse_rate(name: &str, text: &str) -> Result<u32, InvalidFault> {
    let percent = text.strip_suffix('%').map(|number| number.trim().parse());
    if let Some(Ok(percent @ 0.0..=100.0)) = percent {
        return Ok((f64::from(ONE_PERCENT) * percent).round() as u32);
    }
    let length = if name == "delay" { ":300ms" } else { "" };
    Err(InvalidFault(format!(
        "{name} needs a rate from 0% to 100%, such as {name}=5%{length}"
    )))
}

impl FromStr for FaultRates {
    type Err = InvalidFault;

    fn from_str(text: &str) -> Result<Self, InvalidFault> {
        if text.trim() == "none" {
            return Ok(Self::default());
        }
        let names = Failure::all(Committed::Yes).map(Failure::name);
        let (mut failures, mut delay, mut seed) = ([None; 5], None, None);
        for (name, value) in items(text) {
            if let Some(index) = names.iter().position(|known| *known == name) {
                let what = format!("rate of {name}");
                set_once(&mut failures[index], parse_rate(name, value)?, &what)?;
            } else if name == "delay" {
                let (rate, time) = match value.split_once(':') {
                    Some((rate, time)) => (rate, parse_delay(time)?),
                    None => (value, DELAY_DEFAULT),
                };
                set_once(&mut delay, (parse_rate(name, rate)?, time), "delay")?;
            } else if name == "seed" {
                let number = value.parse();
                let number = number.map_err(|_| InvalidFault("seed is a whole number".into()))?;
                set_once(&mut seed, number, "seed")?;
            } else {
                return Err(InvalidFault(format!(
                    "{name:?} is no fault: use {} or delay, as in unknown=1%,conflict=5%,seed=7",
                    names.join(", ")
                )));
            }
        }
        let failures = failures.map(Option::unwrap_or_default);
        if failures.iter().sum::<u32>() > ALWAYS {
            let reason = "the rates besides delay add up to more than 100%";
            return Err(InvalidFault(reason.into()));
        }
        let (delay_rate, delay) = delay.unwrap_or_default();
        Ok(Self {
            failures,
            delay_rate,
            delay,
            seed: seed.unwrap_or_default(),
        })
    }
}

impl fmt::Display for FaultRates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = |rate| f64::from(rate) / f64::from(ONE_PERCENT);
        for (failure, rate) in Failure::all(Committed::Yes).into_iter().zip(self.failures) {
            if rate > 0 {
                write!(f, "{}={}%,", failure.name(), percent(rate))?;
            }
        }
        if self.delay_rate > 0 {
            let time = humantime::format_duration(self.delay);
            write!(f, "delay={}%:{time},", percent(self.delay_rate))?;
        }
        write!(f, "seed={}", self.seed)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn draw(rates: &str, count: usize) -> Vec<Fault> {
        let rates: FaultRates = rates.parse().expect(rates);
        let mut random = rates.random();
        (0..count).map(|_| rates.draw(&mut random)).collect()
    }

    #[test]
    fn faults_occur_at_their_rates() {
        let mut counts = BTreeMap::new();
        let faults = draw("unknown=1%,cut=20%,503=5%,delay=50%", 100_000);
        for name in faults.into_iter().flat_map(Fault::names) {
            *counts.entry(name).or_insert(0) += 1;
        }
        let percent = counts.into_iter().map(|(name, n)| (name, (n + 500) / 1000));
        assert_eq!(
            percent.collect::<Vec<_>>(),
            [("503", 5), ("cut", 20), ("delay", 50), ("unknown", 1)]
        );
    }

    #[test]
    fn the_seed_determines_the_faults() {
        assert_eq!(draw("cut=50%,seed=7", 50), draw("seed=7, cut=50%", 50));
        assert_ne!(draw("cut=50%,seed=7", 50), draw("cut=50%,seed=8", 50));
    }

    #[test]
    fn rates_survive_a_round_trip() {
        let text = "unknown=0.1%,conflict=99.9%,delay=100%:50ms,seed=7";
        assert_eq!(text.parse::<FaultRates>().expect(text).to_string(), text);
    }

    #[test]
    fn invalid_rates_name_the_remedy() {
        for (text, part) in [
            (
                "unkown=1%",
                "use unknown, timeout, cut, conflict, 503 or delay",
            ),
            ("cut=0.05", "such as cut=5%"),
            ("cut=-1%", "from 0% to 100%"),
            ("cut=NaN%", "from 0% to 100%"),
            ("delay=300ms", "delay=5%:300ms"),
            ("cut=60%,503=41%", "more than 100%"),
            ("cut=1%,cut=2%", "only one rate of cut"),
            ("seed=x", "whole number"),
        ] {
            let error = text.parse::<FaultRates>().expect_err(text).to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
