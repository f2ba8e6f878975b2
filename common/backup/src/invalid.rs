//! The defects of files.

/// The reason why bytes are not a complete backup. Each message continues a file's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidBackup {
    /// The bytes begin like another kind of file.
    #[error("is not a backup: {0}")]
    OtherFile(&'static str),
    /// The format has a later number.
    #[error("has a newer format: use the release of TranDB that wrote it")]
    NewerFormat,
    /// The frame at this offset is invalid.
    #[error("is damaged in the block at byte {0}")]
    Damaged(u64),
    /// The bytes end too early, at this offset.
    #[error("is incomplete: it ends at byte {0}")]
    Incomplete(u64),
}
