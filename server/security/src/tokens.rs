//! The valid tokens, and the checks of their rights.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use anyhow::Context as _;
use foldhash::HashMap;
use trandb_access::{TokenEntry, TokenHash, token_file};
use trandb_common::{
    ErrorCode, Key, KeyRange, Problem, SessionId, SessionOwner,
    predicate::{KeyCondition, Predicates, ValueTest},
    transaction::{List, Place},
};
use trandb_engine::{Mutation, TransactionOps};
use trandb_telemetry::rate::RateLimit;

use super::{Audience, forbidden};
use crate::{
    fair_shares::{Share, Shares},
    reload::{Reloaded, TextFile},
    secret::{self, Secret},
};

/// For rate limits, this many bytes of a body count as one request. Both take about the same time.
const BYTES_PER_REQUEST: u64 = 4 * 1024;

/// The longest time for which earlier requests block a token.
const DEBT_MAX: Duration = Duration::from_mins(1);

/// The name of the token of `--admin-token`. A token of the same name could close its sessions.
const ADMIN_NAME: &str = "(admin-token)";

/// The tokens of `--tokens` and `--admin-token`.
#[derive(Debug)]
pub struct Tokens {
    by_hash: HashMap<TokenHash, Arc<Token>>,
    /// One share for each token name; empty if all tokens have the same name.
    pub(super) shares: Shares,
}

impl Tokens {
    /// Loads the token `file` and the `admin` token, and follows the changes of their files.
    pub fn start(
        file: Option<PathBuf>,
        admin: Option<Secret>,
    ) -> anyhow::Result<Arc<Reloaded<Self>>> {
        let (shares, has_file) = (RefCell::new(Shares::default()), file.is_some());
        let admin_file = admin.as_ref().and_then(Secret::path);
        let paths = file.into_iter().chain(admin_file).collect();
        Reloaded::start("tokens", paths, move |files, _| {
            let listed = files.first().filter(|_| has_file).map(Self::parse);
            let mut entries = listed.transpose()?.unwrap_or_default();
            if let Some(token) = admin.as_ref().map(|admin| admin.text(files)) {
                secret::check("the admin token", token)?;
                entries.push(TokenEntry {
                    admin: true,
                    ..TokenEntry::new(ADMIN_NAME, token)
                });
            }
            if entries.is_empty() {
                tracing::warn!("--tokens has no token: all clients are refused");
            }
            let tokens = Self::of(entries, &shares.borrow());
            shares.replace(Arc::clone(&tokens.shares));
            Ok(tokens)
        })
    }

    /// Takes tokens that never change, and come from no file.
    pub fn fixed(entries: Vec<TokenEntry>) -> Arc<Reloaded<Self>> {
        Arc::new(Reloaded::fixed(Self::of(entries, &[])))
    }

    fn parse(TextFile { path, text }: &TextFile) -> anyhow::Result<Vec<TokenEntry>> {
        let entries = token_file::parse(text).with_context(|| path.display().to_string())?;
        for warning in entries.iter().flat_map(TokenEntry::warnings) {
            tracing::warn!("--tokens: {warning}");
        }
        Ok(entries)
    }

    /// A name keeps its `earlier` share, and with it the count of its delayed requests.
    fn of(entries: Vec<TokenEntry>, earlier: &[Arc<Share>]) -> Self {
        let share = |entry: &TokenEntry| (entry.name.clone(), Arc::new(Share::new(&entry.name)));
        let mut shares: BTreeMap<_, _> = entries.iter().map(share).collect();
        for share in earlier {
            if let Some(new) = shares.get_mut(share.name()) {
                *new = Arc::clone(share);
            }
        }
        if shares.len() == 1 {
            shares.clear();
        }
        let tokens = entries.into_iter().map(|entry| {
            let [rate, stream_rate] =
                [entry.rate; 2].map(|rate| Some(RateLimit::new(rate?, DEBT_MAX)));
            (
                entry.hash,
                Arc::new(Token {
                    share: shares.get(&entry.name).cloned(),
                    entry,
                    rate,
                    stream_rate,
                }),
            )
        });
        Self {
            by_hash: tokens.collect(),
            shares: shares.into_values().collect(),
        }
    }

    /// The hashes of all tokens.
    pub fn hashes(&self) -> impl Iterator<Item = &TokenHash> {
        self.by_hash.keys()
    }

    /// Returns the token of an `Authorization` header. It may have expired.
    pub(super) fn find(&self, authorization: &[u8]) -> Option<&Arc<Token>> {
        self.by_hash
            .get(&TokenHash::from_authorization(authorization)?)
    }
}

/// A token of the file.
#[derive(Debug)]
pub struct Token {
    entry: TokenEntry,
    pub(super) rate: Option<RateLimit>,
    /// A separate limit with the same rate, for the token's watches. Watches use all the rate that they can get, so a
    /// shared limit would starve the token's requests.
    stream_rate: Option<RateLimit>,
    pub(super) share: Option<Arc<Share>>,
}

/// The token with which a request was admitted. The request's body may arrive much later.
#[derive(Debug)]
pub struct Admission {
    pub(super) tokens: Arc<Reloaded<Tokens>>,
    pub(super) token: Arc<Token>,
}

impl Admission {
    /// Returns the error if the token has been revoked since, has expired, or has other rights now.
    pub fn refusal(&self) -> Option<Problem> {
        let admitted = &self.token.entry;
        let is_unchanged = |token: &Arc<Token>| {
            let now = &token.entry;
            (&now.name, &now.read, &now.write, now.admin)
                == (
                    &admitted.name,
                    &admitted.read,
                    &admitted.write,
                    admitted.admin,
                )
                && !token.has_expired()
        };
        let is_valid = self
            .tokens
            .get()
            .by_hash
            .get(&admitted.hash)
            .is_some_and(is_unchanged);
        (!is_valid).then(|| {
            unauthorized(
                "The token was revoked, changed or has expired while the body was arriving.",
            )
        })
    }
}

/// A right to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// Reading the value.
    Read,
    /// Writing or deleting the value.
    Write,
    /// Both of them. An update reveals the value.
    Update,
    /// Learning the key's version. Each of the other rights includes it.
    Check,
}

impl Right {
    /// The right that `write` needs.
    pub(crate) fn for_write(write: &Mutation) -> Self {
        if write.is_update() {
            Self::Update
        } else {
            Self::Write
        }
    }
}

impl Token {
    #[expect(clippy::disallowed_methods, reason = "tokens expire at a date")]
    pub(super) fn has_expired(&self) -> bool {
        self.entry
            .expires
            .is_some_and(|expiry| expiry.0 <= SystemTime::now())
    }

    pub(super) fn has_right(&self, right: Right, key: &str) -> bool {
        let TokenEntry {
            read, write, admin, ..
        } = &self.entry;
        *admin
            || match right {
                Right::Read => read.contains(key),
                Right::Write => write.contains(key),
                Right::Update => read.contains(key) && write.contains(key),
                Right::Check => read.contains(key) || write.contains(key),
            }
    }

    fn audience_refusal(&self, audience: Audience) -> Option<Problem> {
        let TokenEntry {
            read, write, admin, ..
        } = &self.entry;
        match audience {
            _ if self.has_expired() => {
                Some(unauthorized("The token has expired: ask for a new one."))
            }
            Audience::Admins if !admin => Some(forbidden(
                "This request needs a token with the right `admin`.",
            )),
            Audience::KeyUsers if !admin && read.is_empty() && write.is_empty() => {
                Some(forbidden("The token has no right to any key."))
            }
            _ => None,
        }
    }
}

/// The client of a request.
#[derive(Debug, Clone)]
pub enum Principal {
    /// Any client of a server without tokens.
    Unrestricted,
    /// A client without a known token.
    Anonymous,
    /// A client with a known token.
    Token(Arc<Token>),
}

impl Principal {
    fn token(&self) -> Option<&Token> {
        match self {
            Self::Token(token) => Some(token),
            Self::Unrestricted | Self::Anonymous => None,
        }
    }

    /// The name of the token.
    pub(crate) fn name(&self) -> Option<&str> {
        Some(&self.token()?.entry.name)
    }

    /// Returns the error for a request that this client may not make now.
    pub fn refusal(&self, audience: Audience) -> Option<Problem> {
        self.audience_refusal(audience).or_else(|| {
            let rate = self
                .rate()
                .filter(|_| !matches!(audience, Audience::Public));
            let debt = rate.map(RateLimit::debt);
            debt.filter(|debt| !debt.is_zero()).map(rate_exceeded)
        })
    }

    /// Whether the client is among `audience`, whatever its rate allows now.
    pub fn belongs_to(&self, audience: Audience) -> bool {
        self.audience_refusal(audience).is_none()
    }

    /// Returns the error for a client that is no admin, on a path whose other methods have a wider audience.
    pub fn admin_refusal(&self) -> Option<Problem> {
        self.audience_refusal(Audience::Admins)
    }

    fn audience_refusal(&self, audience: Audience) -> Option<Problem> {
        match (self, audience) {
            (Self::Unrestricted, _) | (_, Audience::Public) => None,
            (Self::Anonymous, _) => Some(unauthorized(
                "The token is missing or unknown. Send it as `Authorization: Bearer TOKEN`.",
            )),
            (Self::Token(token), _) => token.audience_refusal(audience),
        }
    }

    fn rate(&self) -> Option<&RateLimit> {
        self.token()?.rate.as_ref()
    }

    /// The client's fair share, if the server has tokens with several names.
    pub fn share(&self) -> Option<&Arc<Share>> {
        self.token()?.share.as_ref()
    }

    /// Whether the client's work is counted, for a rate limit or for its fair share.
    pub fn is_metered(&self) -> bool {
        self.rate().is_some() || self.share().is_some()
    }

    /// Counts requests and a part of a body against the client's rate and its fair share.
    pub fn charge(&self, requests: u64, bytes: u64) {
        self.charge_rate(requests, bytes);
        if let Some(share) = self.share() {
            share.charge_part(requests, bytes);
        }
    }

    /// Like [`charge`](Self::charge), against the rate alone.
    pub fn charge_rate(&self, requests: u64, bytes: u64) {
        if let Some(rate) = self.rate() {
            rate.charge(requests + bytes / BYTES_PER_REQUEST);
        }
    }

    /// Counts a chunk of a stream against the rate of the client's streams, and returns the pause that must follow it.
    pub fn charge_stream(&self, bytes: u64) -> Duration {
        let Some(rate) = self.stream_rate().filter(|_| bytes >= BYTES_PER_REQUEST) else {
            return Duration::ZERO;
        };
        rate.charge(bytes / BYTES_PER_REQUEST);
        rate.debt()
    }

    /// The pause before the first chunk of a stream. Without it a client could escape its rate by reconnecting.
    pub fn stream_debt(&self) -> Duration {
        self.stream_rate().map_or(Duration::ZERO, RateLimit::debt)
    }

    fn stream_rate(&self) -> Option<&RateLimit> {
        self.token()?.stream_rate.as_ref()
    }

    /// Returns whether the client has `right` to `key`.
    pub fn has_right(&self, right: Right, key: &Key) -> bool {
        self.covers(right, key.as_str())
    }

    fn covers(&self, right: Right, prefix: &str) -> bool {
        match self {
            Self::Unrestricted => true,
            Self::Anonymous => false,
            Self::Token(token) => token.has_right(right, prefix),
        }
    }

    /// Returns the error for a key to which the client lacks the right.
    pub fn key_refusal(&self, right: Right, key: &Key) -> Option<Problem> {
        (!self.has_right(right, key)).then(|| {
            forbidden(match right {
                Right::Read => "The token may not read this key.",
                Right::Write => "The token may not write this key.",
Right::Update => "An update returns the new value, so the token needs the rights to read and to write this key.",
                Right::Check => "The token may neither read nor write this key.",
            })
        })
    }

    /// Returns the error for the first operation to which the client lacks the right.
    pub fn transaction_refusal(&self, operations: &TransactionOps) -> Option<Problem> {
        self.body_refusal(operations, &Predicates::default())
    }

    /// Like [`transaction_refusal`](Self::transaction_refusal), for a transaction that may have conditions and
    /// ranges. A range needs the right to its whole prefix: its version and count reveal all of its keys. A claim
    /// needs the rights to read and write its whole prefix.
    pub fn body_refusal(
        &self,
        operations: &TransactionOps,
        predicates: &Predicates,
    ) -> Option<Problem> {
        if let Some((claim, _)) = predicates.claim()
            && let Some(problem) = self.prefix_refusal(Right::Update, &claim.prefix)
        {
            return Some(Problem {
                at: Some("claim".to_owned()),
                ..problem
            });
        }
        let of_key = |list, (index, (right, key))| {
            let problem = self.key_refusal(right, key)?;
            Some((predicates.place_of_key_operation(list, index), problem))
        };
        let of_range = |list, index, right, range: &KeyRange| {
            Some((
                Place { list, index },
                self.prefix_refusal(right, &range.prefix)?,
            ))
        };
        let of_condition = |condition: &KeyCondition| {
            let problem = match &condition.test {
                ValueTest::SessionAlive(_) | ValueTest::Claim(..) => None,
                ValueTest::JoinsSession(session) => self.session_refusal(*session),
                test if test.reveals_value() => self.key_refusal(Right::Read, &condition.key),
                _ => self.key_refusal(Right::Check, &condition.key),
            };
            Some((condition.place(), problem?))
        };
        let checks = operations
            .checks
            .iter()
            .map(|check| (Right::Check, &check.key));
        let reads = operations.reads.iter().map(|key| (Right::Read, key));
        let writes = operations
            .writes
            .iter()
            .map(|write| (Right::for_write(write), write.key()));
        let mut range_checks = predicates.range_checks.iter();
        let mut range_reads = predicates.range_reads.iter();
        let mut range_deletes = predicates.range_deletes.iter();
        let (place, problem) = (checks.enumerate().find_map(|one| of_key(List::Checks, one)))
            .or_else(|| predicates.conditions.iter().find_map(of_condition))
            .or_else(|| {
                range_checks.find_map(|one| of_range(List::Checks, one.at, Right::Read, &one.range))
            })
            .or_else(|| reads.enumerate().find_map(|one| of_key(List::Reads, one)))
            .or_else(|| {
                range_reads.find_map(|one| of_range(List::Reads, one.at, Right::Read, &one.range))
            })
            .or_else(|| writes.enumerate().find_map(|one| of_key(List::Writes, one)))
            .or_else(|| {
                range_deletes
                    .find_map(|one| of_range(List::Writes, one.at, Right::Update, &one.range))
            })?;
        Some(Problem {
            at: Some(place.to_string()),
            ..problem
        })
    }

    /// The owner of the sessions that this client opens.
    pub fn session_owner(&self) -> SessionOwner {
        self.name().map_or_default(SessionOwner::named)
    }

    /// Returns the error for a session that this client may not renew, close or write under.
    pub fn session_refusal(&self, session: SessionId) -> Option<Problem> {
        let is_allowed = match self {
            Self::Unrestricted => true,
            Self::Anonymous => false,
            Self::Token(token) => token.entry.admin || session.owner() == self.session_owner(),
        };
        (!is_allowed).then(|| forbidden("The session was opened with a token of another name."))
    }

    /// Returns the error for a prefix with keys to which the client lacks the right.
    pub fn prefix_refusal(&self, right: Right, prefix: &str) -> Option<Problem> {
        let verb = if right == Right::Read {
            "read"
        } else {
            "read and write"
        };
        (!self.covers(right, prefix)).then(|| {
            forbidden(&format!(
                "The token may not {verb} all keys with this prefix. Choose a longer one."
            ))
        })
    }

    /// The disjoint, ascending prefixes of the readable keys that start with `prefix`.
    pub fn readable_prefixes<'a>(&'a self, prefix: &'a str) -> Vec<&'a str> {
        match self {
            Self::Anonymous => Vec::new(),
            Self::Token(token) if !token.entry.admin => token.entry.read.intersect(prefix),
            Self::Token(_) | Self::Unrestricted => vec![prefix],
        }
    }
}

/// A refusal with status 401.
pub fn unauthorized(remedy: &str) -> Problem {
    Problem::new(
        ErrorCode::Unauthorized,
        format!("{remedy} This request changed nothing."),
    )
}

fn rate_exceeded(debt: Duration) -> Problem {
    let detail = format!(
        "The token has exceeded its rate. This request changed nothing. Try again in {} s.",
        debt.as_secs() + 1
    );
    let mut problem = Problem::new(ErrorCode::Overloaded, detail);
    problem.retry_after_ms = problem
        .retry_after_ms
        .max(u64::try_from(debt.as_millis()).ok());
    problem
}
