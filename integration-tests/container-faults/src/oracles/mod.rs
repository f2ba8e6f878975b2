//! The judgements that `trandb-verify` cannot make, since they need the operator's rights or outlast its runs.

pub(crate) mod backups;
pub(crate) mod copies;
pub(crate) mod health;
pub(crate) mod ledger;
