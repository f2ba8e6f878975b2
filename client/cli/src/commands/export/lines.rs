//! The output of an export, and its progress.

use std::{
    fs::File,
    io::{ErrorKind, Write as _},
    path::{Path, PathBuf},
};

use flate2::{Compression, write::GzEncoder};
use trandb_archive::is_bookkeeping;
use trandb_client::{Key, Ttl};
use trandb_common::export::{Records, Text};

use crate::{
    commands::is_lasting,
    failure::{Failure, Refusal},
    io::{
        export_format,
        output::Output,
        progress::{KeyProgress, Totals, format_key_count},
    },
};

pub(super) struct Lines {
    output: Output,
    /// Compresses the lines for a file named `*.gz`. Its buffer is emptied after each line.
    gzip: Option<GzEncoder<Vec<u8>>>,
    /// The file that appears, or is replaced, at the end.
    replaced: Option<PathBuf>,
    progress: KeyProgress,
    /// The last key written.
    last: Option<Key>,
    /// Whether a key was written that is not the record of a restore or a mirror.
    has_data: bool,
    /// Whether such a key has no time to live.
    has_lasting_data: bool,
    line: Vec<u8>,
}

impl Lines {
    /// Opens the file at `path`, or standard output without a path and for `-`.
    pub(super) fn open(path: Option<&Path>) -> Result<Self, Failure> {
        let output = Output::open(path)?;
        let is_gzip = path
            .and_then(Path::extension)
            .is_some_and(|it| it.eq_ignore_ascii_case("gz"));
        Ok(Self {
            gzip: is_gzip.then(|| GzEncoder::new(Vec::new(), Compression::default())),
            replaced: path
                .filter(|_| output.appears_at_the_end())
                .map(Path::to_owned),
            // On a terminal the lines are the progress.
            progress: KeyProgress::new(None, output.is_terminal()),
            output,
            last: None,
            has_data: false,
            has_lasting_data: false,
            line: Vec::new(),
        })
    }

    /// Whether the output is a file that appears, or is replaced, at the end.
    pub(super) fn replaces_file(&self) -> bool {
        self.replaced.is_some()
    }

    pub(super) fn write(
        &mut self,
        key: Key,
        value: &[u8],
        ttl: Option<Ttl>,
    ) -> Result<(), Failure> {
        self.line.clear();
        export_format::append(&mut self.line, &key, value, ttl)
            .map_err(|error| Failure::internal(&error))?;
        if let Some(gzip) = &mut self.gzip {
            gzip.write_all(&self.line)
                .map_err(|error| Failure::internal(&error))?;
            self.output.write(gzip.get_ref())?;
            gzip.get_mut().clear();
        } else {
            self.output.write(&self.line)?;
        }
        self.progress.count_key(value.len() as u64);
        self.progress.advance_bar(value.len() as u64);
        self.has_data |= !is_bookkeeping(&key);
        self.has_lasting_data |= is_lasting(&key, ttl);
        self.last = Some(key);
        Ok(())
    }

    /// Completes the output. Returns the number of keys, and the totals.
    pub(super) fn finish(mut self) -> Result<(u64, Totals), Failure> {
        self.progress.clear();
        if let Some(path) = self
            .replaced
            .filter(|path| !self.has_lasting_data && is_last_copy(path, self.has_data))
        {
            let what = format!(
                "nothing was exported: there are no lasting keys, and {} may be their last copy",
                path.display()
            );
            return Err(Failure::refused(Refusal::LastCopy, what)
                .with_hint("name another file, or remove it"));
        }
        if let Some(gzip) = self.gzip {
            let rest = gzip.finish().map_err(|error| Failure::internal(&error))?;
            self.output.write(&rest)?;
        }
        self.output.finish()?;
        Ok((self.progress.keys(), self.progress.totals()))
    }

    /// Removes the bar, and adds the state of the output to `failure`.
    pub(super) fn fail(&self, failure: Failure) -> Failure {
        self.progress.clear();
        match (&self.replaced, &self.last) {
            (Some(path), _) => failure.with_hint(format!("{} is left as it was", path.display())),
            (None, Some(key)) => {
                let keys = format_key_count(self.progress.keys());
                failure.with_hint(format!(
                    "{keys} exported, up to {key:?}: the output is incomplete"
                ))
            }
            (None, None) => failure.with_hint("no key is exported"),
        }
    }
}

/// Returns whether the file at `path` has more than an export without lasting keys, which may have `expiring` ones.
fn is_last_copy(path: &Path, has_expiring: bool) -> bool {
    // A file that cannot be read may still have keys.
    match File::open(path).and_then(Text::new) {
        Ok(text) => Records::new(text.reader, 1).any(|read| {
            !has_expiring
                || read
                    .ok()
                    .is_none_or(|it| is_lasting(&it.record.key, it.record.ttl))
        }),
        Err(error) => error.kind() != ErrorKind::NotFound,
    }
}
