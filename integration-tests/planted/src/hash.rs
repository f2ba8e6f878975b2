//! A hash for names that are stored between runs.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

/// The same in every run of programs from the same toolchain.
pub(crate) fn stable_hash(value: &impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
