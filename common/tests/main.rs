//! The tests of the types that cross process boundaries.

mod properties;
mod ranges;
mod transaction;
mod whole_numbers;
