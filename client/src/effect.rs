//! The effect of a request, which decides whether it may be repeated.

/// The effect of a request on the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Changes nothing.
    Read,
    /// Repeating it may overwrite concurrent changes.
    Write,
    /// Carries an id, and the server runs it once. A renewal needs no id, because a second copy is harmless.
    IdempotentWrite,
}
