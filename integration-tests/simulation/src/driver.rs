//! Waiting in simulated time, for example for convergence.

use std::time::Duration;

/// The test's side of a run. It advances the simulation and checks the invariants.
pub trait Driver {
    /// Returns the simulated time since the start.
    fn now(&self) -> Duration;

    /// Runs the ticks between two checks of [`run_until`](Self::run_until).
    ///
    /// # Errors
    ///
    /// An invariant is violated.
    fn advance(&mut self) -> Result<(), String>;

    /// Advances until `find_obstacle` returns `None`.
    ///
    /// # Errors
    ///
    /// An invariant is violated, or an obstacle remains after `deadline`. The error then consists of
    /// `failure` and that obstacle.
    fn run_until(
        &mut self,
        deadline: Duration,
        failure: &str,
        mut find_obstacle: impl FnMut(&mut Self) -> Option<String>,
    ) -> Result<(), String> {
        while let Some(obstacle) = find_obstacle(self) {
            if self.now() > deadline {
                return Err(format!("{failure}: {obstacle}"));
            }
            self.advance()?;
        }
        Ok(())
    }
}
