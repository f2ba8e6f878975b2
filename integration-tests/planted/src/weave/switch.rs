//! The switch of a woven function. This text is added to every woven module as `__planted`.

use ::std::{
    env, fs,
    io::Write as _,
    os::unix::process::parent_id,
    sync::atomic::{AtomicUsize, Ordering},
};

/// Which body a function runs in this process.
pub(super) struct Switch(AtomicUsize);

impl Switch {
    const UNKNOWN: usize = usize::MAX;

    pub(super) const fn new() -> Self {
        Self(AtomicUsize::new(Self::UNKNOWN))
    }

    /// Returns 0 for the original, or the position from 1 on of the first bug that is on.
    #[inline]
    pub(super) fn position(&self, site: &str, bugs: &[&str]) -> usize {
        match self.0.load(Ordering::Relaxed) {
            Self::UNKNOWN => self.look_up(site, bugs),
            known => known,
        }
    }

    #[cold]
    fn look_up(&self, site: &str, bugs: &[&str]) -> usize {
        if let Some(path) = variable("PLANTED_REACHED")
            && let Ok(mut file) = fs::File::options().append(true).open(path)
        {
            // One write, so that the lines of several processes do not mix.
            let _ = file.write_all([site, "\n"].concat().as_bytes());
        }
        let on = variable("PLANTED_BUG").unwrap_or_default();
        let index = bugs
            .iter()
            .position(|bug| on.split(',').any(|on| on == *bug));
        let position = index.map_or(0, |index| index + 1);
        self.0.store(position, Ordering::Relaxed);
        position
    }
}

/// A variable of this process, or of its parent: some tests start a program with an empty environment.
fn variable(name: &str) -> Option<String> {
    env::var(name).ok().or_else(|| {
        let all = fs::read(format!("/proc/{}/environ", parent_id())).ok()?;
        String::from_utf8_lossy(&all)
            .split('\0')
            .find_map(|entry| Some(entry.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
    })
}
