//! The gauges in a response of `/metrics`.

/// Metrics in the Prometheus text format, as a TranDB server writes them.
#[derive(Debug)]
pub(crate) struct Metrics(pub(crate) String);

impl Metrics {
    /// Returns the samples of `trandb_{name}`: the value of the first label, and the number rounded down.
    pub(super) fn samples<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, u64)> {
        self.0.lines().filter_map(move |line| {
            let rest = line.strip_prefix("trandb_")?.strip_prefix(name)?;
            let (labels, number) = rest.rsplit_once(' ')?;
            let label = match labels {
                "" => "",
                _ => labels.strip_prefix('{')?.split('"').nth(1)?,
            };
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "the cast rounds down and saturates"
            )]
            let number = number.parse::<f64>().ok()? as u64;
            Some((label, number))
        })
    }

    /// Returns the number of `process_{name}`, rounded down.
    pub(super) fn of_process(&self, name: &str) -> Option<u64> {
        let start = format!("process_{name} ");
        let number = self.0.lines().find_map(|it| it.strip_prefix(&start))?;
        number.split('.').next()?.parse().ok()
    }

    /// Returns the number of a metric without labels.
    pub(crate) fn get(&self, name: &str) -> Option<u64> {
        self.samples(name).next().map(|(_, number)| number)
    }
}
