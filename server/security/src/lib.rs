//! Access control. `docs/operating/security.md` states what it defends against.
//!
//! A request is checked before its body is read: its [origin](OriginPolicy), its token, the token's rate, and
//! the right to its route. Handlers then check each key with the request's `Principal`, before they use the
//! database. So a refusal does not depend on stored data. The token's [`Admission`] is checked again with each
//! chunk of the body.

mod audit;
pub mod challenge;
mod fair_shares;
mod metrics;
mod origins;
pub mod reload;
mod secret;
mod tarpit;
pub mod tls;
mod token_cache;
mod tokens;

use std::{net::SocketAddr, sync::Arc};

use http::{Response, header::AUTHORIZATION, request};
use trandb_common::{ErrorCode, Problem};
use trandb_database::usage::UsageExchange;

pub use self::{
    audit::{AuditEntry, AuditLog, AuditedClaim},
    fair_shares::{Share, Turn, Unfinished},
    origins::{Cors, OriginPolicy},
    secret::Secret,
    tarpit::{Penalty, Tarpit},
    token_cache::TokenCache,
    tokens::{Admission, Principal, Right, Token, Tokens, unauthorized},
};
use crate::{challenge::Challenge, reload::Reloaded, tls::Tls};

/// The settings of access control. The default admits all requests but those of foreign web pages.
#[derive(Debug, Clone, Default)]
pub struct AccessControl {
    /// The certificates.
    pub tls: Tls,
    /// The valid tokens. Without them, every client has all rights.
    pub tokens: Option<Arc<Reloaded<Tokens>>>,
    /// The rules for browsers.
    pub origins: OriginPolicy,
    /// The log of refusals and administration.
    pub audit: Option<Arc<AuditLog>>,
}

/// The clients that may use a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// All clients. The route reveals no data.
    Public,
    /// Clients with any valid token.
    Authenticated,
    /// Clients with a right to some keys.
    KeyUsers,
    /// Clients with the right `admin`.
    Admins,
}

impl AccessControl {
    /// Identifies the client of a request.
    pub fn authenticate(&self, head: &request::Parts) -> Principal {
        let mut headers = head.headers.get_all(AUTHORIZATION).iter();
        self.identify(headers.next().filter(|_| headers.next().is_none()))
    }

    /// Returns the client with this `Authorization` header, by the current tokens.
    pub fn identify(&self, authorization: Option<&http::HeaderValue>) -> Principal {
        let Some(tokens) = &self.tokens else {
            return Principal::Unrestricted;
        };
        let token = authorization.and_then(|header| tokens.get().find(header.as_bytes()).cloned());
        token.map_or(Principal::Anonymous, Principal::Token)
    }

    /// Returns the admission of a client that has a token.
    pub fn admission(&self, principal: &Principal) -> Option<Admission> {
        let Principal::Token(token) = principal else {
            return None;
        };
        Some(Admission {
            tokens: self.tokens.clone()?,
            token: Arc::clone(token),
        })
    }

    /// Keeps the shares of the tokens fair, until the future is dropped. Returns at once on a server without tokens.
    pub async fn balance_shares(self, cluster: Option<&dyn UsageExchange>, has_disk: bool) {
        if let Some(tokens) = self.tokens {
            fair_shares::balance(|| Arc::clone(&tokens.get().shares), cluster, has_disk).await;
        }
    }

    /// Returns the client with this `Authorization` header, if it may use keys and has neither a rate nor a share.
    pub fn unmetered_key_user(
        &self,
        cache: &mut TokenCache,
        authorization: Option<&[u8]>,
    ) -> Option<Principal> {
        let Some(tokens) = &self.tokens else {
            return Some(Principal::Unrestricted);
        };
        cache.find(&tokens.get(), authorization?)?;
        Some(cache.principal())
            .filter(|client| client.belongs_to(Audience::KeyUsers) && !client.is_metered())
    }

    /// Adds the challenge to a refusal by the database, and writes it to the audit log. The request was the latest that
    /// `cache` has admitted.
    pub fn report_refusal<B>(
        &self,
        cache: &TokenCache,
        client: Option<SocketAddr>,
        head: &request::Parts,
        refusal: &mut Response<B>,
    ) {
        if self.tokens.is_some() {
            Challenge::for_request(head).add_to(refusal);
        }
        if let Some(log) = &self.audit {
            log.begin(head, client, cache.principal(), false)
                .finish(refusal);
        }
    }

    /// Whether a request for one key passes all checks of its token, which has no rate. The `cache` then has the token's
    /// [share](TokenCache::share).
    #[inline]
    pub fn admits_unmetered(
        &self,
        cache: &mut TokenCache,
        authorization: Option<&[u8]>,
        right: Right,
        key: &str,
    ) -> bool {
        self.tokens.as_ref().is_none_or(|tokens| {
            let tokens = tokens.get();
            let token = authorization.and_then(|header| cache.find(&tokens, header));
            token.is_some_and(|token| {
                token.rate.is_none() && !token.has_expired() && token.has_right(right, key)
            })
        })
    }
}

/// A refusal with status 403.
pub fn forbidden(reason: &str) -> Problem {
    Problem::new(
        ErrorCode::Forbidden,
        format!("{reason} This request changed nothing."),
    )
}
