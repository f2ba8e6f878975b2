//! The tests of the database over the shards of one process.

mod data_format;
mod transactions;
