//! The input and output that commands share: files, standard streams and the terminal.

pub(super) mod escape;
pub mod export_format;
pub mod input;
pub(super) mod interrupt;
pub(super) mod json;
pub(super) mod output;
pub(super) mod print;
pub(super) mod progress;
pub(super) mod source;
pub(super) mod table;
pub(super) mod text;
pub(super) mod words;
