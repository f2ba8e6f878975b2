//! The file of the shell's history. The shell works without it, for example with a read-only home folder.

use std::{env, fs, path::PathBuf};

use rustyline::{
    Config,
    history::{FileHistory, History as _},
};

/// A token of `trandb token new` has this prefix, and then this many characters of base64.
const TOKEN_PREFIX: &str = "trandb_";
const TOKEN_CHARACTERS: usize = 32;

pub(super) struct HistoryFile {
    path: PathBuf,
    config: Config,
}

impl HistoryFile {
    /// Finds the file, and creates its folder.
    pub(super) fn locate(config: Config) -> Option<Self> {
        let state = env::var_os("XDG_STATE_HOME")
            .map(PathBuf::from)
            .filter(|folder| folder.is_absolute());
        let folder = state
            .or_else(|| Some(env::home_dir()?.join(".local/state")))?
            .join("trandb");
        fs::create_dir_all(&folder).ok()?;
        let path = folder.join("history");
        Some(Self { path, config })
    }

    pub(super) fn load(&self) -> FileHistory {
        let mut history = FileHistory::with_config(&self.config);
        let _ = history.load(&self.path);
        history
    }

    /// Appends `line`, unless it contains a credential.
    pub(super) fn append(&self, line: &str) {
        if !has_token(line) && !has_url_with_user(line) {
            let mut history = self.load();
            let _ = history.add(line).and_then(|_| history.append(&self.path));
        }
    }
}

fn has_token(line: &str) -> bool {
    let is_base64 = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let is_token = |rest: &str| rest.chars().take_while(is_base64).count() >= TOKEN_CHARACTERS;
    line.contains("--token")
        || line.contains("TRANDB_TOKEN")
        || line.split(TOKEN_PREFIX).skip(1).any(is_token)
}

/// Finds a URL such as `redis://user:password@host`.
fn has_url_with_user(line: &str) -> bool {
    let mut urls = line
        .split_whitespace()
        .filter_map(|word| word.split_once("://"));
    urls.any(|(_scheme, rest)| rest.contains('@'))
}
