//! The trace of a run. Its hash compares runs, and its last lines explain a violation.

use std::{
    collections::VecDeque,
    fmt::{self, Write as _},
};

use twox_hash::XxHash3_64;

/// A log of events: a hash of all, and the text of the latest.
pub(crate) struct Trace {
    hash: u64,
    lines: VecDeque<String>,
    /// Whether events are printed immediately.
    pub(crate) is_printed: bool,
}

impl Default for Trace {
    fn default() -> Self {
        Self {
            hash: 0,
            lines: VecDeque::new(),
            is_printed: std::env::var_os("TRANDB_TRACE").is_some(),
        }
    }
}

impl Trace {
    const LINES_MAX: usize = 200;

    pub(crate) fn add(&mut self, line: fmt::Arguments<'_>) {
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = text.write_fmt(line);
        self.hash = XxHash3_64::oneshot_with_seed(self.hash, text.as_bytes());
        if self.is_printed {
            println!("{text}");
        }
        if self.lines.len() == Self::LINES_MAX {
            self.lines.pop_front();
        }
        self.lines.push_back(text);
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the latest lines, followed by `violation`.
    pub(crate) fn explain(&self, violation: &str) -> String {
        let lines: Vec<&str> = self.lines.iter().map(String::as_str).collect();
        format!("{}\n\n{violation}", lines.join("\n"))
    }
}
