//! The latest token of a connection, which spares the fast path a hash for each request.

use std::{
    fmt, ptr,
    sync::{Arc, Weak},
};

use super::{
    fair_shares::Share,
    tokens::{Principal, Token, Tokens},
};

/// The result of a connection's latest lookup. A reload invalidates it.
#[derive(Default)]
pub struct TokenCache {
    tokens: Weak<Tokens>,
    authorization: Vec<u8>,
    token: Option<Arc<Token>>,
}

impl TokenCache {
    /// The share of the latest token, if the server has shares.
    #[inline]
    pub fn share(&self) -> Option<&Arc<Share>> {
        self.token.as_ref()?.share.as_ref()
    }

    /// The client with the latest token.
    pub(super) fn principal(&self) -> Principal {
        self.token
            .clone()
            .map_or(Principal::Anonymous, Principal::Token)
    }

    /// See [`Tokens::find`].
    pub(super) fn find(&mut self, tokens: &Arc<Tokens>, authorization: &[u8]) -> Option<&Token> {
        if !ptr::eq(self.tokens.as_ptr(), Arc::as_ptr(tokens))
            || !is_same_secret(&self.authorization, authorization)
        {
            *self = Self {
                token: Some(Arc::clone(tokens.find(authorization)?)),
                tokens: Arc::downgrade(tokens),
                authorization: authorization.to_vec(),
            };
        }
        self.token.as_deref()
    }
}

/// Compares all bytes, since the clients of a proxy share connections and could time an early exit.
fn is_same_secret(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len()
        && std::hint::black_box(a.iter().zip(b).fold(0, |bits, (a, b)| bits | (a ^ b))) == 0
}

impl fmt::Debug for TokenCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenCache")
    }
}
