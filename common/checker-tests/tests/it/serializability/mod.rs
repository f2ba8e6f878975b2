//! Tests the serializability check with handwritten anomalies, a brute-force search, mutations and
//! recorded histories.

mod anomalies;
mod large_histories;
mod mutations;
mod oracle;
mod oracle_agrees;
mod random_histories;
mod ranges;
mod ranges_agree;
mod recorded;
