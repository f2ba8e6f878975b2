//! Checks that a running store keeps its consistency guarantees.
