//! A program of the whole API, whose calls the bytes decide, against the reference model.

use trandb_integration_tests::{
    programs::scenario_of_bytes, runner::run_simulated, validate::validate,
};

/// Runs one program on a service in simulated time, with the faults that its first byte draws.
pub fn program(data: &[u8]) {
    if let Err(failure) = validate(&run_simulated(&scenario_of_bytes(data))) {
        panic!("{}\n{:#?}", failure.scenario, failure.evidence);
    }
}
