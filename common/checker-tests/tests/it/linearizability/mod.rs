//! Tests the linearizability check against a brute-force oracle, a published checker and
//! handwritten histories.

mod appends;
mod cases;
mod evidence;
mod generate;
mod limits;
mod mutations;
mod oracle_agrees;
mod second_opinion;
mod stream;
mod unique_values;
