//! The scopes of a client's locks. Each write in the scope of a lock carries the lock's check.
//!
//! The scope of a lock is the task that owns the lock, and any work that [runs under](Guard::enclose) the lock.

use std::{
    sync::Arc,
    thread::{self, ThreadId},
};

use tokio::{sync::watch, task};
use trandb_common::{Key, SessionId, Version};

use crate::{keeper::InFlight, mutex::Mutex};

tokio::task_local! {
    /// The locks under which the current future runs.
    static ENCLOSING: Vec<Arc<Guard>>;
}

/// The state that a lock shares with the writes in its scope.
#[derive(Debug)]
pub(crate) struct Guard {
    pub(crate) key: Key,
    pub(crate) version: Version,
    session: Option<SessionId>,
    pub(crate) owner: Mutex<Option<Owner>>,
    /// Whether the server has reported the key gone or replaced. The lock's lease may outlast that.
    pub(crate) is_lost: watch::Sender<bool>,
    pub(crate) writes: InFlight,
}

/// A task, or else the thread of a `block_on`, such as that of `#[tokio::main]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    Task(task::Id),
    Thread(ThreadId),
}

/// A lock of another process, which guards all writes of a client.
#[derive(Debug, Clone)]
pub(crate) struct InheritedLock {
    pub(crate) key: Key,
    pub(crate) version: Version,
    /// The only database whose writes the lock guards. `None` stands for all databases.
    pub(crate) database: Option<String>,
}

/// The guards of a client's locks, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Guards(Mutex<Vec<Arc<Guard>>>);

impl Owner {
    pub(crate) fn current() -> Self {
        task::try_id().map_or_else(|| Self::Thread(thread::current().id()), Self::Task)
    }
}

impl Guard {
    /// Creates a guard that the current task owns.
    pub(crate) fn new(key: Key, version: Version, session: Option<SessionId>) -> Arc<Self> {
        Arc::new(Self {
            key,
            version,
            session,
            owner: Mutex::new(Some(Owner::current())),
            is_lost: watch::Sender::new(false),
            writes: InFlight::default(),
        })
    }

    /// Runs `work` in the lock's scope.
    pub(crate) async fn enclose<T>(self: &Arc<Self>, work: impl Future<Output = T>) -> T {
        let mut guards = ENCLOSING.try_with(Vec::clone).unwrap_or_default();
        guards.push(Arc::clone(self));
        ENCLOSING.scope(guards, work).await
    }

    fn is_owned(&self) -> bool {
        *self.owner.lock() == Some(Owner::current())
    }

    fn encloses_caller(self: &Arc<Self>) -> bool {
        ENCLOSING.try_with(|all| all.iter().any(|it| Arc::ptr_eq(it, self))) == Ok(true)
    }
}

impl Guards {
    pub(crate) fn add(&self, guard: &Arc<Guard>) {
        self.0.lock().push(Arc::clone(guard));
    }

    pub(crate) fn remove(&self, guard: &Arc<Guard>) {
        self.0.lock().retain(|it| !Arc::ptr_eq(it, guard));
    }

    /// Takes the caller's task out of the scopes of a session's locks. Other tasks stay guarded, since they may not
    /// know that the session ends.
    pub(crate) fn disown_locks_of(&self, session: SessionId) {
        for guard in self.0.lock().iter() {
            if guard.session == Some(session) && guard.is_owned() {
                *guard.owner.lock() = None;
            }
        }
    }

    /// Returns the guards in whose scope the caller runs.
    pub(crate) fn of_caller(&self) -> Vec<Arc<Guard>> {
        let all = self.0.lock();
        let guards = all
            .iter()
            .filter(|it| it.is_owned() || it.encloses_caller());
        guards.cloned().collect()
    }
}
