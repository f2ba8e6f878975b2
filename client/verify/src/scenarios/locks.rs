//! Locks: a key with a time to live, taken if it is absent, and renewed or released by its version.
//!
//! An acknowledged acquisition or renewal is a *lease* from its call for the time to live. Every
//! write is conditional, so a delayed one from before the lease cannot end it. A renewal with an
//! unknown outcome can only prolong it. A release that may have happened ends it.
//!
//! A jump of the store's time shows only in a lease that began shortly before it, and is shorter
//! than the jump or left to run out. So there are locks of many lengths, and half of them are renewed
//! all the time, also after an outage has outlasted their lease.

use std::time::Duration;

use futures_util::future::join;

use super::{
    Checked, is_within_ttl,
    requester::{Reply, Requester},
    seconds_between,
};
use crate::{Anomaly, Check, Entry, Error, Write, history::Record};

/// The seconds of the locks that are renewed and released.
const RENEWED: [u64; 7] = [2, 2, 4, 8, 15, 30, 60];

/// The seconds of the locks that are left to run out.
const ABANDONED: [u64; 7] = [2, 5, 15, 30, 60, 180, 600];

pub(super) const TASKS: usize = RENEWED.len() + ABANDONED.len();

/// The time after a lease in which contenders wait for the lock to expire. Then it is renewed.
const TAKEOVER_TIME: Duration = Duration::from_secs(2);

struct Lease {
    /// The acknowledged acquisition or renewal.
    write: Record,
    version: String,
    /// Whether no renewal with an unknown outcome may have replaced the version.
    is_version_certain: bool,
}

struct Lock<'a> {
    requester: Requester<'a>,
    rival: Requester<'a>,
    name: String,
    ttl: Duration,
    lease: Option<Lease>,
    /// The lease that the latest renewal has replaced, and that renewal.
    replaced: Option<(Lease, Record)>,
    writes: u64,
}

pub(super) async fn run(mut requester: Requester<'_>, task: usize) -> Checked {
    let is_renewed = task < RENEWED.len();
    let seconds = [RENEWED, ABANDONED].concat()[task];
    let mut lock = Lock {
        rival: requester.partner(),
        requester,
        name: format!("{task}-{seconds}s"),
        ttl: Duration::from_secs(seconds),
        lease: None,
        replaced: None,
        writes: 0,
    };
    loop {
        lock.step(is_renewed).await?;
        if !lock.requester.next_trial().await {
            break;
        }
    }
    lock.requester.wait_for_end().await;
    let (read, entry) = lock.requester.get_surely(&lock.name).await;
    lock.judge_read(&read, entry.as_ref())
}

impl Lock<'_> {
    async fn step(&mut self, is_renewed: bool) -> Checked {
        let now = self.requester.context.clock.now().elapsed;
        let Some(lease) = &self.lease else {
            return self.recover().await;
        };
        let end = lease.write.call.elapsed + self.ttl;
        if now > end + TAKEOVER_TIME || !lease.is_version_certain {
            return self.recover().await;
        }
        if now > end {
            return self.race().await;
        }
        let version = lease.version.clone();
        match self.requester.rng.u8(..100) {
            0..45 if is_renewed => self.renew(version).await,
            45..50 if is_renewed => self.release(version).await,
            50..55 => self.use_replaced_version().await,
            _ => self.contend().await,
        }
    }

    /// Gets a lease on a lock in an unknown state.
    async fn recover(&mut self) -> Checked {
        let Reply { record, result } = self.requester.read(std::slice::from_ref(&self.name)).await;
        let Ok(mut entries) = result else {
            return Ok(());
        };
        let entry = entries.pop().flatten();
        self.judge_read(&record, entry.as_ref())?;
        match entry {
            Some(entry) => self.renew(entry.version).await,
            None => self.race().await,
        }
    }

    /// Tries to take the lock from its holder.
    async fn contend(&mut self) -> Checked {
        let (check, value) = (Some(self.check(None)), self.next_value());
        let reply = self.rival.put_expiring(check, &self.name, value, self.ttl);
        let reply = reply.await;
        if let Some(lease) = self.judge_acquisition(reply)? {
            self.lease = Some(lease);
        }
        Ok(())
    }

    /// Lets two clients try to take a lock that may be free.
    async fn race(&mut self) -> Checked {
        let (check, values) = (
            Some(self.check(None)),
            [self.next_value(), self.next_value()],
        );
        let (name, ttl) = (&self.name, self.ttl);
        let first = self
            .requester
            .put_expiring(check.clone(), name, values[0], ttl);
        let second = self.rival.put_expiring(check, name, values[1], ttl);
        let (first, second) = join(first, second).await;
        match (
            self.judge_acquisition(first)?,
            self.judge_acquisition(second)?,
        ) {
            (None, None) => Ok(()),
            (Some(winner), None) | (None, Some(winner)) => {
                self.lease = Some(winner);
                self.contend().await
            }
            (Some(Lease { write: a, .. }), Some(Lease { write: b, .. })) => {
                // Slow requests may have held the lock one after the other, in either order.
                self.lease = None;
                if is_within_ttl(&a, ttl, &b) && is_within_ttl(&b, ttl, &a) {
                    return Err(self.anomaly("second-holder", "got a second holder", &a, &b));
                }
                Ok(())
            }
        }
    }

    async fn renew(&mut self, version: String) -> Checked {
        let (check, value) = (Some(self.check(Some(version))), self.next_value());
        let reply = self
            .requester
            .put_expiring(check, &self.name, value, self.ttl);
        let Reply { record, result } = reply.await;
        match result {
            Ok(version) => {
                let previous = self.lease.replace(Lease::new(record.clone(), version));
                self.replaced = previous.map(|lease| (lease, record));
            }
            Err(Error::Conflict) => return self.judge_conflict(&record),
            Err(Error::Unknown(_)) => {
                if let Some(lease) = &mut self.lease {
                    lease.is_version_certain = false;
                }
            }
            Err(Error::Failed(_) | Error::Refused(_)) => {}
        }
        Ok(())
    }

    async fn release(&mut self, version: String) -> Checked {
        let Reply { record, result } = self.delete(version).await;
        match result {
            Ok(()) | Err(Error::Unknown(_)) => self.lease = None,
            Err(Error::Conflict) => return self.judge_conflict(&record),
            Err(Error::Failed(_) | Error::Refused(_)) => {}
        }
        Ok(())
    }

    /// Releases the lock as a former holder would, which must fail.
    async fn use_replaced_version(&mut self) -> Checked {
        let Some((former, renewal)) = self.replaced.take() else {
            return self.contend().await;
        };
        let Reply { record, result } = self.delete(former.version).await;
        if result.is_err() {
            return Ok(());
        }
        let sentence = format!("the lock {} was released by a replaced version", self.name);
        let steps = [&former.write, &renewal, &record];
        Err(self.requester.anomaly("stale-release", sentence, &steps))
    }

    async fn delete(&mut self, version: String) -> Reply<()> {
        let (check, delete) = (self.check(Some(version)), Write::delete(self.name.clone()));
        self.requester.commit(Some(check), &[delete]).await
    }

    /// Returns the lease of a successful acquisition.
    fn judge_acquisition(&self, reply: Reply<String>) -> Checked<Option<Lease>> {
        let Reply { record, result } = reply;
        match (result, self.lease_during(&record)) {
            (Ok(_), Some(Lease { write, .. })) => {
                Err(self.anomaly("second-holder", "got a second holder", write, &record))
            }
            (Ok(version), None) => Ok(Some(Lease::new(record, version))),
            (Err(Error::Conflict), Some(_)) => {
                self.requester.mark_exercised();
                Ok(None)
            }
            (Err(_), _) => Ok(None),
        }
    }

    /// Judges a renewal or release that was refused for its version.
    fn judge_conflict(&mut self, record: &Record) -> Checked {
        let lease = self.lease_during(record);
        if let Some(Lease { write, .. }) = lease.filter(|lease| lease.is_version_certain) {
            return Err(self.anomaly("lost-lock", "refused its holder", write, record));
        }
        if let Some(lease) = &mut self.lease {
            lease.is_version_certain = false;
        }
        Ok(())
    }

    fn judge_read(&self, read: &Record, entry: Option<&Entry>) -> Checked {
        let Some(lease) = self.lease_during(read) else {
            return Ok(());
        };
        if entry.is_some_and(|entry| !lease.is_version_certain || entry.version == lease.version) {
            return Ok(());
        }
        Err(self.anomaly("lost-lock", "lost its holder", &lease.write, read))
    }

    /// Returns the lease if it lasted until `record` returned.
    fn lease_during(&self, record: &Record) -> Option<&Lease> {
        let lease = self.lease.as_ref();
        lease.filter(|lease| is_within_ttl(&lease.write, self.ttl, record))
    }

    fn anomaly(&self, name: &str, event: &str, write: &Record, later: &Record) -> Box<Anomaly> {
        let (ttl, seconds) = (self.ttl.as_secs(), seconds_between(write, later));
        let sentence = format!("a lock of {ttl} s {event} after {seconds:.1} s");
        self.requester.anomaly(name, sentence, &[write, later])
    }

    fn check(&self, version: Option<String>) -> Check {
        let key = self.name.clone();
        Check { key, version }
    }

    fn next_value(&mut self) -> u64 {
        self.writes += 1;
        self.writes
    }
}

impl Lease {
    fn new(write: Record, version: String) -> Self {
        Self {
            write,
            version,
            is_version_certain: true,
        }
    }
}
