//! The formats of histories and their names.

use std::{fmt, str::FromStr};

/// The format of a history. `docs/reference/histories.md` describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Format {
    /// TranDB's format: one JSON object per line.
    JsonLines,
    /// Jepsen operations as a JSON array.
    Json,
    /// Jepsen operations as EDN maps, in sequence or in one vector or list.
    Edn,
    /// Jepsen's log of etcd from 2014.
    Log,
    /// Porcupine's key-value histories: EDN maps with a `:key`.
    Porcupine,
    /// One JSON object `{session, txn, ops}` per line: committed transactions without times.
    Sessions,
    /// Jepsen's `history.txt` and console logs.
    Text,
}

impl Format {
    /// All formats, in the order of the documentation.
    pub const ALL: [Self; 7] = [
        Self::JsonLines,
        Self::Json,
        Self::Edn,
        Self::Log,
        Self::Porcupine,
        Self::Sessions,
        Self::Text,
    ];

    /// Returns the name used on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::JsonLines => "jsonl",
            Self::Json => "json",
            Self::Edn => "edn",
            Self::Log => "log",
            Self::Porcupine => "porcupine",
            Self::Sessions => "sessions",
            Self::Text => "text",
        }
    }

    /// Returns whether a process may continue after an `info`. TranDB's format requires a new
    /// process number instead.
    pub fn lets_processes_come_back(self) -> bool {
        self != Self::JsonLines
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Format {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|format| format.name() == name);
        found.ok_or_else(|| format!("unknown format `{name}`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_names_round_trip() {
        for format in Format::ALL {
            assert_eq!(format.name().parse(), Ok(format));
        }
    }
}
