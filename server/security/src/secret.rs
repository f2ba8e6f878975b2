//! A secret that the operator gives as text or as a file.

use std::{fmt, path::PathBuf};

use anyhow::ensure;

use crate::reload::TextFile;

/// The fewest characters of a secret.
const LENGTH_MIN: usize = 16;

/// The source of a secret.
#[derive(Clone, PartialEq, Eq)]
pub enum Secret {
    /// The secret itself.
    Text(String),
    /// A file with the secret, which is reloaded when it changes.
    File(PathBuf),
}

impl Secret {
    /// Returns the file to follow, if there is one.
    pub(crate) fn path(&self) -> Option<PathBuf> {
        match self {
            Self::Text(_) => None,
            Self::File(path) => Some(path.clone()),
        }
    }

    /// Returns the text of the secret. `files` ends with the file of its [`path`](Self::path).
    pub(crate) fn text<'a>(&'a self, files: &'a [TextFile]) -> &'a str {
        match self {
            Self::Text(text) => text,
            Self::File(_) => files.last().map_or("", |file| file.text.trim()),
        }
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Secret").field(&self.path()).finish()
    }
}

/// Refuses a secret that is short, or that a header could not carry. `name` says what it is for.
pub(crate) fn check(name: &str, secret: &str) -> anyhow::Result<()> {
    ensure!(
        secret.len() >= LENGTH_MIN && secret.bytes().all(|byte| byte.is_ascii_graphic()),
        "{name} needs at least {LENGTH_MIN} characters of ASCII, without spaces: create one with \
         `openssl rand -hex 24`"
    );
    Ok(())
}
