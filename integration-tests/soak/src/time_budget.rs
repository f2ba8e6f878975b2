//! Division of the total time among the layers.

/// A test layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layer {
    Step,
    Simulation,
    Programs,
    Sockets,
    Cluster,
    Interleavings,
    Fuzz,
    Contract,
    ContainerFaults,
}

/// Time budget of a layer.
#[derive(Debug, Clone, Copy)]
enum Budget {
    /// Share of the time that remains after the `Once` layers.
    Weight(u64),
    /// Like `Weight`, but runs only if its share is at least [`LONG_SECONDS_MIN`].
    Long(u64),
    /// Takes about this many seconds. Runs if it fits, with earlier such layers, into a third of the total.
    Once(u64),
}

const LONG_SECONDS_MIN: u64 = 60;

/// Layers in the order in which they run. An hour has room for all of them.
const LAYERS: &[(Layer, &str, Budget)] = &[
    (Layer::Step, "step", Budget::Weight(1)),
    (Layer::Simulation, "simulation", Budget::Weight(2)),
    (Layer::Programs, "programs", Budget::Weight(3)),
    (Layer::Sockets, "sockets", Budget::Weight(1)),
    (Layer::Cluster, "cluster", Budget::Weight(3)),
    (Layer::Interleavings, "interleavings", Budget::Weight(2)),
    (Layer::Fuzz, "fuzz", Budget::Weight(3)),
    (Layer::Contract, "contract", Budget::Once(60)),
    (Layer::ContainerFaults, "container-faults", Budget::Long(5)),
];

/// A layer with its share of the time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Share {
    pub(crate) layer: Layer,
    pub(crate) name: &'static str,
    /// Seconds, or the reason for skipping the layer.
    pub(crate) seconds: Result<u64, String>,
}

/// Returns the names of all layers.
pub(crate) fn layer_names() -> Vec<&'static str> {
    LAYERS.iter().map(|(_, name, _)| *name).collect()
}

/// Divides the time among the layers named in `only`, or among all if it is empty. A named layer runs however
/// short the time is.
pub(crate) fn allocate(seconds: u64, only: &[String]) -> Vec<Share> {
    let is_named = |name: &str| only.iter().any(|named| named == name);
    let layers = LAYERS
        .iter()
        .filter(|(_, name, _)| only.is_empty() || is_named(name));
    let layers: Vec<_> = layers.copied().collect();
    let third = seconds / 3;
    let mut left = third;
    let mut shares: Vec<Share> = Vec::new();
    for &(layer, name, budget) in &layers {
        let seconds = match budget {
            Budget::Weight(_) | Budget::Long(_) => Ok(0),
            Budget::Once(needs) if needs <= left || is_named(name) => {
                left = left.saturating_sub(needs);
                Ok(needs)
            }
            Budget::Once(needs) => Err(format!(
                "needs {needs} s, but only {left} s remain for layers that run once"
            )),
        };
        shares.push(Share {
            layer,
            name,
            seconds,
        });
    }
    let rest = seconds - (third - left);
    let mut weights: u64 = layers.iter().map(|(_, _, budget)| budget.weight()).sum();
    for (share, &(_, name, budget)) in shares.iter_mut().zip(&layers) {
        if let Budget::Long(weight) = budget
            && let own = rest * weight / weights
            && own < LONG_SECONDS_MIN
            && !is_named(name)
        {
            share.seconds = Err(format!(
                "needs {LONG_SECONDS_MIN} s, but its share is {own} s"
            ));
            weights -= weight;
        }
    }
    for (share, (_, _, budget)) in shares.iter_mut().zip(&layers) {
        if share.seconds.is_ok() && budget.weight() > 0 {
            share.seconds = Ok((rest * budget.weight() / weights).max(1));
        }
    }
    shares
}

impl Budget {
    fn weight(self) -> u64 {
        match self {
            Self::Weight(weight) | Self::Long(weight) => weight,
            Self::Once(_) => 0,
        }
    }
}

/// Returns the seconds per part when `workers` process `parts` in parallel.
pub(crate) fn seconds_per_part(seconds: u64, workers: usize, parts: usize) -> u64 {
    (seconds * workers.min(parts) as u64 / parts.max(1) as u64).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds_of(shares: &[Share], layer: Layer) -> Option<u64> {
        let share = shares.iter().find(|share| share.layer == layer);
        share.and_then(|share| share.seconds.clone().ok())
    }

    #[test]
    fn allocation_uses_the_whole_time() {
        for seconds in [12, 60, 179, 180, 240, 539, 540, 3_600, 1_000_000] {
            let shares = allocate(seconds, &[]);
            let given: u64 = shares.iter().filter_map(|s| s.seconds.as_ref().ok()).sum();
            assert!(given <= seconds, "{seconds}: {shares:?}");
            assert!(
                seconds - given < shares.len() as u64,
                "{seconds}: {shares:?}"
            );
        }
    }

    #[test]
    fn short_runs_skip_expensive_layers() {
        let shares = allocate(60, &[]);
        assert_eq!(seconds_of(&shares, Layer::Programs), Some(12));
        assert_eq!(seconds_of(&shares, Layer::Step), Some(4));
        assert_eq!(seconds_of(&shares, Layer::ContainerFaults), None);
        let contract = shares.iter().find(|share| share.layer == Layer::Contract);
        let reason = contract.expect("a layer").seconds.clone();
        assert_eq!(
            reason.expect_err("too little time"),
            "needs 60 s, but only 20 s remain for layers that run once"
        );
        assert!(allocate(0, &[]).iter().all(|share| share.seconds != Ok(0)));
    }

    #[test]
    fn once_layers_fit_into_a_third() {
        assert_eq!(seconds_of(&allocate(179, &[]), Layer::Contract), None);
        assert_eq!(seconds_of(&allocate(180, &[]), Layer::Contract), Some(60));
        assert_eq!(seconds_of(&allocate(560, &[]), Layer::Programs), Some(75));
    }

    #[test]
    fn an_hour_runs_every_layer() {
        let shares = allocate(3_600, &[]);
        assert!(
            shares.iter().all(|share| share.seconds.is_ok()),
            "{shares:?}"
        );
    }

    #[test]
    fn named_layers_run_alone_in_any_time() {
        let given = |seconds, only: [&str; 2]| -> Vec<_> {
            let shares = allocate(seconds, &only.map(str::to_owned));
            shares.into_iter().map(|share| share.seconds).collect()
        };
        assert_eq!(given(9, ["contract", "container-faults"]), [Ok(60), Ok(6)]);
        assert_eq!(given(60, ["step", "programs"]), [Ok(15), Ok(45)]);
    }

    #[test]
    fn workers_share_the_time() {
        assert_eq!(seconds_per_part(60, 2, 12), 10);
        assert_eq!(seconds_per_part(60, 8, 2), 60);
        assert_eq!(seconds_per_part(3, 2, 13), 1);
        assert_eq!(seconds_per_part(3, 2, 0), 1);
    }
}
