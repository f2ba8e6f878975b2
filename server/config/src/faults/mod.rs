//! The faults of the test double and their notation. `docs/building/test-double.md` describes them.

mod fault;
mod rates;

pub use self::{
    fault::{Committed, Failure, Fault, InvalidFault},
    rates::FaultRates,
};
