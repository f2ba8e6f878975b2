//! A TranDB server in a container, for tests.
