//! The tokens of a server under test, and the calls that each may make.

use crate::api::{
    Call, Check, Query, Range, Read, Session, Token, Transaction, WatchRequest, Write,
};

/// The token with the right `admin`.
pub static ADMIN: Token = Token {
    name: "admin",
    read: &[""],
    write: &[""],
};

/// A token that the server does not know.
pub static STRANGER: Token = Token {
    name: "stranger",
    read: &[],
    write: &[],
};

/// The tokens that the server knows.
pub static TOKENS: [&Token; 6] = [
    &ADMIN,
    &Token {
        name: "application",
        read: &["w/"],
        write: &["w/"],
    },
    &Token {
        name: "reader",
        read: &["w/"],
        write: &[],
    },
    &Token {
        name: "writer",
        read: &[],
        write: &["w/"],
    },
    &Token {
        name: "tenant",
        read: &["w/a/", "w/n/"],
        write: &["w/a/", "w/b/"],
    },
    &Token {
        name: "monitor",
        read: &[],
        write: &[],
    },
];

impl WatchRequest {
    /// The status of the response, if the token may not make this request.
    pub fn refusal(&self) -> Option<u16> {
        let token = self.token?;
        token.refusal_unless(token.reads(&self.keys.prefix))
    }
}

impl Token {
    /// Whether the token has the right `admin`.
    pub fn is_admin(&self) -> bool {
        *self == ADMIN
    }

    /// The status of the response to a call that the token may not make.
    pub fn refusal(&self, call: &Call) -> Option<u16> {
        let is_public =
            |line: &str| line.starts_with("GET /livez") || line.starts_with("GET /readyz");
        match call {
            Call::Probe(probe) if is_public(probe.line) => None,
            _ => self.refusal_unless(self.permits(call)),
        }
    }

    fn refusal_unless(&self, is_permitted: bool) -> Option<u16> {
        if *self == STRANGER {
            return Some(401);
        }
        (!is_permitted).then_some(403)
    }

    /// The parts of a range that a listing shows to this token.
    pub(crate) fn readable(&self, range: &Range) -> Vec<Range> {
        if self.reads(&range.prefix) {
            return vec![range.clone()];
        }
        let within = self
            .read
            .iter()
            .filter(|prefix| prefix.starts_with(&range.prefix));
        within
            .map(|prefix| Range {
                prefix: (*prefix).to_owned(),
                ..range.clone()
            })
            .collect()
    }

    /// Whether the token has a right to any key.
    pub(crate) fn uses_keys(&self) -> bool {
        !(self.read.is_empty() && self.write.is_empty())
    }

    fn permits(&self, call: &Call) -> bool {
        let uses_keys = self.uses_keys();
        match call {
            Call::Read(Query::Backup, _) => self.is_admin(),
            Call::Read(Query::DryRun(range), _) => self.updates(&range.prefix),
            Call::Read(query @ (Query::List { .. } | Query::Count { .. }), _)
            | Call::StaleRead(query @ (Query::List { .. } | Query::Count { .. }), _) => {
                !self.readable(&query.keys()[0]).is_empty()
            }
            Call::Read(query, _) | Call::StaleRead(query, _) => {
                query.keys().iter().all(|range| self.reads(&range.prefix))
            }
            Call::Write(transaction) | Call::Commit(transaction) | Call::ReuseId(transaction) => {
                uses_keys && self.permits_transaction(transaction)
            }
            Call::DeleteMany(page) => self.updates(&page.range.prefix),
            Call::Status(_) | Call::Abort(_) | Call::OpenSession(..) | Call::ListClaims => {
                uses_keys
            }
            Call::OpenSnapshot(prefix, _) => self.reads(prefix),
            Call::RenewSnapshot(snapshot, _) | Call::EndSnapshot(snapshot) => {
                self.reads(&snapshot.prefix) || snapshot.owner == Some(self)
            }
            Call::RenewSession(session) | Call::CloseSession(session) => {
                uses_keys && self.owns(session)
            }
            Call::Probe(probe) => self.is_admin() || !probe.is_for_admins,
        }
    }

    fn permits_transaction(&self, transaction: &Transaction) -> bool {
        let may_check = |check: &Check| match check {
            Check::Version(key, _) | Check::Exists(key, _) => self.checks(key),
            other => other.keys().is_none_or(|range| self.reads(&range.prefix)),
        };
        let may_read = |read: &Read| self.reads(&read.keys().prefix);
        let may_write = |write: &Write| {
            let has_right = match write {
                Write::Update(..) | Write::DeleteRange(_) => self.updates(&write.keys().prefix),
                Write::Put(key, ..)
                | Write::PutKeepingTtl(key, ..)
                | Write::SetTtl(key, _)
                | Write::Delete(key) => self.writes(key),
            };
            has_right && write.session().is_none_or(|session| self.owns(session))
        };
        let claim = transaction.claim.as_ref();
        claim.is_none_or(|(claim, _)| self.updates(&claim.prefix))
            && transaction.checks.iter().all(may_check)
            && transaction.reads.iter().all(may_read)
            && transaction.writes.iter().all(may_write)
    }

    /// Whether the token may read a key, or all keys of a prefix.
    pub(crate) fn reads(&self, keys: &str) -> bool {
        self.read.iter().any(|prefix| keys.starts_with(prefix))
    }

    fn writes(&self, keys: &str) -> bool {
        self.write.iter().any(|prefix| keys.starts_with(prefix))
    }

    /// Whether the token may check the version of a key, and acknowledge a write by that key.
    pub(crate) fn checks(&self, key: &str) -> bool {
        self.reads(key) || self.writes(key)
    }

    fn updates(&self, keys: &str) -> bool {
        self.reads(keys) && self.writes(keys)
    }

    fn owns(&self, session: &Session) -> bool {
        self.is_admin() || session.owner == Some(self)
    }
}
